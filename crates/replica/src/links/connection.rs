//! Keeps one member connected in the background, so that no vote, heartbeat or forwarded request waits for DNS or a
//! handshake.
//!
//! A connection counts only after the expected member has responded on it, and has recognized this process. When it
//! closes, the address that worked is tried again at once, while the name is looked up in parallel.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_planted::planted;
use quorate_rpc::peer::Route;
use quorate_rpc::proto::quorate::peer::{HelloResponse, PeerProcess};
use quorate_rpc::{Dialer, PeerLink};
use quorate_runtime::tasks::run_restarting;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Code, Status};

use super::recognition::{OwnProcess, SETTLED, Unrecognized};
use super::resolver::{Resolution, resolve};
use super::round_trips::RoundTrips;
use super::{LinkSettings, RepeatedLog};
use crate::metrics::{PEER_FAILURES, PEER_ROUND_TRIP_SECONDS};
use crate::transport::Contact;

/// Limits TCP and TLS handshakes and the first response together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// An attempt that fails sooner was refused; one that takes longer has met a timeout.
const REFUSED_WITHIN: Duration = Duration::from_millis(900);
/// The pause between attempts grows with the length of the outage, within these bounds.
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_millis(250);
/// The pause after a rejection, which both sides log.
const RETRY_REJECTED: Duration = Duration::from_secs(1);
/// While an attempt hangs, another one starts after this long. TCP's own retransmissions are too far apart.
const RETRY_HANGING: Duration = Duration::from_millis(500);
/// Time between two measurements of the round trip.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// A connected member counts as running for this long after each response.
const RUNNING_FOR: Duration = Duration::from_secs(2);
/// Time between two checks of the stream for forwarded requests.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a member cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerProblem {
    /// The cause.
    pub text: String,
    /// Another replica has the address, or one side rejects the other's certificate. An operator must act.
    pub is_rejection: bool,
}

impl PeerProblem {
    fn of(status: &Status) -> Self {
        let rejection = quorate_rpc::tls::explain_status(status).or_else(|| {
            let is_denied = status.code() == Code::PermissionDenied;
            is_denied.then(|| format!("it rejected this replica: {}", status.message()))
        });
        Self {
            is_rejection: rejection.is_some(),
            text: rejection.unwrap_or_else(|| quorate_rpc::client::describe(status)),
        }
    }
}

#[derive(Default)]
struct State {
    link: Option<PeerLink>,
    /// The member's last response, and where it came from. Both are kept while it is down.
    hello: Option<Arc<HelloResponse>>,
    socket: Option<SocketAddr>,
    /// Why there is no link; `None` before the first attempt has ended.
    problem: Option<PeerProblem>,
    /// Why the link cannot carry clients' requests.
    request_problem: Option<PeerProblem>,
    refused_at: Option<Instant>,
    round_trips: RoundTrips,
    /// When the member last responded on the connection that is open now.
    responded_at: Option<Instant>,
    /// The last connection, if the member did not recognize this process on it.
    unrecognized: Option<(PeerLink, Unrecognized)>,
    /// The cluster that has replaced this one, and has the member's address.
    successor: Option<String>,
}

/// Where an IP address of the member comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The member's address resolves to it.
    Resolved,
    /// This process was connected to it.
    Worked,
    /// The data directory, while DNS is down.
    Remembered,
}

/// Why an attempt gave no link.
enum Failure {
    Absent(Status),
    Unrecognized(Unrecognized),
}

/// The connections to one member. They close when this is dropped.
pub struct PeerConnection {
    keeper: Arc<Keeper>,
    task: AbortHandle,
}

impl Drop for PeerConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PeerConnection {
    pub(super) fn open(
        route: Route,
        address: String,
        settings: Arc<LinkSettings>,
        process: Arc<OwnProcess>,
        changed: watch::Sender<()>,
    ) -> Self {
        let runtime = settings.raft.clone();
        let keeper = Arc::new(Keeper {
            route,
            address,
            settings,
            process,
            changed,
            state: watch::Sender::default(),
            log: RepeatedLog::default(),
        });
        let own = keeper.clone();
        let task = runtime.spawn(async move { run_restarting("peer-link", || own.run()).await });
        let task = task.abort_handle();
        Self { keeper, task }
    }

    /// The member's peer address, `host:port`.
    pub fn address(&self) -> &str {
        &self.keeper.address
    }

    pub(super) fn socket(&self) -> Option<SocketAddr> {
        self.keeper.state.borrow().socket
    }

    /// The link to the member.
    ///
    /// # Errors
    /// Why it is not connected.
    pub fn link(&self) -> Result<PeerLink, Status> {
        let link = self.keeper.state.borrow().link.clone();
        link.ok_or_else(|| {
            let problem = self.problem().map(|problem| problem.text);
            Status::unavailable(format!(
                "{}: {}",
                self.address(),
                problem.unwrap_or_default()
            ))
        })
    }

    /// Like [`link`](Self::link), but waits up to `limit` for the outcome of the very first attempt.
    ///
    /// # Errors
    /// Why it is not connected.
    pub async fn first_link(&self, limit: Duration) -> Result<PeerLink, Status> {
        let mut state = self.keeper.state.subscribe();
        let has_outcome = |state: &State| state.link.is_some() || state.problem.is_some();
        let _ = timeout(limit, state.wait_for(has_outcome)).await;
        self.link()
    }

    /// Like [`first_link`](Self::first_link), but the member need not have recognized this process, whose peer port may
    /// still be closed. Only for requests that change nothing.
    pub async fn first_contact(&self, limit: Duration) -> Option<PeerLink> {
        let _ = self.first_link(limit).await;
        let state = self.keeper.state.borrow();
        let unrecognized = state.unrecognized.as_ref().map(|(link, _)| link);
        state.link.as_ref().or(unrecognized).cloned()
    }

    /// Whether the member is connected to another process with this one's member ID.
    pub(super) fn is_duplicate(&self) -> bool {
        matches!(
            self.keeper.state.borrow().unrecognized,
            Some((_, Unrecognized::Duplicate))
        )
    }

    /// The process that last responded at the member's address.
    pub fn process(&self) -> PeerProcess {
        let state = self.keeper.state.borrow();
        PeerProcess {
            process_id: state.hello.as_ref().map_or(0, |hello| hello.process_id),
            is_running: state
                .responded_at
                .is_some_and(|at| at.elapsed() < RUNNING_FOR),
        }
    }

    /// The ID of the cluster at the member's address, if it was recovered or restored from this one.
    pub fn successor(&self) -> Option<String> {
        self.keeper.state.borrow().successor.clone()
    }

    /// Why requests cannot be sent to the member, if they cannot.
    pub fn problem(&self) -> Option<PeerProblem> {
        let state = self.keeper.state.borrow();
        let connecting = || PeerProblem {
            text: "still connecting".to_owned(),
            is_rejection: false,
        };
        match state.link {
            Some(_) => state.request_problem.clone(),
            None => Some(state.problem.clone().unwrap_or_else(connecting)),
        }
    }

    /// What the member last said about itself.
    pub fn hello(&self) -> Option<Arc<HelloResponse>> {
        self.keeper.state.borrow().hello.clone()
    }

    /// The state of the connection.
    pub fn contact(&self) -> Contact {
        let state = self.keeper.state.borrow();
        Contact {
            is_connected: state.link.is_some(),
            refused_at: state.refused_at,
            round_trip: state.round_trips.summary(),
        }
    }
}

struct Keeper {
    route: Route,
    address: String,
    settings: Arc<LinkSettings>,
    process: Arc<OwnProcess>,
    changed: watch::Sender<()>,
    state: watch::Sender<State>,
    log: RepeatedLog,
}

impl Keeper {
    async fn run(&self) -> Infallible {
        let dialer = match Dialer::new(&self.address, &self.settings.options) {
            Ok(dialer) => dialer,
            Err(error) => {
                self.fail(PeerProblem::of(&Status::invalid_argument(
                    error.to_string(),
                )));
                return std::future::pending().await;
            }
        };
        loop {
            let link = self.connect(&dialer).await;
            let connected_at = Instant::now();
            tokio::select! {
                biased;
                () = link.control_closed() => {}
                () = self.measure(&link) => {}
                never = self.keep_warm(&link) => match never {},
            }
            self.state.send_modify(|state| state.responded_at = None);
            // A link that is reset as soon as it opens must not make this loop spin.
            sleep_until(connected_at + RETRY_MIN * 4).await;
        }
    }

    /// Tries the address that worked last and those that DNS returns, until the member responds at one.
    async fn connect(&self, dialer: &Dialer) -> PeerLink {
        let (since, worked) = (Instant::now(), self.state.borrow().socket);
        let remembered = self.settings.resolved.get(&self.address).copied();
        let (result, mut resolution) = watch::channel(Resolution::default());
        let mut resolving = pin!(resolve(&self.address, remembered, &result));
        let mut due: BTreeMap<SocketAddr, Instant> =
            worked.map(|at| (at, since)).into_iter().collect();
        let mut attempts = FuturesUnordered::new();
        let mut unrecognized_since = None;
        loop {
            let now = Instant::now();
            for (&socket, next) in due.iter_mut().filter(|(_, next)| **next <= now) {
                *next = now + RETRY_HANGING;
                let source = match &*resolution.borrow() {
                    found if found.problem.is_none() && found.sockets.contains(&socket) => {
                        Source::Resolved
                    }
                    _ if worked == Some(socket) => Source::Worked,
                    _ => Source::Remembered,
                };
                let attempt = self.attempt(dialer, socket, source);
                attempts.push(async move { (socket, now, attempt.await) });
            }
            let next = due.values().min().copied();
            tokio::select! {
                biased;
                Some((socket, started, outcome)) = attempts.next() => {
                    let is_refused = matches!(outcome, Err(Failure::Absent(_))) && started.elapsed() < REFUSED_WITHIN;
                    let mut problem = match outcome {
                        Ok((link, hello)) => return self.succeed(socket, link, hello),
                        Err(Failure::Absent(status)) => PeerProblem::of(&status),
                        // The member may need a moment to connect to this process.
                        Err(Failure::Unrecognized(why)) => PeerProblem {
                            text: why.to_string(),
                            is_rejection: unrecognized_since.get_or_insert(started).elapsed() >= SETTLED,
                        },
                    };
                    if let Some(next) = due.get_mut(&socket) {
                        *next = Instant::now() + match problem.is_rejection {
                            true => RETRY_REJECTED,
                            false => (since.elapsed() / 16).clamp(RETRY_MIN, RETRY_MAX),
                        };
                    }
                    if let Some(lookup) = &resolution.borrow().problem {
                        problem.text = format!("{}; {lookup}", problem.text);
                    }
                    // Another address of the same name says nothing about the process that was connected.
                    if worked.is_none_or(|worked| worked == socket) {
                        self.state.send_modify(|state| state.refused_at = is_refused.then_some(started));
                    }
                    self.fail(problem);
                }
                Ok(()) = resolution.changed() => {
                    let Resolution { sockets, problem } = resolution.borrow_and_update().clone();
                    due.retain(|socket, _| worked == Some(*socket) || sockets.contains(socket));
                    for socket in sockets {
                        due.entry(socket).or_insert(now);
                    }
                    if let Some(text) = problem.filter(|_| due.is_empty()) {
                        self.fail(PeerProblem { text, is_rejection: false });
                    }
                }
                () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
                never = &mut resolving => match never {},
            }
        }
    }

    async fn attempt(
        &self,
        dialer: &Dialer,
        socket: SocketAddr,
        source: Source,
    ) -> Result<(PeerLink, HelloResponse), Failure> {
        let dialer = dialer.clone().at(socket);
        let link = PeerLink::new(self.route.clone(), &dialer, &self.settings.requests);
        let hello = link
            .hello((self.settings.has_authentication)(), CONNECT_TIMEOUT)
            .await;
        // A restored copy may have been given an IP address that the member had before.
        if source == Source::Resolved {
            let successor = hello
                .as_ref()
                .ok()
                .filter(|it| it.successor_at == self.address);
            let successor = successor.map(|it| it.cluster_id.clone());
            self.state.send_modify(|state| state.successor = successor);
        }
        let hello = hello
            .and_then(|hello| self.verified(hello))
            .map_err(Failure::Absent)?;
        if let Err(why) = self
            .process
            .check(hello.caller, source == Source::Remembered)
        {
            // The member may be waiting for this side to recognize it, too.
            self.state.send_modify(|state| {
                (state.hello, state.unrecognized) = (Some(Arc::new(hello)), Some((link, why)));
            });
            return Err(Failure::Unrecognized(why));
        }
        Ok((link, hello))
    }

    /// Earlier releases respond to any Hello, so the identity is checked on this side, too. A member that has not
    /// received the log yet reports no cluster.
    fn verified(&self, hello: HelloResponse) -> Result<HelloResponse, Status> {
        let Route { cluster_id, to, .. } = &self.route;
        let is_of_cluster = hello.cluster_id.is_empty() || hello.cluster_id == *cluster_id;
        if (is_of_cluster && hello.node_id == *to) || planted("cluster-unchecked") {
            return Ok(hello);
        }
        Err(match hello.node_id {
            0 => Status::unavailable("this replica is not in a cluster yet"),
            _ if !hello.successor_at.is_empty() => Status::permission_denied(format!(
                "this is cluster {}, not {cluster_id}, from which it was recovered or restored; stop one of the two",
                hello.cluster_id
            )),
            node => Status::permission_denied(format!(
                "this is replica {node} of cluster {}, not replica {to} of cluster {cluster_id}",
                hello.cluster_id
            )),
        })
    }

    fn succeed(&self, socket: SocketAddr, link: PeerLink, hello: HelloResponse) -> PeerLink {
        self.state.send_modify(|state| {
            if state.problem.take().is_some() {
                tracing::info!(peer = self.route.to, %socket, "connected to a peer");
            }
            (state.link, state.socket) = (Some(link.clone()), Some(socket));
            (state.refused_at, state.request_problem) = (None, None);
            (state.unrecognized, state.successor) = (None, None);
            state.responded_at = Some(Instant::now());
            state.hello = Some(Arc::new(hello));
        });
        self.changed.send_replace(());
        link
    }

    fn fail(&self, problem: PeerProblem) {
        PEER_FAILURES
            .with([format!("{:x}", self.route.to)])
            .increment(1);
        self.report(&problem);
        self.state
            .send_modify(|state| (state.link, state.problem) = (None, Some(problem)));
        self.changed.send_replace(());
    }

    fn report(&self, problem: &PeerProblem) {
        // Other reasons can differ with each attempt.
        let kind = match problem {
            PeerProblem {
                text,
                is_rejection: true,
            } => text,
            PeerProblem { text, .. } if text.contains("cannot resolve") => "DNS",
            _ => "",
        };
        if self.log.is_due(kind) {
            let (peer, address) = (self.route.to, &self.address);
            tracing::warn!(
                peer,
                address,
                "cannot communicate with a peer: {}",
                problem.text
            );
        }
    }

    /// Measures the round trip until the member fails to respond, or finds another process in this one's place.
    async fn measure(&self, link: &PeerLink) {
        let member = || [format!("{:x}", self.route.to)];
        let round_trips = PEER_ROUND_TRIP_SECONDS.with(member());
        PEER_FAILURES.with(member()).increment(0);
        loop {
            let sent = Instant::now();
            let hello = link
                .hello((self.settings.has_authentication)(), CONNECT_TIMEOUT)
                .await;
            let Ok(hello) = hello.and_then(|hello| self.verified(hello)) else {
                return;
            };
            if self.process.check(hello.caller, false) == Err(Unrecognized::Duplicate) {
                return;
            }
            round_trips.record(sent.elapsed().as_secs_f64());
            self.state.send_modify(|state| {
                state.round_trips.add(sent.elapsed());
                state.responded_at = Some(Instant::now());
                state.hello = Some(Arc::new(hello));
            });
            if self.state.borrow().round_trips.is_complete() {
                sleep_until(sent + PING_INTERVAL).await;
            }
        }
    }

    /// Keeps the other connections of a link open.
    async fn keep_warm(&self, link: &PeerLink) -> Infallible {
        let mut is_warm = false;
        loop {
            let hello = self.state.borrow().hello.clone();
            let level = hello.map_or(0, |hello| hello.feature_level);
            let forwarding = async {
                match level >= quorate_meta::feature::PEER_FORWARDING {
                    true => link.forward().open(CONNECT_TIMEOUT).await,
                    false => Ok(()),
                }
            };
            let others = async {
                match is_warm {
                    true => Ok(()),
                    false => link.warm_up(CONNECT_TIMEOUT).await,
                }
            };
            let outcome = tokio::try_join!(forwarding, others);
            let problem = outcome.err().map(|status| PeerProblem::of(&status));
            is_warm = problem.is_none();
            problem.iter().for_each(|problem| self.report(problem));
            self.state
                .send_modify(|state| state.request_problem = problem);
            sleep(if is_warm { RETRY_MIN * 4 } else { RETRY_MAX }).await;
            if is_warm {
                is_warm = timeout(CHECK_INTERVAL, link.other_closed()).await.is_err();
            }
        }
    }
}
