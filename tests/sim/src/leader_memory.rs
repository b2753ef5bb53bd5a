//! Compares what a leader keeps in memory with what its state implies. A canceled request must not separate the two.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_meta::Ts;
use quorate_meta::model::SegmentState;
use quorate_meta::plan::allocate::NotGrantable;
use quorate_server::Subsystems;
use tokio::time::Instant;

use super::replica::Cluster;

/// How long a difference may last that a loop, or the outcome of a proposal, will resolve.
const SETTLE: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Differences {
    /// Wrong at any time.
    forbidden: Vec<String>,
    /// Wrong if they last.
    transient: Vec<String>,
}

/// Since when each transient difference has been seen without interruption, by term.
#[derive(Default)]
pub(super) struct MemoryCheck(BTreeMap<(u64, String), Instant>);

impl MemoryCheck {
    /// Checks every replica that serves as the leader.
    pub(super) fn run(&mut self, cluster: &Cluster) {
        let earlier = std::mem::take(&mut self.0);
        for (id, running) in cluster.all_running() {
            let leader = &running.subsystems;
            let epoch = leader.node.epoch().ok();
            let Some(epoch) = epoch.filter(|epoch| epoch.check_lease().is_ok()) else {
                continue;
            };
            let mut found = Differences::default();
            found.compare_etcd_leases(leader);
            found.compare_data_coord(leader);
            for difference in found.transient {
                let key = (epoch.term, difference);
                let since = earlier.get(&key).copied().unwrap_or_else(Instant::now);
                if since.elapsed() > SETTLE {
                    found.forbidden.push(format!("{} for {SETTLE:?}", key.1));
                }
                self.0.insert(key, since);
            }
            for difference in found.forbidden {
                let violation = format!("memory of r{id}: {difference}");
                cluster.world.violation(violation);
            }
        }
    }
}

impl Differences {
    fn compare_etcd_leases(&mut self, leader: &Subsystems) {
        let tracked = leader.etcd.tracked_leases();
        let (Some(tracked), Ok(stored)) = (tracked, leader.etcd.read(quorate_etcd::leases)) else {
            self.transient.push("etcd leases are not loaded".into());
            return;
        };
        let stored = stored.iter().map(|(id, lease)| (*id, lease.ttl_seconds));
        let stored: BTreeMap<i64, i64> = stored.collect();
        for id in stored.keys().chain(tracked.keys()) {
            let (tracked, stored) = (tracked.get(id), stored.get(id));
            if tracked != stored {
                self.forbidden.push(format!(
                    "etcd lease {id} has the TTL {tracked:?}, and {stored:?} in the state"
                ));
            }
        }
    }

    fn compare_data_coord(&mut self, leader: &Subsystems) {
        let Ok(scope) = leader.coordinator.scope() else {
            return;
        };
        let state = leader.node.state();
        let registered: BTreeSet<_> = state.nodes().map(|node| node.id).collect();
        let leased: BTreeSet<_> = scope.leases.lock().keys().copied().collect();
        for id in registered.symmetric_difference(&leased) {
            self.transient
                .push(format!("data node {id} lacks its lease or its record"));
        }
        for channel in state.channels_with_unflushed() {
            let grants = scope.grants.channel(channel);
            let Ok(grants) = grants.try_lock() else {
                self.transient.push(format!("{channel} is locked"));
                continue;
            };
            for segment in state.unflushed_on(channel) {
                let id = segment.id;
                match state.effective_state(segment) {
                    SegmentState::Growing
                        if grants.candidate(segment, Ts::ZERO) == Err(NotGrantable::Sealing) =>
                    {
                        self.transient.push(format!("segment {id} is being sealed"));
                    }
                    SegmentState::Sealed
                        if grants.last_expire(id, Ts::ZERO) > segment.last_expire =>
                    {
                        self.forbidden.push(format!(
                            "segment {id} has a grant that its seal does not cover"
                        ));
                    }
                    _ => {}
                }
            }
        }
    }
}
