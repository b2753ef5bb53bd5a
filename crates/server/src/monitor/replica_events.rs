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
/// An alarm is over when it has been off for this long. A new leader does not know at once of all that are on.
const CALM: Duration = Duration::from_secs(60);
/// In the place of a node id: the whole cluster.
const CLUSTER: u64 = 0;

/// Alarms that are on, or were until a moment ago, by node id and name. Each has its text, and when it was last seen.
#[derive(Default)]
struct RecentAlarms(BTreeMap<(u64, String), (String, Instant)>);

impl RecentAlarms {
    /// Those that the leader before has told of.
    fn of_notes(notes: &[ReplicaNote], now: Instant) -> Self {
        let mut recent = Self::default();
        for note in notes {
            for alarm in &note.alarms {
                recent.see(note.node_id, &alarm.name, &alarm.text, now);
            }
        }
        recent
    }

    fn see(&mut self, node: u64, name: &str, text: &str, now: Instant) {
        let seen = (trail_text(text), now);
        self.0.insert((node, name.to_owned()), seen);
    }

    /// Nobody knows whether the alarms of a silent replica are over.
    fn keep(&mut self, node: u64, now: Instant) {
        for ((of, _), (_, seen)) in &mut self.0 {
            if *of == node {
                *seen = now;
            }
        }
    }

    fn of(&self, node: u64, now: Instant) -> Vec<AlarmNote> {
        let own = self.0.iter().filter(|((of, _), _)| *of == node);
        let on = own.filter(|(_, (_, seen))| now.duration_since(*seen) < CALM);
        on.map(|((_, name), (text, _))| AlarmNote {
            name: name.clone(),
            text: text.clone(),
        })
        .collect()
    }

    fn forget_old(&mut self, now: Instant) {
        let is_on = |seen: Instant| now.duration_since(seen) < CALM;
        self.0.retain(|_, (_, seen)| is_on(*seen));
    }
}

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let (mut term, mut alarms) = (None, RecentAlarms::default());
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        outage::observe(replica);
        let led = replica.node().serving_term();
        if led != term {
            let state = replica.node().state();
            alarms = RecentAlarms::of_notes(state.noted_replicas(), Instant::now());
            term = led;
        }
        if term.is_none() {
            continue;
        }
        let Some(replicas) = look(host, replica, &mut alarms) else {
            continue;
        };
        let outage = outage::just_ended(replica);
        // The next round tries again.
        if let Err(error) = replica
            .admin()
            .note_replicas(NoteReplicas { replicas, outage })
            .await
        {
            tracing::debug!(%error, "failed to record the status of the replicas; retrying");
        }
    }
}

/// What this leader sees now; `None` while the members change.
fn look(host: &Host, replica: &Replica, alarms: &mut RecentAlarms) -> Option<Vec<ReplicaNote>> {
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
        alarms.see(node, alarm.name(), &text, now);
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
            hear(replica, id, alarms, now)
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
    alarms.forget_old(now);
    Some(replicas)
}

/// Takes over what another replica has told of itself, and returns its release. What was known of a silent one stays.
fn hear(replica: &Replica, id: MemberId, alarms: &mut RecentAlarms, now: Instant) -> String {
    if let Some(heard) = replica.health().report_of(id) {
        // A former leader's alarms include those of the cluster.
        for alarm in heard
            .response
            .alarms
            .iter()
            .filter(|_| !heard.response.leading)
        {
            alarms.see(id.0, &trail_text(&alarm.name), &alarm.text, now);
        }
        return trail_text(&heard.response.release);
    }
    alarms.keep(id.0, now);
    let state = replica.node().state();
    let mut notes = state.noted_replicas().iter();
    let known = notes.find(|note| note.node_id == id.0);
    known.map_or_else(String::new, |note| note.release.clone())
}

/// Whether another replica does not answer. While replicas start together, not all of them do yet.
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
        tokio::time::advance(CALM / 2).await;
        assert_eq!(alarms.of(2, Instant::now()), note.alarms);
        assert!(alarms.of(1, Instant::now()).is_empty());
        // Its replica does not answer.
        alarms.keep(2, Instant::now());
        tokio::time::advance(CALM / 2).await;
        assert_eq!(alarms.of(2, Instant::now()), note.alarms);
        tokio::time::advance(CALM / 2).await;
        assert!(alarms.of(2, Instant::now()).is_empty());
        alarms.forget_old(Instant::now());
        assert!(alarms.0.is_empty());
    }
}
