//! Linearizable etcd reads on any replica.

use std::convert::Infallible;
use std::time::Duration;

use quorate_coord::CoordError;
use quorate_etcd_server::EtcdError;
use tonic::Status;

use crate::replica::host::Host;
use crate::replica::leader_requests::ReadIndex;

/// How long it may take until this replica has applied what the leader had.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

impl Host {
    /// Waits until this replica has applied all that was acknowledged anywhere before this call.
    ///
    /// # Errors
    /// Nobody leads for too long, this replica lags too far behind, or too many readers wait.
    pub(crate) async fn catch_up(&self) -> Result<(), Status> {
        if let Some(replica) = self.replica()
            && replica.coordinator().is_leading()
            && replica.coordinator().barrier().await.is_ok()
        {
            return Ok(());
        }
        let caught_up = self.etcd().reads.wait().await;
        caught_up.unwrap_or_else(|| {
            let many = CoordError::Overloaded("too many pending reads".into());
            Err(EtcdError::from(many).to_grpc())
        })
    }
}

/// Answers the readers. Never ends.
pub(crate) async fn serve_reads(host: &Host) -> Infallible {
    host.etcd().reads.serve(|| follow_leader(host)).await
}

async fn follow_leader(host: &Host) -> Result<(), Status> {
    let index = host.ask_leader(ReadIndex).await?.index;
    let coordinator = host.coordinator()?;
    if coordinator.applied_index() >= index {
        return Ok(());
    }
    let applied = coordinator.consensus().wait_applied(index, APPLY_TIMEOUT);
    let applied = applied.await.map_err(CoordError::from);
    applied.map_err(|error| EtcdError::from(error).to_grpc())
}
