//! Continuous backup: the archive of the log, and clusters that are restored from it.

use std::path::Path;
use std::time::{Duration, SystemTime};

use quorate_etcd::api;
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_tests::cluster::{Cluster, Options, Signal, until};

use super::client::{all_at, connection, keys, put};
use super::target::{Target, alarm, backed_up, name_of, says, status};

#[tokio::test]
async fn three_replicas_come_back_after_leader_changes_and_again_after_the_next_loss() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(3)).await;
    backed_up(&cluster).await;
    for key in ["k1", "k2"] {
        put(&cluster, key, "1").await;
        let leader = cluster.leader().await;
        cluster.kill_replica(leader).await;
        cluster.start_replica(leader);
    }
    let revision = put(&cluster, "k3", "1").await;
    backed_up(&cluster).await;
    let before = all_at(&cluster, 0).await.kvs;
    drop(cluster);

    // Empty replicas do not start over.
    let mut empty = Cluster::prepare(target.options(1));
    empty.start_replica(0);
    alarm(&empty, "backup-found").await;
    let init = empty.init().await;
    assert!(!init.status.success());
    says(
        &String::from_utf8_lossy(&init.stderr),
        &["contains a backup of cluster", "snapshot restore"],
    );
    drop(empty);

    let cluster = target.restored(target.options(3), &[]).await;
    assert_eq!(all_at(&cluster, 0).await.kvs, before);
    assert!(put(&cluster, "k4", "1").await > revision);
    cluster.is_equal_everywhere().await;
    backed_up(&cluster).await;
    drop(cluster);
    let cluster = target.restored(Options::new(1, 0), &[]).await;
    assert_eq!(keys(&cluster, "k").await, ["k1", "k2", "k3", "k4"]);
}

#[tokio::test]
async fn a_restore_until_a_time_undoes_a_delete_of_every_key() {
    let target = Target::new();
    let cluster = Cluster::start(target.options(1)).await;
    backed_up(&cluster).await;
    for number in 0..20 {
        put(&cluster, &format!("k{number}"), "1").await;
    }
    let before = all_at(&cluster, 0).await.kvs;
    // The time to which the restore goes back lies between the writes and the delete.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let time = SystemTime::now() - Duration::from_secs(1);
    let everything = api::DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv: false,
    };
    let mut client = KvClient::new(connection(&cluster.etcd_endpoints()[0]));
    assert_eq!(
        client
            .delete_range(everything)
            .await
            .unwrap()
            .into_inner()
            .deleted,
        20
    );
    backed_up(&cluster).await;

    let time = humantime::format_rfc3339_millis(time).to_string();
    let earlier = target
        .restored(Options::new(1, 0), &["--until", &time, "--drill"])
        .await;
    assert_eq!(all_at(&earlier, 0).await.kvs, before);
    let latest = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(all_at(&latest, 0).await.kvs, []);
    for outside in [
        "2020-01-01T00:00:00+02:00",
        "2999-01-01T00:00:00Z",
        "999999",
    ] {
        says(
            &target.error(&["--until", outside]).await,
            &["is outside the backup", "--until"],
        );
    }
    let listed = cluster.cli(&["snapshot", "list", &target.url()]).await;
    says(
        &String::from_utf8_lossy(&listed.stdout),
        &["can be restored to any point", "from 20"],
    );
}

#[tokio::test]
async fn a_bad_piece_is_named_with_the_latest_state_that_can_be_restored() {
    let (target, other) = (Target::new(), Target::new());
    let (cluster, foreign) = tokio::join!(
        Cluster::start(target.options(1)),
        Cluster::start(other.options(1))
    );
    backed_up(&foreign).await;
    put(&foreign, "foreign", "1").await;
    backed_up(&cluster).await;
    put(&cluster, "k1", "1").await;
    backed_up(&cluster).await;
    let at = target.files("piece").len();
    for key in ["k2", "k3"] {
        put(&cluster, key, "1").await;
        backed_up(&cluster).await;
    }
    backed_up(&foreign).await;
    drop((cluster, foreign));
    let pieces = target.files("piece");
    let (piece, read) = (&pieces[at], |path: &Path| std::fs::read(path).unwrap());
    let (good, name) = (read(piece), name_of(piece));
    let latest = name_of(&pieces[at - 1])[..20].trim_start_matches('0');
    let advice = format!("--until {latest}\n");
    for (content, problem) in [
        (good[..good.len() - 1].to_vec(), "truncated"),
        (read(&pieces[at - 1]), "copy of another piece"),
        (read(&other.files("piece")[0]), "belongs to cluster"),
    ] {
        std::fs::write(piece, content).unwrap();
        says(&target.error(&[]).await, &[name, problem, &advice]);
    }
    std::fs::remove_file(piece).unwrap();
    says(
        &target.error(&[]).await,
        &[name.rsplit('-').next().unwrap(), "is missing", &advice],
    );
    let restored = target
        .restored(Options::new(1, 0), &["--until", latest])
        .await;
    assert_eq!(keys(&restored, "k").await, ["k1"]);
}

#[tokio::test]
async fn an_older_snapshot_replaces_a_corrupt_one_and_old_pieces_are_deleted() {
    let target = Target::new();
    let options = target
        .options(1)
        .set("quorate.snapshot.schedule", "1s")
        .set("quorate.snapshot.keep", 2);
    let cluster = Cluster::start(options).await;
    let mut written = 0;
    let mut first = None;
    until("the first piece is deleted", async || {
        put(&cluster, &format!("k{written}"), "1").await;
        written += 1;
        let piece = target.files("piece").into_iter().next()?;
        (*first.get_or_insert(piece.clone()) != piece).then_some(())
    })
    .await;
    until("the archive reaches the newest snapshot", async || {
        let listed = cluster.json(&["snapshot", "list", &target.url()]).await;
        let newest = &listed.as_array()?.last()?["index"];
        let applied = cluster.status(0).await?.applied_index;
        let archived: u64 = name_of(target.files("piece").last()?)[..20].parse().ok()?;
        (newest.as_u64()? <= archived && applied == archived).then_some(())
    })
    .await;
    drop(cluster);
    let snapshots = target.files("snapshot");
    std::fs::write(snapshots.last().unwrap(), "corrupt").unwrap();
    let restored = target.restored(Options::new(1, 0), &[]).await;
    assert_eq!(keys(&restored, "k").await.len(), written);
    for snapshot in &snapshots {
        std::fs::write(snapshot, "corrupt").unwrap();
    }
    says(
        &target.error(&[]).await,
        &[name_of(&snapshots[0]), "nothing was restored"],
    );
}

#[tokio::test]
async fn a_target_that_is_down_raises_an_alarm_and_a_gap_ends_with_a_snapshot() {
    let target = Target::new();
    let options = target
        .options(1)
        .set("quorate.raft.snapshotEntries", 20)
        .set("quorate.raft.keepEntries", 10);
    let mut cluster = Cluster::start(options).await;
    put(&cluster, "first", "1").await;
    backed_up(&cluster).await;
    let archived = cluster.status(0).await.unwrap().applied_index;
    let unblock = target.block();
    until("the log is purged", async || {
        for _ in 0..50 {
            put(&cluster, "k", "1").await;
        }
        (cluster.status(0).await?.purged_index > archived + 100).then_some(())
    })
    .await;
    // Only this process still has some of the purged entries.
    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    says(&alarm(&cluster, "backup-behind").await, &[&target.url()]);
    let metrics = cluster.http(0, "/metrics").await.unwrap();
    let lag = metrics
        .lines()
        .find_map(|line| line.strip_prefix("quorate_backup_lag_seconds "));
    assert!(lag.unwrap().parse::<f64>().unwrap() > 10.0);

    unblock();
    put(&cluster, "last", "1").await;
    backed_up(&cluster).await;
    says(
        &cluster.json(&["events"]).await.to_string(),
        &["after a gap"],
    );
    until("the alarm is over", async || {
        (status(&cluster).await["attention"] == serde_json::json!([])).then_some(())
    })
    .await;
    drop(cluster);
    says(
        &target
            .error(&["--until", &(archived + 50).to_string()])
            .await,
        &["is outside the backup", ", and from"],
    );
    let restored = target.restored(Options::new(1, 0), &[]).await;
    assert_eq!(all_at(&restored, 0).await.count, 3);
}

#[tokio::test]
async fn a_second_cluster_with_the_same_id_leaves_the_archive_alone() {
    let (origin, target) = (Target::new(), Target::new());
    backed_up(&Cluster::start(origin.options(1)).await).await;
    let mut cluster = origin.restored(target.options(1), &[]).await;
    put(&cluster, "first", "1").await;
    backed_up(&cluster).await;
    put(&cluster, "first", "2").await;
    backed_up(&cluster).await;
    cluster.kill_replica(0).await;
    let before = [target.files("piece"), target.files("snapshot")];

    // The same state at the same address gives the same id.
    std::fs::remove_dir_all(cluster.replica_folder(0)).unwrap();
    assert!(origin.restore(&cluster, 0, &[]).await.status.success());
    cluster.start_replica(0);
    for _ in 0..30 {
        put(&cluster, "second", "1").await;
    }
    says(
        &alarm(&cluster, "backup-behind").await,
        &["another cluster uses or used the same ID"],
    );
    assert_eq!([target.files("piece"), target.files("snapshot")], before);
}

// Rule 10.16
#[tokio::test]
async fn files_stay_while_the_backup_may_need_them() {
    let target = Target::new();
    let options = Options {
        data_nodes: Some(1),
        ..target.options(1)
    }
    .set("dataCoord.gc.dropTolerance", "1s")
    .set("dataCoord.gc.interval", "1s")
    .set("quorate.gc.condemnGrace", "1s");
    let cluster = Cluster::start(options).await;
    cluster
        .json(&[
            "ingest",
            "data/sample.parquet",
            "--collection",
            "docs",
            "--create",
        ])
        .await;
    cluster
        .json(&["flush", "--collection", "docs", "--wait"])
        .await;
    backed_up(&cluster).await;
    let unblock = target.block();
    cluster
        .json(&["collections", "drop", "docs", "--yes"])
        .await;
    alarm(&cluster, "backup-behind").await;
    let copy = Target::new();
    std::fs::remove_dir(copy.path()).unwrap();
    std::os::unix::fs::symlink(target.0.path().join("aside"), copy.path()).unwrap();
    let options = Options {
        object_store: Some(cluster.store_url()),
        ..Options::new(1, 0)
    };
    let drill = copy.restored(options, &["--drill"]).await;
    drill.json(&["check", "--objects"]).await;
    drill
        .json(&["verify", "data/sample.parquet", "--collection", "docs"])
        .await;

    unblock();
    until("the files are deleted", async || {
        (!drill.cli(&["check", "--objects"]).await.status.success()).then_some(())
    })
    .await;
    let listed = cluster.json(&["snapshot", "list", &target.url()]).await;
    assert_eq!(listed[0]["metadata_only"], true, "{listed:#}");
}

#[tokio::test]
async fn an_archive_in_the_first_format_is_replayed_across_a_change_of_the_feature_level() {
    let target = Target::new();
    std::fs::remove_dir(target.path()).unwrap();
    std::os::unix::fs::symlink(
        std::fs::canonicalize("data/archive-1").unwrap(),
        target.path(),
    )
    .unwrap();
    let restored = target.restored(Options::new(1, 0), &[]).await;
    assert_eq!(keys(&restored, "k").await, ["k-level-5", "k-level-6"]);
}

#[tokio::test]
async fn an_archive_of_the_first_release_with_archives_restores_to_its_end_and_to_a_time() {
    let target = Target::new();
    let unpacked = std::process::Command::new("tar")
        .args(["-xzf", "data/archive-96d6b830.tar.gz", "-C", &target.url()])
        .status();
    assert!(unpacked.unwrap().success());
    let time = std::fs::read_to_string(target.path().join("between")).unwrap();
    let earlier = ["--until", time.trim(), "--drill"];
    let earlier = target.restored(Options::new(1, 0), &earlier).await;
    assert_eq!(keys(&earlier, "k").await, ["k-deleted", "k-early"]);

    // The restored cluster uses the same target, and becomes the default there.
    let cluster = target.restored(target.options(1), &[]).await;
    assert_eq!(keys(&cluster, "k").await, ["k-early", "k-late"]);
    put(&cluster, "k-new", "1").await;
    backed_up(&cluster).await;
    let latest = target.restored(Options::new(1, 0), &["--drill"]).await;
    assert_eq!(keys(&latest, "k").await, ["k-early", "k-late", "k-new"]);
}

#[tokio::test]
async fn a_stopping_cluster_archives_its_last_writes() {
    let target = Target::new();
    let mut cluster = Cluster::start(target.options(3)).await;
    backed_up(&cluster).await;
    put(&cluster, "k-last", "1").await;
    for replica in cluster.replicas() {
        replica.signal(Signal::SIGTERM).unwrap();
    }
    for index in 0..3 {
        until("the replica stops", async || cluster.replica(index).ended()).await;
    }
    let restored = target.restored(Options::new(1, 0), &[]).await;
    assert_eq!(keys(&restored, "k").await, ["k-last"]);
}
