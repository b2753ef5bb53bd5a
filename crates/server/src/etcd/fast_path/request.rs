//! etcd requests that read or write a few keys. They are cheap enough for one task to handle many, bypassing the port's
//! layers. Each still runs its regular handler.

use std::pin::pin;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use quorate_etcd::{KeyBounds, api, may_answer_long, only_reads};
use quorate_etcd_server::first_written;
use quorate_runtime::tasks::run_once;
use tonic::{Request, Status};

use crate::access::Credentials;
use crate::etcd::kv::deletes_ranges;
use crate::etcd::{EtcdServices, GrpcResult};

/// Longest request in bytes.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Longest expected response to a write in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
/// What the paths of the methods begin with.
const KEYS: &str = "/etcdserverpb.KV/";

/// Such a call.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum KvRequest {
    /// Reads a key, after everything that was acknowledged before.
    Range(api::RangeRequest),
    Put(api::PutRequest),
    /// Deletes a key.
    DeleteRange(api::DeleteRangeRequest),
    /// Changes keys, and reads no ranges.
    Txn(api::TxnRequest),
}

impl KvRequest {
    /// The call of the method at this path with this message, framed as in a gRPC call; none if it is no small one, or
    /// cannot be read.
    pub(crate) fn read(path: &str, framed: &Bytes) -> Option<Self> {
        let method = path.strip_prefix(KEYS)?;
        if framed.len() > REQUEST_BYTES_MAX {
            return None;
        }
        let (&[is_packed, l0, l1, l2, l3], message) = framed.split_first_chunk::<5>()?;
        let length = u32::from_be_bytes([l0, l1, l2, l3]);
        if is_packed != 0 || usize::try_from(length) != Ok(message.len()) {
            return None;
        }
        let message = framed.slice_ref(message);
        let call = match method {
            "Range" => Self::Range(Message::decode(message).ok()?),
            "Put" => Self::Put(Message::decode(message).ok()?),
            "DeleteRange" => Self::DeleteRange(Message::decode(message).ok()?),
            "Txn" => Self::Txn(Message::decode(message).ok()?),
            _ => return None,
        };
        call.is_small().then_some(call)
    }

    fn is_small(&self) -> bool {
        match self {
            Self::Range(range) => range.range_end.is_empty() && !range.serializable,
            Self::Put(_) => true,
            Self::DeleteRange(delete) => delete.range_end.is_empty(),
            Self::Txn(txn) => !only_reads(txn) && !may_answer_long(txn) && !deletes_ranges(txn),
        }
    }

    /// Whether it changes nothing.
    pub(crate) fn only_reads(&self) -> bool {
        matches!(self, Self::Range(_))
    }
}

impl EtcdServices {
    /// Whether the response to a write would be too large for it to count as small. Only the leader asks.
    pub(crate) fn has_large_response(&self, call: &KvRequest) -> bool {
        let Ok(replica) = self.host.member() else {
            return false;
        };
        let bytes = match call {
            KvRequest::Range(_) => return false,
            KvRequest::Put(request) => replica.etcd().response_bytes(request),
            KvRequest::DeleteRange(request) => replica.etcd().response_bytes(request),
            KvRequest::Txn(request) => replica.etcd().response_bytes(request),
        };
        !bytes.is_ok_and(|bytes| bytes <= RESPONSE_BYTES_MAX)
    }

    /// Counts a write that is about to be executed here.
    pub(crate) fn count_fast_write(&self, call: &KvRequest, sender: &impl Credentials) {
        let Ok(replica) = self.host.member() else {
            return;
        };
        replica.etcd().activity().count_write(|| {
            let (key, bytes) = match call {
                KvRequest::Range(_) => return None,
                KvRequest::Put(put) => (&put.key[..], put.encoded_len()),
                KvRequest::DeleteRange(delete) => (&delete.key[..], delete.encoded_len()),
                KvRequest::Txn(txn) => (first_written(txn)?, txn.encoded_len()),
            };
            let client = self.gate.client_name(sender);
            Some((client, key, bytes))
        });
    }

    /// Answers a call, and returns the message framed as in a gRPC call. A read sees what is applied here. `keys` are
    /// those that the caller may use, where roles are on. A panic fails this call, and none of those that share its task.
    pub(crate) async fn execute(
        &self,
        call: KvRequest,
        keys: Option<KeyBounds>,
    ) -> Result<Bytes, Status> {
        let answer = pin!(self.dispatch(call, keys));
        let answer = run_once("etcd-call", answer).await;
        answer.unwrap_or_else(|| {
            let problem = "internal error while handling the request; see the replica's log";
            Err(Status::internal(problem))
        })
    }

    async fn dispatch(&self, call: KvRequest, keys: Option<KeyBounds>) -> Result<Bytes, Status> {
        match call {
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

fn framed<T: Message>(answer: GrpcResult<T>) -> Result<Bytes, Status> {
    let message = answer?.into_inner();
    let length = message.encoded_len();
    let length_told = u32::try_from(length);
    let length_told = length_told.map_err(|_| Status::out_of_range("the response is too large"))?;
    let mut framed = BytesMut::with_capacity(5 + length);
    framed.put_u8(0);
    framed.put_u32(length_told);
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
