//! One client, which records its operations and their results.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_jepsen::etcd::{self, Asker};
use quorate_jepsen::history::{Call, Op, Outcome as End};

use super::super::client::{Outcome, Repeat, Session};
use super::super::workload::Shared;
use super::super::world::{Place, World};
use super::serve::serve;

const PATIENCE: Duration = Duration::from_secs(3);

pub(super) struct Client {
    pub(super) shared: Arc<Shared>,
    pub(super) place: Place,
    session: Session,
}

impl Client {
    pub(super) fn new(shared: Arc<Shared>, number: u64) -> Self {
        let place = Place::Client(number);
        Self {
            session: Session::new(shared.cluster.clone(), place),
            shared,
            place,
        }
    }

    pub(super) fn world(&self) -> &Arc<World> {
        &self.shared.cluster.world
    }

    pub(super) fn session(&self) -> &Session {
        &self.session
    }

    /// Records an operation that has just ended.
    pub(super) fn record(&self, call: Call, invoked: u64, outcome: End, term: Option<u64>) {
        let world = self.world();
        world.note(format_args!("{} {outcome:?} {call:?}", self.place));
        let op = Op {
            process: self.place.to_string(),
            call,
            invoked,
            completed: world.now_ns(),
            outcome,
            term,
            error: None,
        };
        self.shared.history.add(op, None);
    }
}

impl Asker for Client {
    async fn ask(&mut self, call: Call) -> (Call, End) {
        let Some(request) = etcd::request(&call) else {
            return (call, End::Fail);
        };
        let repeat = match etcd::repeats(&call) {
            true => Repeat::Always,
            false => Repeat::IfUntouched,
        };
        if matches!(request, etcd::Request::Range(_)) {
            self.session.go_anywhere();
        }
        let cluster = &self.shared.cluster;
        let invoked = cluster.world.now_ns();
        let name = call.name();
        cluster
            .world
            .note(format_args!("{} invokes {call:?}", self.place));
        let asked = self
            .session
            .ask_forwarded(name, PATIENCE, repeat, |replica, consistency| {
                serve(cluster.clone(), replica, request.clone(), consistency)
            });
        let (call, outcome, term) = match asked.await {
            Outcome::Ok(served) => {
                let (call, outcome, odd) = etcd::read(call, &served.value);
                if let Some(odd) = odd.filter(|_| outcome == End::Info) {
                    cluster.world.violation(format!("{name} was {odd}"));
                }
                (call, outcome, served.term)
            }
            Outcome::Fail | Outcome::Refused(_) => (call, End::Fail, None),
            Outcome::RefusedLate(_) | Outcome::Info => (call, End::Info, None),
        };
        self.record(call.clone(), invoked, outcome, term);
        (call, outcome)
    }

    fn draw(&mut self, limit: u64) -> u64 {
        self.world().draw(0, limit)
    }

    fn value(&mut self) -> String {
        let unique = self.shared.unique.fetch_add(1, Ordering::Relaxed);
        unique.to_string()
    }
}
