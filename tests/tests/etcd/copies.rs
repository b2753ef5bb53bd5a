//! Data directories that are copied, rolled back or deleted.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::cluster::{Cluster, Options, Signal, until};

use super::client::{keys, put};
use super::recovery::{directory, kill_all, recover};
use super::target::{Target, alarm, backed_up, failure, no_alarm, offline, says};

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

fn save(cluster: &Cluster, replica: usize) {
    let directory = cluster.replica_folder(replica);
    copy(&directory, &directory.with_extension("saved"));
}

fn roll_back(cluster: &Cluster, replica: usize) {
    let directory = cluster.replica_folder(replica);
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(directory.with_extension("saved"), directory).unwrap();
}

/// Waits until a replica has an alarm with this text.
async fn reports(cluster: &Cluster, replica: usize, text: &str) {
    until(text, async || {
        let alarms = cluster.status(replica).await?.alarms;
        alarms.iter().any(|it| it.contains(text)).then_some(())
    })
    .await;
}

async fn restore_alone(cluster: &Cluster, source: &str, more: &[&str]) -> serde_json::Value {
    let (ports, own) = (cluster.ports(0), directory(cluster, 0));
    let member = format!("a={}={}", ports.peer, ports.client);
    let args = [
        "snapshot",
        "restore",
        source,
        "--data-dir",
        &own,
        "--name",
        "a",
        "--initial-cluster",
        &member,
    ];
    offline(&[&args, more].concat()).await
}

#[tokio::test]
async fn a_copy_at_another_address_gets_no_vote() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    cluster.catches_up(2).await;
    cluster.kill_replica(2).await;
    put(&cluster, "k", "1").await;
    kill_all(&mut cluster).await;
    let mut clone = Cluster::prepare(Options::new(1, 0));
    copy(&cluster.replica_folder(0), &clone.replica_folder(0));
    clone.start_replica(0);
    cluster.start_replica(2);
    reports(&clone, 0, "has not found this process").await;
    let (own, other) = (
        clone.status(0).await.unwrap(),
        cluster.status(2).await.unwrap(),
    );
    assert!(
        other.last_log_index < own.last_log_index,
        "{own:?} {other:?}"
    );

    cluster.start_replica(0);
    reports(&clone, 0, "another process with this replica's ID").await;
    assert_eq!(keys(&cluster, "k").await, ["k"]);
}

#[tokio::test]
async fn a_member_that_is_ahead_of_a_rolled_back_majority_stops_and_keeps_its_writes() {
    let mut cluster = Cluster::start(Options::new(3, 0).patient()).await;
    put(&cluster, "k1", "1").await;
    kill_all(&mut cluster).await;
    for replica in 0..3 {
        save(&cluster, replica);
        cluster.start_replica(replica);
    }
    for _ in 0..200 {
        put(&cluster, "k2", "1").await;
    }
    cluster.catches_up(0).await;
    kill_all(&mut cluster).await;
    for replica in [1, 2] {
        roll_back(&cluster, replica);
        cluster.start_replica(replica);
    }
    put(&cluster, "k3", "1").await;
    cluster.start_replica(0);
    assert!(!cluster.replica(0).end().await.unwrap().success());
    says(
        &cluster.replica_log(0),
        &["has diverged", "quorate recover"],
    );
    assert_eq!(keys(&cluster, "k").await, ["k1", "k3"]);

    kill_all(&mut cluster).await;
    recover(&cluster, 0, &[]).await;
    cluster.start_replica(0);
    assert_eq!(keys(&cluster, "k").await, ["k1", "k2"]);
}

#[tokio::test]
async fn a_restore_at_a_members_address_does_not_stop_a_serving_cluster() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    cluster.catches_up(0).await;
    cluster.kill_replica(0).await;
    let saved = cluster.replica_folder(0).with_extension("saved");
    fs::rename(cluster.replica_folder(0), &saved).unwrap();
    let restored = restore_alone(&cluster, saved.to_str().unwrap(), &[]).await;
    says(
        &restored["warnings"].to_string(),
        &["the old cluster is still running"],
    );
    cluster.start_replica(0);
    for replica in [1, 2] {
        reports(&cluster, replica, "from which it was recovered or restored").await;
    }

    // A drill does not even stop members that start.
    cluster.kill_replica(0).await;
    put(&cluster, "k", "1").await;
    kill_all(&mut cluster).await;
    fs::remove_dir_all(cluster.replica_folder(0)).unwrap();
    restore_alone(&cluster, saved.to_str().unwrap(), &["--drill"]).await;
    cluster.start_replica(0);
    cluster.leader().await;
    for replica in [1, 2] {
        cluster.start_replica(replica);
        reports(&cluster, replica, "check the peer addresses").await;
    }
    cluster.kill_replica(0).await;
    assert_eq!(keys(&cluster, "k").await, ["k"]);
}

#[tokio::test]
async fn a_single_replica_at_another_address_uses_the_backup_only_after_member_update() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(1)).await;
    backed_up(&cluster).await;
    cluster.kill_replica(0).await;
    let pieces = target.files("piece");
    let mut clone = Cluster::prepare(target.options(1));
    clone.set("quorate.objectStore.url", cluster.store_url());
    copy(&cluster.replica_folder(0), &clone.replica_folder(0));
    clone.start_replica(0);
    put(&clone, "k", "1").await;
    until("the backup is paused", async || {
        let problem = clone.status(0).await?.backup?.problem;
        problem.contains("may be a copy").then_some(())
    })
    .await;
    assert_eq!(target.files("piece"), pieces);

    let member = format!("{}={}", clone.ports(0).peer, clone.ports(0).client);
    says(&alarm(&clone, "address-changed").await, &[&member]);
    clone.json(&["member", "update", "1", &member]).await;
    backed_up(&clone).await;
    no_alarm(&clone).await;
}

#[tokio::test]
async fn a_clone_with_the_same_address_cannot_keep_the_object_store_of_a_running_original() {
    let mut cluster = Cluster::start(Options::new(1, 0)).await;
    let marker = cluster.object_store().join("quorate_cluster.json");
    until("the store is claimed", async || {
        marker.exists().then_some(())
    })
    .await;
    put(&cluster, "k", "1").await;
    let mut clone = Cluster::prepare(Options::new(1, 1));
    clone.set("quorate.objectStore.url", cluster.store_url());
    clone.set("quorate.advertise.peer", cluster.ports(0).peer);
    cluster.replica(0).signal(Signal::SIGSTOP).unwrap();
    copy(&cluster.replica_folder(0), &clone.replica_folder(0));
    cluster.replica(0).signal(Signal::SIGCONT).unwrap();
    clone.start_replica(0);
    reports(&clone, 0, "another history").await;
    no_alarm(&cluster).await;
    clone.start_data_node(0);
    until("the data node is rejected", async || {
        clone
            .data_node_log(0)
            .contains("another history")
            .then_some(())
    })
    .await;

    cluster.kill_replica(0).await;
    let id = clone.status(0).await.unwrap().cluster_id;
    assert!(
        !clone
            .cli(&["gc", "adopt", "--from", &id])
            .await
            .status
            .success()
    );
    clone.json(&["gc", "adopt", "--from", &id, "--force"]).await;
    cluster.start_replica(0);
    reports(&cluster, 0, "another history").await;
}

#[tokio::test]
async fn removed_members_that_return_from_snapshots_do_not_stop_the_last_voter() {
    let mut cluster = Cluster::start(Options::new(3, 0).patient()).await;
    put(&cluster, "k1", "1").await;
    kill_all(&mut cluster).await;
    for replica in 0..3 {
        save(&cluster, replica);
        cluster.start_replica(replica);
    }
    for replica in [1, 2] {
        put(&cluster, "k2", "1").await;
        cluster.catches_up(0).await;
        cluster.catches_up(2).await;
        cluster
            .json(&["member", "remove", &(replica + 1).to_string()])
            .await;
    }
    kill_all(&mut cluster).await;
    for replica in [1, 2] {
        roll_back(&cluster, replica);
        cluster.start_replica(replica);
    }
    put(&cluster, "k3", "1").await;
    cluster.start_replica(0);
    reports(&cluster, 0, "leads another history").await;
    for replica in [1, 2] {
        cluster.kill_replica(replica).await;
    }
    assert_eq!(keys(&cluster, "k").await, ["k1", "k2"]);
}

#[tokio::test]
async fn recover_does_not_choose_between_a_rolled_back_directory_and_its_archive() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(1)).await;
    backed_up(&cluster).await;
    cluster.kill_replica(0).await;
    save(&cluster, 0);
    cluster.start_replica(0);
    for _ in 0..80 {
        put(&cluster, "k1", "1").await;
    }
    backed_up(&cluster).await;
    cluster.kill_replica(0).await;
    roll_back(&cluster, 0);
    cluster.start_replica(0);
    for _ in 0..2 {
        put(&cluster, "k2", "1").await;
    }
    cluster.kill_replica(0).await;
    let setting = format!("quorate.snapshot.target={}", target.url());
    let command = [
        "recover",
        "--data-dir",
        &directory(&cluster, 0),
        "--set",
        &setting,
    ];
    says(&failure(&command).await, &["another entry", "ignoreBackup"]);
    recover(&cluster, 0, &["--set", "quorate.cluster.ignoreBackup=true"]).await;
    cluster.start_replica(0);
    assert_eq!(keys(&cluster, "k").await, ["k2"]);
}

#[tokio::test]
async fn files_from_different_moments_are_recovered_as_far_as_they_verify() {
    for (older, expected, missing) in [
        ("log", &["k1"][..], "are missing"),
        ("witness", &["k1", "k2"], "may be missing"),
    ] {
        let mut cluster = Cluster::start(Options::new(1, 0)).await;
        for _ in 0..2 {
            put(&cluster, "k1", "1").await;
        }
        cluster.kill_replica(0).await;
        save(&cluster, 0);
        cluster.start_replica(0);
        for _ in 0..40 {
            put(&cluster, "k2", "1").await;
        }
        cluster.kill_replica(0).await;
        let own = cluster.replica_folder(0);
        fs::rename(own.join(older), own.with_extension("newer")).unwrap();
        fs::rename(own.with_extension("saved").join(older), own.join(older)).unwrap();

        // Reading the directory must not make it look complete.
        let mut other = Cluster::prepare(Options::new(1, 0));
        restore_alone(&other, &directory(&cluster, 0), &[]).await;
        other.start_replica(0);
        assert_eq!(keys(&other, "k").await, expected);
        cluster.start_replica(0);
        assert!(!cluster.replica(0).end().await.unwrap().success());

        let output = cluster
            .cli(&["recover", "--data-dir", &directory(&cluster, 0)])
            .await;
        says(
            &String::from_utf8_lossy(&output.stdout),
            &["verifies up to", missing],
        );
        cluster.start_replica(0);
        assert_eq!(keys(&cluster, "k").await, expected);
    }
}

async fn loses_directory(cluster: &Cluster, replica: usize) {
    until("the replica notices", async || {
        let status = cluster.status(replica).await?;
        (status.health == "directory-lost" && !status.leading).then_some(())
    })
    .await;
}

#[tokio::test]
async fn replicas_whose_files_are_deleted_stop_serving_and_still_save_a_snapshot() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    put(&cluster, "k1", "1").await;
    let leader = cluster.leader().await;
    for replica in [leader, (leader + 1) % 3, (leader + 2) % 3] {
        let own = cluster.replica_folder(replica);
        fs::rename(&own, own.with_extension("gone")).unwrap();
        fs::remove_dir_all(own.with_extension("gone")).unwrap();
        fs::create_dir(own).unwrap();
        loses_directory(&cluster, replica).await;
        if replica == leader {
            put(&cluster, "k2", "1").await;
        }
    }
    let status = cluster.cli(&["status"]).await;
    assert_eq!(status.status.code(), Some(3), "{status:?}");
    let file = cluster.folder().join("last.snapshot").display().to_string();
    cluster.json(&["snapshot", "save", &file]).await;
    for replica in 0..3 {
        cluster.replica(replica).signal(Signal::SIGTERM).unwrap();
        cluster.replica(replica).end().await.unwrap();
        assert_eq!(
            fs::read_dir(cluster.replica_folder(replica))
                .unwrap()
                .count(),
            0
        );
    }
    restore_alone(&cluster, &file, &[]).await;
    cluster.start_replica(0);
    assert_eq!(keys(&cluster, "k").await, ["k1", "k2"]);
}

#[tokio::test]
async fn a_directory_that_is_replaced_by_its_copy_is_noticed() {
    let mut cluster = Cluster::start(Options::new(1, 0)).await;
    put(&cluster, "k", "1").await;
    cluster.replica(0).signal(Signal::SIGSTOP).unwrap();
    save(&cluster, 0);
    roll_back(&cluster, 0);
    cluster.replica(0).signal(Signal::SIGCONT).unwrap();
    loses_directory(&cluster, 0).await;
    cluster.replica(0).signal(Signal::SIGTERM).unwrap();
    cluster.replica(0).end().await.unwrap();
    cluster.start_replica(0);
    assert_eq!(keys(&cluster, "k").await, ["k"]);
}
