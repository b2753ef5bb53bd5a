//! A client that grants and revokes the same few lease IDs, and cancels many of these requests.
//!
//! It checks nothing itself: the leader's memory is compared with its state, and all leases must expire in the end.

use std::time::Duration;

use quorate_etcd::api::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use quorate_jepsen::etcd::Request;
use tokio_util::sync::CancellationToken;

use super::super::cancel::CancelPoint;
use super::super::client::Repeat;
use super::client::Client;
use super::serve::serve;

/// Above the IDs of all other clients.
const FIRST_ID: u64 = 1 << 50;
const IDS: u64 = 3;
const PATIENCE: Duration = Duration::from_secs(1);

pub(super) async fn run(client: Client, stop: CancellationToken) {
    let (world, cluster) = (client.world(), &client.shared.cluster);
    while !stop.is_cancelled() {
        let id = (FIRST_ID + world.draw(0, IDS)).cast_signed();
        let ttl = world.draw(2, 7).cast_signed();
        let request = match world.draw(0, 5) {
            0 | 1 => Request::Grant(LeaseGrantRequest { id, ttl }),
            2 | 3 => Request::Revoke(LeaseRevokeRequest { id }),
            _ => Request::KeepAlive(LeaseKeepAliveRequest { id }),
        };
        let cancel = world.chance(500).then(|| CancelPoint::draw(world));
        let session = client.session();
        let asked = session.ask_forwarded(
            "chosen lease",
            PATIENCE,
            Repeat::IfUntouched,
            |replica, consistency| {
                let handler = serve(cluster.clone(), replica, request.clone(), consistency);
                async move {
                    match cancel {
                        Some(point) => point.run(handler).await.transpose(),
                        None => handler.await.map(Some),
                    }
                }
            },
        );
        asked.await;
        let pause = world.between(Duration::ZERO, Duration::from_millis(800));
        tokio::time::sleep(pause).await;
    }
}
