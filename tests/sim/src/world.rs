//! What every part of a simulation shares: the seed's random numbers, simulated time, the trace,
//! and the state of the network.
//!
//! Invariants: every random choice outside openraft is drawn here, in the order of execution;
//! nothing reads the real clock; every choice and every outcome is fed into the trace hash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_raft_store::MemberId;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// A machine or a program of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// A coordinator replica.
    Replica(MemberId),
    /// A data node.
    DataNode(u64),
    /// A client.
    Client(u64),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Replica(n) => write!(f, "r{n}"),
            Place::DataNode(n) => write!(f, "d{n}"),
            Place::Client(n) => write!(f, "c{n}"),
        }
    }
}

/// The wall clock of a replica, as other replicas see it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WallClock {
    /// Its error, in milliseconds.
    pub(super) skew_ms: i64,
    /// Whether the replica runs.
    pub(super) is_up: bool,
}

/// The state of the whole network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weather {
    /// Messages lost, per mille.
    pub loss_permille: u32,
    /// Messages that take long, per mille.
    pub slow_permille: u32,
    /// The longest additional time of slow messages.
    pub slow_max: Duration,
}

/// A network without trouble.
pub const CALM: Weather = Weather {
    loss_permille: 0,
    slow_permille: 2,
    slow_max: Duration::from_millis(30),
};

/// A pipeline breaks when it is cut for longer than this, as by the keep-alive of real connections.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// How often a stalled pipeline checks whether it can go on.
const STALL_POLL: Duration = Duration::from_millis(20);

struct Inner {
    rng: SmallRng,
    hasher: blake3::Hasher,
    print: bool,
    events: u64,
    weather: Weather,
    /// A kind of message, and how many of them are lost, per mille.
    lost_kind: Option<(&'static str, u64)>,
    /// Requests that their client cancels, per mille.
    canceled_permille: u64,
    /// Directed links that are cut, with the number of faults that cut them.
    cuts: BTreeMap<(Place, Place), u32>,
    /// Directed links on which new connections are refused, with the number of faults that cause it.
    refusals: BTreeMap<(Place, Place), u32>,
    /// The time that every message between replicas takes in addition, with a jitter of a tenth.
    replica_latency: Duration,
    paused: BTreeMap<Place, Instant>,
    resets: BTreeMap<(Place, Place), u64>,
    clocks: BTreeMap<MemberId, WallClock>,
    violations: Vec<String>,
    seen: BTreeSet<String>,
}

/// The shared world.
pub struct World {
    start: Instant,
    inner: Mutex<Inner>,
    violated: Notify,
    connections: watch::Sender<()>,
}

impl World {
    /// A world that follows from the seed. Must be made inside the simulation's runtime.
    pub fn new(seed: u64, print: bool) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&seed.to_be_bytes());
        Self {
            start: Instant::now(),
            inner: Mutex::new(Inner {
                rng: SmallRng::seed_from_u64(seed),
                hasher,
                print,
                events: 0,
                weather: CALM,
                lost_kind: None,
                canceled_permille: 0,
                cuts: BTreeMap::new(),
                refusals: BTreeMap::new(),
                replica_latency: Duration::ZERO,
                paused: BTreeMap::new(),
                resets: BTreeMap::new(),
                clocks: BTreeMap::new(),
                violations: Vec::new(),
                seen: BTreeSet::new(),
            }),
            violated: Notify::new(),
            connections: watch::Sender::new(()),
        }
    }

    fn hold(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulated time since the start.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// The same in nanoseconds.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.now().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Puts an event into the trace.
    pub fn note(&self, event: fmt::Arguments<'_>) {
        let now = self.now();
        let line = format!("{:>5}.{:06} {event}\n", now.as_secs(), now.subsec_micros());
        let mut inner = self.hold();
        inner.hasher.update(line.as_bytes());
        inner.events += 1;
        if inner.print {
            eprint!("{line}");
        }
    }

    /// Events noted, and the hash over them.
    pub fn trace(&self) -> (u64, String) {
        let inner = self.hold();
        (inner.events, inner.hasher.finalize().to_hex().to_string())
    }

    /// Records a violation. Equal ones are kept only once.
    pub fn violation(&self, what: String) {
        if !self.hold().seen.insert(what.clone()) {
            return;
        }
        self.note(format_args!("VIOLATION {what}"));
        let at = self.now().as_secs_f64();
        self.hold().violations.push(format!("at {at:.3} s: {what}"));
        self.violated.notify_one();
    }

    /// Waits until there is a violation. For one caller.
    pub async fn until_violated(&self) {
        self.violated.notified().await;
    }

    /// The violations so far.
    pub fn violations(&self) -> Vec<String> {
        self.hold().violations.clone()
    }

    /// A number from `from` up to but not including `to`.
    pub fn draw(&self, from: u64, to: u64) -> u64 {
        self.hold().rng.random_range(from..to.max(from + 1))
    }

    /// True `permille` times of a thousand.
    pub fn chance(&self, permille: u64) -> bool {
        self.draw(0, 1000) < permille
    }

    /// A duration between the two.
    pub fn between(&self, from: Duration, to: Duration) -> Duration {
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.draw(us(from), us(to)))
    }

    /// Sets the network's state from now on.
    pub fn set_weather(&self, weather: Weather) {
        self.hold().weather = weather;
    }

    /// Loses this many of a thousand messages of one kind from now on.
    pub fn lose(&self, kind: Option<(&'static str, u64)>) {
        self.hold().lost_kind = kind;
    }

    /// Cancels this many of a thousand requests from now on.
    pub(super) fn cancel_requests(&self, permille: u64) {
        self.hold().canceled_permille = permille;
    }

    /// Whether the next request is canceled.
    pub(super) fn cancels(&self) -> bool {
        let permille = self.hold().canceled_permille;
        permille > 0 && self.chance(permille)
    }

    fn loses(&self, what: &str) -> bool {
        let lost = self.hold().lost_kind;
        lost.is_some_and(|(kind, permille)| kind == what && self.chance(permille))
    }

    /// Cuts the link in this direction. It stays cut until every fault has called [`mend`](Self::mend).
    pub fn cut(&self, from: Place, to: Place) {
        *self.hold().cuts.entry((from, to)).or_default() += 1;
    }

    /// Ends one fault's cut in this direction.
    pub fn mend(&self, from: Place, to: Place) {
        let mut inner = self.hold();
        if let Some(count) = inner.cuts.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                inner.cuts.remove(&(from, to));
            }
        }
    }

    /// Ends all cuts and pauses, and calms the network.
    pub fn heal(&self) {
        let mut inner = self.hold();
        inner.cuts.clear();
        inner.refusals.clear();
        inner.paused.clear();
        inner.weather = CALM;
        inner.replica_latency = Duration::ZERO;
    }

    /// Resets the connections from one place to another, and refuses new ones until [`accept`](Self::accept).
    pub fn refuse(&self, from: Place, to: Place) {
        let mut inner = self.hold();
        *inner.refusals.entry((from, to)).or_default() += 1;
        *inner.resets.entry((from, to)).or_default() += 1;
        self.connections_changed();
    }

    /// Ends one fault's refusal.
    pub fn accept(&self, from: Place, to: Place) {
        if let Some(count) = self.hold().refusals.get_mut(&(from, to)) {
            *count = count.saturating_sub(1);
        }
        self.connections_changed();
    }

    pub(super) fn is_refused(&self, from: Place, to: Place) -> bool {
        self.hold()
            .refusals
            .get(&(from, to))
            .is_some_and(|count| *count > 0)
    }

    /// Whether packets pass in both directions.
    pub(super) fn is_open(&self, a: Place, b: Place) -> bool {
        !self.is_cut(a, b) && !self.is_cut(b, a)
    }

    /// Notifies replicas that a connection has closed or can be opened.
    pub(super) fn connections_changed(&self) {
        self.connections.send_replace(());
    }

    pub(super) fn connection_changes(&self) -> watch::Receiver<()> {
        self.connections.subscribe()
    }

    /// Sets the time that a message between replicas takes in one direction.
    pub fn set_replica_latency(&self, latency: Duration) {
        self.hold().replica_latency = latency;
    }

    pub(super) fn replica_latency(&self) -> Duration {
        self.hold().replica_latency
    }

    /// The latency of one message between replicas.
    fn distance(&self) -> Duration {
        match self.replica_latency() {
            Duration::ZERO => Duration::ZERO,
            latency => self.between(latency * 9 / 10, latency * 11 / 10),
        }
    }

    fn is_cut(&self, from: Place, to: Place) -> bool {
        self.hold().cuts.contains_key(&(from, to))
    }

    /// Delays all messages to and from this place until then.
    pub fn pause(&self, place: Place, until: Instant) {
        let mut inner = self.hold();
        let end = inner.paused.entry(place).or_insert(until);
        *end = (*end).max(until);
    }

    /// Waits while a place is paused.
    async fn while_paused(&self, place: Place) {
        loop {
            let until = self.hold().paused.get(&place).copied();
            match until {
                Some(until) if until > Instant::now() => tokio::time::sleep_until(until).await,
                _ => return,
            }
        }
    }

    /// Changes the wall clock of a replica.
    pub(super) fn with_clock(&self, id: MemberId, change: impl FnOnce(&mut WallClock)) {
        change(self.hold().clocks.entry(id).or_default());
    }

    /// Forgets the clock of a replica that was removed.
    pub(super) fn forget_clock(&self, id: MemberId) {
        self.hold().clocks.remove(&id);
    }

    /// The error of a replica's clock and of those that it can hear, in ms, and the number of all clocks.
    pub(super) fn clocks_heard(&self, own: MemberId) -> (i64, Vec<i64>, usize) {
        let inner = self.hold();
        let skew_ms = |id| inner.clocks.get(&id).map_or(0, |clock| clock.skew_ms);
        let is_cut = |other| {
            let link = (Place::Replica(other), Place::Replica(own));
            inner.cuts.contains_key(&link)
        };
        let heard = inner.clocks.iter();
        let heard = heard.filter(|(id, clock)| **id != own && clock.is_up && !is_cut(**id));
        let others = heard.map(|(_, clock)| clock.skew_ms).collect();
        (skew_ms(own), others, inner.clocks.len())
    }

    /// Breaks the open pipelines between two places.
    pub fn reset(&self, a: Place, b: Place) {
        let mut inner = self.hold();
        *inner.resets.entry((a, b)).or_default() += 1;
        *inner.resets.entry((b, a)).or_default() += 1;
    }

    /// Number of resets between two places. Pipelines that were opened at this number are still open.
    pub fn resets(&self, from: Place, to: Place) -> u64 {
        self.hold().resets.get(&(from, to)).copied().unwrap_or(0)
    }

    /// The time a message takes, and whether it is lost.
    fn transit(&self) -> (Duration, bool) {
        let mut inner = self.hold();
        let weather = inner.weather;
        let lost = inner.rng.random_range(0..1000) < weather.loss_permille;
        let mut us: u64 = inner.rng.random_range(100..1200);
        if inner.rng.random_range(0..1000) < weather.slow_permille {
            let max = u64::try_from(weather.slow_max.as_micros()).unwrap_or(u64::MAX);
            us += inner.rng.random_range(0..max.max(1));
        }
        (Duration::from_micros(us), lost)
    }

    /// Delivers a message. Returns false if it got lost, which the sender does not learn.
    pub async fn carry(&self, from: Place, to: Place, what: &str) -> bool {
        let (mut delay, lost) = self.transit();
        if let (Place::Replica(_), Place::Replica(_)) = (from, to) {
            delay += self.distance();
        }
        self.while_paused(from).await;
        if lost || self.is_cut(from, to) || self.loses(what) {
            self.note(format_args!("{from}>{to} {what} lost"));
            return false;
        }
        tokio::time::sleep(delay).await;
        self.while_paused(to).await;
        let arrived = !self.is_cut(from, to);
        let end = if arrived { "" } else { " lost on the way" };
        self.note(format_args!("{from}>{to} {what}{end}"));
        arrived
    }

    /// The time that a message takes in a pipeline, with retransmissions.
    pub fn pipeline_transit(&self) -> Duration {
        let (mut delay, mut lost) = self.transit();
        while lost {
            delay += Duration::from_millis(200);
            lost = self.transit().1;
        }
        delay + self.distance()
    }

    /// Delivers a message of a pipeline once the link is open. Returns false if the pipeline is broken.
    pub async fn pass(
        &self,
        from: Place,
        to: Place,
        is_reset: impl Fn() -> bool,
        what: &str,
    ) -> bool {
        self.while_paused(from).await;
        self.while_paused(to).await;
        let since = Instant::now();
        while self.is_cut(from, to) {
            if since.elapsed() > KEEP_ALIVE {
                self.note(format_args!("{from}>{to} {what} pipeline timed out"));
                return false;
            }
            tokio::time::sleep(STALL_POLL).await;
        }
        let whole = !is_reset() && !self.loses(what);
        let end = if whole { "" } else { " pipeline reset" };
        self.note(format_args!("{from}>{to} {what}{end}"));
        whole
    }
}
