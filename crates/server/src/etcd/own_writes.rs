//! Read-your-writes on a follower. To keep write latency low, a follower returns the leader's response before it has
//! applied the write; reads of its local state wait instead.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_etcd::api::LeaseRevokeResponse;
use quorate_rpc::headers;
use tonic::Status;
use tonic::body::Body;

use crate::replica::Replica;

/// How long a read waits for the writes to be applied here.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes before the message in a gRPC frame.
const PREFIX_BYTES: usize = 5;

/// The position of the latest writes that this replica has forwarded and acknowledged.
#[derive(Default)]
pub(crate) struct OwnWrites {
    /// The highest revision written on the fast path, whose responses have no header with the log index.
    revision: AtomicI64,
    /// The highest log index written on the regular path.
    index: AtomicU64,
}

impl OwnWrites {
    /// Records the log index in a response that came from the leader.
    pub(crate) fn note_index(&self, response: &http::Response<Body>) {
        let applied = response.headers().get(headers::APPLIED);
        if let Some(index) = applied.and_then(|index| index.to_str().ok()?.parse().ok()) {
            self.index.fetch_max(index, Ordering::AcqRel);
        }
    }

    /// Records the revision in the leader's response on the fast path. `framed` is a gRPC frame.
    pub(super) fn note_revision(&self, framed: &Bytes) {
        // All responses have the header in the same field, so any of them decodes as this header-only message.
        let response = framed.get(PREFIX_BYTES..).map(LeaseRevokeResponse::decode);
        if let Some(Ok(LeaseRevokeResponse {
            header: Some(header),
        })) = response
        {
            self.revision.fetch_max(header.revision, Ordering::AcqRel);
        }
    }

    /// Waits until this replica has applied every write that it has acknowledged. Fails after [`APPLY_TIMEOUT`].
    pub(crate) async fn wait_applied(&self, replica: &Replica) -> Result<(), Status> {
        let (revision, index) = (
            self.revision.load(Ordering::Acquire),
            self.index.load(Ordering::Acquire),
        );
        let store = replica.consensus().store();
        let events = store.machine().events();
        if store.machine().applied_index() >= index && events.revision() >= revision {
            return Ok(());
        }
        let applied = async {
            store.wait_applied(index).await;
            events.wait_revision(revision).await;
        };
        let late = |_| {
            Status::unavailable(
                "this replica has not applied its latest writes yet; try another replica",
            )
        };
        tokio::time::timeout(APPLY_TIMEOUT, applied)
            .await
            .map_err(late)
    }
}
