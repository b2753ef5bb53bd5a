//! The load for both clusters: plain gRPC clients, each with one request in flight, spread round-robin over the
//! members.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::stream::{self, StreamExt, TryStreamExt};
use quorate_local_cluster::{Cluster, ToolFailure};
use serde::Serialize;
use tonic::metadata::AsciiMetadataValue;

use super::super::callers::{self, Called, Caller};
use super::member::{Member, open};
use super::watchers;

/// Keys written and read.
const KEYS: usize = 1000;
/// The range that contains them.
pub(super) const KEY_RANGE: [&str; 2] = ["bench-", "bench."];
/// Clients that share their connections.
pub(super) const CLIENTS_PER_CONNECTION: usize = 10;

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Call {
    /// Write a key.
    Put,
    /// Read one, linearizably.
    Get,
    /// Write a key if a comparison holds.
    Txn,
    /// Write a key, and wait until all watchers have its event.
    Watch,
}

/// A client, and what it does.
pub(super) struct Client {
    members: Vec<Member>,
    call: Call,
}

impl Caller for Client {
    async fn call(&mut self, turn: usize) -> Result<()> {
        let at = turn % self.members.len();
        // Far from the keys of the other clients' turns.
        let key = name(turn * 7 % KEYS);
        let member = &mut self.members[at];
        let answer = match self.call {
            Call::Get => member.get(key).await,
            Call::Txn => member.replace(key).await,
            Call::Put | Call::Watch => member.put(key).await,
        };
        Ok(answer?)
    }
}

/// A cluster under test, as its clients see it.
pub(in crate::bench) struct Target {
    pub(in crate::bench) endpoints: Vec<String>,
    pub(in crate::bench) pids: Vec<u32>,
    /// The login that the clients send with their puts, gets and transactions.
    pub(in crate::bench) token: Option<AsciiMetadataValue>,
}

impl Target {
    pub(in crate::bench) fn of(cluster: &Cluster) -> Self {
        Self {
            endpoints: cluster.etcd_endpoints(),
            pids: cluster.replica_pids(),
            token: None,
        }
    }

    pub(super) async fn connect(&self) -> Result<Vec<Member>> {
        let mut members = Vec::new();
        for endpoint in &self.endpoints {
            members.push(Member::new(open(endpoint).await?, self.token.clone()));
        }
        Ok(members)
    }

    /// Writes every key once, as soon as every member accepts writes.
    pub(in crate::bench) async fn prepare(&self, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            match self.fill().await {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }

    async fn fill(&self) -> Result<()> {
        let members = self.connect().await?;
        let puts = (0..KEYS)
            .zip(members.into_iter().cycle())
            .map(|(key, mut member)| async move { member.put(name(key)).await });
        let filled = stream::iter(puts)
            .buffer_unordered(32)
            .try_collect::<()>()
            .await;
        Ok(filled.map_err(|status| ToolFailure::Unanswered(status.to_string()))?)
    }

    /// Lets `clients` clients make calls for `time`.
    pub(in crate::bench) async fn measure(
        &self,
        call: Call,
        clients: usize,
        time: Duration,
    ) -> Result<Called> {
        if call == Call::Watch {
            return watchers::measure(self, clients, time).await;
        }
        callers::measure(self.clients(call, clients).await?, &self.pids, time).await
    }

    /// Lets `clients` clients make this many calls together. Returns the time on a CPU that the servers took for each,
    /// in microseconds. Of `watch`, it is that for each event that a watcher got.
    pub(in crate::bench) async fn cost(
        &self,
        call: Call,
        clients: usize,
        calls: usize,
    ) -> Result<f64> {
        if call == Call::Watch {
            return watchers::cost(self, clients, calls).await;
        }
        callers::cost(self.clients(call, clients).await?, &self.pids, calls).await
    }

    /// Clients that ask the members in turn.
    pub(super) async fn clients(&self, call: Call, count: usize) -> Result<Vec<Client>> {
        let mut clients = Vec::new();
        while clients.len() < count {
            let members = self.connect().await?;
            let sharing = CLIENTS_PER_CONNECTION.min(count - clients.len());
            clients.extend((0..sharing).map(|_| Client {
                members: members.clone(),
                call,
            }));
        }
        Ok(clients)
    }
}

fn name(key: usize) -> String {
    format!("bench-{key:06}")
}
