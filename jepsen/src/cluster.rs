//! Replicas as processes, each with its own ports, log, and directory on a disk with fault injection.
//!
//! Dropping a cluster kills its processes first, then unmounts their disks.

mod ask;
mod catch_up;
mod equal;
mod member;

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_rpc::{Client, ClientOptions};

use crate::lab::Programs;
use crate::net::Network;
use crate::process;
use crate::server::start_cluster;
use crate::wait::PATIENCE;
pub use ask::Leader;
pub use member::{Disk, Member};

/// Loopback addresses 127.0.90.1 … 127.0.90.254, one for each cluster of this machine.
const NET: [u8; 3] = [127, 0, 90];
/// First port of the first replica.
pub const BASE_PORT: u16 = 13333;

/// What to start.
#[derive(Clone, Debug)]
pub struct Setup {
    /// How many replicas.
    pub replicas: usize,
    /// The kind of disk that holds each replica's folder.
    pub disk: Disk,
    /// Settings of every replica, by key.
    pub settings: Vec<(String, String)>,
    /// Hosts for the replicas, in order; they know each other by name, and need a [`Resolver`](crate::net::Resolver).
    /// Without hosts, all use one loopback address.
    pub hosts: Option<Arc<Network>>,
    /// The library that moves the replicas' wall clocks; none leaves their clocks alone.
    pub clocks: Option<PathBuf>,
    /// Environment variables of the replicas.
    pub variables: Vec<(String, String)>,
    /// Folder for the replicas' logs; by default the one with their data folders.
    pub logs: Option<PathBuf>,
}

impl Setup {
    /// Three replicas on this kind of disk.
    pub fn new(disk: Disk) -> Self {
        let setup = Self {
            replicas: 3,
            disk,
            settings: Vec::new(),
            hosts: None,
            clocks: None,
            variables: Vec::new(),
            logs: None,
        };
        // The workload uses a token for each write.
        setup.set("quorate.tokens.ttl", "60s")
    }

    /// Adds a setting for every replica.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.settings.push((key.to_owned(), value.to_string()));
        self
    }
}

/// A running cluster of replicas.
pub struct Cluster {
    members: Vec<Member>,
    programs: Programs,
    client: Client,
    /// Where the logs are.
    logs: PathBuf,
    /// What all replicas were started with.
    setup: Setup,
}

impl Cluster {
    /// Mounts the disks, starts the replicas, forms the cluster and waits until it serves.
    ///
    /// # Errors
    /// One of these steps fails.
    pub async fn start(programs: &Programs, folder: &Path, setup: Setup) -> Result<Self> {
        let loopback = match setup.hosts {
            Some(_) => Ipv4Addr::LOCALHOST,
            None => own_address()?,
        };
        let mut members = Vec::new();
        for index in 0..setup.replicas {
            members.push(Member::new(programs, folder, loopback, index, &setup).await?);
        }
        let client = Client::new(
            members
                .iter()
                .map(|member| member.client_address().to_owned()),
            ClientOptions {
                deadline: Duration::from_secs(20),
                attempt_timeout: Duration::from_secs(3),
                backoff_max: Duration::from_millis(100),
                ..ClientOptions::default()
            },
        )?;
        let mut cluster = Self {
            members,
            programs: programs.clone(),
            client,
            logs: setup.logs.clone().unwrap_or_else(|| folder.to_owned()),
            setup,
        };
        start_cluster(cluster.members.iter_mut().map(|it| &mut **it)).await?;
        cluster.wait_for_leader().await?;
        Ok(cluster)
    }

    /// Where clients reach the replicas.
    pub fn addresses(&self) -> Vec<String> {
        let addresses = self.members.iter().map(|it| it.client_address());
        addresses.map(str::to_owned).collect()
    }

    /// Where they serve etcd's API.
    pub fn etcd_addresses(&self) -> Vec<String> {
        let addresses = self.members.iter().map(|it| it.etcd_address());
        addresses.map(str::to_owned).collect()
    }

    /// What all replicas were started with.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// How many replicas there are.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// One of them.
    pub fn member(&self, index: usize) -> &Member {
        &self.members[index]
    }

    /// One of them.
    pub fn member_mut(&mut self, index: usize) -> &mut Member {
        &mut self.members[index]
    }

    /// A client of the cluster; all clones share what they know of it.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Starts a replica; does not wait until it answers.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start_member(&mut self, index: usize) -> Result<()> {
        self.members[index].start()
    }

    /// Sends SIGKILL to a replica and waits for its end. Returns the exit status if it was running.
    ///
    /// # Errors
    /// The process does not end.
    pub async fn kill(&mut self, index: usize) -> Result<Option<ExitStatus>> {
        self.members[index].kill().await
    }

    /// Sends SIGKILL to all replicas at once and waits for their end.
    ///
    /// # Errors
    /// A process does not end.
    pub async fn kill_all(&mut self) -> Result<()> {
        for member in &mut self.members {
            member.strike();
        }
        for member in &mut self.members {
            member.kill().await?;
        }
        Ok(())
    }

    /// Fails when a replica that was started has ended.
    ///
    /// # Errors
    /// It has ended; the message has the last line of its log.
    pub fn must_run(&mut self, index: usize) -> Result<()> {
        match self.members[index].ended() {
            Some(status) => bail!(
                "replica {} ended ({status}): {}",
                index + 1,
                self.members[index].last_words()
            ),
            None => Ok(()),
        }
    }

    /// Runs a command of `quorate` against this cluster and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub async fn cli(&self, args: &[&str]) -> Result<String> {
        cli(&self.programs.quorate, &self.addresses(), args).await
    }

    /// Checks that all replicas have the same rows on their disks and break no invariant. Returns the number of rows.
    ///
    /// # Errors
    /// A replica differs, breaks an invariant or does not answer. All findings are in `check.json` beside the logs.
    pub async fn check_full(&self) -> Result<u64> {
        let args = ["check", "--full", "-o", "json"];
        let output = run(&self.programs.quorate, &self.addresses(), &args).await?;
        let check: serde_json::Value =
            serde_json::from_slice(&output.stdout).with_context(|| {
                let said = String::from_utf8_lossy(&output.stderr);
                format!("quorate check --full ({}): {}", output.status, said.trim())
            })?;
        let failed = (!output.status.success()).then(|| output.status.to_string());
        if let Some(difference) = equal::difference(&check, self.len()).or(failed) {
            let file = self.logs.join("check.json");
            fs::write(&file, &output.stdout)
                .with_context(|| format!("cannot write {}", file.display()))?;
            bail!("quorate check --full {difference}");
        }
        Ok(check["replicas"][0]["rows"].as_u64().unwrap_or(0))
    }
}

async fn run(quorate: &Path, endpoints: &[String], args: &[&str]) -> Result<Output> {
    let variables = [("QUORATE_ENDPOINTS".to_owned(), endpoints.join(","))];
    process::run(quorate, args, &variables, PATIENCE * 2).await
}

/// Runs a command of `quorate` against the replicas at these addresses and returns its output.
///
/// # Errors
/// The command fails.
pub async fn cli(quorate: &Path, endpoints: &[String], args: &[&str]) -> Result<String> {
    let output = run(quorate, endpoints, args).await?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        bail!(
            "quorate {} failed ({}): {printed}{}",
            args.join(" "),
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(printed)
}

/// A loopback address that nobody else uses.
///
/// # Errors
/// All are in use.
pub fn own_address() -> Result<Ipv4Addr> {
    let first: u8 = rand::random_range(1..=254);
    (0..254u8)
        .map(|step| {
            let host = (u16::from(first) + u16::from(step) - 1) % 254 + 1;
            Ipv4Addr::new(NET[0], NET[1], NET[2], u8::try_from(host).unwrap_or(1))
        })
        .find(|address| TcpListener::bind((*address, BASE_PORT)).is_ok())
        .context("every address 127.0.90.1 … 127.0.90.254 is in use")
}
