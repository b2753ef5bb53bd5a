//! A cluster of etcd as people run it by default: three processes on loopback, without TLS.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use tokio::process::{Child, Command};

const MEMBERS: usize = 3;

/// Running members. Dropping it kills them.
pub(super) struct Etcd {
    members: Vec<Member>,
    endpoints: Vec<String>,
}

struct Member {
    process: Child,
    args: Vec<String>,
    log: PathBuf,
}

impl Etcd {
    /// Starts the members; they have no leader yet.
    pub(super) fn start(binary: &Path, folder: &Path) -> Result<Self> {
        let ports = free_ports(2 * MEMBERS)?;
        let (clients, peers) = ports.split_at(MEMBERS);
        let cluster: Vec<String> = peers
            .iter()
            .enumerate()
            .map(|(number, peer)| format!("etcd-{number}=http://{peer}"))
            .collect();
        let cluster = cluster.join(",");
        let mut members = Vec::new();
        for (number, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let name = format!("etcd-{number}");
            let (client, peer) = (format!("http://{client}"), format!("http://{peer}"));
            let (data, log) = (folder.join(&name), folder.join(format!("{name}.log")));
            let args = [
                // A member must not outlive this process, however that ends.
                "--pdeathsig",
                "KILL",
                &binary.display().to_string(),
                "--name",
                &name,
                "--data-dir",
                &data.display().to_string(),
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
                "--initial-cluster",
                &cluster,
                "--quota-backend-bytes",
                "8589934592",
                "--logger",
                "zap",
                "--log-level",
                "warn",
            ];
            let args = args.map(str::to_owned).to_vec();
            members.push(Member {
                process: start(&args, &log)?,
                args,
                log,
            });
        }
        Ok(Self {
            members,
            endpoints: clients.to_vec(),
        })
    }

    /// Where clients reach the members.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.endpoints.clone()
    }

    /// Their process ids.
    pub(super) fn pids(&self) -> Vec<u32> {
        let members = self.members.iter();
        members.filter_map(|member| member.process.id()).collect()
    }

    /// Kills a member and waits until it is gone.
    pub(super) async fn kill_member(&mut self, index: usize) -> Result<()> {
        let killed = self.members[index].process.kill().await;
        killed.context("cannot kill etcd")
    }

    /// Starts a member again that was killed.
    pub(super) fn start_member(&mut self, index: usize) -> Result<()> {
        let member = &mut self.members[index];
        member.process = start(&member.args, &member.log)?;
        Ok(())
    }

    /// Kills the members and waits until they are gone: the folder is deleted next.
    pub(super) async fn stop(mut self) {
        for member in &mut self.members {
            if let Err(error) = member.process.kill().await {
                tracing::warn!(%error, "cannot kill etcd");
            }
        }
    }
}

fn start(args: &[String], log: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(log)?;
    Command::new("setpriv")
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .context("cannot start setpriv")
}

/// Ports nobody listens on now, all different.
fn free_ports(count: usize) -> std::io::Result<Vec<String>> {
    let listeners: Vec<TcpListener> = (0..count)
        .map(|_| TcpListener::bind("127.0.0.1:0"))
        .collect::<Result<_, _>>()?;
    listeners
        .iter()
        .map(|listener| Ok(listener.local_addr()?.to_string()))
        .collect()
}
