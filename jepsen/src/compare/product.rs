//! What differs between Quorate and etcd: how a member is started, how it reports who leads, and how a key is written.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use quorate_rpc::ChannelOptions;
use quorate_rpc::channel::connect_lazy;
use quorate_rpc::proto::etcd;
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::maintenance_client::MaintenanceClient;
use quorate_rpc::proto::quorate::admin::StatusRequest;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::meta::PutRequest;
use quorate_rpc::proto::quorate::meta::meta_client::MetaClient;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::cluster::{cli, server_args};
use crate::wait::until;

/// How long a member may take to report who leads.
const STANDING_TIMEOUT: Duration = Duration::from_millis(500);
/// etcd hangs up on clients that ping more often than every 5 s.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// One of the compared products.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    /// Ours.
    Quorate,
    /// What it is compared with.
    Etcd,
}

/// Where a member listens, each `host:port`.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// For clients.
    pub client: String,
    /// For the other members.
    pub peer: String,
    /// For health checks; etcd answers them at its client address.
    pub health: String,
    /// For Quorate's etcd API.
    etcd: String,
    /// Secures the peer port; none leaves it unencrypted.
    pub peer_tls: Option<PeerTls>,
}

/// The PEM files with which a member authenticates to its peers.
#[derive(Clone, Debug)]
pub struct PeerTls {
    cert: String,
    key: String,
    ca: String,
}

impl PeerTls {
    /// The files that `quorate certs` writes into a directory for a host.
    pub fn new(directory: &Path, host: &str) -> Self {
        let file = |name: &str| format!("{}/{name}.pem", directory.display());
        Self {
            cert: file(host),
            key: file(&format!("{host}-key")),
            ca: file("ca"),
        }
    }
}

impl Addresses {
    /// Consecutive ports of a host.
    pub fn new(host: &impl std::fmt::Display, first_port: u16) -> Self {
        let [client, peer, health, etcd] =
            [0, 1, 2, 3].map(|offset| format!("{host}:{}", first_port + offset));
        Self {
            client,
            peer,
            health,
            etcd,
            peer_tls: None,
        }
    }
}

impl Product {
    /// Both.
    pub const ALL: [Product; 2] = [Product::Quorate, Product::Etcd];

    /// Its name in tables and files.
    pub fn name(self) -> &'static str {
        match self {
            Product::Quorate => "quorate",
            Product::Etcd => "etcd",
        }
    }

    /// Where a member serves etcd's API.
    pub fn etcd_address(self, member: &Addresses) -> &str {
        match self {
            Product::Quorate => &member.etcd,
            Product::Etcd => &member.client,
        }
    }

    /// The command that starts member `own`, counted from 0. All settings that affect elections have their defaults.
    pub fn command(
        self,
        binary: &Path,
        data: &Path,
        members: &[Addresses],
        own: usize,
    ) -> Vec<String> {
        let program = binary.display().to_string();
        let addresses = &members[own];
        match self {
            Product::Quorate => {
                let listen = [&addresses.client, &addresses.peer, &addresses.health];
                let mut settings = match &addresses.peer_tls {
                    Some(tls) => vec![
                        ("quorate.peer.tls.cert", tls.cert.as_str()),
                        ("quorate.peer.tls.key", &tls.key),
                        ("quorate.peer.tls.ca", &tls.ca),
                    ],
                    None => vec![("quorate.peer.insecure", "true")],
                };
                settings.push(("quorate.listen.etcd", &addresses.etcd));
                let settings = settings
                    .into_iter()
                    .map(|(key, value)| (key.to_owned(), value.to_owned()));
                let settings: Vec<_> = settings.collect();
                let args = server_args(data, listen.map(String::clone), &settings);
                [vec![program], args].concat()
            }
            Product::Etcd => {
                let name = |number: usize| format!("etcd-{number}");
                let scheme = addresses.peer_tls.as_ref().map_or("http", |_| "https");
                let url = |peer: &str| format!("{scheme}://{peer}");
                let all = members.iter().enumerate();
                let all =
                    all.map(|(number, member)| format!("{}={}", name(number), url(&member.peer)));
                let all = all.collect::<Vec<_>>().join(",");
                let (client, peer) = (format!("http://{}", addresses.client), url(&addresses.peer));
                let data = data.display().to_string();
                let own_name = name(own);
                let tls = addresses.peer_tls.iter().flat_map(|tls| {
                    [
                        "--peer-cert-file",
                        &tls.cert,
                        "--peer-key-file",
                        &tls.key,
                        "--peer-trusted-ca-file",
                        &tls.ca,
                        "--peer-client-cert-auth",
                    ]
                });
                [
                    // It must not outlive this process, however that ends.
                    "setpriv",
                    "--pdeathsig",
                    "KILL",
                    &program,
                    "--name",
                    &own_name,
                    "--data-dir",
                    &data,
                    "--listen-client-urls",
                    &client,
                    "--advertise-client-urls",
                    &client,
                    "--listen-peer-urls",
                    &peer,
                    "--initial-advertise-peer-urls",
                    &peer,
                    "--initial-cluster",
                    &all,
                    "--logger",
                    "zap",
                    "--log-level",
                    "warn",
                ]
                .into_iter()
                .chain(tls)
                .map(str::to_owned)
                .collect()
            }
        }
    }

    /// Forms a cluster of members that have just been started.
    ///
    /// # Errors
    /// They do not answer, or refuse.
    pub async fn form(self, binary: &Path, members: &[Addresses]) -> Result<()> {
        if self == Product::Etcd {
            return Ok(());
        }
        for member in members {
            until("a replica answers", async || {
                Ok(self.standing(&member.client).await)
            })
            .await?;
        }
        let list = members.iter();
        let list = list.map(|member| format!("{}={}", member.peer, member.client));
        let list = list.collect::<Vec<_>>().join(",");
        let endpoints: Vec<String> = members.iter().map(|member| member.client.clone()).collect();
        cli(binary, &endpoints, &["init", "--members", &list])
            .await
            .map(drop)
    }

    /// The term and role that a member reports; none when it does not answer.
    pub async fn standing(self, address: &str) -> Option<Standing> {
        let channel = channel(address).ok()?;
        let ask = async {
            Some(match self {
                Product::Quorate => {
                    let answer = AdminClient::new(channel).status(StatusRequest {}).await;
                    let status = answer.ok()?.into_inner();
                    Standing {
                        term: status.term,
                        leads: status.leading,
                    }
                }
                Product::Etcd => {
                    let request = etcd::StatusRequest {};
                    let answer = MaintenanceClient::new(channel).status(request).await;
                    let status = answer.ok()?.into_inner();
                    Standing {
                        term: status.raft_term,
                        leads: status.header?.member_id == status.leader,
                    }
                }
            })
        };
        tokio::time::timeout(STANDING_TIMEOUT, ask).await.ok()?
    }

    /// A connection for writing, opened by its first use.
    ///
    /// # Errors
    /// This is no address.
    pub fn writer(self, address: &str) -> Result<Writer> {
        let channel = channel(address)?;
        Ok(match self {
            Product::Quorate => Writer::Quorate(MetaClient::new(channel)),
            Product::Etcd => Writer::Etcd(KvClient::new(channel)),
        })
    }
}

/// A connection that its first use opens.
pub fn channel(address: &str) -> Result<Channel> {
    let options = ChannelOptions {
        keep_alive_interval: KEEP_ALIVE,
        ..ChannelOptions::default()
    };
    Ok(connect_lazy(address, &options)?)
}

/// What a member reports about itself.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    /// The term it is in.
    pub term: u64,
    /// Whether it leads.
    pub leads: bool,
}

/// Writes to one member, which forwards to the leader if it is a follower.
#[derive(Clone, Debug)]
pub enum Writer {
    /// To a replica of ours.
    Quorate(MetaClient<Channel>),
    /// To a member of etcd.
    Etcd(KvClient<Channel>),
}

impl Writer {
    /// Writes a key; returns when that is acknowledged.
    ///
    /// # Errors
    /// It is not acknowledged within the deadline.
    pub async fn put(&mut self, key: &str, value: &[u8], deadline: Duration) -> Result<(), Status> {
        let (key, value) = (key.to_owned(), value.to_vec());
        let answer = async {
            match self {
                Self::Quorate(member) => {
                    let token = Vec::new();
                    let mut request = Request::new(PutRequest { key, value, token });
                    request.set_timeout(deadline);
                    member.put(request).await.map(drop)
                }
                Self::Etcd(member) => {
                    let put = etcd::PutRequest {
                        key: key.into(),
                        value: value.into(),
                        ..Default::default()
                    };
                    let mut request = Request::new(put);
                    request.set_timeout(deadline);
                    member.put(request).await.map(drop)
                }
            }
        };
        // The deadline includes the time to open a connection.
        tokio::time::timeout(deadline, answer)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")))
    }
}
