//! Replicas check their own data: a state that differs, or a damaged file, takes a member out of service for good. A
//! follower that is stuck does not keep the log from being shortened.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use quorate_meta::command::{Command, encode_entry, unfenced};
use quorate_meta::state::key;
use quorate_meta::{Ts, pb};
use quorate_raft_store::testing::{apply_at_once, lose_row};
use quorate_raft_store::{DataDir, log_id, types::term_of};
use quorate_replica::machine::MetaMachine;
use quorate_tests::cluster::{Cluster, Options, Signal, until};

/// More entries than there are between two comparisons of the replicas' states.
const ENTRIES: usize = 300;
/// The error of a replica whose state differs from that of the majority.
const DIFFERS: &str = "differs from that of the other replicas";

async fn write(cluster: &Cluster, count: usize, value: &[u8]) {
    for n in 0..count {
        cluster.put(&format!("k/{n}"), value).await;
    }
}

/// Asserts that the member ends with an error that has all these words, and again after another start.
async fn goes_out_of_service(cluster: &mut Cluster, replica: usize, says: &[&str]) {
    for is_first in [true, false] {
        let status = cluster.replica(replica).end().await.unwrap();
        assert!(!status.success());
        let log = cluster.replica_log(replica);
        let last = log.lines().last().unwrap_or_default();
        let steps = ["quorate member remove", "quorate member add"];
        for words in says.iter().chain(&steps) {
            assert!(last.contains(words), "{words:?} in {last}");
        }
        if is_first {
            cluster.start_replica(replica);
        }
    }
}

/// Applies an entry to the state in a folder that the cluster's log does not have. Returns false, and changes
/// nothing, if the replica has not applied its whole log.
fn tamper(folder: &Path) -> bool {
    let dir = DataDir::open(folder).unwrap();
    let (log, state) =
        quorate_raft_store::open(&dir, Arc::new(MetaMachine::new()), &Default::default()).unwrap();
    let last = log.state().last_log_id.unwrap();
    if state.applied().log_id != Some(last) {
        return false;
    }
    let put = Command::PutAnnotation(pb::PutAnnotation {
        key: "another history".to_owned(),
        ..Default::default()
    });
    let next = log_id(term_of(&last), last.index + 1);
    let entry = encode_entry(vec![unfenced(Ts::default(), put)]);
    apply_at_once(&state, [(next, entry)]).unwrap();
    true
}

#[tokio::test]
async fn a_replica_whose_state_differs_from_the_others_goes_out_of_service() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    let follower = cluster.follower().await;
    // The leader may append an entry at any time, and a follower applies it a moment after it gets it.
    until("the follower is stopped with its log applied", async || {
        cluster.is_equal_everywhere().await;
        cluster.replica(follower).signal(Signal::SIGTERM).unwrap();
        cluster.replica(follower).end().await.unwrap();
        let is_tampered = tamper(&cluster.replica_folder(follower));
        cluster.start_replica(follower);
        is_tampered.then_some(())
    })
    .await;
    write(&cluster, ENTRIES, b"1").await;
    goes_out_of_service(&mut cluster, follower, &[DIFFERS]).await;
    // The others are the majority and go on.
    cluster.put("after", "1").await;
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let copy = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_folder(&entry.path(), &copy),
            false => drop(std::fs::copy(entry.path(), copy).unwrap()),
        }
    }
}

#[tokio::test]
async fn a_replica_that_was_set_back_to_an_earlier_state_goes_out_of_service() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    for has_other_leader in [false, true] {
        let follower = cluster.follower().await;
        let folder = cluster.replica_folder(follower);
        let earlier = folder.with_extension("earlier");
        cluster.put("before", "1").await;
        cluster.kill_replica(follower).await;
        copy_folder(&folder, &earlier);

        cluster.start_replica(follower);
        cluster.catches_up(follower).await;
        // Without the third one, the leader needs this replica's acknowledgement, and so knows of it.
        let leader = cluster.leader().await;
        let third = 3 - leader - follower;
        cluster.replica(third).signal(Signal::SIGSTOP).unwrap();
        cluster.put("acknowledged", "1").await;
        cluster.replica(third).signal(Signal::SIGCONT).unwrap();
        cluster.kill_replica(follower).await;
        std::fs::remove_dir_all(&folder).unwrap();
        std::fs::rename(&earlier, &folder).unwrap();
        if has_other_leader {
            cluster.json(&["leader", "transfer"]).await;
        }
        cluster.start_replica(follower);
        let says = ["rolled back to an earlier state"];
        goes_out_of_service(&mut cluster, follower, &says).await;
        cluster.put("after", "1").await;

        // It comes back as a new member.
        let ports = cluster.ports(follower);
        let member = format!("{}={}", ports.peer, ports.client);
        let members = cluster.json(&["member", "list"]).await;
        let mut members = members.as_array().unwrap().iter();
        let gone = members.find(|it| it["client_address"] == ports.client.to_string());
        let gone = gone.unwrap()["node_id"].to_string();
        cluster.json(&["member", "remove", &gone]).await;
        std::fs::remove_dir_all(&folder).unwrap();
        cluster.start_replica(follower);
        until("the replica has its vote", async || {
            let added = cluster.cli(&["member", "add", &member]).await;
            added.status.success().then_some(())
        })
        .await;
    }
    cluster.is_equal_everywhere().await;
}

/// Kills a replica, and writes all earlier changes to the tables of its state, which has no write-ahead log.
async fn kill_and_flush(cluster: &mut Cluster, replica: usize) {
    cluster.is_equal_everywhere().await;
    // The commit index is stored with the next entry.
    cluster.put("next", "1").await;
    cluster.is_equal_everywhere().await;
    cluster.kill_replica(replica).await;
    let dir = DataDir::open(cluster.replica_folder(replica)).unwrap();
    let machine = Arc::new(MetaMachine::new());
    drop(quorate_raft_store::open(&dir, machine, &Default::default()).unwrap());
}

/// A cluster with a follower that has lost a row. Only a look for the row itself shows this.
async fn with_a_lost_row(options: Options) -> (Cluster, usize) {
    let mut cluster = Cluster::start(options).await;
    cluster.put("lost", "1").await;
    let follower = cluster.follower().await;
    kill_and_flush(&mut cluster, follower).await;
    let dir = DataDir::open(cluster.replica_folder(follower)).unwrap();
    lose_row(&dir, &key::annotation("lost")).unwrap();
    drop(dir);
    cluster.start_replica(follower);
    (cluster, follower)
}

#[tokio::test]
async fn a_replica_that_lost_a_row_is_found_in_the_background() {
    let options = Options::new(3, 0).set("quorate.disk.verifyInterval", "1s");
    let (mut cluster, follower) = with_a_lost_row(options).await;
    goes_out_of_service(&mut cluster, follower, &[DIFFERS]).await;
    assert!(cluster.get("lost").await.is_some());
}

#[tokio::test]
async fn a_replica_that_lost_a_row_is_found_by_a_full_check() {
    let (mut cluster, follower) = with_a_lost_row(Options::new(3, 0)).await;
    until("the replica is back", async || {
        cluster.status(follower).await
    })
    .await;
    let output = cluster.cli(&["check", "--full"]).await;
    assert!(!output.status.success());
    goes_out_of_service(&mut cluster, follower, &[DIFFERS]).await;
    cluster.put("after", "1").await;
}

/// Flips a bit in place, so that the file is never incomplete for a reader.
fn flip_a_bit(path: &Path) {
    let file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let middle = file.metadata().unwrap().len() / 2;
    let mut byte = [0];
    file.read_exact_at(&mut byte, middle).unwrap();
    file.write_all_at(&[byte[0] ^ 1], middle).unwrap();
}

/// Damages the largest table in a database of a running follower. Returns the follower and the file.
async fn damage_a_follower(cluster: &mut Cluster, database: &str) -> (usize, String) {
    // Larger values would be in entry files and blob files.
    write(cluster, 100, &[7; 1500]).await;
    let follower = cluster.follower().await;
    kill_and_flush(cluster, follower).await;
    cluster.start_replica(follower);
    until("the replica is back", async || {
        cluster.status(follower).await
    })
    .await;
    let folder = cluster.replica_folder(follower).join(database);
    if database != "log" {
        // After the first read, RocksDB rewrites the new table from its cache, which would undo the damage.
        until("the table is rewritten", async || {
            let log = std::fs::read_to_string(folder.join("LOG")).ok()?;
            log.contains("table_file_deletion").then_some(())
        })
        .await;
    }
    let table = std::fs::read_dir(folder)
        .unwrap()
        .map(|item| item.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ext| ext == "sst"))
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap();
    flip_a_bit(&table);
    (follower, table.display().to_string())
}

#[tokio::test]
async fn a_table_damaged_under_a_running_replica_is_found() {
    let options = Options::new(3, 0).set("quorate.disk.verifyInterval", "1s");
    let mut cluster = Cluster::start(options).await;
    let (follower, table) = damage_a_follower(&mut cluster, "log").await;
    goes_out_of_service(&mut cluster, follower, &[&table]).await;
    cluster.put("after", "1").await;
}

#[tokio::test]
async fn a_replica_that_runs_into_damage_goes_out_of_service() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    let (follower, table) = damage_a_follower(&mut cluster, "state/1").await;
    // This reads every row.
    cluster.cli(&["check", "--full"]).await;
    goes_out_of_service(&mut cluster, follower, &[&table]).await;
    cluster.put("after", "1").await;
}

#[tokio::test]
async fn a_damaged_state_is_not_saved_on_schedule() {
    let saved = tempfile::tempdir().unwrap();
    let options = Options::new(3, 0)
        .set("quorate.snapshot.schedule", "300ms")
        .set("quorate.snapshot.target", saved.path().display())
        .set("quorate.snapshot.keep", 1000);
    let mut cluster = Cluster::start(options).await;
    let place = saved.path().display().to_string();
    until("a snapshot is saved", async || {
        let files = cluster.json(&["snapshot", "list", &place]).await;
        (!files.as_array()?.is_empty()).then_some(())
    })
    .await;
    let (follower, table) = damage_a_follower(&mut cluster, "state/1").await;
    let node = cluster.status(follower).await.unwrap().node_id.to_string();
    // Only the leader saves snapshots.
    cluster.json(&["leader", "transfer", "--to", &node]).await;
    goes_out_of_service(&mut cluster, follower, &[&table]).await;
    let files = cluster.json(&["snapshot", "list", &place]).await;
    for file in files.as_array().unwrap() {
        let file = format!("{place}/{}", file["name"].as_str().unwrap());
        cluster.json(&["snapshot", "status", &file]).await;
    }
}

#[tokio::test]
async fn a_stuck_follower_does_not_hold_the_log_for_ever() {
    let options = Options::new(3, 0).set("quorate.raft.logBytes", "1MB");
    let mut cluster = Cluster::start(options).await;
    let follower = cluster.follower().await;
    let behind = cluster.status(follower).await.unwrap().last_log_index;
    cluster.replica(follower).signal(Signal::SIGSTOP).unwrap();
    until("the log is shortened", async || {
        write(&cluster, 20, &[7; 60_000]).await;
        let leader = cluster.leader().await;
        let status = cluster.status(leader).await?;
        (status.purged_index > behind + 10).then_some(())
    })
    .await;
    cluster.replica(follower).signal(Signal::SIGCONT).unwrap();
    // It gets a snapshot, or entries that were already on their way to it.
    cluster.catches_up(follower).await;
    cluster.is_equal_everywhere().await;
}
