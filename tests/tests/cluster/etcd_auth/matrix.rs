//! Every method and route of the method table, on each port, for each kind of credential, in each phase of a replica.
//!
//! Only etcd's authentication is enabled, so nothing in a replica's settings says that it must require credentials.

mod probe;

use std::net::SocketAddr;

use futures::future::join_all;
use quorate_rpc::access::Allowed;
use quorate_rpc::calls::Users;
use quorate_rpc::channel::connect_lazy;
use quorate_rpc::proto::quorate::peer::{HelloRequest, JoinRequest, Route};
use quorate_rpc::{Call, ChannelOptions, Role, peer};
use quorate_tests::cluster::{Cluster, PATIENCE, is_answered, until};

use super::certificates::Holders;
use super::{APP_PASSWORD, ROOT_PASSWORD, options, protect, served, stdout};
use crate::milvus_mode::ROOT_PATH;
use probe::{Outcome, Probe};

const OPERATOR_TOKEN: &str = "0123456789abcdef0123456789abcdef";
/// The methods that return nothing from the state but its size. Listed here, so that a new one must be added on purpose.
const ABOUT_PROCESS: [&str; 10] = [
    "Diagnose",
    "FindMembers",
    "GetCheck",
    "GetHistory",
    "Init",
    "ListReplicas",
    "ReloadConfig",
    "Restore",
    "Status",
    "WhoAmI",
];

fn is_about_process(call: &Call) -> bool {
    let name = call.path.strip_prefix("/quorate.admin.v1.Admin/");
    name.is_some_and(|name| ABOUT_PROCESS.contains(&name)) || call.name() == "Status"
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Credential {
    Nothing,
    RevokedToken,
    /// A replica's certificate, with the claim to forward an operator's request.
    Forwarded,
    Certificate(Role),
    Token(Role),
    /// A writer's token for one prefix.
    PrefixToken,
    OperatorToken,
    User,
    Root,
}

/// Whether a replica has its cluster's credentials.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Applied,
    Unknown,
}

/// Whether Milvus's components call a method. They have no credentials.
fn is_for_milvus(call: &Call) -> bool {
    call.path.starts_with("/milvus.proto.data.DataCoord/")
        && [Role::Writer, Role::Node]
            .into_iter()
            .any(|role| call.open_to.admits(role))
}

impl Credential {
    fn holder(self) -> &'static str {
        match self {
            Self::Certificate(role) => role.name(),
            Self::Forwarded => "retired",
            _ => "stranger",
        }
    }

    /// `None` if either outcome is right: a public method may reject wrong credentials.
    fn may_call(self, call: &Call, state: State) -> Option<bool> {
        let is_public = call.open_to == Allowed::Everybody
            || call.users == Users::Anonymous
            || (state == State::Unknown && call.name() == "Status");
        Some(match self {
            // The relay is for replicas, and checks each request that it carries.
            _ if call.name() == "Forward" => return None,
            Self::Forwarded | Self::RevokedToken if is_public => return None,
            _ if is_public => true,
            Self::OperatorToken => true,
            Self::Certificate(role) if is_about_process(call) => call.open_to.admits(role),
            _ if state == State::Unknown => false,
            Self::Nothing => is_for_milvus(call),
            Self::RevokedToken | Self::Forwarded => false,
            Self::Certificate(role) | Self::Token(role) => call.open_to.admits(role),
            Self::PrefixToken => call.keeps_bounds && call.open_to.admits(Role::Writer),
            Self::User => call.users != Users::Root,
            Self::Root => true,
        })
    }
}

struct Matrix {
    cluster: Cluster,
    holders: Holders,
    /// Each credential with its token, which may be empty.
    clients: Vec<(Credential, String)>,
}

impl Matrix {
    async fn start(operator_token: &std::path::Path) -> Self {
        let mut options = options(3)
            .set("quorate.milvus.rootPath", ROOT_PATH)
            .set("quorate.listen.dataCoord", "127.0.0.1:0")
            .set("quorate.access.certificateUsers", false)
            .set("quorate.access.operatorToken", operator_token.display())
            .set("quorate.raft.snapshotEntries", 20)
            .set("quorate.raft.keepEntries", 10)
            .set("quorate.snapshot.transferRate", "1KB");
        options
            .variables
            .extend(std::env::vars().filter(|(name, _)| name == "QUORATE_BUG"));
        let (holders, cluster) = Holders::start(options).await;
        let token = async |args: &[&str]| {
            stdout(cluster.cli(&[&["tokens", "create"], args].concat()).await)
                .trim()
                .to_owned()
        };
        let admin = holders.user("operator", cluster.ports(0).client);
        protect(&admin).await;
        let clients = vec![
            (Credential::Nothing, String::new()),
            (Credential::Forwarded, String::new()),
            (Credential::Certificate(Role::Reader), String::new()),
            (Credential::Certificate(Role::Operator), String::new()),
            (
                Credential::RevokedToken,
                token(&["former", "--role=operator"]).await,
            ),
            (
                Credential::Token(Role::Node),
                token(&["node", "--role=node"]).await,
            ),
            (
                Credential::PrefixToken,
                token(&["own", "--role=writer", "--prefix=own/"]).await,
            ),
            (Credential::OperatorToken, OPERATOR_TOKEN.to_owned()),
            (
                Credential::User,
                admin.log_in("app", APP_PASSWORD).await.unwrap(),
            ),
            (
                Credential::Root,
                admin.log_in("root", ROOT_PASSWORD).await.unwrap(),
            ),
        ];
        cluster.json(&["tokens", "revoke", "former"]).await;
        Self {
            cluster,
            holders,
            clients,
        }
    }

    async fn check(&self, phase: &str, replica: usize, state: State) {
        let ports = self.cluster.ports(replica);
        let mut runs = Vec::new();
        for (credential, token) in &self.clients {
            let mut add = |port, channel| {
                runs.push((
                    port,
                    *credential,
                    Probe::send_all(channel, *credential, token, state),
                ))
            };
            let channel = |address| self.holders.channel(credential.holder(), address);
            add("client", channel(ports.client));
            add("etcd", channel(ports.etcd()));
            // These ports read no token, so the strongest one stands for all.
            if *credential == Credential::OperatorToken {
                add("peer", self.holders.channel("operator", ports.peer));
                let options = ChannelOptions {
                    tls: None,
                    ..self.holders.options("stranger")
                };
                let plain =
                    |address: SocketAddr| connect_lazy(&address.to_string(), &options).unwrap();
                add("health", plain(ports.health));
                add("DataCoord", plain(self.datacoord(replica)));
            }
        }
        let runs = runs
            .into_iter()
            .map(async |(port, credential, outcomes)| (port, credential, outcomes.await));
        let mut wrong = Vec::new();
        for (port, credential, outcomes) in join_all(runs).await {
            let may_be_closed = port == "etcd" && !["serving", "restored"].contains(&phase);
            assert!(
                may_be_closed || !outcomes.is_empty(),
                "{phase}: the {port} port is closed"
            );
            for (probe, outcome, text) in outcomes {
                let expected = match port {
                    "peer" => Some(false),
                    "health" | "DataCoord" if probe.call.open_to == Allowed::Everybody => None,
                    "health" => Some(false),
                    "DataCoord" => Some(is_for_milvus(probe.call)),
                    "etcd" if probe.path.starts_with("/api/") => Some(false),
                    _ => credential.may_call(probe.call, state),
                };
                if matches!(
                    (outcome, expected),
                    (Outcome::Admitted, Some(false)) | (Outcome::Rejected, Some(true))
                ) {
                    wrong.push(format!(
                        "{port} port, {credential:?}, {}: {outcome:?}: {text:.200}",
                        probe.path
                    ));
                }
            }
        }
        assert!(
            wrong.is_empty(),
            "{phase}: {} wrong:\n{}",
            wrong.len(),
            wrong.join("\n")
        );
    }

    /// A removed replica has closed its store, so even a valid request gets nothing from it.
    async fn check_removed(&self, replica: usize) {
        let channel = self
            .holders
            .channel("stranger", self.cluster.ports(replica).client);
        let about_process =
            |call: &Call| is_about_process(call) && !["Init", "Restore"].contains(&call.name());
        let mut answered = Vec::new();
        for call in Call::all()
            .iter()
            .filter(|call| call.open_to != Allowed::Everybody && !about_process(call))
        {
            if is_answered(channel.clone(), call.path, b"", None)
                .await
                .is_ok()
            {
                answered.push(call.name());
            }
        }
        // These return constants and settings, and the stream fails at its first message.
        assert_eq!(
            answered,
            [
                "GetComponentStates",
                "ShowConfigurations",
                "GetTimeTickChannel",
                "GetStatisticsChannel",
                "GetSegmentInfoChannel",
                "LeaseKeepAlive"
            ]
        );
    }

    fn datacoord(&self, replica: usize) -> SocketAddr {
        let client = self.cluster.ports(replica).client;
        SocketAddr::new(client.ip(), client.port() + 5)
    }

    async fn restart(&mut self, replica: usize, keeps_data: bool) {
        self.cluster.kill_replica(replica).await;
        if !keeps_data {
            std::fs::remove_dir_all(self.cluster.replica_folder(replica)).unwrap();
        }
        let datacoord = self.datacoord(replica);
        self.cluster.set("quorate.listen.dataCoord", datacoord);
        self.cluster.start_replica(replica);
        until("the replica listens", async || {
            self.cluster.status(replica).await
        })
        .await;
    }

    async fn wait_serving(&self, replica: usize) {
        let reader = self
            .holders
            .user("reader", self.cluster.ports(replica).etcd());
        served(async || reader.count("key", "").await)
            .await
            .unwrap();
    }

    /// Does what a leader does before it sends the log.
    async fn invite(&self, replica: usize, cluster_id: &str) {
        let (address, options) = (
            self.cluster.ports(replica).peer.to_string(),
            self.holders.options("replica"),
        );
        let route = Route {
            cluster_id: cluster_id.to_owned(),
            from: 1,
            to: 9,
        };
        let join = JoinRequest {
            cluster_id: cluster_id.to_owned(),
            node_id: route.to,
            // That of release 0.3.0, which every later release supports.
            feature_level: 8,
        };
        peer::join(&address, join, &options, PATIENCE)
            .await
            .unwrap();
        let hello = HelloRequest {
            route: Some(route),
            has_authentication: true,
            forms_cluster: false,
        };
        peer::hello_with(hello, &address, &options, PATIENCE)
            .await
            .unwrap();
    }

    /// Adds a learner that needs a snapshot, which takes many minutes at the configured rate.
    async fn begin_snapshot(&self, member: &str, replica: usize) {
        let cluster = &self.cluster;
        let leader = cluster.leader().await;
        for n in 0..30 {
            let mut noise = vec![0; 60_000];
            rand::fill(&mut noise[..]);
            cluster.put(&format!("large/{n}"), noise).await;
        }
        let written = cluster.status(leader).await.unwrap().applied_index;
        until("the log is purged", async || {
            cluster.put("small", "").await;
            (cluster.status(leader).await?.purged_index >= written).then_some(())
        })
        .await;
        let add = ["member", "add", member, "--learner"];
        let adding = async {
            cluster.cli(&add).await;
            std::future::pending().await
        };
        let receiving = until("the snapshot is being sent", async || {
            cluster
                .replica_log(replica)
                .contains("receiving a snapshot")
                .then_some(())
        });
        tokio::select! {
            () = adding => {}
            () = receiving => {}
        }
    }
}

#[tokio::test]
async fn no_client_has_more_or_less_access_than_the_table_says_in_any_phase() {
    let operator_token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&operator_token, OPERATOR_TOKEN).unwrap();
    let mut matrix = Matrix::start(operator_token.path()).await;
    let leader = matrix.cluster.leader().await;
    let [follower, spare] = [1, 2].map(|step| (leader + step) % 3);
    let member = |cluster: &Cluster, replica| {
        format!(
            "{}={}",
            cluster.ports(replica).peer,
            cluster.ports(replica).client
        )
    };
    let backup = matrix.holders.path("snapshot");
    matrix.cluster.json(&["snapshot", "save", &backup]).await;
    matrix.restart(follower, true).await;
    matrix.wait_serving(follower).await;
    matrix.check("serving", follower, State::Applied).await;

    let status = matrix.cluster.status(spare).await.unwrap();
    matrix
        .cluster
        .json(&["member", "remove", &status.node_id.to_string()])
        .await;
    matrix.cluster.replica(spare).end().await.unwrap();
    matrix.cluster.set("quorate.cluster.autoReplace", true);
    matrix.restart(spare, true).await;
    matrix.check_removed(spare).await;
    matrix.cluster.set("quorate.cluster.autoReplace", false);

    matrix.restart(spare, false).await;
    matrix.invite(spare, &status.cluster_id).await;
    matrix.check("joining", spare, State::Unknown).await;

    matrix.restart(spare, false).await;
    matrix
        .begin_snapshot(&member(&matrix.cluster, spare), spare)
        .await;
    matrix
        .check("installing a snapshot", spare, State::Unknown)
        .await;
    assert_eq!(matrix.cluster.status(spare).await.unwrap().applied_index, 0);

    matrix.cluster.kill_all();
    matrix.restart(leader, true).await;
    matrix.restart(follower, false).await;
    let stranger = matrix
        .holders
        .channel("stranger", matrix.cluster.ports(follower).client);
    until("a member has addressed the empty replica", async || {
        is_answered(
            stranger.clone(),
            "/quorate.admin.v1.Admin/WhoAmI",
            b"",
            None,
        )
        .await
        .err()
    })
    .await;
    tokio::join!(
        matrix.check("restarted without a quorum", leader, State::Applied),
        matrix.check("empty", follower, State::Unknown)
    );

    matrix.cluster.kill_all();
    let data = matrix
        .cluster
        .replica_folder(follower)
        .display()
        .to_string();
    let members = format!("--initial-cluster=r0={}", member(&matrix.cluster, follower));
    matrix
        .cluster
        .json(&[
            "snapshot",
            "restore",
            &backup,
            "--data-dir",
            &data,
            "--name=r0",
            &members,
        ])
        .await;
    matrix.restart(follower, true).await;
    matrix.wait_serving(follower).await;
    matrix.check("restored", follower, State::Applied).await;
}
