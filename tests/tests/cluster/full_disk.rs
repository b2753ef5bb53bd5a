//! A replica with a full disk gives up leadership and stays up while the others go on. With all disks full, writes are
//! refused and reads are served. With room again, everything recovers by itself.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::statvfs::statvfs;
use quorate_rpc::Retry;
use quorate_rpc::proto::etcd::{self as api, kv_client::KvClient, request_op::Request};
use quorate_rpc::proto::quorate::meta::PutRequest;
use quorate_rpc::proto::quorate::meta::meta_client::MetaClient;
use quorate_tests::cluster::{Cluster, Options, until};
use rand::RngExt;

/// Size of a replica's disk: room for its databases, the reserve and the limits below.
const SIZE_MIB: u32 = 192;

/// A small file system of its own under a folder. Dropping it unmounts it.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(folder: &Path, size_mib: u32) -> Self {
        std::fs::create_dir_all(folder).unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size_mib}m"), "tmpfs"])
            .arg(folder)
            .output();
        match mounted {
            Ok(output) if output.status.success() => Self(folder.to_owned()),
            other => panic!("cannot mount a small file system: {other:?}"),
        }
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }

    /// Takes all the room that is free now, but not what the replica frees meanwhile.
    fn fill(&self) {
        let stat = statvfs(&self.0).unwrap();
        let mut left = stat.blocks_available() * stat.fragment_size();
        let mut file = std::fs::File::create(self.filler()).unwrap();
        let block = vec![0; 1 << 20];
        while left > 0 {
            let size = left.min(block.len() as u64) as usize;
            // The replica may have written something, too.
            let Ok(written) = file.write(&block[..size]) else {
                return;
            };
            left -= written as u64;
        }
    }

    fn make_room(&self) {
        std::fs::remove_file(self.filler()).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let done = Command::new("umount").arg("-l").arg(&self.0).status();
        assert!(done.is_ok_and(|status| status.success()) || std::thread::panicking());
    }
}

/// Three replicas, with limits that fit small disks.
fn options() -> Options {
    Options::new(3, 0)
        // Entries are taken until half of it is used up. RocksDB then still writes 4 MiB out, and begins new
        // write-ahead logs.
        .set("quorate.disk.reserve", "32MB")
        .set("quorate.disk.readOnlyBelow", "48MB")
        .set("quorate.disk.alarmClearsAt", "64MB")
}

/// Starts them on small disks.
async fn start(options: Options) -> (Cluster, Vec<SmallDisk>) {
    let mut cluster = Cluster::prepare(options);
    let disks: Vec<SmallDisk> = (0..3)
        .map(|index| SmallDisk::mount(&cluster.replica_folder(index), SIZE_MIB))
        .collect();
    for index in 0..3 {
        cluster.start_replica(index);
    }
    cluster.form().await;
    cluster.serves().await;
    cluster.put("before", "1").await;
    (cluster, disks)
}

/// Waits until a replica has, or has no longer, an alarm that begins like this.
async fn alarm(cluster: &Cluster, replica: usize, begins: &str, there: bool) {
    until("the alarm comes or goes", async || {
        let alarms = cluster.status(replica).await?.alarms;
        let found = alarms.iter().any(|alarm| alarm.starts_with(begins));
        (found == there).then_some(())
    })
    .await;
}

async fn end(mut cluster: Cluster, disks: Vec<SmallDisk>) {
    for index in 0..3 {
        assert_eq!(cluster.replica(index).ended(), None);
    }
    cluster.is_equal_everywhere().await;
    // The replicas must end before their disks are unmounted.
    for index in 0..3 {
        cluster.kill_replica(index).await;
    }
    drop(disks);
}

/// Fills the disk of the leader or of a follower.
async fn play(fill_the_leader: bool) {
    let (cluster, disks) = start(options()).await;
    let victim = if fill_the_leader {
        cluster.leader().await
    } else {
        cluster.follower().await
    };
    disks[victim].fill();
    alarm(&cluster, victim, "disk-low", true).await;
    for n in 0..300 {
        cluster.put(&format!("k/{n}"), vec![b'x'; 20_000]).await;
    }
    assert_ne!(cluster.leader().await, victim);
    disks[victim].make_room();
    alarm(&cluster, victim, "disk-low", false).await;
    cluster.catches_up(victim).await;
    end(cluster, disks).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn a_follower_without_room_stays_up_and_catches_up() {
    play(false).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn a_leader_without_room_makes_way() {
    play(true).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn a_replica_without_room_to_start_waits_for_it() {
    let (mut cluster, disks) = start(options()).await;
    let victim = cluster.follower().await;
    cluster.kill_replica(victim).await;
    // The replica may have deleted it before.
    let _ = std::fs::remove_file(disks[victim].0.join("reserve"));
    disks[victim].fill();
    cluster.start_replica(victim);
    until("the replica waits for room", async || {
        let log = cluster.replica_log(victim);
        log.contains("not enough disk space to start").then_some(())
    })
    .await;
    cluster.put("during", "1").await;
    disks[victim].make_room();
    cluster.catches_up(victim).await;
    end(cluster, disks).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn a_log_kept_for_others_makes_way_when_there_is_no_room() {
    let options = options().set("quorate.raft.snapshotEntries", 50);
    let (cluster, disks) = start(options).await;
    for n in 0..200 {
        cluster.put(&format!("k/{n}"), "1").await;
    }
    let victim = cluster.follower().await;
    let status = cluster.status(victim).await.unwrap();
    assert!(status.snapshot_index > 0, "{status:?}");
    assert_eq!(status.purged_index, 0, "{status:?}");
    disks[victim].fill();
    until("what a snapshot covers is gone", async || {
        let now = cluster.status(victim).await?;
        (now.purged_index >= status.snapshot_index).then_some(())
    })
    .await;
    disks[victim].make_room();
    end(cluster, disks).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn full_disks_refuse_writes_and_serve_reads() {
    let (cluster, disks) = start(options()).await;
    for disk in &disks {
        disk.fill();
    }
    // All replicas must have the alarm, because leadership may move until they know of each other's disks.
    for index in 0..3 {
        alarm(&cluster, index, "read-only", true).await;
    }
    let request = PutRequest {
        key: "during".to_owned(),
        ..PutRequest::default()
    };
    let deadline = std::time::Duration::from_secs(2);
    let refused = cluster
        .client()
        .call_within(deadline, Retry::Idempotent, |leader| {
            let request = request.clone();
            async move { MetaClient::new(leader).put(request).await }
        })
        .await;
    let text = refused.unwrap_err().to_string();
    assert!(text.contains("writes are rejected"), "{text}");
    assert!(text.contains("once disk space is freed"), "{text}");
    let mut counted = 0;
    for index in 0..3 {
        let metrics = cluster.http(index, "/metrics").await.unwrap();
        let series = "quorate_writes_refused_total{reason=\"read-only\"} ";
        let count = metrics.lines().find_map(|line| line.strip_prefix(series));
        counted += count.unwrap().parse::<u64>().unwrap();
    }
    assert!(counted > 0, "refused writes are counted");
    assert_eq!(cluster.get("before").await.unwrap().value, b"1");
    for disk in &disks {
        disk.make_room();
    }
    // This is retried until it succeeds.
    cluster.put("after", "1").await;
    assert!(cluster.get("during").await.is_none());
    end(cluster, disks).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn deleting_keys_and_compacting_ends_a_full_disk() {
    use quorate_rpc::proto::etcd::kv_client::KvClient;
    use quorate_rpc::proto::etcd::{CompactionRequest, DeleteRangeRequest, PutRequest};

    let (cluster, disks) = start(options()).await;
    let address = format!("http://{}", cluster.etcd_endpoints()[0]);
    let channel = tonic::transport::Endpoint::from_shared(address).unwrap();
    let client = KvClient::new(channel.connect_lazy());
    let put = async |number: u32| {
        let mut value = vec![0; 500_000];
        rand::fill(&mut value[..]);
        let request = PutRequest {
            key: format!("big/{number}").into(),
            value: value.into(),
            ..Default::default()
        };
        client.clone().put(request).await
    };
    let mut written = 0;
    until("the disks are full", async || {
        written += 1;
        let error = put(written).await.err()?;
        error.message().contains("space exceeded").then_some(())
    })
    .await;
    let all = DeleteRangeRequest {
        key: "big/".into(),
        range_end: "big0".into(),
        prev_kv: false,
    };
    let deleted = until("the keys are deleted", async || {
        client.clone().delete_range(all.clone()).await.ok()
    });
    let compaction = CompactionRequest {
        revision: deleted.await.into_inner().header.unwrap().revision,
        physical: true,
    };
    // The leader may have compacted the history already.
    let _ = client.clone().compact(compaction).await;
    for replica in 0..3 {
        alarm(&cluster, replica, "disk-low", false).await;
    }
    until("writes work", async || put(0).await.ok()).await;
    end(cluster, disks).await;
}

/// Fills a disk, deletes the keys under `gone/`, and requires most of their space back.
async fn recovers(value_bytes: usize, is_kept: fn(usize) -> bool) {
    let options = Options::new(1, 0)
        .set("quorate.disk.reserve", "32MB")
        .set("quorate.disk.readOnlyBelow", "96MB")
        .set("quorate.disk.alarmClearsAt", "112MB");
    let mut cluster = Cluster::prepare(options);
    let disk = SmallDisk::mount(&cluster.replica_folder(0), 576);
    cluster.start_replica(0);
    cluster.form().await;
    cluster.serves().await;
    let mut kv = KvClient::connect(format!("http://{}", cluster.etcd_endpoints()[0]))
        .await
        .unwrap();
    // Longer than a block, so that nothing compresses.
    let noise: bytes::Bytes = (0..200_000).map(|_| rand::rng().random::<u8>()).collect();
    let (mut batch, mut gone) = (0, 0);
    let log_bytes = || {
        let files = std::fs::read_dir(disk.0.join("log")).unwrap();
        files
            .filter_map(|it| Some(it.ok()?.metadata().ok()?.len()))
            .sum::<u64>()
    };
    loop {
        let prefix = if is_kept(batch) { "kept" } else { "gone" };
        let put = |(at, value)| api::RequestOp {
            request: Some(Request::RequestPut(api::PutRequest {
                key: format!("{prefix}/{batch}/{at}").into(),
                value: noise.slice_ref(value),
                ..Default::default()
            })),
        };
        let success = noise.chunks(value_bytes).enumerate().map(put).collect();
        match kv
            .txn(api::TxnRequest {
                success,
                ..Default::default()
            })
            .await
        {
            Ok(_) => (batch, gone) = (batch + 1, gone + usize::from(!is_kept(batch))),
            Err(error) => {
                assert!(error.message().contains("space exceeded"), "{error}");
                if log_bytes() < 64 << 20 {
                    break;
                }
                alarm(&cluster, 0, "read-only", false).await;
            }
        }
    }
    let free = || {
        statvfs(&disk.0)
            .map(|it| (it.blocks_available() * it.fragment_size()) as usize)
            .unwrap()
    };
    assert!(
        (batch - gone) * noise.len() > 2 * free() && gone > 300,
        "{batch} {gone} {}",
        free()
    );
    let goal = free() + gone * noise.len() * 2 / 3;
    let all = api::DeleteRangeRequest {
        key: "gone/".into(),
        range_end: "gone0".into(),
        ..Default::default()
    };
    let revision = kv
        .delete_range(all)
        .await
        .unwrap()
        .into_inner()
        .header
        .unwrap()
        .revision;
    kv.compact(api::CompactionRequest {
        revision,
        physical: true,
    })
    .await
    .unwrap();
    until("the space is free", async || (free() >= goal).then_some(())).await;
    alarm(&cluster, 0, "read-only", false).await;
    cluster.put("after", "1").await;
    assert!(!cluster.replica_log(0).contains("released the disk reserve"));
    cluster.is_equal_everywhere().await;
    cluster.kill_replica(0).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn a_full_disk_recovers_from_large_values_that_came_last() {
    recovers(100_000, |batch| batch < 1200).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn a_full_disk_recovers_from_large_values_among_live_ones() {
    recovers(100_000, |batch| batch % 3 > 0).await;
}

#[tokio::test]
#[ignore = "mounts a file system, which needs root"]
async fn a_full_disk_recovers_from_small_values_among_live_ones() {
    recovers(1_600, |batch| batch % 3 > 0).await;
}
