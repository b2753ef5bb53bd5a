//! The checks during a run: a replaced leader stops when its lease expires, replicas agree at every applied index, none
//! forgets its vote or stops unexpectedly, and reads meet their guarantees.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_coord::ApiError;
use quorate_jepsen::history::{Call, Op, Outcome};
use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::invariants;
use quorate_rpc::proto::quorate::admin::{ListChannelsRequest, ListSegmentsRequest};
use quorate_server::Subsystems;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::check::lineage;
use super::check::rows::{self, Holds, Segment, Snapshot};
use super::check::view;
use super::client::{Repeat, Session};
use super::clocks::SimClocks;
use super::copies::has_foreign_store;
use super::leader_memory::MemoryCheck;
use super::reader;
use super::replica::Cluster;
use super::workload::Shared;
use super::world::Place;

/// Time between two checks of the replicas.
const LOOK: Duration = Duration::from_millis(5);
/// After so many checks, the whole state is checked, too.
const DEEP: u64 = 100;
const READ: Duration = Duration::from_millis(700);

/// Checks the internal state of the replicas.
pub(super) async fn watch(cluster: Arc<Cluster>, stop: CancellationToken) {
    let world = cluster.world.clone();
    let mut digests: BTreeMap<u64, [u8; 32]> = BTreeMap::new();
    // When each term was first seen to be served.
    let mut served: BTreeMap<u64, Instant> = BTreeMap::new();
    // The last term in which each member served as the leader. Its vote in that term is durable.
    let mut led = BTreeMap::new();
    let mut memory = MemoryCheck::default();
    let mut looks = 0;
    while !stop.is_cancelled() {
        tokio::time::sleep(LOOK).await;
        looks += 1;
        if looks % DEEP == 0 {
            memory.run(&cluster);
        }
        let mut acting = Vec::new();
        for (id, running) in cluster.all_running() {
            let subsystems = &running.subsystems;
            cluster.led(id);
            let timing = subsystems.node.consensus().timing();
            let lease = timing.election_max.max(timing.slow_peer_timeout);
            // After a clock stood still, a lease that has ended may seem to run.
            let is_even = |clocks: Arc<SimClocks>| !clocks.stood_still_within(lease);
            if let Ok(scope) = subsystems.coordinator.scope()
                && scope.check_lease().is_ok()
                && cluster.clocks(id).is_some_and(is_even)
            {
                acting.push((id, scope.term, lease));
                served.entry(scope.term).or_insert_with(Instant::now);
                led.insert(id, scope.term);
            }
            let consensus = subsystems.node.consensus();
            if let Some(term) = led.get(&id).filter(|term| consensus.term() < **term) {
                world.violation(format!(
                    "r{id} has forgotten its vote in term {term}, and could vote again"
                ));
            }
            let applied = consensus.store().applied();
            if let Some(log_id) = applied.log_id {
                let digest = *digests.entry(log_id.index).or_insert(applied.digest);
                if digest != applied.digest {
                    world.violation(format!("r{id} disagrees at applied index {}", log_id.index));
                }
            }
            if let Some(conflict) = consensus.fork() {
                world.violation(format!("r{id} has forked: {conflict}"));
            }
            if let Some(rival) = consensus.rival() {
                world.violation(format!(
                    "r{id} takes r{rival} for the leader of another history"
                ));
            }
            if looks % DEEP == 0 && has_foreign_store(subsystems) {
                world.violation(format!("r{id} finds another history in the object store"));
            }
            if let Some(fatal) = consensus.failure() {
                world.violation(format!("r{id} stopped by itself: {fatal}"));
            }
            if looks % DEEP == 0 {
                let state = subsystems.node.state();
                for problem in invariants::violations(&state) {
                    world.violation(format!("state of r{id}: {problem}"));
                }
                for problem in lineage::violations(&state) {
                    world.violation(format!("state of r{id}: {problem}"));
                }
            }
        }
        // A successor does not wait for the lease, but no quorum renews it once the successor is elected.
        for (id, term, lease) in acting {
            if let Some((later, _)) = served
                .range(term + 1..)
                .find(|(_, at)| at.elapsed() > lease)
            {
                world.violation(format!(
                    "r{id} has a leader lease in term {term}, long after term {later} began"
                ));
            }
        }
    }
}

/// Reads everything again and again as a client, and checks it.
pub(super) async fn read(shared: Arc<Shared>, stop: CancellationToken) {
    let session = Session::new(shared.cluster.clone(), Place::Client(200));
    let world = shared.cluster.world.clone();
    while !stop.is_cancelled() {
        tokio::time::sleep(READ).await;
        if let Some(snapshot) = snapshot(&session, shared.main).await {
            let found = rows::snapshot(&snapshot, &shared.cluster.ledger.hold());
            for problem in found {
                world.violation(problem);
            }
        }
        for seen in reader::read(&session, shared.main)
            .await
            .unwrap_or_default()
        {
            let found = view::judge(&seen, &shared.cluster.ledger.hold());
            for problem in found {
                world.violation(problem);
            }
        }
        read_checkpoints(&shared, &session).await;
    }
}

/// All segments of a collection by one linearizable read.
pub(super) async fn snapshot(session: &Session, collection: i64) -> Option<Snapshot> {
    let holds = Holds::Before(session.cluster.world.now_ns());
    let request = all_of(collection);
    let answer = session
        .ask("segments", Duration::from_secs(2), Repeat::Always, |c| {
            let request = request.clone();
            async move { list(&c, request, Linearizable).await }
        })
        .await;
    Some(Snapshot {
        holds,
        segments: answer.ok()?.value,
    })
}

/// The request for all segments of a collection, with their files.
pub(super) fn all_of(collection_id: i64) -> ListSegmentsRequest {
    ListSegmentsRequest {
        collection_id,
        include_dropped: true,
        details: true,
        ..ListSegmentsRequest::default()
    }
}

/// The segments that a replica lists, by id.
pub(super) async fn list(
    replica: &Subsystems,
    request: ListSegmentsRequest,
    consistency: Consistency,
) -> Result<BTreeMap<i64, Segment>, ApiError> {
    let answer = replica
        .coordinator
        .list_segments(request, consistency)
        .await?;
    let segments = answer.segments.into_iter().filter_map(|segment| {
        let info = segment.info?;
        let first = info.binlogs.first();
        let logs = first.iter().flat_map(|field| &field.binlogs);
        let shown = Segment {
            channel: info.insert_channel.clone(),
            state: segment.state,
            rows: info.num_of_rows,
            max_rows: info.max_row_num,
            log_ids: logs.map(|log| log.log_id).collect(),
        };
        Some((info.id, shown))
    });
    Ok(segments.collect())
}

/// Reads and records the checkpoints of the main collection's channels.
async fn read_checkpoints(shared: &Shared, session: &Session) {
    let world = &shared.cluster.world;
    let invoked = world.now_ns();
    let request = ListChannelsRequest {
        collection_id: shared.main,
        ..ListChannelsRequest::default()
    };
    let answer = session
        .ask("channels", Duration::from_secs(2), Repeat::Always, |c| {
            let request = request.clone();
            async move { c.coordinator.list_channels(request, Linearizable).await }
        })
        .await;
    let Some(served) = answer.ok() else { return };
    for channel in served.value.channels {
        let op = Op {
            process: "reader".into(),
            call: Call::GetCheckpoint {
                channel: channel.name,
                position: channel.checkpoint_ts,
            },
            invoked,
            completed: world.now_ns(),
            outcome: Outcome::Ok,
            term: served.term,
            error: None,
        };
        shared.history.add(op, Some(served.node));
    }
}
