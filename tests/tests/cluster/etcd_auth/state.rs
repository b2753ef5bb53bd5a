//! Users as replicated state: in snapshots and backups, and during an upgrade.

use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::admin::{InitRequest, Replica, StatusRequest, StatusResponse};
use quorate_rpc::proto::quorate::peer::{HelloRequest, HelloResponse, JoinRequest, JoinResponse};
use quorate_tests::cluster::{Cluster, Signal, run, until};
use tokio::net::TcpListener;

use super::{APP_PASSWORD, NO_USER, ROOT_PASSWORD, cli, log_in, options, protect, served, stdout};
use crate::access::by;
use crate::etcd_user::{User, is_denied, range_of, start, told};

/// The feature level that introduced etcd's users.
const ETCD_AUTH: u32 = 7;

/// Asserts that a replica enforces the users of [`protect`], from the first request that it serves.
async fn is_protected(cluster: &Cluster, replica: usize) {
    let anonymous = User::new(cluster, replica, "");
    let error = served(async || anonymous.count("app/kept", "").await).await;
    assert_eq!(told(&error.unwrap_err()), NO_USER);
    let serializable = api::RangeRequest {
        serializable: true,
        ..range_of("app/kept", "")
    };
    assert_eq!(
        told(&anonymous.kv().range(serializable).await.unwrap_err()),
        NO_USER
    );
    let app = log_in(cluster, replica, "app", APP_PASSWORD).await;
    assert_eq!(app.count("app/kept", "").await.unwrap(), 1);
    is_denied(app.put("shared/a", 0).await, "a put of a read-only key");
}

async fn status(cluster: &Cluster, replica: usize, token: &str) -> Option<StatusResponse> {
    let mut admin = AdminClient::new(cluster.plain(replica).await);
    Some(
        admin
            .status(by(token, StatusRequest {}))
            .await
            .ok()?
            .into_inner(),
    )
}

#[tokio::test]
async fn a_replica_that_catches_up_by_snapshot_enforces_the_users() {
    let options = options(3)
        .set("quorate.raft.snapshotEntries", 100)
        .set("quorate.raft.keepEntries", 10);
    let (mut cluster, operator) = start(options, false).await;
    let leader = cluster.leader().await;
    let (behind, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill_replica(behind).await;
    let admin = User::new(&cluster, leader, &operator);
    protect(&admin).await;
    let enabled = admin.status().await.raft_index;
    until("the users are purged from the log", async || {
        for _ in 0..20 {
            admin.put("app/kept", 0).await.ok()?;
        }
        let purged = async |replica| Some(status(&cluster, replica, &operator).await?.purged_index);
        (purged(leader).await?.min(purged(other).await?) > enabled).then_some(())
    })
    .await;

    cluster.start_replica(behind);
    is_protected(&cluster, behind).await;
    stdout(cli(&cluster, &operator, &["check", "--full"]).await);
}

#[tokio::test]
async fn a_cluster_that_is_restored_from_a_file_or_the_archive_enforces_the_users() {
    let directory = tempfile::tempdir().unwrap();
    let [file, target] =
        ["file", "target"].map(|name| directory.path().join(name).display().to_string());
    let (cluster, _) = start(options(1).set("quorate.snapshot.target", &target), false).await;
    protect(&User::new(&cluster, 0, "")).await;
    let root = log_in(&cluster, 0, "root", ROOT_PASSWORD).await;
    root.put("app/kept", 0).await.unwrap();
    let written = root.status().await.raft_index;
    stdout(cli(&cluster, &root.token, &["snapshot", "save", &file]).await);
    until("the backup is current", async || {
        (status(&cluster, 0, &root.token)
            .await?
            .backup?
            .restorable_index
            >= written)
            .then_some(())
    })
    .await;
    drop(cluster);

    for source in [&file, &target] {
        let mut cluster = Cluster::prepare(options(1));
        let (ports, data) = (
            cluster.ports(0),
            cluster.replica_folder(0).display().to_string(),
        );
        let member = format!("r0={}={}", ports.peer, ports.client);
        let restore = ["snapshot", "restore", source, "--data-dir", &data];
        stdout(
            run(
                &[
                    &restore[..],
                    &["--name", "r0", "--initial-cluster", &member],
                ]
                .concat(),
                &[],
            )
            .await,
        );
        cluster.start_replica(0);
        is_protected(&cluster, 0).await;
    }
}

#[tokio::test]
async fn users_are_rejected_while_a_member_runs_an_earlier_release() {
    let mut cluster = Cluster::prepare(options(3).patient());
    // The third member reports its feature level and joins, and is silent afterwards.
    let hello = HelloResponse {
        feature_level: ETCD_AUTH - 1,
        ..HelloResponse::default()
    };
    let earlier = FakeServer::new(&Memory::new(hello))
        .on_path("/quorate.peer.v1.Peer/Hello", |hello, _: HelloRequest| {
            Ok(hello.clone())
        })
        .on_path("/quorate.peer.v1.Peer/Join", |_, _: JoinRequest| {
            Ok(JoinResponse::default())
        });
    let listener = TcpListener::bind(cluster.ports(2).peer).await.unwrap();
    tokio::spawn(earlier.serve(listener));
    for replica in 0..2 {
        cluster.start_replica(replica);
        until("the replica responds", async || {
            cluster.status(replica).await
        })
        .await;
    }
    let members = (0..3).map(|at| cluster.ports(at)).map(|ports| Replica {
        peer_address: ports.peer.to_string(),
        client_address: ports.client.to_string(),
        ..Replica::default()
    });
    let members = members.collect();
    AdminClient::new(cluster.plain(0).await)
        .init(InitRequest { members })
        .await
        .unwrap();

    let admin = User::new(&cluster, 1, "");
    served(async || admin.put("app/kept", 0).await)
        .await
        .unwrap();
    let add = async || auth!(admin, role_add(AuthRoleAddRequest { name: "first" }));
    for error in [
        add().await.err(),
        auth!(admin, auth_enable(AuthEnableRequest {})).err(),
    ] {
        let error = error.unwrap();
        assert!(
            error.message().contains("upgrade the older replicas"),
            "{error}"
        );
    }

    cluster.json(&["member", "remove", "3"]).await;
    until("the feature level is raised", async || add().await.ok()).await;
    protect(&admin).await;
    is_protected(&cluster, 0).await;
}

#[tokio::test]
async fn only_root_restores_running_replicas_to_a_state_before_authentication() {
    let target = tempfile::tempdir().unwrap();
    let mut cluster =
        Cluster::start(options(1).set("quorate.snapshot.target", target.path().display())).await;
    let open = until("the first backup", async || {
        Some(cluster.status(0).await?.backup?.restorable_index).filter(|index| *index > 0)
    })
    .await;
    let old = cluster.status(0).await.unwrap().cluster_id;
    protect(&User::new(&cluster, 0, "")).await;
    // A replica that stops archives its last entries.
    cluster.replica(0).signal(Signal::SIGTERM).unwrap();
    cluster.replica(0).end().await.unwrap();
    cluster.lose_all_volumes().await;
    let earlier = [format!("--until={open}"), format!("--cluster={old}")];
    let restore = async |cluster: &Cluster, more: &str| {
        cluster
            .restore_into(&[&earlier[0], &earlier[1], more])
            .await
    };
    for more in [
        "--drill",
        "--user=root:wrong",
        &format!("--user=app:{APP_PASSWORD}"),
    ] {
        let error = String::from_utf8(restore(&cluster, more).await.stderr).unwrap();
        assert!(
            error.contains("needs an operator of the backup's latest state"),
            "{more}: {error}"
        );
    }

    // The latest state protects itself.
    stdout(cluster.restore_into(&["--drill"]).await);
    assert!(!cluster.cli(&["tokens", "list"]).await.status.success());
    let root = format!("--user=root:{ROOT_PASSWORD}");
    stdout(cluster.restore_into(&["--dry-run", &root]).await);
    cluster.lose_all_volumes().await;
    stdout(restore(&cluster, &root).await);
    stdout(cluster.cli(&["tokens", "list"]).await);
}
