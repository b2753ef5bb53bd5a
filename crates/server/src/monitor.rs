//! The health monitor: checks this replica's disk and data.
//!
//! `disk`, `steering`, `report` and `state_verdict` only make decisions: which replica may lead, whether writes are
//! accepted, which state has diverged, and how healthy this replica is. The other modules measure, query peers and act
//! on the decisions. Each check runs in its own task, so one that hangs on the disk does not block the others.

pub(crate) mod activity;
pub(crate) mod backup;
mod data;
mod disk_space;
pub(crate) mod doctor;
pub(crate) mod history;
mod level;
mod log;
mod network;
mod objects;
mod outage;
mod peers;
mod replica_events;
pub(crate) mod replica_list;
mod report;
pub(crate) mod running_out;
pub(crate) mod scrape;
mod settings;
mod space;
mod state_verdict;
mod steer;
mod steering;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_coord::alarm::Alarm;
use quorate_meta::feature;
use quorate_raft_store::{MemberId, StateMark};
use quorate_replica::clock::{Clocks, SystemClock};
use quorate_rpc::proto::quorate::peer::{self, HealthResponse};
use quorate_runtime::tasks::run_restarting;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::replica::Replica;
use crate::membership::attributes;
use crate::membership::existing_backup;
use crate::replica::disk::{DiskRoom, DiskState};
use crate::replica::host::Host;
use crate::replica::resolved_peers;
use report::Facts;

use crate::replica::lost_entries;
pub(super) use data::damaged;
pub(super) use disk_space::{prepare_reserve, room_left, wait_more_room};
pub(super) use network::peer_statuses;
pub(super) use report::{Condition, HealthReport, report};
pub(super) use settings::differing_settings;
pub(super) use space::defragment;

/// How long an answer of another replica is used.
const HEARD: Duration = Duration::from_secs(4);

/// The last answer of another replica.
#[derive(Clone, Debug)]
struct Heard {
    at: Instant,
    /// The last log entry that was applied here before it was asked.
    applied: u64,
    disk: DiskState,
    marks: Vec<StateMark>,
    row_hashes: Vec<StateMark>,
    /// It knows nobody who serves as the leader, itself included.
    leaderless: bool,
    /// The highest feature level it supports.
    feature_level: u32,
    /// Term and index of the last entry that this replica has acknowledged to it.
    acknowledged: (u64, u64),
    /// It leads, and no majority writes its entries.
    stalled: bool,
    /// All that it said.
    told: Arc<HealthResponse>,
}

/// What this replica knows of disks and data.
#[derive(Debug)]
pub(super) struct ReplicaHealth {
    room: Mutex<(DiskRoom, u64)>,
    slow: AtomicBool,
    takes_entries: AtomicBool,
    peers: Mutex<BTreeMap<MemberId, Heard>>,
    /// Replicas that did not answer when they were last asked.
    silent: Mutex<BTreeSet<MemberId>>,
    last_gap: Mutex<Option<peer::ServiceGap>>,
    reclaimed: tokio::sync::Mutex<space::Reclaimed>,
}

impl Default for ReplicaHealth {
    fn default() -> Self {
        Self {
            room: Mutex::default(),
            slow: AtomicBool::new(false),
            takes_entries: AtomicBool::new(true),
            peers: Mutex::default(),
            silent: Mutex::default(),
            last_gap: Mutex::default(),
            reclaimed: tokio::sync::Mutex::default(),
        }
    }
}

impl ReplicaHealth {
    fn disk(&self) -> DiskState {
        let (room, free_bytes) = *self.room.lock();
        DiskState {
            slow: self.slow.load(Ordering::Relaxed),
            low: room.low,
            free_bytes,
        }
    }

    /// The last answer of a replica, if it is recent.
    fn heard(&self, id: MemberId) -> Option<Heard> {
        let peers = self.peers.lock();
        peers
            .get(&id)
            .filter(|heard| heard.at.elapsed() < HEARD)
            .cloned()
    }

    /// What the others said last, if that is recent, each with the last log entry that was applied here before it was
    /// asked.
    pub(super) fn told(&self) -> BTreeMap<MemberId, (u64, Arc<HealthResponse>)> {
        let peers = self.peers.lock();
        let recent = peers.iter().filter(|(_, heard)| heard.at.elapsed() < HEARD);
        recent
            .map(|(id, heard)| (*id, (heard.applied, heard.told.clone())))
            .collect()
    }

    /// Whether a replica did not answer when it was last asked.
    pub(super) fn is_silent(&self, id: MemberId) -> bool {
        self.silent.lock().contains(&id)
    }

    /// Room left on the disk; 0 before the first check.
    pub(super) fn free_bytes(&self) -> u64 {
        self.room.lock().1
    }

    /// Whether new log entries may be written here.
    pub(super) fn takes_entries(&self) -> bool {
        self.takes_entries.load(Ordering::Relaxed)
    }

    /// Whether there is room for a snapshot: one that fails half-way stops the member.
    pub(super) fn has_room(&self) -> bool {
        !self.room.lock().0.low
    }

    /// Whether a leader reports that it knows nobody who serves as one, itself included: it has lost its quorum.
    ///
    /// A leader that was just elected reports this, too, until it begins to serve. If this replica has `applied`
    /// entries since it asked, a quorum follows the leader.
    pub(super) fn is_leaderless(&self, id: MemberId, applied: u64) -> bool {
        let heard = self.heard(id);
        heard.is_some_and(|heard| heard.leaderless && heard.applied == applied)
    }

    /// Whether a leader reports that no majority writes its entries. If this replica has `applied` entries since it
    /// asked, a majority does so again.
    pub(super) fn is_stalled(&self, id: MemberId, applied: u64) -> bool {
        let heard = self.heard(id);
        heard.is_some_and(|heard| heard.stalled && heard.applied == applied)
    }

    /// Whether a replica that was asked has not answered for a while.
    fn is_away(&self, id: MemberId) -> bool {
        let is_heard = self.heard(id).is_some();
        !is_heard && self.is_silent(id)
    }

    /// Term and index of the last entry that this replica has acknowledged, by what the others know.
    pub(crate) fn acknowledged(&self) -> (u64, u64) {
        let peers = self.peers.lock();
        let known = peers.values().map(|heard| heard.acknowledged);
        known.max().unwrap_or_default()
    }

    /// The last response of a replica, however old.
    pub(super) fn last_response(&self, id: MemberId) -> Option<Arc<HealthResponse>> {
        Some(self.peers.lock().get(&id)?.told.clone())
    }

    /// The answer to other replicas about disk and data.
    pub(super) fn to_response(
        &self,
        marks: &[StateMark],
        row_hashes: &[StateMark],
    ) -> HealthResponse {
        let disk = self.disk();
        let told = |mark: &StateMark| peer::StateMark {
            index: mark.index,
            digest: Bytes::copy_from_slice(&mark.digest),
        };
        HealthResponse {
            disk_slow: disk.slow,
            disk_low: disk.low,
            disk_free_bytes: disk.free_bytes,
            marks: marks.iter().map(told).collect(),
            row_hashes: row_hashes.iter().map(told).collect(),
            feature_level: feature::SUPPORTED,
            wall_ms: SystemClock.now_ms(),
            last_gap: self.last_gap.lock().clone(),
            ..Default::default()
        }
    }
}

/// What is known of this process at the moment, for [`report()`].
pub(super) fn facts(host: &Host) -> Facts {
    let election = host.timing().election_max;
    let mut facts = Facts {
        stopping: host.is_stopping(),
        formed: false,
        started_ago: Duration::ZERO,
        served_ago: None,
        // An election, and the time the new leader takes to begin.
        patience: election * 3 / 2,
        voters: 0,
        answering: 0,
        caught_up: false,
        stalled: false,
        leader_problem: None,
    };
    let Some(replica) = host.replica() else {
        return facts;
    };
    let consensus = replica.coordinator().consensus();
    let others = consensus.other_voters();
    let own = usize::from(consensus.is_voter());
    let answering = others.iter().filter(|voter| {
        !replica.health().is_silent(voter.id) && replica.links().connected(voter.id).is_ok()
    });
    facts.answering = own + answering.count();
    facts.voters = own + others.len();
    facts.formed = consensus.is_initialized();
    facts.started_ago = replica.started_ago();
    facts.served_ago = replica.served_ago();
    facts.caught_up = replica.is_caught_up();
    facts.stalled = replica.is_stalled();
    facts.leader_problem = replica.leader_problem();
    facts
}

/// The alarms that are raised.
pub(super) fn alarms(host: &Host) -> Vec<(Alarm, String)> {
    let mut alarms = host.alarms().on();
    alarms.extend(panicked());
    let certificates = host.security().warnings();
    alarms.extend(
        certificates
            .into_iter()
            .map(|text| (Alarm::Certificate, text)),
    );
    let Some(replica) = host.replica() else {
        return alarms;
    };
    alarms.extend(of_stores(&replica));
    alarms.extend(replica.coordinator().scarcity_alarm());
    alarms.extend(replica.coordinator().speed_alarms());
    alarms.extend(replica.coordinator().clock_alarm());
    alarms.extend(backup::alarms(&replica));
    let misplaced = replica.address_mismatch(host.config());
    alarms.extend(misplaced.map(|text| (Alarm::AddressChanged, text)));
    alarms.sort();
    alarms
}

/// Alarms about the disks, and about whose the object store is.
fn of_stores(replica: &Replica) -> Vec<(Alarm, String)> {
    let disk = replica.health().disk();
    let mut alarms = Vec::new();
    if disk.low {
        let history = space::large_history(replica).unwrap_or_default();
        alarms.push((
            Alarm::DiskLow,
            format!("{} MiB left{history}", disk.free_bytes >> 20),
        ));
    }
    if disk.slow {
        alarms.push((Alarm::DiskSlow, "WAL syncs are slow".to_owned()));
    }
    if let Some(reason) = replica.coordinator().consensus().writes_forbidden() {
        alarms.push((Alarm::ReadOnly, reason.to_string()));
    }
    alarms.extend(replica.coordinator().store_alarm());
    alarms
}

/// Background tasks that panicked recently.
fn panicked() -> Option<(Alarm, String)> {
    let tasks: Vec<String> = quorate_runtime::tasks::recent_panics()
        .into_iter()
        .map(|task| {
            format!(
                "{} panicked {} times ({})",
                task.name, task.panics, task.reason
            )
        })
        .collect();
    (!tasks.is_empty()).then(|| (Alarm::Task, tasks.join("; ")))
}

/// Samples the sizes of key prefixes in the background runtime, because it reads every key.
async fn sample_key_usage(host: &Host, replica: &Replica) -> Infallible {
    let etcd = replica.coordinator().etcd().clone();
    in_background(host, async move { etcd.sample_usage().await }).await
}

/// Runs a task in the background runtime, where it cannot delay Raft.
async fn in_background(
    host: &Host,
    task: impl Future<Output = Infallible> + Send + 'static,
) -> Infallible {
    let Err(error) = AbortOnDropHandle::new(host.threads().background.spawn(task)).await;
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}

/// Checks the member that this process is, or becomes, until it must go out of service. Returns why.
pub(super) async fn run(host: &Arc<Host>) -> String {
    let mut tick = tokio::time::interval(Duration::from_millis(100));
    let joined = async {
        loop {
            if let Some(replica) = host.replica() {
                break replica;
            }
            tick.tick().await;
        }
    };
    let replica = tokio::select! {
        // A member, above all that of a drill, does not look at the target.
        biased;
        replica = joined => replica,
        never = existing_backup::watch(host) => match never {},
    };
    host.alarms().set(Alarm::BackupFound, None);
    let directory = host.data_dir().path();
    let never = |never: Infallible| match never {};
    tokio::select! {
        it = run_restarting("disk-room", || disk_space::watch(host, &replica)) => never(it),
        it = run_restarting("peers-health", || peers::watch(&replica)) => never(it),
        it = run_restarting("disk-duty", || steer::watch(host, &replica)) => never(it),
        it = run_restarting("network", || network::watch(host, &replica)) => never(it),
        it = run_restarting("member-attributes", || attributes::publish(host, &replica)) => never(it),
        it = run_restarting("resolved-peers", || resolved_peers::keep_current(directory, replica.links())) => never(it),
        it = run_restarting("disk-space", || space::watch(host, &replica)) => never(it),
        it = run_restarting("log-size", || log::watch(host, &replica)) => never(it),
        it = run_restarting("feature-level", || level::watch(host, &replica)) => never(it),
        it = run_restarting("backup", || in_background(host, backup::watch(host.clone(), replica.clone()))) => never(it),
        it = run_restarting("object-store", || objects::watch(&replica)) => never(it),
        it = run_restarting("replica-events", || replica_events::watch(host, &replica)) => never(it),
        it = run_restarting("history", || history::watch(host, &replica)) => never(it),
        it = run_restarting("settings-compare", || settings::watch(host, &replica)) => never(it),
        it = run_restarting("key-usage", || sample_key_usage(host, &replica)) => never(it),
        reason = run_restarting("promises", || lost_entries::wait_lost_entries(host, &replica)) => reason,
        reason = run_restarting("state-compare", || data::wait_outvoted(host, &replica)) => reason,
        reason = run_restarting("data-verify", || data::wait_unsound(host, &replica)) => reason,
    }
}
