//! Endpoint selection, with the cached leader, open connections and counters.
//!
//! Attempts are made in rounds, with a backoff between them. No address is tried twice in a round, so replicas that
//! redirect to each other cannot make a client spin.

use std::collections::HashMap;
use std::time::Duration;

use rand::RngExt;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;

use super::ClientStats;

/// Connections kept at most. Replicas are few, so only leaders that moved a lot add more.
const CHANNELS_MAX: usize = 64;
/// After this many rounds in which a redirect did not help, a request asks to be forwarded. The leader's client address
/// may be unreachable from here, or belong to another cluster.
const FUTILE_REDIRECTS_MAX: u32 = 2;

#[derive(Debug)]
pub(super) struct ClientTargets {
    endpoints: Vec<String>,
    /// Where the search starts while no leader is known.
    cursor: usize,
    channels: HashMap<String, Channel>,
    stats: ClientStats,
    /// The cluster that requests are meant for.
    cluster: Option<AsciiMetadataValue>,
    /// The endpoints that last responded for another cluster, with its ID.
    foreign: HashMap<String, AsciiMetadataValue>,
}

/// An address to try.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) address: String,
    /// Whether a replica named it as leader during this call.
    pub(super) named: bool,
}

/// The addresses that one call has tried in this round, and its backoff.
#[derive(Debug)]
pub(super) struct TargetSearch {
    tried: Vec<String>,
    named: Option<String>,
    backoff: Duration,
    backoff_max: Duration,
    /// Whether a replica has named the leader in this round.
    was_redirected: bool,
    futile_redirects: u32,
}

impl TargetSearch {
    pub(super) fn new(backoff_initial: Duration, backoff_max: Duration) -> Self {
        Self {
            tried: Vec::new(),
            named: None,
            backoff: backoff_initial.max(Duration::from_millis(1)),
            backoff_max,
            was_redirected: false,
            futile_redirects: 0,
        }
    }

    /// Whether the next attempt asks for a redirect, instead of being forwarded.
    pub(super) fn follows_redirects(&self) -> bool {
        self.futile_redirects < FUTILE_REDIRECTS_MAX
    }

    /// Starts another round and says how long to wait before it.
    pub(super) fn next_round(&mut self) -> Duration {
        self.tried.clear();
        self.futile_redirects += u32::from(std::mem::take(&mut self.was_redirected));
        let whole = self.backoff.min(self.backoff_max);
        self.backoff = self.backoff.saturating_mul(2).min(self.backoff_max);
        whole.mul_f64(rand::rng().random_range(0.5..=1.0))
    }
}

impl ClientTargets {
    pub(super) fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            cursor: 0,
            channels: HashMap::new(),
            stats: ClientStats::default(),
            cluster: None,
            foreign: HashMap::new(),
        }
    }

    pub(super) fn cluster(&self) -> Option<AsciiMetadataValue> {
        self.cluster.clone()
    }

    /// Records the cluster ID in a response from `address`. There is none if the request named the right cluster.
    pub(super) fn note_cluster(&mut self, address: &str, reported: Option<&AsciiMetadataValue>) {
        self.foreign.remove(address);
        let Some(reported) = reported else {
            return;
        };
        let own = self.cluster.get_or_insert_with(|| reported.clone());
        if own == reported || !self.endpoints.iter().any(|endpoint| endpoint == address) {
            return;
        }
        self.foreign.insert(address.to_owned(), reported.clone());
        let agreeing = self.foreign.values().filter(|other| *other == reported);
        if agreeing.count() > self.endpoints.len() / 2 {
            tracing::warn!(
                from = ?own,
                to = ?reported,
                "most endpoints now belong to another cluster; switching to it"
            );
            *own = reported.clone();
            self.foreign.clear();
        }
    }

    /// The leader if known and not yet tried in this round, else the next endpoint; none when
    /// the round is over.
    pub(super) fn next(&mut self, turn: &mut TargetSearch) -> Option<Target> {
        let leader = self.stats.leader.as_ref();
        let address = match leader.filter(|leader| !turn.tried.contains(leader)) {
            Some(leader) => leader.clone(),
            None => {
                let count = self.endpoints.len();
                let offset = (0..count).find(|offset| {
                    !turn
                        .tried
                        .contains(&self.endpoints[(self.cursor + offset) % count])
                })?;
                self.cursor = (self.cursor + offset) % count;
                self.endpoints[self.cursor].clone()
            }
        };
        turn.tried.push(address.clone());
        let named = turn.named.take().as_ref() == Some(&address);
        Some(Target { address, named })
    }

    pub(super) fn count_attempt(&mut self, attempts: u32, named: bool) {
        if named {
            self.stats.redirects += 1;
        } else if attempts > 1 {
            self.stats.retries += 1;
        }
    }

    /// `address` answered. It leads, unless it names another.
    pub(super) fn succeeded(&mut self, address: &str, named: Option<String>) {
        let leader = named.unwrap_or_else(|| address.to_owned());
        if self.stats.leader.as_ref() != Some(&leader) {
            self.stats.leader = Some(leader);
        }
    }

    /// `address` did not serve the call; it may have named the leader.
    pub(super) fn failed(&mut self, turn: &mut TargetSearch, address: &str, named: Option<String>) {
        turn.was_redirected |= named.is_some();
        match named {
            Some(leader) if leader != address => {
                turn.named = Some(leader.clone());
                self.stats.leader = Some(leader);
            }
            _ => {
                if self.stats.leader.as_deref() == Some(address) {
                    self.stats.leader = None;
                }
            }
        }
    }

    pub(super) fn note_gap(&mut self, gap: Duration) {
        self.stats.longest_gap = self.stats.longest_gap.max(gap);
    }

    pub(super) fn stats(&self) -> ClientStats {
        self.stats.clone()
    }

    pub(super) fn cached(&self, address: &str) -> Option<Channel> {
        self.channels.get(address).cloned()
    }

    pub(super) fn keep(&mut self, address: &str, channel: Channel) {
        if self.channels.len() >= CHANNELS_MAX {
            self.channels.clear();
        }
        self.channels.insert(address.to_owned(), channel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_switches_clusters_only_with_a_majority_of_its_endpoints() {
        let [own, other] = ["own", "other"].map(AsciiMetadataValue::from_static);
        let mut targets = ClientTargets::new(["a:1", "b:1", "c:1"].map(str::to_owned).into());
        targets.note_cluster("a:1", Some(&own));
        for address in ["a:1", "a:1", "redirected:1"] {
            targets.note_cluster(address, Some(&other));
        }
        assert_eq!(targets.cluster(), Some(own.clone()));
        // The first endpoint is back in the client's cluster.
        targets.note_cluster("a:1", None);
        targets.note_cluster("b:1", Some(&other));
        assert_eq!(targets.cluster(), Some(own));
        targets.note_cluster("c:1", Some(&other));
        assert_eq!(targets.cluster(), Some(other));
    }
}
