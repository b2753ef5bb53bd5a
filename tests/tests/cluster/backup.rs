//! Snapshots of a cluster's state as files, and new clusters that are restored from them.

use std::path::{Path, PathBuf};
use std::process::Output;

use quorate_binlog::owner::MARKER;
use quorate_tests::cluster::{Cluster, Options, run, until};
use serde_json::Value;

use crate::milvus_mode::{Milvus, ROOT_PATH, has_nodes, serving};

/// Tables that a restored cluster starts anew: its windows of ids and timestamps, the data nodes, the owners of
/// channels, the pause of garbage collection, the revision of the etcd API, its history, and its members.
const RENEWED: [&str; 11] = [
    "leader epochs",
    "backup",
    "audit trail",
    "windows",
    "channels",
    "data nodes",
    "pauses of garbage collection",
    "etcd store",
    "events",
    "replicas",
    "members",
];

fn sample() -> String {
    "data/sample.parquet".to_owned()
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[track_caller]
fn refused(output: &Output, says: &[&str]) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    for words in says {
        assert!(error.contains(words), "{words:?} in {error}");
    }
}

/// A cluster with flushed segments, which no compaction changes.
pub(crate) async fn filled(replicas: usize) -> Cluster {
    let options = Options::new(replicas, 1).set("dataCoord.enableCompaction", false);
    let cluster = Cluster::start(options).await;
    let ingested = cluster
        .cli(&["ingest", &sample(), "--collection", "docs", "--create"])
        .await;
    assert!(ingested.status.success(), "{ingested:?}");
    cluster
        .json(&["flush", "--collection", "docs", "--wait"])
        .await;
    cluster.put("k", "before").await;
    cluster
}

/// The arguments that restore a member of a prepared cluster.
fn restore_args(cluster: &Cluster, replicas: usize, index: usize, file: &str) -> Vec<String> {
    let members: Vec<String> = (0..replicas)
        .map(|index| (index, cluster.ports(index)))
        .map(|(index, ports)| format!("r{index}={}={}", ports.peer, ports.client))
        .collect();
    [
        "snapshot",
        "restore",
        file,
        "--data-dir",
        &text(&cluster.replica_folder(index)),
        "--name",
        &format!("r{index}"),
        "--initial-cluster",
        &members.join(","),
        "-o",
        "json",
    ]
    .map(ToOwned::to_owned)
    .into()
}

async fn restore(cluster: &Cluster, replicas: usize, index: usize, file: &str) -> Output {
    let args = restore_args(cluster, replicas, index, file);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    run(&args, &[]).await
}

/// The id of a cluster, even if it does not serve.
async fn id_of(cluster: &Cluster) -> Value {
    let status = until("a replica answers", async || cluster.status(0).await);
    status.await.cluster_id.into()
}

/// A serving cluster that was restored from a file, without `init`.
pub(crate) async fn restored(replicas: usize, file: &str) -> Cluster {
    restored_as(Options::new(replicas, 0), replicas, file, &[]).await
}

/// The same with settings, and with more arguments of `restore`.
pub(crate) async fn restored_as(
    options: Options,
    replicas: usize,
    file: &str,
    more: &[&str],
) -> Cluster {
    let mut cluster = Cluster::prepare(options.set("dataCoord.enableCompaction", false));
    let mut ids = Vec::new();
    for index in 0..replicas {
        let args = restore_args(&cluster, replicas, index, file);
        let args: Vec<&str> = args
            .iter()
            .map(String::as_str)
            .chain(more.iter().copied())
            .collect();
        let output = run(&args, &[]).await;
        assert!(output.status.success(), "{output:?}");
        let member: Value = serde_json::from_slice(&output.stdout).unwrap();
        ids.push(member["cluster_id"].clone());
    }
    for index in 0..replicas {
        cluster.start_replica(index);
    }
    cluster.serves().await;
    let id = id_of(&cluster).await;
    assert!(ids.iter().all(|member| *member == id), "{ids:?}");
    cluster
}

/// The hash of each table that a restore leaves as it is.
fn kept_tables(view: &Value) -> Vec<Value> {
    let tables = view["tables"].as_array().unwrap().iter();
    let kept: Vec<Value> = tables
        .filter(|table| !RENEWED.contains(&table["name"].as_str().unwrap()))
        .cloned()
        .collect();
    assert!(kept.len() >= 5, "{view:#}");
    kept
}

#[tokio::test]
async fn a_followers_snapshot_under_writes_becomes_a_cluster_of_its_own() {
    let mut source = filled(3).await;
    let segments = source.json(&["segments", "list"]).await;
    assert!(!segments.as_array().unwrap().is_empty());
    let follower = source.ports(source.follower().await).client.to_string();
    let file = text(&source.folder().join("backups/one.snapshot"));
    let save = ["snapshot", "save", &file, "--endpoints", &follower];
    let saving = source.json(&save);
    let writing = async {
        for round in 0..200 {
            source.put(&format!("w/{round}"), "during").await;
        }
    };
    let (saved, ()) = tokio::join!(saving, writing);
    let status = source.json(&["snapshot", "status", &file]).await;
    assert_eq!(status["id"], saved["id"]);
    assert_eq!(status["cluster_id"], id_of(&source).await);

    // Ids and timestamps that the old cluster gives out after the snapshot.
    let (id, ts) = (
        source.alloc_ids(1000).await,
        source.alloc_timestamps(1000).await,
    );
    for index in 0..3 {
        source.kill_replica(index).await;
    }

    let cluster = restored(3, &file).await;
    assert!(cluster.alloc_ids(1).await > id + 1000);
    assert!(cluster.alloc_timestamps(1).await > ts + 1000);
    assert_eq!(cluster.get("k").await.unwrap().value, b"before");
    assert_eq!(cluster.json(&["segments", "list"]).await, segments);
    assert!(cluster.list_nodes().await.is_empty());
    cluster.is_equal_everywhere().await;
    let check = cluster.json(&["check", "--full"]).await;
    for replica in check["replicas"].as_array().unwrap() {
        // A cluster that starts more than a few seconds after its snapshot records the gap as a jump of time.
        let mut kept = kept_tables(replica);
        kept.retain(|table| table["name"] != "agreed time");
        assert_eq!(kept, kept_tables(&status));
    }
    assert_ne!(id_of(&cluster).await, status["cluster_id"]);

    // A snapshot has the same hash as the replicas.
    let again = text(&cluster.folder().join("again"));
    let (saved, check) = until("nothing is written in between", async || {
        let check = cluster.json(&["check", "--full"]).await;
        let saved = cluster.json(&["snapshot", "save", &again]).await;
        (saved["index"] == check["index"]).then_some((saved, check))
    })
    .await;
    let status = cluster.json(&["snapshot", "status", &again]).await;
    assert_eq!(status["id"], saved["id"]);
    assert_eq!(status["state_hash"], check["replicas"][0]["state_hash"]);
}

/// The cluster that owns an object store, according to its marker.
fn owner(store: &Path) -> Value {
    let marker = std::fs::read(store.join(MARKER)).unwrap();
    serde_json::from_slice::<Value>(&marker).unwrap()["cluster_id"].clone()
}

/// Makes the marker of a store look as if nobody had renewed it for an hour.
fn forsake(store: &Path) {
    let marker = std::fs::File::open(store.join(MARKER)).unwrap();
    let long_ago = std::time::SystemTime::now() - std::time::Duration::from_secs(3600);
    marker.set_modified(long_ago).unwrap();
}

// Rule 10.12
#[tokio::test]
async fn a_restored_cluster_gets_the_object_store_only_when_the_old_one_is_gone() {
    let mut old = filled(1).await;
    let store = old.object_store();
    let id = id_of(&old).await;
    let from = id.as_str().unwrap().to_owned();
    assert_eq!(owner(&store), id);
    let file = text(&old.folder().join("one"));
    old.json(&["snapshot", "save", &file]).await;
    let shared = |options: Options| Options {
        object_store: Some(text(&store)),
        ..options
    };
    let mut new = restored_as(shared(Options::new(1, 0)), 1, &file, &[]).await;

    // The old cluster is alive, so it keeps its files, even if an operator misreads the manual.
    refused(
        &new.cli(&["gc", "resume"]).await,
        &["gc adopt --from", &from],
    );
    refused(
        &new.cli(&["gc", "adopt"]).await,
        &["gc adopt --from", &from],
    );
    let adopt = ["gc", "adopt", "--from", &from];
    refused(
        &new.cli(&adopt).await,
        &["appears to be running", "--force"],
    );
    assert_eq!(owner(&store), id);
    let verify = ["verify", &sample(), "--collection", "docs"];
    old.json(&verify).await;
    // Other pauses can still be ended.
    let paused = new.json(&["gc", "pause", "--ticket", "own"]).await;
    assert_eq!(paused["ticket"], "own");
    new.json(&["gc", "resume", "--ticket", "own"]).await;

    old.kill_replica(0).await;
    forsake(&store);
    new.json(&adopt).await;
    assert_eq!(owner(&store), id_of(&new).await);
    assert_eq!(new.json(&["gc", "plan"]).await["paused"], "");
    // The new cluster can use the store from now on.
    new.start_data_node(0);
    new.serves().await;
    new.json(&verify).await;
    // The old cluster comes back and leaves the store alone.
    old.start_replica(0);
    old.leader().await;
    until("the old cluster sees whose the objects are", async || {
        let plan = old.json(&["gc", "plan"]).await;
        let why = plan["paused"].as_str().unwrap();
        why.contains("belongs to cluster").then_some(())
    })
    .await;
    assert_eq!(owner(&store), id_of(&new).await);
}

// Rule 10.12
#[tokio::test]
async fn a_drill_leaves_the_object_store_alone() {
    let old = filled(1).await;
    let store = old.object_store();
    let id = id_of(&old).await;
    let from = id.as_str().unwrap();
    let file = text(&old.folder().join("one"));
    old.json(&["snapshot", "save", &file]).await;
    let options = Options {
        object_store: Some(text(&store)),
        ..Options::new(1, 0)
    };
    let mut drill = restored_as(options, 1, &file, &["--drill"]).await;
    drill
        .json(&["verify", &sample(), "--collection", "docs"])
        .await;
    // This holds even if the old cluster has been silent for long.
    forsake(&store);
    refused(
        &drill.cli(&["gc", "resume"]).await,
        &["belongs to cluster", from],
    );
    let adopt = ["gc", "adopt", "--from", from];
    refused(&drill.cli(&adopt).await, &["restored as a drill"]);
    drill.start_data_node(0);
    until("the data node is refused", async || {
        let log = drill.data_node_log(0);
        log.contains("restored as a drill").then_some(())
    })
    .await;
    assert!(drill.list_nodes().await.is_empty());
    assert_eq!(owner(&store), id);
}

#[tokio::test]
async fn one_file_becomes_one_replica_or_five() {
    let source = filled(1).await;
    let file = text(&source.folder().join("one"));
    // The snapshot goes to standard output, as for another program.
    let saved = source.cli(&["snapshot", "save", "-"]).await;
    assert!(saved.status.success());
    std::fs::write(&file, saved.stdout).unwrap();
    for replicas in [1, 5] {
        let cluster = restored(replicas, &file).await;
        assert_eq!(cluster.get("k").await.unwrap().value, b"before");
        cluster.put("k", "after").await;
        cluster.is_equal_everywhere().await;
        assert_eq!(
            cluster.json(&["segments", "list"]).await,
            source.json(&["segments", "list"]).await
        );
    }
}

#[tokio::test]
async fn a_damaged_file_and_a_used_folder_are_refused() {
    let source = Cluster::start(Options::new(1, 0)).await;
    source.put("k", "1").await;
    let path = source.folder().join("one");
    let file = text(&path);
    source.json(&["snapshot", "save", &file]).await;
    let good = std::fs::read(&path).unwrap();
    let target = Cluster::prepare(Options::new(1, 0));
    let folder = target.replica_folder(0);
    for at in [3, 40, good.len() / 2, good.len() - 1] {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        std::fs::write(&path, bad).unwrap();
        let status = source.cli(&["snapshot", "status", &file]).await;
        refused(&status, &[&file, "from byte"]);
        refused(&restore(&target, 1, 0, &file).await, &[&file, "from byte"]);
        assert!(!folder.exists());
    }
    std::fs::write(&path, &good).unwrap();

    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("letter"), "dear").unwrap();
    refused(
        &restore(&target, 1, 0, &file).await,
        &["is not empty", "letter"],
    );
    assert_eq!(std::fs::read(folder.join("letter")).unwrap(), b"dear");
    std::fs::remove_file(folder.join("letter")).unwrap();
    assert!(restore(&target, 1, 0, &file).await.status.success());
    // The folder now belongs to a member.
    refused(&restore(&target, 1, 0, &file).await, &["is not empty"]);
}

#[tokio::test]
async fn a_snapshot_of_an_earlier_release_is_still_restored() {
    let cluster = restored(1, "data/format-2.snapshot").await;
    assert_eq!(cluster.get("k").await.unwrap().value, b"before");
    let segments = cluster.json(&["segments", "list"]).await;
    let rows = segments.as_array().unwrap().iter();
    let rows: Vec<u64> = rows.map(|row| row["rows"].as_u64().unwrap()).collect();
    assert_eq!(rows, [1542, 1458, 0, 0], "{segments:#}");
    let indexes = cluster.json(&["index", "list"]).await;
    assert_eq!(indexes[0]["indexed_rows"], 3000, "{indexes:#}");
}

#[tokio::test]
async fn the_leader_saves_on_schedule_and_deletes_only_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let place = text(folder.path());
    let others = [
        "letter.txt",
        "by-hand.snapshot",
        "quorate-0123-000000000000001-00000000000000000001.snapshot",
        "quorate-0123-000000000000001-00000000000000000001.snapshot#1",
    ];
    for name in others {
        std::fs::write(folder.path().join(name), "x").unwrap();
    }
    let options = Options::new(3, 0)
        .set("quorate.snapshot.schedule", "300ms")
        .set("quorate.snapshot.target", &place)
        .set("quorate.snapshot.keep", 2);
    let mut cluster = Cluster::start(options).await;
    let id = id_of(&cluster).await;
    let own = async |cluster: &Cluster| -> Vec<u64> {
        let list = cluster.json(&["snapshot", "list", &place]).await;
        let own = list.as_array().unwrap().iter();
        own.filter(|file| file["cluster_id"] == id)
            .map(|file| file["index"].as_u64().unwrap())
            .collect()
    };
    // The unfinished file of a member that died while it saved.
    let id_text = id.as_str().unwrap();
    let piece = format!("quorate-{id_text}-000000000000001-00000000000000000001.snapshot#1");
    let piece = folder.path().join(piece);
    std::fs::write(&piece, "x").unwrap();
    let listed = cluster.json(&["snapshot", "list", &place]).await;
    for file in listed.as_array().unwrap() {
        assert_eq!(file["metadata_only"], file["created_ms"] == 1, "{file}");
    }
    cluster.put("k", "1").await;
    let leader = cluster.leader().await;
    let written = cluster.status(leader).await.unwrap().applied_index;
    until("a snapshot has what was written", async || {
        let indexes = own(&cluster).await;
        (indexes.len() == 2 && indexes[1] >= written).then_some(())
    })
    .await;
    until("the piece is gone", async || {
        (!piece.exists()).then_some(())
    })
    .await;
    // The next leader continues the schedule.
    cluster.kill_replica(leader).await;
    cluster.put("k", "2").await;
    let leader = cluster.leader().await;
    let written = cluster.status(leader).await.unwrap().applied_index;
    until("the next leader saves, too", async || {
        own(&cluster)
            .await
            .last()
            .is_some_and(|last| *last >= written)
            .then_some(())
    })
    .await;
    for name in others {
        assert!(folder.path().join(name).exists(), "{name}");
    }
}

/// Every file below a folder with its bytes and the time of its last change.
fn files(folder: &Path) -> Vec<(PathBuf, Vec<u8>, std::time::SystemTime)> {
    let mut found = Vec::new();
    for item in std::fs::read_dir(folder).unwrap() {
        let item = item.unwrap();
        let changed = item.metadata().unwrap().modified().unwrap();
        if item.file_type().unwrap().is_dir() {
            found.push((item.path(), Vec::new(), changed));
            found.extend(files(&item.path()));
        } else {
            found.push((item.path(), std::fs::read(item.path()).unwrap(), changed));
        }
    }
    found.sort();
    found
}

#[tokio::test]
async fn a_stopped_replicas_folder_is_read_and_not_changed() {
    let mut cluster = filled(1).await;
    let folder = cluster.replica_folder(0);
    let dir = text(&folder);
    refused(&cluster.cli(&["inspect", &dir]).await, &["is in use"]);
    let segments = cluster.json(&["segments", "list"]).await;
    let id = segments[0]["id"].to_string();
    let mut shown = cluster.json(&["segments", "show", &id]).await;
    // Only the leader knows what a segment waits for.
    shown.as_object_mut().unwrap().remove("reasons").unwrap();
    let check = cluster.json(&["check", "--full"]).await;
    cluster.kill_replica(0).await;

    let before = files(&folder);
    let found = cluster.json(&["inspect", &dir]).await;
    assert_eq!(
        cluster.json(&["inspect", &dir, "segment", &id]).await,
        shown
    );
    assert!(files(&folder) == before, "the folder was changed");
    assert_eq!(found["node_id"], 1);
    assert!(found["log"]["last_index"].as_u64() >= check["index"].as_u64());
    assert_eq!(kept_tables(&found), kept_tables(&check["replicas"][0]));
    let no_member = text(cluster.folder());
    refused(
        &cluster.cli(&["inspect", &no_member]).await,
        &["not belong to a cluster"],
    );
}

#[tokio::test]
async fn a_snapshot_is_current_or_comes_with_a_warning() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    let behind = cluster.follower().await;
    cluster.kill_replica(behind).await;
    cluster.put("k", "acknowledged").await;
    let leader = cluster.leader().await;
    let written = cluster.status(leader).await.unwrap().applied_index;
    let others: Vec<usize> = (0..3).filter(|index| *index != behind).collect();
    for index in &others {
        cluster.kill_replica(*index).await;
    }
    cluster.start_replica(behind);
    until("it responds", async || cluster.status(behind).await).await;
    let file = text(&cluster.folder().join("one"));
    let address = cluster.ports(behind).client.to_string();
    let save = [
        "snapshot",
        "save",
        &file,
        "--endpoints",
        &address,
        "-o",
        "json",
    ];
    let stale = cluster.cli(&save).await;
    let warning = String::from_utf8_lossy(&stale.stderr);
    assert!(
        stale.status.success() && warning.contains("may lack acknowledged writes"),
        "{stale:?}"
    );

    for index in others {
        cluster.start_replica(index);
    }
    let current = until("there is no warning", async || {
        let saved = cluster.cli(&save).await;
        (saved.status.success() && !String::from_utf8_lossy(&saved.stderr).contains("warning"))
            .then_some(saved)
    })
    .await;
    let current: Value = serde_json::from_slice(&current.stdout).unwrap();
    assert!(current["index"].as_u64() >= Some(written), "{current}");
}

#[tokio::test]
async fn a_drill_ignores_the_milvus_nodes_and_the_snapshot_target_of_its_settings() {
    let old = serving(1).await;
    let nodes = Milvus::at(&old, 0).start_nodes(5).await;
    has_nodes(&old, &[&nodes]).await;
    let file = text(&old.folder().join("one"));
    old.json(&["snapshot", "save", &file]).await;
    let restore = async |more: &[&str]| {
        let target = tempfile::tempdir().unwrap();
        let options = Options {
            object_store: Some(text(&old.object_store())),
            ..Options::new(1, 0)
        };
        let options = options
            .set("quorate.milvus.rootPath", ROOT_PATH)
            .set("quorate.snapshot.schedule", "300ms")
            .set("quorate.snapshot.target", text(target.path()));
        (restored_as(options, 1, &file, more).await, target)
    };
    let (drill, untouched) = restore(&["--drill"]).await;
    // A real restore does both, although it starts later.
    let (real, target) = restore(&[]).await;
    has_nodes(&real, &[&nodes]).await;
    until("it saves a snapshot", async || {
        std::fs::read_dir(target.path()).unwrap().next()
    })
    .await
    .unwrap();
    assert!(drill.list_nodes().await.is_empty());
    assert_eq!(files(untouched.path()), []);
}
