//! The load for both clusters: plain gRPC clients, each with one request in flight, spread round-robin over the
//! members.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::stream::{self, StreamExt, TryStreamExt};
use quorate_local_cluster::{Cluster, ToolFailure};
use quorate_rpc::ClientTls;
use serde::Serialize;
use tonic::metadata::AsciiMetadataValue;

use super::super::callers::{self, Called, Caller};
use super::member::{Member, VALUE, open_with};
use super::{objects, sessions, watchers};

/// Keys written and read.
const KEYS: usize = 1000;
/// The range that contains them.
pub(super) const KEY_RANGE: [&str; 2] = ["bench-", "bench."];
/// Clients that share their connections.
pub(super) const CLIENTS_PER_CONNECTION: usize = 10;

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Call {
    /// Write a key.
    Put,
    /// Read one, linearizably.
    Get,
    /// Write a key if a comparison holds.
    Txn,
    /// Write a key, and wait until all watchers have its event.
    Watch,
    /// Read a page of 500 objects.
    #[serde(rename = "list-500")]
    List500,
    /// Read a page of 10,000 objects.
    #[serde(rename = "list-10000")]
    List10000,
    /// List the keys of all objects.
    ListKeys,
    /// Write an object, and count all.
    Count,
    /// Read the recent history of the objects through a watch.
    CatchUp,
    /// Replace an object, while each member serves a watch of all.
    Update,
    /// Renew a lease.
    KeepAlive,
    /// Acquire and release a lock that all clients want.
    Lock,
}

impl Call {
    /// Whether it needs the [objects](super::objects).
    pub(super) fn uses_objects(self) -> bool {
        self.is_long() || matches!(self, Self::Count | Self::Update)
    }

    /// Whether one call reads megabytes, so that few fit into a measurement.
    pub(super) fn is_long(self) -> bool {
        matches!(
            self,
            Self::List500 | Self::List10000 | Self::ListKeys | Self::CatchUp
        )
    }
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
            Call::Txn => member.replace(key, VALUE.into()).await,
            _ => member.put(key).await,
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
    pub(super) tls: Option<ClientTls>,
}

impl Target {
    pub(in crate::bench) fn new(endpoints: Vec<String>, pids: Vec<u32>) -> Self {
        Self {
            endpoints,
            pids,
            token: None,
            tls: None,
        }
    }

    pub(in crate::bench) fn of(cluster: &Cluster) -> Self {
        Self::new(cluster.etcd_endpoints(), cluster.replica_pids())
    }

    pub(super) async fn connect(&self) -> Result<Vec<Member>> {
        let mut members = Vec::new();
        for endpoint in &self.endpoints {
            let channel = open_with(endpoint, self.tls.clone()).await?;
            members.push(Member::new(channel, self.token.clone()));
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
        match call {
            Call::Put | Call::Get | Call::Txn => {
                callers::measure(self.clients(call, clients).await?, &self.pids, time).await
            }
            Call::Watch => watchers::measure(self, clients, time).await,
            Call::KeepAlive | Call::Lock => sessions::measure(self, call, clients, time).await,
            _ => objects::measure(self, call, clients, time).await,
        }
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
        let connected = self.connect_clients(count).await?.into_iter();
        Ok(connected.map(|members| Client { members, call }).collect())
    }

    /// The connections of each of `count` clients to every member.
    pub(super) async fn connect_clients(&self, count: usize) -> Result<Vec<Vec<Member>>> {
        let mut clients = Vec::new();
        while clients.len() < count {
            let sharing = CLIENTS_PER_CONNECTION.min(count - clients.len());
            clients.extend(std::iter::repeat_n(self.connect().await?, sharing));
        }
        Ok(clients)
    }
}

fn name(key: usize) -> String {
    format!("bench-{key:06}")
}
