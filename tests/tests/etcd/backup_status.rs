//! `status` reports a current backup only if it can be restored.

use quorate_tests::cluster::{Cluster, Options, until};

use super::client::{keys, put};
use super::target::{
    Target, alarm, backed_up, failure, name_of, no_alarm, offline, restart, says, status,
};

const TARGET: &str = "quorate.snapshot.target";

async fn lead(cluster: &Cluster, replica: usize) {
    let id = cluster.status(replica).await.unwrap().node_id.to_string();
    until("the replica leads", async || {
        cluster.cli(&["leader", "transfer", "--to", &id]).await;
        (cluster.leader().await == replica).then_some(())
    })
    .await;
}

async fn lag_ms(cluster: &Cluster) -> u64 {
    until("a leader reports the lag", async || {
        status(cluster).await["backup"]["lag_ms"].as_u64()
    })
    .await
}

#[tokio::test]
async fn a_replica_without_the_target_raises_an_alarm_and_the_lag_survives_an_election() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(3)).await;
    backed_up(&cluster).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.set(TARGET, "");
    restart(&mut cluster, follower).await;
    says(&alarm(&cluster, "backup-target").await, &["has no", TARGET]);

    lead(&cluster, follower).await;
    put(&cluster, "k", "1").await;
    alarm(&cluster, "backup-behind").await;
    let unblock = target.block();
    let before = lag_ms(&cluster).await;
    lead(&cluster, leader).await;
    assert!(lag_ms(&cluster).await >= before.min(10_000));

    unblock();
    cluster.set(TARGET, target.url());
    restart(&mut cluster, follower).await;
    backed_up(&cluster).await;
    no_alarm(&cluster).await;
    let restored = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&restored, "k").await, ["k"]);
}

#[tokio::test]
async fn an_empty_mount_point_gets_no_backup_until_the_operator_adopts_it() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(1)).await;
    backed_up(&cluster).await;
    cluster.kill_replica(0).await;
    std::fs::rename(target.path(), target.0.path().join("share")).unwrap();
    std::fs::create_dir(target.path()).unwrap();
    cluster.start_replica(0);
    put(&cluster, "k", "1").await;
    says(
        &alarm(&cluster, "backup-target").await,
        &["Mount the share"],
    );
    assert_eq!(std::fs::read_dir(target.path()).unwrap().count(), 0);

    cluster.json(&["snapshot", "adopt"]).await;
    backed_up(&cluster).await;
    no_alarm(&cluster).await;
    let restored = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&restored, "k").await, ["k"]);
}

#[tokio::test]
async fn a_rolling_restart_moves_the_backup_and_adopt_ends_it() {
    let (old, new) = (Target::new(), Target::new());
    let mut cluster = Cluster::start(old.options(3)).await;
    backed_up(&cluster).await;
    cluster.set(TARGET, new.url());
    for replica in 0..3 {
        restart(&mut cluster, replica).await;
    }
    put(&cluster, "k", "1").await;
    backed_up(&cluster).await;
    no_alarm(&cluster).await;
    let restored = new.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&restored, "k").await, ["k"]);

    cluster.set(TARGET, "");
    for replica in 0..3 {
        restart(&mut cluster, replica).await;
    }
    alarm(&cluster, "backup-target").await;
    cluster.json(&["snapshot", "adopt"]).await;
    no_alarm(&cluster).await;
    assert!(status(&cluster).await["backup"].is_null());
}

#[tokio::test]
async fn a_deleted_piece_is_replaced_by_a_new_snapshot() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(1)).await;
    backed_up(&cluster).await;
    for key in ["k1", "k2", "k3"] {
        put(&cluster, key, "1").await;
        backed_up(&cluster).await;
    }
    cluster.kill_replica(0).await;
    let pieces = target.files("piece");
    std::fs::remove_file(&pieces[pieces.len() - 2]).unwrap();
    failure(&["snapshot", "list", &target.url()]).await;
    let error = failure(&["snapshot", "verify", &target.url()]).await;
    says(&error, &["is missing"]);

    cluster.start_replica(0);
    backed_up(&cluster).await;
    offline(&["snapshot", "list", &target.url()]).await;
    let restored = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&restored, "k").await, ["k1", "k2", "k3"]);
}

#[tokio::test]
async fn a_cluster_forms_only_after_the_target_was_listed_and_two_clusters_are_ambiguous() {
    let target = Target::new();
    let first = Cluster::start(target.options(1)).await;
    put(&first, "k-first", "1").await;
    backed_up(&first).await;
    drop(first);

    let unblock = target.block();
    let mut second = Cluster::prepare(target.options(1));
    second.start_replica(0);
    alarm(&second, "backup-found").await;
    let init = String::from_utf8(second.init().await.stderr).unwrap();
    says(&init, &["waiting for the backup target", "ignoreBackup"]);
    second.kill_replica(0).await;
    second.set("quorate.cluster.ignoreBackup", true);
    second.start_replica(0);
    second.form().await;
    put(&second, "k-second", "1").await;
    unblock();
    alarm(&second, "backup-foreign").await;
    backed_up(&second).await;

    // Each choice is a complete command.
    let error = target.error(&[]).await;
    let choices = error.lines().filter(|it| it.contains("snapshot restore"));
    let choices: Vec<&str> = choices.collect();
    assert_eq!(choices.len(), 2, "{error}");
    says(choices[0], &["--data-dir", "--cluster", "--until"]);

    second.json(&["snapshot", "adopt"]).await;
    no_alarm(&second).await;
    let restored = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&restored, "k").await, ["k-second"]);
}

#[tokio::test]
async fn only_a_restore_makes_a_drill_and_status_shows_it() {
    let target = Target::new();
    let cluster = Cluster::start(target.options(1)).await;
    let pause = [
        "gc",
        "pause",
        "--seconds",
        "60",
        "--ticket",
        "restore-drill",
    ];
    let paused = cluster.cli(&pause).await;
    says(&String::from_utf8_lossy(&paused.stderr), &["is reserved"]);
    backed_up(&cluster).await;
    let live = status(&cluster).await;
    assert!(live["origin"].is_null());

    let drill = target.restored(target.options(1), &["--drill"]).await;
    let shown = status(&drill).await;
    assert_eq!(shown["origin"]["drill"], true);
    assert_eq!(shown["origin"]["cluster_id"], live["cluster_id"]);
    assert!(shown["backup"].is_null());
}

#[tokio::test]
async fn a_follower_verifies_the_backup_and_a_failure_is_an_alarm_until_it_is_healed() {
    let target = Target::new();
    let options = target.options(3);
    let mut cluster = Cluster::start(options.set("quorate.snapshot.verifyInterval", "5s")).await;
    put(&cluster, "k1", "1").await;
    until("the backup is verified", async || {
        status(&cluster).await["backup"]["verified_ms"].as_u64()
    })
    .await;
    let leader = cluster.leader().await;
    let id = cluster.status(leader).await.unwrap().node_id;
    let log = cluster.replica_log(leader);
    let line = log.lines().find(|it| it.contains("verified the backup"));
    assert!(line.is_none_or(|it| !it.contains(&format!("replica={id}"))));
    let metrics = cluster.http(leader, "/metrics").await.unwrap();
    says(&metrics, &["\nquorate_backup_verified_timestamp_seconds 1"]);

    // No listing shows this.
    let snapshots = target.files("snapshot");
    for snapshot in &snapshots {
        std::fs::write(snapshot, "corrupt").unwrap();
    }
    let alarms = alarm(&cluster, "backup-unverified").await;
    says(&alarms, &[name_of(&snapshots[0])]);
    no_alarm(&cluster).await;
    for index in 0..3 {
        cluster.kill_replica(index).await;
    }
    let verified = offline(&["snapshot", "verify", &target.url()]).await;
    assert!(verified["rows"].as_u64() > Some(0), "{verified}");
}
