//! What a phase does to the rest of the cluster: the latency of other clients, and elections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use prost::bytes::Bytes;
use quorate_local_cluster::{Cluster, usage};
use quorate_rpc::proto::quorate::admin::StatusResponse;
use tokio::time::Instant;

use super::super::callers::Caller;
use super::super::paced::Paced;
use super::client::Kv;
use super::{Latency, POLL_INTERVAL, Phase, START_TIMEOUT};

/// Requests per second, of all other clients together.
pub(super) const RATE: u32 = 200;
/// A request delays the next one of its client only if it takes more than half a second.
const CLIENTS: usize = 100;
const VALUE: &[u8] = &[b'v'; 300];

/// An open-loop load that counts failed requests instead of stopping at the first.
pub(super) struct Load {
    paced: Paced,
    failed: Arc<AtomicU64>,
}

impl Load {
    pub(super) fn start<C: Caller>(callers: Vec<C>, rate: u32) -> Self {
        let failed = Arc::new(AtomicU64::new(0));
        let callers = callers.into_iter().map(|caller| Tolerant {
            caller,
            failed: failed.clone(),
        });
        let paced = Paced::start(callers.collect::<Vec<_>>(), rate);
        Self { paced, failed }
    }

    /// Returns the latency of all requests, and how many of them failed.
    pub(super) async fn stop(self) -> Result<(Latency, u64)> {
        let latencies = self.paced.stop().await?;
        let latency = Latency {
            p50_ms: latencies.ms(0.50),
            p99_ms: latencies.ms(0.99),
        };
        Ok((latency, self.failed.load(Ordering::Relaxed)))
    }
}

struct Tolerant<C> {
    caller: C,
    failed: Arc<AtomicU64>,
}

impl<C: Caller> Caller for Tolerant<C> {
    async fn call(&mut self, turn: usize) -> Result<()> {
        if let Err(error) = self.caller.call(turn).await {
            tracing::warn!(%error, "request failed");
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// The other clients during one phase.
pub(super) struct Others {
    load: Load,
    replicas: Vec<usize>,
    term: u64,
}

impl Others {
    /// Waits until the cluster is idle, then starts clients of these replicas.
    pub(super) async fn start(cluster: &Cluster, replicas: &[usize]) -> Result<Self> {
        usage::rest(&cluster.replica_pids()).await?;
        let mut connections = Vec::new();
        for index in replicas {
            let endpoint = cluster.ports(*index).etcd().to_string();
            connections.push(Kv::connect(&endpoint).await?);
        }
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            // Pairs of clients share a replica, so that each replica gets puts and gets at any time.
            let mut kv = connections[number / 2 % connections.len()].clone();
            let key = format!("/bench/others/{number}");
            kv.put(key.clone(), Bytes::from_static(VALUE)).await?;
            clients.push(Other { kv, key });
        }
        let term = term(cluster, replicas).await?;
        Ok(Self {
            load: Load::start(clients, RATE),
            replicas: replicas.to_vec(),
            term,
        })
    }

    /// Stops the clients, and adds their results to the phase.
    pub(super) async fn stop(self, cluster: &Cluster, mut phase: Phase) -> Result<Phase> {
        let (latency, failed) = self.load.stop().await?;
        phase.others = Some(latency);
        phase.failed += failed;
        phase.election = Some(term(cluster, &self.replicas).await? != self.term);
        Ok(phase)
    }
}

/// Alternates between writing and reading its key.
struct Other {
    kv: Kv,
    key: String,
}

impl Caller for Other {
    async fn call(&mut self, turn: usize) -> Result<()> {
        let key = self.key.clone();
        if turn.is_multiple_of(2) {
            return self.kv.put(key, Bytes::from_static(VALUE)).await;
        }
        let found = self.kv.get(key).await?.kvs;
        ensure!(!found.is_empty(), "{} is missing", self.key);
        Ok(())
    }
}

/// The highest term of these replicas.
pub(super) async fn term(cluster: &Cluster, replicas: &[usize]) -> Result<u64> {
    let mut terms = Vec::new();
    for index in replicas {
        terms.push(status(cluster, *index).await?.term);
    }
    terms.into_iter().max().context("there are no replicas")
}

/// Waits until a replica responds with its status.
pub(super) async fn status(cluster: &Cluster, index: usize) -> Result<StatusResponse> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        if let Some(status) = cluster.status(index).await {
            return Ok(status);
        }
        ensure!(
            Instant::now() < deadline,
            "replica {} did not respond within {START_TIMEOUT:?}",
            index + 1
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
