//! What this replica knows about its own disk and about the health of the other members. `monitor` keeps it current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_meta::feature;
use quorate_raft_store::{MemberId, StateMark};
use quorate_replica::clock::{Clocks, SystemClock};
use quorate_rpc::proto::quorate::peer::{self, HealthResponse};
use tokio::time::Instant;

use super::disk::{DiskSpace, DiskState};

/// How long an answer of another replica is used.
pub(crate) const REPORT_TTL: Duration = Duration::from_secs(4);

/// The last answer of another replica.
#[derive(Clone, Debug)]
pub(crate) struct PeerReport {
    pub(crate) at: Instant,
    /// The last log entry that was applied here before it was asked.
    pub(crate) applied: u64,
    pub(crate) disk: DiskState,
    pub(crate) marks: Vec<StateMark>,
    pub(crate) row_hashes: Vec<StateMark>,
    /// It knows nobody who serves as the leader, itself included.
    pub(crate) leaderless: bool,
    /// The highest feature level it supports.
    pub(crate) feature_level: u32,
    /// Term and index of the last entry that this replica has acknowledged to it.
    pub(crate) acknowledged: (u64, u64),
    /// It leads, and no majority writes its entries.
    pub(crate) stalled: bool,
    /// All that it said.
    pub(crate) response: Arc<HealthResponse>,
}

/// What this replica knows of disks and data.
#[derive(Debug)]
pub(crate) struct ReplicaHealth {
    pub(crate) space: Mutex<(DiskSpace, u64)>,
    pub(crate) slow: AtomicBool,
    pub(crate) accepts_entries: AtomicBool,
    pub(crate) peers: Mutex<BTreeMap<MemberId, PeerReport>>,
    /// Replicas that did not answer when they were last asked.
    pub(crate) silent: Mutex<BTreeSet<MemberId>>,
    pub(crate) last_gap: Mutex<Option<peer::ServiceGap>>,
}

impl Default for ReplicaHealth {
    fn default() -> Self {
        Self {
            space: Mutex::default(),
            slow: AtomicBool::new(false),
            accepts_entries: AtomicBool::new(true),
            peers: Mutex::default(),
            silent: Mutex::default(),
            last_gap: Mutex::default(),
        }
    }
}

impl ReplicaHealth {
    pub(crate) fn disk(&self) -> DiskState {
        let (room, free_bytes) = *self.space.lock();
        DiskState {
            slow: self.slow.load(Ordering::Relaxed),
            low: room.low,
            free_bytes,
        }
    }

    /// The last answer of a replica, if it is recent.
    pub(crate) fn report_of(&self, id: MemberId) -> Option<PeerReport> {
        let peers = self.peers.lock();
        peers
            .get(&id)
            .filter(|heard| heard.at.elapsed() < REPORT_TTL)
            .cloned()
    }

    /// What the others said last, if that is recent, each with the last log entry that was applied here before it was
    /// asked.
    pub(crate) fn peer_reports(&self) -> BTreeMap<MemberId, (u64, Arc<HealthResponse>)> {
        let peers = self.peers.lock();
        let recent = peers
            .iter()
            .filter(|(_, heard)| heard.at.elapsed() < REPORT_TTL);
        recent
            .map(|(id, heard)| (*id, (heard.applied, heard.response.clone())))
            .collect()
    }

    /// Whether a replica did not answer when it was last asked.
    pub(crate) fn is_silent(&self, id: MemberId) -> bool {
        self.silent.lock().contains(&id)
    }

    /// Room left on the disk; 0 before the first check.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.space.lock().1
    }

    /// Whether new log entries may be written here.
    pub(crate) fn accepts_entries(&self) -> bool {
        self.accepts_entries.load(Ordering::Relaxed)
    }

    /// Whether there is room for a snapshot: one that fails half-way stops the member.
    pub(crate) fn has_disk_space(&self) -> bool {
        !self.space.lock().0.low
    }

    /// Whether a leader reports that it knows nobody who serves as one, itself included: it has lost its quorum.
    ///
    /// A leader that was just elected reports this, too, until it begins to serve. If this replica has `applied`
    /// entries since it asked, a quorum follows the leader.
    pub(crate) fn is_leaderless(&self, id: MemberId, applied: u64) -> bool {
        let heard = self.report_of(id);
        heard.is_some_and(|heard| heard.leaderless && heard.applied == applied)
    }

    /// Whether a leader reports that no majority writes its entries. If this replica has `applied` entries since it
    /// asked, a majority does so again.
    pub(crate) fn is_stalled(&self, id: MemberId, applied: u64) -> bool {
        let heard = self.report_of(id);
        heard.is_some_and(|heard| heard.stalled && heard.applied == applied)
    }

    /// Whether a replica that was asked has not answered for a while.
    pub(crate) fn is_away(&self, id: MemberId) -> bool {
        let is_heard = self.report_of(id).is_some();
        !is_heard && self.is_silent(id)
    }

    /// Term and index of the last entry that this replica has acknowledged, by what the others know.
    pub(crate) fn acknowledged(&self) -> (u64, u64) {
        let peers = self.peers.lock();
        let known = peers.values().map(|heard| heard.acknowledged);
        known.max().unwrap_or_default()
    }

    /// The last response of a replica, however old.
    pub(crate) fn last_response(&self, id: MemberId) -> Option<Arc<HealthResponse>> {
        Some(self.peers.lock().get(&id)?.response.clone())
    }

    /// The answer to other replicas about disk and data.
    pub(crate) fn to_response(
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
