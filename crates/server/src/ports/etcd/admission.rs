//! Admission control for the etcd port.
//!
//! etcd client libraries keep using a connection even if it returns only errors, but fail over as soon as it closes. A
//! replica that cannot serve therefore closes all connections and accepts none until it recovers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_rpc::ConnectionHandles;
use quorate_rpc::etcd::Availability;
use quorate_rpc::tls::ServerConnection;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::monitor::Condition;
use crate::monitor::status::health_without_alarms;
use crate::process::watchdog::Watchdog;
use crate::replica::host::Host;

/// Time between two checks of this replica's condition.
const LOOK: Duration = Duration::from_millis(50);
/// The same before it has served for the first time.
const LOOK_STARTING: Duration = Duration::from_millis(5);
/// How long callers have to read their last answers.
const PARTING: Duration = Duration::from_millis(50);
/// After this many longest election timeouts without a leader, callers are sent to other replicas.
const ELECTIONS: u32 = 3;

/// Admits etcd's clients, or not.
pub(super) struct EtcdAdmission {
    availability: watch::Sender<Availability>,
    lines: ConnectionHandles,
    watchdog: Option<Arc<Watchdog>>,
}

/// Whether callers are served, or will be as soon as an election is over.
fn is_open(condition: Condition, unserved_for: Duration, election: Duration) -> bool {
    match condition {
        // No other replica takes writes either, and reads go on.
        Condition::Ready | Condition::Stalled => true,
        Condition::Stopping
        | Condition::NoLeader
        | Condition::NoQuorum
        | Condition::LeaderUnreachable => unserved_for < election * ELECTIONS,
        // It has never served since it was started.
        Condition::WaitingForInit | Condition::Starting | Condition::CatchingUp => false,
    }
}

impl EtcdAdmission {
    /// Closed at first. If this process hangs, the watchdog ends the connections that were admitted.
    pub(super) fn new(watchdog: Option<Arc<Watchdog>>) -> Self {
        Self {
            availability: watch::Sender::new(Availability::Closed),
            lines: ConnectionHandles::default(),
            watchdog,
        }
    }

    /// Reports whether the port is open.
    pub(super) fn availability(&self) -> watch::Receiver<Availability> {
        self.availability.subscribe()
    }

    /// Admits a caller; `None`: not this one.
    pub(super) fn admit(&self, mut caller: ServerConnection) -> Option<ServerConnection> {
        // Added before the check, so that a caller who comes while the port closes is hung up on, too.
        self.lines.add(caller.line());
        if *self.availability.borrow() == Availability::Closed {
            return None;
        }
        if let Some(watchdog) = &self.watchdog {
            watchdog.add_connection(caller.socket());
        }
        Some(caller)
    }

    /// Admits callers while this replica can serve, and no more once the port is `closed`.
    pub(super) async fn follow_readiness(
        &self,
        host: &Host,
        closed: &CancellationToken,
    ) -> Infallible {
        loop {
            let election = host.timing().election_max;
            let condition = health_without_alarms(host).condition;
            let unserved_for = host.replica().map(|own| own.unserved_for());
            let can_serve = is_open(condition, unserved_for.unwrap_or_default(), election);
            let opens = can_serve && !closed.is_cancelled();
            let now = match opens {
                false => Availability::Closed,
                true if host.is_quorum_down() => Availability::NoQuorum,
                true => Availability::Open,
            };
            let has_changed = opens == (*self.availability.borrow() == Availability::Closed);
            // First, so that no client that is admitted finds this replica not ready.
            host.set_etcd_port_open(opens);
            // Only changes are sent: every open stream wakes at them.
            self.availability
                .send_if_modified(|before| std::mem::replace(before, now) != now);
            if has_changed && opens {
                tracing::info!("accepting etcd clients");
            } else if has_changed {
                sleep(PARTING).await;
                let connections = self.lines.hang_up();
                let why = condition.name();
                tracing::warn!(
                    connections,
                    "closed etcd client connections so that clients fail over: {why}"
                );
            }
            let look = if condition == Condition::Starting {
                LOOK_STARTING
            } else {
                LOOK
            };
            tokio::select! {
                () = sleep(look) => {}
                () = closed.cancelled(), if opens => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_millis(400);

    #[test]
    fn an_ordinary_election_sends_nobody_away() {
        let short = ELECTION * 2;
        let long = ELECTION * ELECTIONS;
        for condition in [
            Condition::NoLeader,
            Condition::NoQuorum,
            Condition::Stopping,
        ] {
            assert!(is_open(condition, short, ELECTION), "{condition:?}");
            assert!(!is_open(condition, long, ELECTION), "{condition:?}");
        }
        assert!(is_open(Condition::Ready, Duration::ZERO, ELECTION));
    }

    #[test]
    fn nobody_is_let_in_before_the_first_leader_is_found() {
        for condition in [
            Condition::WaitingForInit,
            Condition::Starting,
            Condition::CatchingUp,
        ] {
            assert!(
                !is_open(condition, Duration::ZERO, ELECTION),
                "{condition:?}"
            );
        }
    }
}
