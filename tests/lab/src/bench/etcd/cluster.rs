//! Three processes on loopback that start from etcd's flags, with its defaults.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use quorate_rpc::{ClientTls, TlsFiles};
use tokio::process::{Child, Command};

use super::load::Target;

const MEMBERS: usize = 3;

/// Running members. Dropping it kills them.
pub(super) struct Etcd {
    members: Vec<Member>,
    endpoints: Vec<String>,
    tls: Option<ClientTls>,
}

struct Member {
    process: Child,
    args: Vec<String>,
    log: PathBuf,
}

impl Etcd {
    /// Starts the members without TLS; they have no leader yet.
    pub(super) fn start(binary: &Path, folder: &Path) -> Result<Self> {
        Self::start_with(&[&binary.display().to_string()], folder, None)
    }

    /// Starts the members from `command`. With `tls`, all of them and their clients use that certificate, for mTLS.
    pub(super) fn start_with(
        command: &[&str],
        folder: &Path,
        tls: Option<&TlsFiles>,
    ) -> Result<Self> {
        std::fs::create_dir_all(folder)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let ports = free_ports(2 * MEMBERS)?;
        let (clients, peers) = ports.split_at(MEMBERS);
        let cluster: Vec<String> = peers
            .iter()
            .enumerate()
            .map(|(number, peer)| format!("etcd-{number}={scheme}://{peer}"))
            .collect();
        let cluster = cluster.join(",");
        let mut members = Vec::new();
        for (number, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let name = format!("etcd-{number}");
            let (client, peer) = (format!("{scheme}://{client}"), format!("{scheme}://{peer}"));
            let (data, log) = (folder.join(&name), folder.join(format!("{name}.log")));
            let args = [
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
            let args = command.iter().chain(&args).map(|arg| (*arg).to_owned());
            let args: Vec<String> = args.chain(tls.into_iter().flat_map(tls_flags)).collect();
            members.push(Member {
                process: start(&args, &log)?,
                args,
                log,
            });
        }
        Ok(Self {
            members,
            endpoints: clients.to_vec(),
            tls: tls.map(ClientTls::from_files).transpose()?,
        })
    }

    /// Where clients reach the members.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.endpoints.clone()
    }

    /// The members, as their clients see them.
    pub(super) fn target(&self) -> Target {
        let pids = self.members.iter().filter_map(|member| member.process.id());
        Target {
            tls: self.tls.clone(),
            ..Target::new(self.endpoints(), pids.collect())
        }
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

fn tls_flags(tls: &TlsFiles) -> Vec<String> {
    let mut flags = Vec::new();
    for port in ["", "peer-"] {
        for (name, file) in [
            ("cert", &tls.cert),
            ("key", &tls.key),
            ("trusted-ca", &tls.ca),
        ] {
            flags.extend(
                file.iter()
                    .map(|file| format!("--{port}{name}-file={}", file.display())),
            );
        }
        flags.push(format!("--{port}client-cert-auth"));
    }
    flags
}

fn start(args: &[String], log: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(log)?;
    Command::new("setpriv")
        // A member must not outlive this process, however that ends.
        .args(["--pdeathsig", "KILL"])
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
