//! Starts replicas with etcd's command line, for the tests of other modules.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Process, http_at, own_address, run, start, until};
use serde_json::Value;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use api::kv_client::KvClient;

pub const NAMES: [&str; 3] = ["infra0", "infra1", "infra2"];

/// A static cluster, each member at a loopback address of its own.
pub struct Members {
    pub directory: TempDir,
    /// The port of the advertised peer URLs. Members listen on 2380, so any other port needs a relay.
    pub peer_port: u16,
    pub hosts: Vec<Ipv4Addr>,
}

impl Members {
    pub fn new(count: usize) -> Self {
        let mut hosts: Vec<_> = (0..count).map(|_| own_address()).collect();
        // The first member is the one that bootstraps.
        hosts.sort_by_key(|host| format!("{host}:"));
        let directory = tempfile::tempdir().unwrap();
        Self {
            directory,
            peer_port: 2380,
            hosts,
        }
    }

    pub fn data_dir(&self, member: usize) -> PathBuf {
        self.directory.path().join(NAMES[member])
    }

    pub fn client(&self, member: usize) -> String {
        format!("{}:2379", self.hosts[member])
    }

    pub fn command(&self, member: usize, more: &str) -> Vec<String> {
        let port = self.peer_port;
        let peers = NAMES.iter().zip(&self.hosts);
        let peers: Vec<_> = peers
            .map(|(name, host)| format!("{name}=http://{host}:{port}"))
            .collect();
        let (name, host, peers) = (NAMES[member], self.hosts[member], peers.join(","));
        let line = format!(
            "etcd --name {name} --data-dir {} --initial-advertise-peer-urls http://{host}:{port} \
             --listen-peer-urls http://{host}:2380 --listen-client-urls http://{host}:2379,http://{host}:4001 \
             --advertise-client-urls http://{host}:2379 --listen-metrics-urls http://{host}:2381 \
             --initial-cluster {peers} --initial-cluster-state new --snapshot-count 10000 {more}",
            self.data_dir(member).display()
        );
        line.split_whitespace().map(str::to_owned).collect()
    }

    pub fn start(&self, member: usize, more: &str) -> Process {
        start(
            &self.command(member, more),
            &self.data_dir(member).with_extension("log"),
        )
    }

    pub fn channel(&self, member: usize) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.client(member)))
            .unwrap()
            .connect_lazy()
    }

    pub async fn put(&self, member: usize, key: &'static str) {
        let put = api::PutRequest {
            key: key.into(),
            ..Default::default()
        };
        let mut client = KvClient::new(self.channel(member));
        until("a put succeeds", async || {
            client.put(put.clone()).await.ok()
        })
        .await;
    }

    pub async fn has(&self, member: usize, key: &'static str) -> bool {
        let range = api::RangeRequest {
            key: key.into(),
            ..Default::default()
        };
        let mut client = KvClient::new(self.channel(member));
        let found = until("a get succeeds", async || {
            client.range(range.clone()).await.ok()
        })
        .await;
        found.into_inner().count == 1
    }

    /// Waits until a member's `/readyz` has this text.
    pub async fn reports(&self, member: usize, text: &str) {
        let metrics = SocketAddr::from((self.hosts[member], 2381));
        until(text, async || {
            http_at(metrics, "/readyz")
                .await?
                .contains(text)
                .then_some(())
        })
        .await;
    }

    pub async fn cli(&self, member: usize, args: &[&str]) -> Value {
        let args = [args, &["-o", "json"]].concat();
        let output = run(&args, &[("QUORATE_ENDPOINTS", self.client(member))]).await;
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }
}
