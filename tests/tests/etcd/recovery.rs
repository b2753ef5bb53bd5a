//! `quorate recover`: a new cluster from the one replica that is left.

use quorate_rpc::proto::quorate::oracle::AllocIdRequest;
use quorate_rpc::proto::quorate::oracle::oracle_client::OracleClient;
use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::Value;

use super::client::{keys, put};
use super::target::{Target, backed_up, failure, no_alarm, offline, says};

pub fn directory(cluster: &Cluster, replica: usize) -> String {
    cluster.replica_folder(replica).display().to_string()
}

pub async fn recover(cluster: &Cluster, replica: usize, more: &[&str]) -> Value {
    offline(
        &[
            &["recover", "--data-dir", &directory(cluster, replica)],
            more,
        ]
        .concat(),
    )
    .await
}

/// Allocates an ID with a new client, because a client accepts only one cluster.
async fn new_id(cluster: &Cluster) -> i64 {
    let mut client = OracleClient::new(cluster.plain(0).await);
    let allocated = client.alloc_id(AllocIdRequest { count: 1 }).await;
    allocated.unwrap().into_inner().first
}

pub async fn kill_all(cluster: &mut Cluster) {
    for replica in 0..3 {
        cluster.kill_replica(replica).await;
    }
}

#[tokio::test]
async fn a_survivor_keeps_its_writes_and_the_lost_members_cannot_rejoin() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    let revision = put(&cluster, "k1", "1").await;
    let id = new_id(&cluster).await;
    cluster.catches_up(0).await;
    let command = ["recover", "--data-dir", &directory(&cluster, 0)];
    says(&failure(&command).await, &["in use"]);
    cluster.kill_replica(0).await;
    says(&failure(&command).await, &["other members", "are running"]);

    cluster.start_replica(0);
    for replica in [1, 2] {
        cluster.kill_replica(replica).await;
    }
    until("status points to the procedure", async || {
        let shown = cluster.cli(&["status"]).await.stdout;
        let shown = String::from_utf8_lossy(&shown);
        shown.contains("quorate recover").then_some(())
    })
    .await;
    cluster.kill_replica(0).await;
    let recovered = recover(&cluster, 0, &[]).await;
    assert_eq!(recovered["source"], "directory");
    cluster.start_replica(0);
    assert_eq!(keys(&cluster, "k").await, ["k1"]);
    assert!(put(&cluster, "k2", "1").await > revision + 1000);
    assert!(new_id(&cluster).await > id + 1000);

    cluster.start_replica(1);
    cluster.start_replica(2);
    for replica in [1, 2] {
        assert!(!cluster.replica(replica).end().await.unwrap().success());
        let successor = recovered["cluster_id"].as_str().unwrap();
        says(
            &cluster.replica_log(replica),
            &["was replaced by cluster", successor],
        );
    }
    let add = async |cluster: &Cluster, replica| {
        let (ports, own) = (cluster.ports(replica), cluster.ports(0).client.to_string());
        let member = format!("{}={}", ports.peer, ports.client);
        let add = ["member", "add", &member, "--endpoints", &own];
        cluster.cli(&add).await
    };
    for replica in [1, 2] {
        std::fs::remove_dir_all(cluster.replica_folder(replica)).unwrap();
        cluster.start_replica(replica);
        until("it responds", async || cluster.status(replica).await).await;
        let added = add(&cluster, replica).await;
        assert!(added.status.success(), "{added:?}");
    }
    cluster.is_equal_everywhere().await;
    let old = recovered["old_cluster_id"].as_str().unwrap();
    cluster
        .json(&["gc", "adopt", "--from", old, "--force"])
        .await;
    no_alarm(&cluster).await;
}

#[tokio::test]
async fn an_outdated_survivor_takes_the_archive_and_needs_to_be_told_if_there_is_none() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(3)).await;
    put(&cluster, "k1", "1").await;
    backed_up(&cluster).await;
    cluster.catches_up(0).await;
    cluster.kill_replica(0).await;
    put(&cluster, "k2", "1").await;
    backed_up(&cluster).await;
    kill_all(&mut cluster).await;

    let setting = format!("quorate.snapshot.target={}", target.url());
    let command = ["recover", "--data-dir", &directory(&cluster, 0)];
    says(&failure(&command).await, &[&target.url(), "--config"]);
    let unblock = target.block();
    let error = failure(&[&command[..], &["--set", &setting]].concat()).await;
    says(&error, &["may be newer", "ignoreBackup"]);
    unblock();

    let recovered = recover(&cluster, 0, &["--set", &setting]).await;
    assert_eq!(recovered["source"], "archive");
    cluster.start_replica(0);
    put(&cluster, "k3", "1").await;
    backed_up(&cluster).await;
    let restored = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&restored, "k").await, ["k1", "k2", "k3"]);
}

#[tokio::test]
async fn a_survivor_that_is_ahead_of_the_archive_keeps_its_writes() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(3)).await;
    backed_up(&cluster).await;
    let unblock = target.block();
    put(&cluster, "k", "1").await;
    cluster.catches_up(0).await;
    kill_all(&mut cluster).await;
    unblock();
    let setting = format!("quorate.snapshot.target={}", target.url());
    let recovered = recover(&cluster, 0, &["--set", &setting]).await;
    assert_eq!(recovered["source"], "directory");
    assert!(recovered["index"].as_u64() > recovered["archive_index"].as_u64());
    cluster.start_replica(0);
    backed_up(&cluster).await;
    let restored = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&restored, "k").await, ["k"]);
}
