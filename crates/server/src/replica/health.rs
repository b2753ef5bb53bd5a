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

/// How long another replica's health report stays valid.
pub(crate) const REPORT_TTL: Duration = Duration::from_secs(4);

/// The latest health report of a peer.
#[derive(Clone, Debug)]
pub(crate) struct PeerReport {
    pub(crate) at: Instant,
    /// This replica's applied index when it requested the report.
    pub(crate) applied: u64,
    pub(crate) disk: DiskState,
    pub(crate) marks: Vec<StateMark>,
    pub(crate) row_hashes: Vec<StateMark>,
    pub(crate) response: Arc<HealthResponse>,
}

/// The state of this replica's disk, and the health reports of its peers.
#[derive(Debug)]
pub(crate) struct ReplicaHealth {
    pub(crate) space: Mutex<(DiskSpace, u64)>,
    pub(crate) slow: AtomicBool,
    pub(crate) accepts_entries: AtomicBool,
    pub(crate) peers: Mutex<BTreeMap<MemberId, PeerReport>>,
    /// Peers that did not respond to the latest health request.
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
        let (space, free_bytes) = *self.space.lock();
        DiskState {
            slow: self.slow.load(Ordering::Relaxed),
            low: space.low,
            free_bytes,
        }
    }

    /// A peer's latest report, unless it has expired.
    pub(crate) fn report_of(&self, id: MemberId) -> Option<PeerReport> {
        let peers = self.peers.lock();
        peers
            .get(&id)
            .filter(|report| report.at.elapsed() < REPORT_TTL)
            .cloned()
    }

    /// The unexpired reports of all peers, each with this replica's applied index when it requested the report.
    pub(crate) fn peer_reports(&self) -> BTreeMap<MemberId, (u64, Arc<HealthResponse>)> {
        let peers = self.peers.lock();
        let recent = peers
            .iter()
            .filter(|(_, report)| report.at.elapsed() < REPORT_TTL);
        recent
            .map(|(id, report)| (*id, (report.applied, report.response.clone())))
            .collect()
    }

    /// Whether a peer failed to respond to the latest health request.
    pub(crate) fn is_silent(&self, id: MemberId) -> bool {
        self.silent.lock().contains(&id)
    }

    /// Free disk space, or 0 before the first check.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.space.lock().1
    }

    /// Whether new log entries may be written here.
    pub(crate) fn accepts_entries(&self) -> bool {
        self.accepts_entries.load(Ordering::Relaxed)
    }

    /// Whether there is enough disk space to receive a snapshot. Running out during the installation stops the replica.
    pub(crate) fn has_disk_space(&self) -> bool {
        !self.space.lock().0.low
    }

    /// Whether the leader `id` reports that it is not serving, which means that it has lost its quorum.
    ///
    /// A newly elected leader briefly reports the same. The report is therefore ignored if this replica's `applied`
    /// index has advanced since, which proves that the leader has a quorum.
    pub(crate) fn is_leaderless(&self, id: MemberId, applied: u64) -> bool {
        let report = self.report_of(id);
        report.is_some_and(|report| report.response.leaderless && report.applied == applied)
    }

    /// Whether the leader `id` reports that it cannot commit entries. The report is ignored if this replica's `applied`
    /// index has advanced since.
    pub(crate) fn is_stalled(&self, id: MemberId, applied: u64) -> bool {
        let report = self.report_of(id);
        report.is_some_and(|report| report.response.stalled && report.applied == applied)
    }

    /// Whether a peer failed to respond to the latest health request, and its last report has expired.
    pub(crate) fn is_away(&self, id: MemberId) -> bool {
        let has_report = self.report_of(id).is_some();
        !has_report && self.is_silent(id)
    }

    /// Term and index of the last entry that this replica has acknowledged, according to its peers.
    pub(crate) fn acknowledged(&self) -> (u64, u64) {
        let peers = self.peers.lock();
        let responses = peers.values().map(|report| &report.response);
        let known = responses.map(|it| (it.acknowledged_term, it.acknowledged_index));
        known.max().unwrap_or_default()
    }

    /// The last response of a replica, however old.
    pub(crate) fn last_response(&self, id: MemberId) -> Option<Arc<HealthResponse>> {
        Some(self.peers.lock().get(&id)?.response.clone())
    }

    /// Builds the disk and state-check fields of this replica's health report.
    pub(crate) fn to_response(
        &self,
        marks: &[StateMark],
        row_hashes: &[StateMark],
    ) -> HealthResponse {
        let disk = self.disk();
        let to_proto = |mark: &StateMark| peer::StateMark {
            index: mark.index,
            digest: Bytes::copy_from_slice(&mark.digest),
        };
        HealthResponse {
            disk_slow: disk.slow,
            disk_low: disk.low,
            disk_free_bytes: disk.free_bytes,
            marks: marks.iter().map(to_proto).collect(),
            row_hashes: row_hashes.iter().map(to_proto).collect(),
            feature_level: feature::SUPPORTED,
            wall_ms: SystemClock.now_ms(),
            last_gap: self.last_gap.lock().clone(),
            ..Default::default()
        }
    }
}
