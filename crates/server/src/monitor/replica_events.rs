//! Records the leader's view of the replicas in the Raft log: membership, reachability, release and active alarms.
//! Changes in this view produce events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use quorate_admin::trail_text;
use quorate_meta::pb::{AlarmNote, NoteReplicas, ReplicaNote};
use quorate_raft_store::MemberId;
use tokio::time::Instant;

use super::{Host, Replica, outage, status};
use crate::replica::health::REPORT_TTL;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long an alarm must be absent to count as cleared. A new leader needs time to learn of all active alarms.
const CLEAR_DELAY: Duration = Duration::from_secs(60);
/// The pseudo node ID of cluster-wide alarms.
const CLUSTER: u64 = 0;

/// Active and recently active alarms, keyed by node ID and name, each with its message and when it was last seen.
#[derive(Default)]
struct RecentAlarms(BTreeMap<(u64, String), (String, Instant)>);

impl RecentAlarms {
    /// Starts with the alarms that the previous leader recorded.
    fn of_notes(notes: &[ReplicaNote], now: Instant) -> Self {
        let mut recent = Self::default();
        for note in notes {
            for alarm in &note.alarms {
                recent.record(note.node_id, &alarm.name, &alarm.text, now);
            }
        }
        recent
    }

    fn record(&mut self, node: u64, name: &str, text: &str, now: Instant) {
        let seen = (trail_text(text), now);
        self.0.insert((node, name.to_owned()), seen);
    }

    /// Keeps the alarms of an unresponsive replica active, because it cannot report that they have cleared.
    fn keep(&mut self, node: u64, now: Instant) {
        for ((of, _), (_, seen)) in &mut self.0 {
            if *of == node {
                *seen = now;
            }
        }
    }

    fn of(&self, node: u64, now: Instant) -> Vec<AlarmNote> {
        let own = self.0.iter().filter(|((of, _), _)| *of == node);
        let live = own.filter(|(_, (_, seen))| now.duration_since(*seen) < CLEAR_DELAY);
        live.map(|((_, name), (text, _))| AlarmNote {
            name: name.clone(),
            text: text.clone(),
        })
        .collect()
    }

    fn remove_cleared(&mut self, now: Instant) {
        let is_active = |seen: Instant| now.duration_since(seen) < CLEAR_DELAY;
        self.0.retain(|_, (_, seen)| is_active(*seen));
    }
}

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let (mut term, mut alarms) = (None, RecentAlarms::default());
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        outage::observe(replica);
        let serving = replica.node().serving_term();
        if serving != term {
            let state = replica.node().state();
            alarms = RecentAlarms::of_notes(state.noted_replicas(), Instant::now());
            term = serving;
        }
        if term.is_none() {
            continue;
        }
        let Some(replicas) = notes(host, replica, &mut alarms) else {
            continue;
        };
        let outage = outage::just_ended(replica);
        if let Err(error) = replica
            .admin()
            .note_replicas(NoteReplicas { replicas, outage })
            .await
        {
            tracing::debug!(%error, "failed to record the status of the replicas; retrying");
        }
    }
}

/// The leader's current view of the replicas; `None` during a membership change.
fn notes(host: &Host, replica: &Replica, alarms: &mut RecentAlarms) -> Option<Vec<ReplicaNote>> {
    let consensus = replica.consensus();
    let group = consensus.membership_view().ok()?;
    if group.changing {
        return None;
    }
    let (own, now) = (consensus.node_id(), Instant::now());
    for (alarm, text) in status::health(host).alarms {
        let node = if alarm.is_of_cluster() {
            CLUSTER
        } else {
            own.0
        };
        alarms.record(node, alarm.name(), &text, now);
    }
    let mut replicas = vec![ReplicaNote {
        node_id: CLUSTER,
        alarms: alarms.of(CLUSTER, now),
        ..Default::default()
    }];
    for (id, member) in group.members {
        let release = if id == own {
            env!("CARGO_PKG_VERSION").to_owned()
        } else {
            merge_peer(replica, id, alarms, now)
        };
        replicas.push(ReplicaNote {
            node_id: id.0,
            address: trail_text(&member.client_addr),
            voter: group.voters.contains(&id),
            release,
            alarms: alarms.of(id.0, now),
            silent: id != own && is_away(replica, id),
        });
    }
    alarms.remove_cleared(now);
    Some(replicas)
}

/// Merges the alarms that another replica reports, and returns its release. An unresponsive replica keeps its last
/// known alarms and release.
fn merge_peer(replica: &Replica, id: MemberId, alarms: &mut RecentAlarms, now: Instant) -> String {
    if let Some(report) = replica.health().report_of(id) {
        // Skip a former leader that has not noticed its successor: its report includes cluster-wide alarms.
        for alarm in report
            .response
            .alarms
            .iter()
            .filter(|_| !report.response.leading)
        {
            alarms.record(id.0, &trail_text(&alarm.name), &alarm.text, now);
        }
        return trail_text(&report.response.release);
    }
    alarms.keep(id.0, now);
    let state = replica.node().state();
    let mut notes = state.noted_replicas().iter();
    let known = notes.find(|note| note.node_id == id.0);
    known.map_or_else(String::new, |note| note.release.clone())
}

/// Whether another replica is unresponsive. False just after startup, when the others may still be starting too.
fn is_away(replica: &Replica, id: MemberId) -> bool {
    replica.started_ago() >= REPORT_TTL && replica.health().is_away(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_alarm_is_over_when_it_has_been_off_for_a_while() {
        let note = ReplicaNote {
            node_id: 2,
            alarms: vec![AlarmNote {
                name: "clock".to_owned(),
                text: "why".to_owned(),
            }],
            ..Default::default()
        };
        let mut alarms = RecentAlarms::of_notes(std::slice::from_ref(&note), Instant::now());
        tokio::time::advance(CLEAR_DELAY / 2).await;
        assert_eq!(alarms.of(2, Instant::now()), note.alarms);
        assert!(alarms.of(1, Instant::now()).is_empty());
        // Replica 2 stops responding.
        alarms.keep(2, Instant::now());
        tokio::time::advance(CLEAR_DELAY / 2).await;
        assert_eq!(alarms.of(2, Instant::now()), note.alarms);
        tokio::time::advance(CLEAR_DELAY / 2).await;
        assert!(alarms.of(2, Instant::now()).is_empty());
        alarms.remove_cleared(Instant::now());
        assert!(alarms.0.is_empty());
    }
}
