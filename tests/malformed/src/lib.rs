//! Seeded fuzzing: clients that send malformed requests to every method on the client port. The cluster must keep
//! serving all other clients.
//!
//! The driver shares the cluster with other clients. It uses operator and data node privileges only on its own
//! resources (`rules.rs`), and no request makes the cluster connect to anything but the driver.

mod etcd;
mod good;
mod methods;
mod names;
mod rules;
mod send;
mod users;
mod value;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Response;
use prost::Message;
use quorate_rpc::channel::{ChannelOptions, connect};
use quorate_rpc::proto::quorate::peer::{ForwardedCall, ForwardedCalls};
use quorate_rpc::{Client, ClientError};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::transport::Channel;

use methods::Method;
use names::{Known, Made, PREFIX, clean};
use rules::Reach;
use send::{Came, Way, send};
use value::Maker;

/// Calls that carry other calls.
const RELAY: &str = "/quorate.peer.v1.Relay/Forward";
/// The codes INTERNAL, DATA_LOSS and UNKNOWN of gRPC.
const INTERNAL: &[u16] = &[13, 15, UNKNOWN];
const UNKNOWN: u16 = 2;
/// After this many requests, a client lists what exists again, and opens a new connection.
const LOOK_EVERY: u64 = 250;
/// Collections that the driver keeps at a time.
const OWN_MAX: usize = 8;
/// Answers a client leaves unread at a time.
const UNREAD_MAX: usize = 8;
/// Wait after a connection that could not be opened.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// What to send, and where.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed of all random choices.
    pub seed: u64,
    /// Clients at the same time.
    pub clients: usize,
    /// Requests of each client; none: until it is stopped.
    pub requests: Option<u64>,
    /// Longest pause of a client between two requests.
    pub pause_max: Duration,
    /// How to connect.
    pub connection: ChannelOptions,
}

/// The results of the requests to one method.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Requests.
    pub sent: u64,
    /// Answers by their code: of gRPC below 100, of HTTP from there on.
    pub codes: BTreeMap<u16, u64>,
    /// Requests without an answer in 3 s.
    pub late: u64,
    /// Requests whose connection broke.
    pub lost: u64,
    /// Proper requests that were answered with an internal error.
    pub failed: u64,
    /// The text of one lost or failed request.
    pub problem: String,
    /// Longest time until an answer was complete.
    pub slowest: Duration,
}

/// The results of all requests, by the path of the method.
pub type Tallies = BTreeMap<String, Tally>;

fn add(all: &mut Tallies, more: Tallies) {
    for (path, tally) in more {
        let sum = all.entry(path).or_default();
        sum.sent += tally.sent;
        for (code, count) in tally.codes {
            *sum.codes.entry(code).or_default() += count;
        }
        sum.late += tally.late;
        sum.lost += tally.lost;
        sum.failed += tally.failed;
        sum.slowest = sum.slowest.max(tally.slowest);
        if !tally.problem.is_empty() {
            sum.problem = tally.problem;
        }
    }
}

/// Sends odd requests until each client has sent its number of them or `stop` is cancelled, and then drops what the
/// driver made.
///
/// # Errors
/// The cluster does not answer ordinary calls: listings, and the drops in the end.
pub async fn run(
    client: &Client,
    options: Options,
    stop: CancellationToken,
) -> Result<Tallies, ClientError> {
    let deaf = deaf(&client.endpoints()).await;
    let address = deaf.as_ref().map(|(_, address)| address.to_string());
    let methods: Arc<[Method]> = methods::all().into();
    let made = Made::default();
    let mut tasks = JoinSet::new();
    for number in 0..options.clients {
        let one = Odd {
            number,
            client: client.clone(),
            options: options.clone(),
            methods: Arc::clone(&methods),
            deaf: address.clone(),
            made: made.clone(),
            rng: StdRng::seed_from_u64(options.seed.wrapping_add(number as u64)),
            tallies: Tallies::new(),
            unread: VecDeque::new(),
        };
        tasks.spawn(one.run(stop.clone()));
    }
    let mut all = Tallies::new();
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok(tallies) => add(&mut all, tallies?),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
    clean(client, &made).await?;
    etcd::clean(client, &options.connection).await?;
    Ok(all)
}

/// A socket of the driver that accepts connections and never answers, for the addresses in requests. Only when the
/// cluster is on this machine: elsewhere, the address would be somebody else's.
async fn deaf(endpoints: &[String]) -> Option<(TcpListener, SocketAddr)> {
    let is_here = |endpoint: &String| {
        let address = endpoint.parse::<SocketAddr>();
        address.is_ok_and(|address| address.ip().is_loopback())
    };
    if !endpoints.iter().all(is_here) {
        return None;
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.ok()?;
    let address = listener.local_addr().ok()?;
    Some((listener, address))
}

/// Connections to one replica.
#[derive(Clone)]
struct Line {
    clients: Channel,
    /// To the port for etcd's API, if there is one.
    etcd: Option<Channel>,
}

impl Line {
    fn to(&self, path: &str) -> &Channel {
        let etcd = self.etcd.as_ref();
        let etcd = etcd.filter(|_| etcd::is_etcds(path));
        etcd.unwrap_or(&self.clients)
    }
}

/// One client.
struct Odd {
    number: usize,
    client: Client,
    options: Options,
    methods: Arc<[Method]>,
    deaf: Option<String>,
    made: Made,
    rng: StdRng,
    tallies: Tallies,
    unread: VecDeque<Response<Body>>,
}

impl Odd {
    async fn run(mut self, stop: CancellationToken) -> Result<Tallies, ClientError> {
        let mut known = Known::default();
        let mut line = None;
        let mut sent = 0;
        while !stop.is_cancelled() && self.options.requests.is_none_or(|most| sent < most) {
            if sent % LOOK_EVERY == 0 {
                known = self.look().await?;
                line = None;
            }
            let Some(open) = self.connected(&mut line).await else {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };
            sent += 1;
            let call = self.request(&open, &known);
            tokio::select! {
                lost = call => if lost { line = None },
                () = stop.cancelled() => break,
            }
            let pause = self.options.pause_max.mul_f64(self.rng.random());
            tokio::time::sleep(pause).await;
        }
        Ok(self.tallies)
    }

    /// Lists what exists. The first client also keeps a few collections of the driver's own.
    async fn look(&mut self) -> Result<Known, ClientError> {
        let known = Known::learn(&self.client, &self.made).await?;
        if self.number != 0 {
            return Ok(known);
        }
        let own = &known.own_collections;
        if own.len() > OWN_MAX {
            names::remove(&self.client, &own[..own.len() - OWN_MAX / 2]).await?;
        }
        for name in ["a", "b"] {
            names::create(&self.client, &format!("{PREFIX}{name}")).await?;
        }
        Known::learn(&self.client, &self.made).await
    }

    /// The connections, or new ones to some replica.
    async fn connected(&mut self, line: &mut Option<Line>) -> Option<Line> {
        if line.is_none() {
            let endpoints = self.client.endpoints();
            let endpoint = endpoints.choose(&mut self.rng)?;
            let options = &self.options.connection;
            let clients = connect(endpoint, options).await.ok()?;
            let etcd = etcd::port(clients.clone(), options).await;
            *line = Some(Line { clients, etcd });
        }
        line.clone()
    }

    /// Sends one request. Returns whether the connection broke.
    async fn request(&mut self, line: &Line, known: &Known) -> bool {
        let Some(method) = self.methods.choose(&mut self.rng).cloned() else {
            return false;
        };
        let message = if method.path == RELAY {
            self.enclosed(known)
        } else {
            self.message(&method, known)
        };
        let way = match Way::choose(&mut self.rng) {
            // Damaged bytes may be a valid request of an operator, or name somebody's keys.
            Way::Damaged if matches!(method.reach, Reach::Keys | Reach::Nothing) => Way::Properly,
            way => way,
        };
        let began = Instant::now();
        let channel = line.to(&method.path);
        let came = send(channel, &method.path, message, way, &mut self.rng).await;
        let took = began.elapsed();
        let has_no_codes = etcd::has_no_codes(&method.path);
        let tally = self.tallies.entry(method.path).or_default();
        tally.sent += 1;
        match came {
            Came::Answer(code, text) => {
                *tally.codes.entry(code).or_default() += 1;
                let is_refusal = code == UNKNOWN && has_no_codes;
                if way == Way::Properly && INTERNAL.contains(&code) && !is_refusal {
                    tally.failed += 1;
                    tally.problem = text;
                }
                if way != Way::HalfSent {
                    tally.slowest = tally.slowest.max(took);
                }
            }
            Came::Left => {}
            Came::Late => tally.late += 1,
            Came::Unread(response) => {
                self.unread.push_back(response);
                if self.unread.len() > UNREAD_MAX {
                    self.unread.pop_front();
                }
            }
            Came::Lost(problem) => {
                tally.lost += 1;
                tally.problem = problem;
                return true;
            }
        }
        false
    }

    fn message(&mut self, method: &Method, known: &Known) -> Vec<u8> {
        let good = good::request(method, known, &mut self.rng);
        let spoils = self.rng.random_range(0..=2);
        let mut maker = Maker::new(&mut self.rng, known, method, self.deaf.as_deref());
        let message = match good {
            Some(mut message) if maker.chance(60) => {
                for _ in 0..spoils {
                    maker.spoil(&mut message);
                }
                message
            }
            _ => maker.message(&method.input),
        };
        etcd::tame(&method.path, message.encode_to_vec(), &mut self.rng)
    }

    /// Several requests in one, as followers send them to the leader.
    fn enclosed(&mut self, known: &Known) -> Vec<u8> {
        let mut calls = Vec::new();
        for id in 0..self.rng.random_range(0..4) {
            let Some(method) = self.methods.choose(&mut self.rng).cloned() else {
                break;
            };
            let message = match method.path == RELAY {
                true => Vec::new(),
                false => self.message(&method, known),
            };
            let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
            let body = [&[0], &length.to_be_bytes()[..], &message].concat();
            calls.push(ForwardedCall {
                id,
                path: method.path,
                headers: Vec::new(),
                body: body.into(),
            });
        }
        ForwardedCalls { calls }.encode_to_vec()
    }
}
