//! Connects to members at addresses that Raft does not have yet. Without this, a cluster that needs a moved member for
//! its quorum could never record the move.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft_store::MemberId;
use quorate_rpc::channel::check_address;
use tonic::Status;

use crate::replica::Replica;

const INTERVAL: Duration = Duration::from_millis(200);

/// Uses these peer addresses until the member list changes, if every member responds at its own.
pub(crate) async fn find(
    replica: &Replica,
    mut members: Vec<(MemberId, &str)>,
) -> Result<(), Status> {
    members.retain(|(id, _)| *id != replica.identity().node_id);
    for (id, address) in &members {
        check_address(address).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let probe = replica.membership().peers.hello(address).await?;
        probe.verify(*id, address)?;
    }
    for (id, address) in members {
        replica.links().override_address(id, address);
    }
    Ok(())
}

/// Follows announced moves. The leader reports those that fail.
pub(crate) async fn follow(replica: &Replica) -> Infallible {
    loop {
        let entries = replica.membership().roster().entries;
        let moves = entries
            .iter()
            .filter_map(|it| Some((it.id, it.moving_to()?)));
        join_all(moves.map(|moved| find(replica, vec![moved]))).await;
        tokio::time::sleep(INTERVAL).await;
    }
}
