//! Read-your-writes on a follower. To keep write latency low, a follower returns the leader's response before it has
//! applied the write; reads of its local state wait instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_etcd::api::LeaseRevokeResponse;
use quorate_rpc::headers;
use tonic::Status;
use tonic::body::Body;

use crate::replica::host::Host;

/// How long a read waits for the writes to be applied here.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes before the message in a gRPC frame.
const PREFIX_BYTES: usize = 5;

/// The newest writes that this replica has acknowledged for the leader.
#[derive(Default)]
pub(super) struct OwnWrites {
    /// Of small calls, whose responses have no headers.
    revision: AtomicI64,
    /// The log index of all others.
    index: AtomicU64,
}

/// Records the log index in each response that came from the leader.
pub(crate) fn note_applied(
    host: Arc<Host>,
) -> impl Fn(http::Response<Body>) -> http::Response<Body> + Clone + Send + Sync {
    move |response| {
        let applied = response.headers().get(headers::APPLIED);
        if let Some(index) = applied.and_then(|index| index.to_str().ok()?.parse().ok()) {
            host.etcd()
                .own_writes
                .index
                .fetch_max(index, Ordering::AcqRel);
        }
        response
    }
}

impl Host {
    /// Records the revision in the leader's response to a small call, framed as in gRPC.
    pub(super) fn note_own_write(&self, framed: &Bytes) {
        // Every response has its header in the same field, and this one has no other.
        let response = framed.get(PREFIX_BYTES..).map(LeaseRevokeResponse::decode);
        if let Some(Ok(LeaseRevokeResponse {
            header: Some(header),
        })) = response
        {
            let newest = &self.etcd().own_writes.revision;
            newest.fetch_max(header.revision, Ordering::AcqRel);
        }
    }

    /// Waits until this replica has applied every write that it has acknowledged.
    ///
    /// # Errors
    /// It lags too far behind the leader.
    pub(crate) async fn wait_own_writes(&self) -> Result<(), Status> {
        let own = &self.etcd().own_writes;
        let (revision, index) = (
            own.revision.load(Ordering::Acquire),
            own.index.load(Ordering::Acquire),
        );
        let coordinator = self.coordinator()?;
        let store = coordinator.consensus().store();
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
