//! Garbage collection in a real folder: it deletes dropped objects, unknown objects when they are old, and nothing
//! else.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::{Duration, SystemTime};

use quorate_rpc::proto::milvus::common::{ErrorCode, KeyValuePair};
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{GcCommand, GcConfirmRequest, GcControlRequest};
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::admin::{
    PauseGcRequest, PlanGcRequest, PlanGcResponse, ResumeGcRequest, RunGcRequest, RunGcResponse,
    StatusRequest,
};
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};

/// Dropped objects may be deleted at once; unknown ones are kept for a day.
fn options() -> Options {
    Options::new(1, 1)
        .set("dataCoord.segment.maxRows", 1000)
        .set("dataCoord.gc.interval", "1h")
        .set("dataCoord.gc.dropTolerance", "1ms")
        .set("quorate.gc.condemnGrace", "1ms")
        .data_node_arg("--sync-interval-ms", 300)
}

async fn ingest(cluster: &Cluster, name: &str) -> i64 {
    let file = "data/sample.parquet".to_owned();
    let ingested = cluster
        .cli(&["ingest", &file, "--collection", name, "--create"])
        .await;
    assert!(ingested.status.success(), "{ingested:?}");
    cluster
        .json(&["flush", "--collection", name, "--wait"])
        .await;
    let shown = cluster.json(&["collections", "show", name]).await;
    shown["id"].as_i64().unwrap()
}

/// Paths of all files in the object store, except for the marker of its owner.
pub(crate) fn files(cluster: &Cluster) -> BTreeSet<String> {
    let root = cluster.object_store();
    let mut found = BTreeSet::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let below = path.strip_prefix(&root).unwrap();
                found.insert(below.display().to_string());
            }
        }
    }
    found.remove(quorate_binlog::owner::MARKER);
    found
}

fn of_collection(files: &BTreeSet<String>, collection: i64) -> BTreeSet<String> {
    let part = collection.to_string();
    files
        .iter()
        .filter(|path| path.split('/').nth(1) == Some(&part))
        .cloned()
        .collect()
}

pub(crate) fn write(cluster: &Cluster, path: &str, age: Duration) {
    let path = cluster.object_store().join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    let file = File::create(path).unwrap();
    file.set_modified(SystemTime::now() - age).unwrap();
}

async fn run_gc(cluster: &Cluster, orphans: bool) -> RunGcResponse {
    ask!(cluster, AdminClient.run_gc(RunGcRequest { orphans })).unwrap()
}

async fn plan(cluster: &Cluster) -> PlanGcResponse {
    ask!(
        cluster,
        AdminClient.plan_gc(PlanGcRequest { orphans: true })
    )
    .unwrap()
}

async fn confirmed(cluster: &Cluster, collection: i64) -> bool {
    let request = GcConfirmRequest {
        collection_id: collection,
        partition_id: -1,
    };
    ask!(cluster, DataCoordClient.gc_confirm(request))
        .unwrap()
        .gc_finished
}

/// Objects deleted so far, by requested rounds and by the leader's loop.
async fn deleted(cluster: &Cluster) -> u64 {
    let metrics = cluster.http(0, "/metrics").await.unwrap();
    let mut lines = metrics.lines();
    let line = lines.find(|line| line.starts_with("quorate_gc_objects_deleted_total"));
    let count = line.and_then(|line| line.rsplit(' ').next());
    count.map_or(0, |count| count.parse().unwrap())
}

async fn segments(cluster: &Cluster) -> u64 {
    let status = ask!(cluster, AdminClient.status(StatusRequest {}));
    status.unwrap().segments
}

// Rule 10.1
#[tokio::test]
async fn a_dropped_collection_goes_with_all_its_objects_and_nothing_else_does() {
    let cluster = Cluster::start(options()).await;
    let kept = ingest(&cluster, "kept").await;
    let dropped = ingest(&cluster, "dropped").await;
    let before = files(&cluster);
    let theirs = of_collection(&before, dropped);
    assert!(!theirs.is_empty() && !confirmed(&cluster, dropped).await);

    // One object is missing, which must not hold up the rest.
    let stolen = theirs.iter().find(|path| path.starts_with("insert_log"));
    std::fs::remove_file(cluster.object_store().join(stolen.unwrap())).unwrap();
    assert_eq!(deleted(&cluster).await, 0);
    let segments_before = segments(&cluster).await;
    cluster.json(&["collections", "drop", "dropped"]).await;
    // The leader's own loop is woken by the drop and may be first.
    until("everything of the collection is gone", async || {
        let done = run_gc(&cluster, false).await;
        let gone = confirmed(&cluster, dropped).await && done == RunGcResponse::default();
        gone.then_some(())
    })
    .await;

    // All except the missing one.
    assert_eq!(deleted(&cluster).await, theirs.len() as u64 - 1);
    assert!(segments(&cluster).await < segments_before);
    let after = files(&cluster);
    assert!(of_collection(&after, dropped).is_empty());
    assert_eq!(after, of_collection(&before, kept));
    let plan = plan(&cluster).await;
    assert_eq!((plan.segments, plan.orphans), Default::default());
    assert_eq!((plan.young_orphans, plan.unreadable_names), (0, 0));
    cluster.is_equal_everywhere().await;
}

// Rule 10.13
#[tokio::test]
async fn orphans_go_when_they_are_old_and_what_nobody_understands_stays() {
    let cluster = Cluster::start(options()).await;
    let kept = ingest(&cluster, "kept").await;
    let known = files(&cluster);
    let days = |days: u64| Duration::from_secs(days * 86_400);
    // A known object may be of any age.
    for path in &known {
        let file = File::options()
            .write(true)
            .open(cluster.object_store().join(path))
            .unwrap();
        file.set_modified(SystemTime::now() - days(30)).unwrap();
    }
    let segment_folder = known
        .iter()
        .find(|path| path.starts_with("insert_log"))
        .and_then(|path| path.rsplit_once('/'))
        .map(|(folder, _)| folder.to_owned())
        .unwrap();
    // The collection's id was given out, but no segment has it.
    let old = [
        format!("{segment_folder}/999999999"),
        format!("{segment_folder}/999999998#1"),
        format!("insert_log/{kept}/7/{kept}/100/9"),
        format!("delta_log/1/-1/{kept}/3"),
        format!("stats_log/1/2/{kept}/100/4"),
        format!("bm25_stats/1/2/{kept}/101/5"),
        format!("index_files/{kept}/2/3/4/index.bin"),
    ];
    let young = [
        format!("{segment_folder}/999999997"),
        format!("index_files/{kept}/3/3/4/index.bin"),
    ];
    let foreign = [
        "insert_log/notes.txt",
        "elsewhere/1",
        "delta_log/1/2/3/007",
        // Ids this cluster never gave out.
        "delta_log/1/-1/2/3",
        "insert_log/449001/449002/449003/100/449004",
        "index_files/449005/1/449002/449003/index.bin",
    ];
    for path in &old {
        write(&cluster, path, days(2));
    }
    for path in &young {
        write(&cluster, path, Duration::ZERO);
    }
    for path in foreign {
        write(&cluster, path, days(2));
    }

    let seen = plan(&cluster).await;
    let named: BTreeSet<String> = seen.orphans.into_iter().collect();
    assert_eq!(named, old.iter().cloned().collect());
    assert_eq!(seen.young_orphans, young.len() as u64);
    assert_eq!(seen.unreadable_names, 2, "what is elsewhere is not listed");
    assert_eq!(
        (seen.foreign_objects, seen.orphans_kept),
        (3, String::new())
    );

    assert_eq!(run_gc(&cluster, false).await, RunGcResponse::default());
    let done = run_gc(&cluster, true).await;
    assert_eq!(done.orphans_deleted, old.len() as u64);
    let mut expected = known.clone();
    expected.extend(young.iter().cloned());
    expected.extend(foreign.map(str::to_owned));
    assert_eq!(files(&cluster), expected);
    assert_eq!(run_gc(&cluster, true).await, RunGcResponse::default());
}

// Rule 10.8
#[tokio::test]
async fn a_pause_holds_until_it_is_ended_whoever_leads() {
    let mut cluster = Cluster::start(options()).await;
    let collection = ingest(&cluster, "docs").await;
    let pause = PauseGcRequest {
        seconds: 3600,
        ..PauseGcRequest::default()
    };
    let paused = ask!(cluster, AdminClient.pause_gc(pause)).unwrap();
    assert!(!paused.ticket.is_empty() && paused.until > 0);
    // After the pause, because a drop starts a round.
    cluster.json(&["collections", "drop", "docs"]).await;
    let before = files(&cluster);
    let refused = ask!(cluster, AdminClient.run_gc(RunGcRequest::default()));
    let refused = refused.unwrap_err();
    assert!(refused.to_string().contains("paused"), "{refused}");

    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    cluster.serves().await;
    assert!(plan(&cluster).await.paused.contains("paused"));
    assert_eq!(files(&cluster), before);

    let resume = ResumeGcRequest {
        ticket: paused.ticket,
        collection_id: 0,
    };
    ask!(cluster, AdminClient.resume_gc(resume)).unwrap();
    until("the collection is gone", async || {
        run_gc(&cluster, false).await;
        confirmed(&cluster, collection).await.then_some(())
    })
    .await;
    assert!(files(&cluster).is_empty());
}

#[tokio::test]
async fn milvus_pauses_and_resumes_in_its_own_words() {
    let cluster = Cluster::start(Options::new(1, 0)).await;
    let control = |command: i32, params: &[(&str, &str)]| GcControlRequest {
        command,
        params: params
            .iter()
            .map(|(key, value)| KeyValuePair {
                key: (*key).to_owned(),
                value: (*value).to_owned(),
            })
            .collect(),
        ..GcControlRequest::default()
    };
    let mut client = DataCoordClient::new(cluster.plain(0).await);
    let pause = GcCommand::Pause as i32;
    let resume = GcCommand::Resume as i32;
    for (request, reason) in [
        (control(pause, &[]), "pause duration param not found"),
        (control(0, &[]), "unknown gc command: 0"),
        (control(7, &[]), "unknown gc command: 7"),
        (control(pause, &[("duration", "soon")]), "not valid"),
        (control(pause, &[("duration", "0")]), "1 to"),
    ] {
        let status = client.gc_control(request).await.unwrap().into_inner();
        assert_ne!(status.error_code, ErrorCode::Success as i32, "{reason}");
        assert!(status.reason.contains(reason), "{}", status.reason);
    }
    for (request, paused) in [
        (control(pause, &[("duration", "60")]), true),
        (control(resume, &[]), false),
        (control(resume, &[]), false),
    ] {
        ask!(cluster, DataCoordClient.gc_control(request)).unwrap();
        let plan = ask!(cluster, AdminClient.plan_gc(PlanGcRequest::default())).unwrap();
        assert_eq!(!plan.paused.is_empty(), paused, "{}", plan.paused);
    }
    assert!(
        confirmed(&cluster, 12).await,
        "an unknown collection is gone"
    );
}
