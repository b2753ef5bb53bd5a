//! Files that the metadata names and the object store lacks, above all after a restore.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::Value;

use crate::backup::{filled, restored_as};
use crate::milvus_mode::alarm_named;
use crate::milvus_move::rejected;

const INGEST: &str = "ingest data/sample.parquet --collection docs";

async fn json(cluster: &Cluster, command: &str) -> Value {
    cluster.json(&command.split(' ').collect::<Vec<_>>()).await
}

/// A segment of a collection, and its binlogs.
async fn first_segment(cluster: &Cluster, collection: &str) -> (i64, Vec<PathBuf>) {
    let id = json(cluster, &format!("segments list --collection {collection}")).await[0]["id"]
        .as_i64()
        .unwrap();
    let shown = json(cluster, &format!("segments show {id}")).await;
    let logs = shown["logs"].as_array().unwrap().iter();
    (
        id,
        logs.map(|log| cluster.object_store().join(log["path"].as_str().unwrap()))
            .collect(),
    )
}

/// The report of a check that finds damage.
async fn damage(cluster: &Cluster) -> Value {
    let output = cluster.cli(&["check", "--objects", "-o", "json"]).await;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

// Rule 10.15
#[tokio::test]
async fn a_truncated_file_is_found_and_shown_at_every_replica_until_it_is_repaired() {
    let cluster = filled(3).await;
    let clean = json(&cluster, "check --objects").await;
    assert_eq!(clean["collections"][0]["name"], "docs", "{clean}");
    assert!(
        clean["collections"][0]["live_bytes"].as_u64() > Some(0),
        "{clean}"
    );
    let (id, files) = first_segment(&cluster, "docs").await;
    let error = rejected(&cluster, &format!("segments abandon {id}")).await;
    assert!(error.contains("nothing was dropped"), "{error}");

    let whole = std::fs::read(&files[0]).unwrap();
    std::fs::write(&files[0], &whole[..whole.len() - 1]).unwrap();
    let report = damage(&cluster).await;
    assert_eq!(
        (
            &report["damaged_segments"],
            &report["damaged"][0]["segment_id"]
        ),
        (&1.into(), &id.into())
    );
    assert_eq!(cluster.cli(&["status"]).await.status.code(), Some(4));
    let follower = cluster.ports(cluster.follower().await).client;
    until("a follower shows the problem", async || {
        let shown = json(
            &cluster,
            &format!("segments show {id} --endpoints {follower}"),
        )
        .await;
        shown["fail_reason"]
            .as_str()?
            .contains("truncated")
            .then_some(())
    })
    .await;

    std::fs::write(&files[0], whole).unwrap();
    alarm_named(&cluster, "files-missing", None).await;
}

#[tokio::test]
async fn the_alarm_outlasts_a_leader_that_is_killed_right_after_raising_it() {
    let mut cluster = filled(1).await;
    let (id, files) = first_segment(&cluster, "docs").await;
    std::fs::remove_file(&files[0]).unwrap();
    damage(&cluster).await;
    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    alarm_named(&cluster, "files-missing", Some(&format!("segment {id}:"))).await;
}

#[tokio::test]
async fn a_restore_reports_missing_files_and_keeps_orphans_until_the_segment_is_abandoned() {
    let mut old = filled(1).await;
    let file = old.folder().join("one").display().to_string();
    let from = json(&old, &format!("snapshot save {file}")).await["cluster_id"].clone();
    json(
        &old,
        "ingest data/sample.parquet --collection later --create",
    )
    .await;
    json(&old, "flush --collection later --wait").await;
    let (id, lost) = first_segment(&old, "docs").await;
    let (_, later) = first_segment(&old, "later").await;
    old.kill_data_node(0).await;
    old.kill_replica(0).await;
    lost.iter()
        .for_each(|file| std::fs::remove_file(file).unwrap());
    for file in &later {
        let long_ago = SystemTime::now() - Duration::from_secs(48 * 3600);
        std::fs::File::open(file)
            .unwrap()
            .set_modified(long_ago)
            .unwrap();
    }

    let options = Options {
        object_store: Some(old.object_store().display().to_string()),
        ..Options::new(1, 0)
    };
    let mut new = restored_as(options, 1, &file, &[]).await;
    alarm_named(&new, "files-missing", Some(&format!("segment {id}:"))).await;
    assert_eq!(damage(&new).await["damaged"][0]["binlogs"], lost.len());
    let plan = json(&new, "gc plan --orphans").await;
    assert_eq!(
        plan["orphans"].as_array().unwrap().len(),
        later.len(),
        "{plan}"
    );
    let adopted = json(
        &new,
        &format!("gc adopt --force --from {}", from.as_str().unwrap()),
    )
    .await;
    assert_eq!(adopted["deletable"], plan["unknown"]);
    assert!(
        adopted["deletable"]["segments"].as_u64() > Some(0),
        "{adopted}"
    );
    let run = json(&new, "gc run --orphans").await;
    assert!(
        run["orphans_kept"].as_str().unwrap().contains("missing"),
        "{run}"
    );
    assert!(later.iter().all(|file| file.exists()));

    new.start_data_node(0);
    new.serves().await;
    assert!(rejected(&new, INGEST).await.contains("may be lost"));
    let rows = json(&new, &format!("segments abandon {id}")).await["rows"].clone();
    assert_eq!(json(&new, INGEST).await["rows_accepted"], rows);
    json(&new, "flush --collection docs --wait").await;
    json(&new, "verify data/sample.parquet --collection docs").await;
    alarm_named(&new, "files-missing", None).await;
    assert_eq!(
        json(&new, "gc run --orphans").await["orphans_deleted"],
        later.len()
    );
    assert_eq!(json(&new, "check --objects").await["ok"], true);
}
