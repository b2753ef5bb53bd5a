//! Runs a DNS task for each name and a probe for each address, and executes the decisions of [`Routing`].

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_rpc::dns::look_up;
use quorate_rpc::health::{ProbeReport, Probed, metrics_text};
use quorate_rpc::sidecar::{Hello, ReplicaStatus, receive};
use quorate_runtime::tasks::run_restarting;
use tokio::io::AsyncWriteExt;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connect::connect;
use crate::routing::{Event, Name, Port, Routing, TICK, Target};
use crate::{Config, metrics};

/// Time between two lookups of a name at which no member responds.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// A probe without a response for this long is opened again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// What the connections to one address share until they are reset.
#[derive(Default)]
pub(crate) struct Link {
    pub(crate) reset: CancellationToken,
    /// A response has arrived since the last tick. On a congested network, responses can delay the probe.
    pub(crate) has_received: AtomicBool,
}

struct State {
    routing: Routing,
    links: BTreeMap<Target, Arc<Link>>,
}

pub(crate) struct Monitor {
    state: Mutex<State>,
    changed: Notify,
}

/// Keeps exactly one task running for each wanted key.
fn reconcile<K: Ord + Clone, F>(
    tasks: &mut BTreeMap<K, AbortOnDropHandle<Infallible>>,
    wanted: Vec<K>,
    start: impl Fn(K) -> F,
) where
    F: Future<Output = Infallible> + Send + 'static,
{
    tasks.retain(|key, _| wanted.contains(key));
    for key in wanted {
        tasks
            .entry(key.clone())
            .or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(start(key))));
    }
}

impl Monitor {
    pub(crate) fn new(config: &Config) -> Self {
        let routing = Routing::new(
            &config.endpoints,
            config.cluster_id.clone(),
            config.silence_timeout,
        );
        Self {
            state: Mutex::new(State {
                routing,
                links: BTreeMap::new(),
            }),
            changed: Notify::new(),
        }
    }

    /// Completes when a replica's status or a name's addresses have changed since this call.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> {
        self.changed.notified()
    }

    /// The addresses to try for a new connection, best first.
    pub(crate) fn candidates(&self, port: Port) -> Vec<(Target, Arc<Link>)> {
        let mut state = self.state.lock();
        let targets = state.routing.candidates(port).into_iter();
        targets
            .map(|target| (target, state.links.entry(target).or_default().clone()))
            .collect()
    }

    /// See [`Routing::accepts`].
    pub(crate) fn accepts(&self, target: Target, status: &ReplicaStatus) -> bool {
        self.state.lock().routing.accepts(target, status)
    }

    pub(crate) async fn run(self: &Arc<Self>) -> Infallible {
        let (mut resolvers, mut probes) = (BTreeMap::new(), BTreeMap::new());
        let mut ticks = interval(TICK);
        // Time in which this process did not run must not count as a replica's silence.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let changed = self.changed();
            let (names, targets) = self.state.lock().routing.discover();
            reconcile(&mut resolvers, names, |name| {
                let this = self.clone();
                async move { run_restarting("dns", || this.resolve(&name)).await }
            });
            reconcile(&mut probes, targets, |target| {
                let this = self.clone();
                async move { run_restarting("probe", || this.keep_probing(target)).await }
            });
            tokio::select! {
                _ = ticks.tick() => self.tick(),
                () = changed => {}
            }
        }
    }

    fn tick(&self) {
        let State { routing, links } = &mut *self.state.lock();
        for (target, link) in &*links {
            if link.has_received.swap(false, Ordering::Relaxed) {
                routing.note_traffic(*target);
            }
        }
        for event in routing.tick() {
            match event {
                Event::Cluster(cluster) => {
                    tracing::info!(cluster, "connecting clients to this cluster only")
                }
                Event::Up(target, node) => tracing::info!(node, "{target} is serving"),
                Event::Down(target, reason) => {
                    let link = links.remove(&target).unwrap_or_default();
                    let reset_connections = Arc::strong_count(&link) - 1;
                    link.reset.cancel();
                    tracing::warn!(reset_connections, "{target} is not used: {reason}");
                }
                Event::Unready(reason) => tracing::warn!("not ready: {reason}"),
            }
        }
    }

    async fn resolve(&self, name: &Name) -> Infallible {
        loop {
            if self.state.lock().routing.needs_lookup(name) {
                let found = look_up(name.address.clone())
                    .await
                    .map_err(|error| error.to_string());
                if self.state.lock().routing.note_lookup(name, found.clone()) {
                    if let Err(error) = found {
                        tracing::warn!(
                            "cannot resolve {}, keeping its last addresses: {error}",
                            name.address
                        );
                    }
                    self.changed.notify_waiters();
                }
            }
            sleep(LOOKUP_INTERVAL).await;
        }
    }

    fn note_probe(&self, target: Target, outcome: Result<ReplicaStatus, String>) {
        if self.state.lock().routing.note_probe(target, outcome) {
            self.changed.notify_waiters();
        }
    }

    async fn keep_probing(&self, target: Target) -> Infallible {
        loop {
            let Err(error) = self.run_probe(target).await;
            self.note_probe(target, Err(error.to_string()));
            // A server that does not know the handshake logs each attempt.
            let is_rejected = error.kind() == io::ErrorKind::Other;
            sleep(if is_rejected { TICK * 10 } else { TICK }).await;
        }
    }

    /// Checks do not wait for the previous response, so responses arrive at the same rate at any distance.
    async fn run_probe(&self, target: Target) -> io::Result<Infallible> {
        let (mut tcp, mut status) = connect(target.socket, Hello { is_probe: true }).await?;
        let (mut from, mut to) = tcp.split();
        let sending = async {
            loop {
                to.write_u8(0).await?;
                sleep(TICK).await;
            }
        };
        let receiving = async {
            loop {
                self.note_probe(target, Ok(status));
                status = timeout(PROBE_TIMEOUT, receive(&mut from)).await??;
            }
        };
        tokio::select! {
            failed = sending => failed,
            failed = receiving => failed,
        }
    }
}

impl Probed for Monitor {
    fn probe(&self) -> ProbeReport {
        let routing = &self.state.lock().routing;
        ProbeReport {
            problem: routing.problem(),
            alarms: routing.unusable(),
        }
    }

    fn metrics(self: Arc<Self>) -> BoxFuture<'static, Option<String>> {
        for port in Port::ALL {
            let serving = self.state.lock().routing.serving_replicas(port);
            metrics::SERVING.with([port.name()]).set(serving as f64);
        }
        Box::pin(async { metrics_text() })
    }
}
