//! Decides which cluster to serve, which addresses to probe, where new connections go, and when to reset old ones. It
//! does no I/O, and counts time in ticks.

mod backend;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_rpc::channel::{check_address, is_wildcard};
use quorate_rpc::sidecar::ReplicaStatus;

use backend::{Alternatives, Backend, Verdict};

/// Time between two health checks.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// For this long after the leader fell silent, new connections wait for its successor. A follower would only forward
/// their requests to the silent leader.
const ELECTION_TICKS: u32 = 15;
/// How long endpoints get to respond before a minority may choose the cluster, and before a problem is logged.
const SETTLE_TICKS: u32 = 20;
/// Limits the addresses that the replicas can make this process probe.
const ADVERTISED_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Etcd,
    DataCoord,
}

impl Port {
    pub(crate) const ALL: [Self; 2] = [Self::Etcd, Self::DataCoord];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::DataCoord => "datacoord",
        }
    }
}

/// A replica's port as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    port: Port,
    pub(crate) address: String,
}

/// A replica's port at one IP address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    port: Port,
    pub(crate) socket: SocketAddr,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} port {}", self.port.name(), self.socket)
    }
}

/// A change, reported once.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The cluster is chosen.
    Cluster(String),
    /// The member with this node ID serves at the address.
    Up(Target, u64),
    /// The address's connections must be reset, for this reason.
    Down(Target, String),
    /// Clients have not been served for a while, for this reason.
    Unready(String),
}

#[derive(Default)]
struct Resolved {
    /// The operator gave the name; otherwise a replica advertises it.
    is_endpoint: bool,
    /// From the last lookup that succeeded.
    targets: BTreeSet<Target>,
    error: Option<String>,
}

pub(crate) struct Routing {
    /// Never changes once it is set.
    cluster: Option<String>,
    timeout_ticks: u32,
    names: BTreeMap<Name, Resolved>,
    backends: BTreeMap<Target, Backend>,
    /// Ticks for which an endpoint has responded without a majority.
    undecided: u32,
    /// Ticks for which there has been a [`problem`](Self::problem).
    unready: u32,
}

impl Routing {
    pub(crate) fn new(
        endpoints: &[String],
        cluster: Option<String>,
        silence_timeout: Duration,
    ) -> Self {
        let names = endpoints.iter().cloned().map(|address| {
            (
                Name {
                    port: Port::Etcd,
                    address,
                },
                Resolved {
                    is_endpoint: true,
                    ..Resolved::default()
                },
            )
        });
        let ticks = silence_timeout.as_millis().div_ceil(TICK.as_millis());
        Self {
            cluster,
            timeout_ticks: u32::try_from(ticks).unwrap_or(u32::MAX),
            names: names.collect(),
            backends: BTreeMap::new(),
            undecided: 0,
            unready: 0,
        }
    }

    /// Records the result of a lookup. Returns whether it differs from the last one.
    pub(crate) fn note_lookup(
        &mut self,
        name: &Name,
        found: Result<Vec<SocketAddr>, String>,
    ) -> bool {
        let Some(known) = self.names.get_mut(name) else {
            return false;
        };
        match found {
            Ok(sockets) => {
                let targets = sockets.into_iter().map(|socket| Target {
                    port: name.port,
                    socket,
                });
                known.error = None;
                std::mem::replace(&mut known.targets, targets.collect()) != known.targets
            }
            Err(error) => known.error.replace(error).is_none(),
        }
    }

    /// Records a probe's response or failure. Returns whether it differs from the last one.
    pub(crate) fn note_probe(
        &mut self,
        target: Target,
        mut outcome: Result<ReplicaStatus, String>,
    ) -> bool {
        let Some(backend) = self.backends.get_mut(&target) else {
            return false;
        };
        if let Ok(status) = &mut outcome {
            backend.note_heard();
            if target.port == Port::Etcd && !status.is_etcd_port {
                status.is_serving = false;
                status.health =
                    "this is not the etcd port, so it is used only to find the members".to_owned();
            }
        }
        std::mem::replace(&mut backend.probe, outcome) != backend.probe
    }

    /// Records that a client has received bytes from this address.
    pub(crate) fn note_traffic(&mut self, target: Target) {
        self.backends.entry(target).and_modify(Backend::note_heard);
    }

    fn backends_of(&self, name: &Resolved) -> impl Iterator<Item = &Backend> {
        name.targets
            .iter()
            .filter_map(|target| self.backends.get(target))
    }

    fn members(&self, port: Port) -> impl Iterator<Item = (&Backend, &ReplicaStatus)> {
        let all = self
            .backends
            .iter()
            .filter(move |(target, _)| target.port == port);
        all.filter_map(|(_, backend)| Some((backend, backend.member(self.cluster.as_deref())?)))
    }

    fn serving(&self, port: Port) -> impl Iterator<Item = (Target, &Backend, &ReplicaStatus)> {
        let all = self
            .backends
            .iter()
            .filter(move |(target, _)| target.port == port);
        all.filter_map(|(target, backend)| {
            Some((*target, backend, backend.serving(self.cluster.as_deref())?))
        })
    }

    /// Whether a name's addresses may be outdated. Members can swap addresses, so any failure makes all names suspect.
    pub(crate) fn needs_lookup(&self, name: &Name) -> bool {
        let works = |known: &Resolved| {
            self.backends_of(known)
                .any(|it| it.serving(self.cluster.as_deref()).is_some())
        };
        let mut serving = self.serving(Port::Etcd);
        let members = serving
            .next()
            .map_or(0, |(_, _, status)| status.etcd_addresses.len());
        !self.names.get(name).is_some_and(works) || self.serving_replicas(name.port) < members
    }

    /// Follows the membership. Returns the names to resolve and the addresses to probe.
    pub(crate) fn discover(&mut self) -> (Vec<Name>, Vec<Target>) {
        let advertised = self.members(Port::Etcd).flat_map(|(_, status)| {
            let etcd = status
                .etcd_addresses
                .iter()
                .map(|address| (Port::Etcd, address));
            etcd.chain([(Port::DataCoord, &status.datacoord_address)])
        });
        let advertised: BTreeSet<Name> = advertised
            .filter(|(_, address)| check_address(address).is_ok() && !is_wildcard(address))
            .map(|(port, address)| Name {
                port,
                address: address.clone(),
            })
            .collect();
        // A member that is down advertises no DataCoord port, but must be found again without DNS.
        let is_current = self
            .serving(Port::Etcd)
            .any(|(_, _, status)| status.is_leader);
        let is_complete = is_current
            && self.serving(Port::Etcd).all(|(_, _, status)| {
                status.etcd_addresses.len() <= self.serving_replicas(Port::Etcd)
            });
        self.names.retain(|name, known| {
            let may_remove = if name.port == Port::Etcd {
                is_current
            } else {
                is_complete
            };
            known.is_endpoint || advertised.contains(name) || !may_remove
        });
        for name in advertised {
            if self.names.values().filter(|it| !it.is_endpoint).count() < ADVERTISED_MAX {
                self.names.entry(name).or_default();
            }
        }
        let named: BTreeSet<Target> = self
            .names
            .values()
            .flat_map(|it| it.targets.iter().copied())
            .collect();
        // An address that works is kept, whatever DNS says.
        self.backends.retain(|target, backend| {
            named.contains(target) || backend.verdict == Some(Verdict::Serving)
        });
        for target in named {
            self.backends.entry(target).or_default();
        }
        (
            self.names.keys().cloned().collect(),
            self.backends.keys().copied().collect(),
        )
    }

    /// The cluster of a majority of the endpoints. If too few respond, their cluster must be the only one, and list a
    /// majority of the endpoints as its members.
    fn choose_cluster(&mut self) -> Option<String> {
        let endpoints: Vec<_> = self.names.iter().filter(|(_, it)| it.is_endpoint).collect();
        let responses: Vec<Vec<&ReplicaStatus>> = endpoints
            .iter()
            .map(|(_, known)| {
                let statuses = self
                    .backends_of(known)
                    .filter_map(|it| it.probe.as_ref().ok());
                statuses
                    .filter(|status| !status.cluster_id.is_empty())
                    .collect()
            })
            .collect();
        let chosen = responses.iter().flatten().find(|status| {
            let agrees = |other: &&ReplicaStatus| other.cluster_id == status.cluster_id;
            let votes = responses
                .iter()
                .filter(|all| all.iter().copied().filter(agrees).count() * 2 > all.len());
            let listed = endpoints
                .iter()
                .filter(|(name, _)| status.etcd_addresses.contains(&name.address));
            let is_undisputed =
                self.undecided >= SETTLE_TICKS && responses.iter().flatten().all(agrees);
            votes.count() * 2 > endpoints.len()
                || (is_undisputed && listed.count() * 2 > endpoints.len())
        });
        let chosen = chosen.map(|status| status.cluster_id.clone());
        self.undecided = match responses.iter().all(Vec::is_empty) {
            true => 0,
            false => self.undecided.saturating_add(1),
        };
        chosen
    }

    /// Advances time by one [`TICK`].
    pub(crate) fn tick(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        if self.cluster.is_none() {
            self.cluster = self.choose_cluster();
            events.extend(self.cluster.clone().map(Event::Cluster));
        }
        let cluster = self.cluster.as_deref();
        for port in Port::ALL {
            let responsive = || {
                self.members(port)
                    .filter(|(backend, _)| backend.is_responsive())
            };
            let others = Alternatives {
                any_responds: responsive().next().is_some(),
                any_serves: responsive().any(|(_, status)| status.is_serving),
            };
            for (&target, backend) in self.backends.iter_mut().filter(|(it, _)| it.port == port) {
                events.extend(backend.tick(cluster, self.timeout_ticks, others).map(|_| {
                    match backend.serving(cluster) {
                        Some(status) => Event::Up(target, status.node_id),
                        None => Event::Down(target, backend.reason(cluster)),
                    }
                }));
            }
        }
        let problem = self.problem();
        self.unready = problem
            .as_ref()
            .map_or(0, |_| self.unready.saturating_add(1));
        if let Some(problem) = problem.filter(|_| self.unready == SETTLE_TICKS) {
            events.push(Event::Unready(format!(
                "{problem} ({})",
                self.unusable().join("; ")
            )));
        }
        events
    }

    /// The addresses to try for a new connection, best first. The leader saves a hop, and its clients do not notice the
    /// loss of a follower.
    pub(crate) fn candidates(&self, port: Port) -> Vec<Target> {
        let leaders = self.members(port).filter(|(_, status)| status.is_leader);
        let leader = leaders
            .map(|(backend, _)| backend)
            .min_by_key(|it| it.quiet);
        if leader.is_some_and(|it| !it.is_responsive() && it.quiet < ELECTION_TICKS) {
            return Vec::new();
        }
        let is_endpoint = |target| {
            self.names
                .values()
                .any(|it| it.is_endpoint && it.targets.contains(&target))
        };
        let mut serving: Vec<_> = self.serving(port).collect();
        serving.sort_by_key(|(target, backend, status)| {
            (
                !backend.is_responsive(),
                !status.is_leader,
                !is_endpoint(*target),
            )
        });
        serving.into_iter().map(|(target, ..)| target).collect()
    }

    /// Whether a new connection has reached the member that the address's probe watches, and that member serves.
    pub(crate) fn accepts(&self, target: Target, status: &ReplicaStatus) -> bool {
        let probed = self
            .backends
            .get(&target)
            .and_then(|it| it.serving(self.cluster.as_deref()));
        status.is_serving
            && probed.is_some_and(|it| {
                it.cluster_id == status.cluster_id && it.node_id == status.node_id
            })
    }

    /// How many members serve at this port, and have responded within the timeout.
    pub(crate) fn serving_replicas(&self, port: Port) -> usize {
        let heard = self
            .serving(port)
            .filter(|(_, backend, _)| backend.quiet < self.timeout_ticks);
        heard
            .map(|(_, _, status)| status.node_id)
            .collect::<BTreeSet<_>>()
            .len()
    }

    /// Why clients cannot be served, if they cannot.
    pub(crate) fn problem(&self) -> Option<String> {
        if self.cluster.is_none() {
            return Some("no-cluster: a majority of the endpoints must respond as members of one cluster; check --endpoints, or set --cluster-id".to_owned());
        }
        let is_datacoord = self
            .members(Port::Etcd)
            .any(|(_, status)| !status.datacoord_address.is_empty());
        let mut needed = Port::ALL
            .into_iter()
            .filter(|port| *port == Port::Etcd || is_datacoord);
        let port = needed.find(|port| self.serving_replicas(*port) == 0)?;
        Some(format!(
            "no-replica: no replica serves at its {} port; check `quorate status` and the network",
            port.name()
        ))
    }

    /// The names and addresses that do not work, each with its reason.
    pub(crate) fn unusable(&self) -> Vec<String> {
        let cluster = self.cluster.as_deref();
        let unresolved = self
            .names
            .iter()
            .filter(|(_, known)| known.targets.is_empty());
        let unresolved = unresolved.map(|(name, known)| {
            format!(
                "{}: {}",
                name.address,
                known.error.as_deref().unwrap_or("DNS has not responded")
            )
        });
        let down = self
            .backends
            .iter()
            .filter(|(_, it)| it.serving(cluster).is_none() || it.quiet >= self.timeout_ticks);
        let advertised = self.members(Port::Etcd).flat_map(|it| &it.1.etcd_addresses);
        let invalid = advertised.filter(|it| check_address(it).is_err() || is_wildcard(it));
        let invalid = BTreeSet::from_iter(invalid).into_iter();
        unresolved
            .chain(invalid.map(|it| format!("{it}: a member advertises this unusable address")))
            .chain(down.map(|(target, backend)| format!("{target}: {}", backend.reason(cluster))))
            .collect()
    }
}
