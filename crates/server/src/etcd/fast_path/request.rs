//! The requests that qualify for the fast path: they read or write a few keys, so one task can handle many of them.
//! They bypass the port's layers, but run the same handlers as on the regular path.

use std::pin::pin;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use quorate_etcd::{KeyBounds, api, may_answer_long, only_reads};
use quorate_etcd_server::{SampledWrite, first_written};
use quorate_runtime::tasks::run_once;
use tonic::{Request, Status};

use crate::access::Credentials;
use crate::etcd::kv::deletes_ranges;
use crate::etcd::{EtcdServices, GrpcResult};

/// Maximum size of a request on the fast path.
const REQUEST_BYTES_MAX: usize = 128 << 10;
/// Maximum expected size of the response to a write on the fast path.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
/// The path prefix of the KV service's methods.
const KEYS: &str = "/etcdserverpb.KV/";

/// A KV request that qualifies for the fast path.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum KvRequest {
    /// A linearizable read of one key.
    Range(api::RangeRequest),
    Put(api::PutRequest),
    /// A deletion of one key.
    DeleteRange(api::DeleteRangeRequest),
    /// A transaction that writes, and neither reads nor deletes a range.
    Txn(api::TxnRequest),
}

impl KvRequest {
    /// Decodes the gRPC frame of a request to `path`. Returns `None` if it is malformed or does not qualify.
    pub(crate) fn read(path: &str, framed: &Bytes) -> Option<Self> {
        let method = path.strip_prefix(KEYS)?;
        if framed.len() > REQUEST_BYTES_MAX {
            return None;
        }
        let (&[compressed, l0, l1, l2, l3], message) = framed.split_first_chunk::<5>()?;
        let length = u32::from_be_bytes([l0, l1, l2, l3]);
        if compressed != 0 || usize::try_from(length) != Ok(message.len()) {
            return None;
        }
        let message = framed.slice_ref(message);
        let kv = match method {
            "Range" => Self::Range(Message::decode(message).ok()?),
            "Put" => Self::Put(Message::decode(message).ok()?),
            "DeleteRange" => Self::DeleteRange(Message::decode(message).ok()?),
            "Txn" => Self::Txn(Message::decode(message).ok()?),
            _ => return None,
        };
        kv.is_small().then_some(kv)
    }

    fn is_small(&self) -> bool {
        match self {
            Self::Range(range) => range.range_end.is_empty() && !range.serializable,
            Self::Put(_) => true,
            Self::DeleteRange(delete) => delete.range_end.is_empty(),
            Self::Txn(txn) => !only_reads(txn) && !may_answer_long(txn) && !deletes_ranges(txn),
        }
    }

    pub(crate) fn only_reads(&self) -> bool {
        matches!(self, Self::Range(_))
    }
}

impl EtcdServices {
    /// Whether the response to a write would be too large for the fast path. Only the leader checks this.
    pub(crate) fn has_large_response(&self, kv: &KvRequest) -> bool {
        let Ok(replica) = self.host.member() else {
            return false;
        };
        let bytes = match kv {
            KvRequest::Range(_) => return false,
            KvRequest::Put(request) => replica.etcd().response_bytes(request),
            KvRequest::DeleteRange(request) => replica.etcd().response_bytes(request),
            KvRequest::Txn(request) => replica.etcd().response_bytes(request),
        };
        !bytes.is_ok_and(|bytes| bytes <= RESPONSE_BYTES_MAX)
    }

    /// Samples a write for the client activity statistics, before this replica executes it.
    pub(crate) fn sample_fast_write(
        &self,
        kv: &KvRequest,
        sender: &impl Credentials,
    ) -> Option<SampledWrite> {
        let replica = self.host.member().ok()?;
        replica.etcd().activity().sample_write(|| {
            let (key, bytes) = match kv {
                KvRequest::Range(_) => return None,
                KvRequest::Put(put) => (&put.key[..], put.encoded_len()),
                KvRequest::DeleteRange(delete) => (&delete.key[..], delete.encoded_len()),
                KvRequest::Txn(txn) => (first_written(txn)?, txn.encoded_len()),
            };
            let client = self.gate.client_name(sender);
            Some((client, key, bytes))
        })
    }

    /// Executes a request, and returns the response as a gRPC frame. A read sees this replica's applied state. `keys`
    /// are the client's key bounds, if roles are enabled. A panic fails only this request, not the rest of the batch.
    pub(crate) async fn execute(
        &self,
        kv: KvRequest,
        keys: Option<KeyBounds>,
    ) -> Result<Bytes, Status> {
        let response = pin!(self.dispatch(kv, keys));
        let response = run_once("etcd-call", response).await;
        response.unwrap_or_else(|| {
            let problem = "internal error while handling the request; see the replica's log";
            Err(Status::internal(problem))
        })
    }

    async fn dispatch(&self, kv: KvRequest, keys: Option<KeyBounds>) -> Result<Bytes, Status> {
        match kv {
            KvRequest::Range(message) => framed(self.run_range(request(message, keys)).await),
            KvRequest::Put(message) => framed(self.run_put(request(message, keys)).await),
            KvRequest::DeleteRange(message) => {
                framed(self.run_delete_range(request(message, keys)).await)
            }
            KvRequest::Txn(message) => framed(self.run_txn(request(message, keys)).await),
        }
    }
}

fn request<T>(message: T, keys: Option<KeyBounds>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(keys) = keys {
        request.extensions_mut().insert(keys);
    }
    request
}

fn framed<T: Message>(response: GrpcResult<T>) -> Result<Bytes, Status> {
    let message = response?.into_inner();
    let length = message.encoded_len();
    let prefix = u32::try_from(length);
    let prefix = prefix.map_err(|_| Status::out_of_range("the response is too large"))?;
    let mut framed = BytesMut::with_capacity(5 + length);
    framed.put_u8(0);
    framed.put_u32(prefix);
    let written = message.encode(&mut framed);
    written.map_err(|error| Status::internal(error.to_string()))?;
    Ok(framed.freeze())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_etcd::api::request_op::Request as Operation;
    use tonic::Response;

    use super::*;

    fn read<T: Message>(method: &str, message: T) -> Option<KvRequest> {
        let framed = framed(Ok(Response::new(message))).unwrap();
        KvRequest::read(&format!("{KEYS}{method}"), &framed)
    }

    fn put(bytes: usize) -> api::PutRequest {
        api::PutRequest {
            key: "key".into(),
            value: vec![b'v'; bytes].into(),
            ..Default::default()
        }
    }

    fn txn(operations: Vec<Operation>) -> api::TxnRequest {
        let operations = operations.into_iter().map(|operation| api::RequestOp {
            request: Some(operation),
        });
        api::TxnRequest {
            success: operations.collect(),
            ..Default::default()
        }
    }

    #[test]
    fn what_names_single_keys_is_small() {
        let key = || api::RangeRequest {
            key: "key".into(),
            ..Default::default()
        };
        let range = || api::RangeRequest {
            range_end: "kez".into(),
            ..key()
        };
        let delete = || api::DeleteRangeRequest {
            key: "key".into(),
            ..Default::default()
        };
        let many = || api::DeleteRangeRequest {
            range_end: "kez".into(),
            ..delete()
        };
        assert_eq!(read("Put", put(10)), Some(KvRequest::Put(put(10))));
        assert!(read("Put", put(REQUEST_BYTES_MAX)).is_none());
        assert_eq!(read("Range", key()), Some(KvRequest::Range(key())));
        assert!(read("Range", range()).is_none());
        let here = api::RangeRequest {
            serializable: true,
            ..key()
        };
        assert!(read("Range", here).is_none());
        assert!(read("DeleteRange", delete()).is_some());
        assert!(read("DeleteRange", many()).is_none());
        let changes = Operation::RequestPut(put(1));
        for (operations, is_small) in [
            (vec![changes.clone()], true),
            (vec![changes.clone(), Operation::RequestRange(key())], true),
            (vec![Operation::RequestRange(key())], false),
            (
                vec![changes.clone(), Operation::RequestRange(range())],
                false,
            ),
            (vec![changes, Operation::RequestDeleteRange(many())], false),
        ] {
            assert_eq!(read("Txn", txn(operations)).is_some(), is_small);
        }
        assert!(read("Compact", api::CompactionRequest::default()).is_none());
    }

    #[test]
    fn what_is_packed_or_cut_off_is_left_to_others() {
        let whole = framed(Ok(Response::new(put(10)))).unwrap();
        let path = "/etcdserverpb.KV/Put";
        assert!(KvRequest::read(path, &whole).is_some());
        assert!(KvRequest::read("/etcdserverpb.Lease/Put", &whole).is_none());
        assert!(KvRequest::read(path, &whole.slice(..whole.len() - 1)).is_none());
        assert!(KvRequest::read(path, &Bytes::new()).is_none());
        let packed = [&[1][..], &whole[1..]].concat();
        assert!(KvRequest::read(path, &packed.into()).is_none());
        let two = [&whole[..], &whole[..]].concat();
        assert!(KvRequest::read(path, &two.into()).is_none());
    }
}
