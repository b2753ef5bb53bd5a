//! A reader that accepts stale responses from any replica's memory. Each response carries a log index and must include
//! everything up to it.

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency;
use quorate_rpc::Staleness;
use tokio_util::sync::CancellationToken;

use super::check::rows::{self, Holds, Snapshot};
use super::observer::{all_of, list};
use super::workload::Shared;
use super::world::Place;

const PLACE: Place = Place::Client(201);
/// Time between two reads.
const READ: Duration = Duration::from_millis(1100);
const PATIENCE: Duration = Duration::from_secs(1);

/// Reads from random replicas until `stop`.
pub(super) async fn read(shared: Arc<Shared>, stop: CancellationToken) {
    let cluster = &shared.cluster;
    while !stop.is_cancelled() {
        tokio::time::sleep(READ).await;
        let ids = cluster.ids();
        let at = cluster.world.draw(0, ids.len() as u64);
        let Some(id) = usize::try_from(at).ok().and_then(|at| ids.get(at)) else {
            continue;
        };
        let request = all_of(shared.main);
        let asking = cluster.call(
            PLACE,
            *id,
            "stale segments",
            PATIENCE,
            |replica| async move {
                // The mark is taken before the segments are read, as in the server.
                let stale = Staleness {
                    index: replica.node.applied_index(),
                    age: Duration::ZERO,
                };
                let segments = list(&replica, request, Consistency::Stale(stale)).await?;
                Ok((stale, segments))
            },
        );
        let Ok(served) = asking.await else { continue };
        let (stale, segments) = served.value;
        let shown = Snapshot {
            holds: Holds::UpTo(stale.index),
            segments,
        };
        let found = rows::snapshot(&shown, &cluster.ledger.hold());
        for problem in found {
            let problem = format!(
                "r{id} says that it holds all up to log index {}, but {problem}",
                stale.index
            );
            cluster.world.violation(problem);
        }
    }
}
