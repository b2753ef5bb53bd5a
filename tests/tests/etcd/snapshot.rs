//! Snapshots in etcd's format: those of replicas, and one that etcd wrote.

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::Cluster;
use tonic::Request;

use super::client::{all_at, cluster, connection, put, put_as};
use api::kv_client::KvClient;
use api::lease_client::LeaseClient;
use api::maintenance_client::MaintenanceClient;

/// What `tests/data/README.md` says of it.
const OF_AN_ETCD: &str = "data/etcd-3.5.snapshot";

/// Saves a snapshot of a replica as `etcdctl snapshot save` does, and returns its path.
pub async fn save(cluster: &Cluster, replica: usize) -> String {
    save_with(cluster, replica, Request::new(api::SnapshotRequest {})).await
}

/// [`save`] with a request that may have credentials.
pub async fn save_with(
    cluster: &Cluster,
    replica: usize,
    request: Request<api::SnapshotRequest>,
) -> String {
    let replica = connection(&cluster.etcd_endpoints()[replica]);
    let mut client = MaintenanceClient::new(replica);
    let parts = client.snapshot(request).await.unwrap();
    let mut parts = parts.into_inner();
    let (mut file, mut left) = (Vec::new(), None);
    while let Some(part) = parts.message().await.unwrap() {
        assert_eq!(part.version, "3.5.0");
        let bytes = part.blob.len() as u64;
        match left {
            None => {}
            // The hash follows the file.
            Some(0) => assert_eq!((part.remaining_bytes, bytes), (0, 32)),
            Some(left) => assert_eq!(part.remaining_bytes + bytes, left),
        }
        left = Some(part.remaining_bytes);
        file.extend(part.blob);
    }
    let path = cluster.folder().join("etcd.snapshot");
    std::fs::write(&path, file).unwrap();
    path.display().to_string()
}

/// Copies a file into a cluster, at the revision of the file. The error is what the command says.
async fn copy(cluster: &Cluster, file: &str) -> Result<(), String> {
    let import = [
        "migrate",
        "etcd",
        "--from-file",
        file,
        "--bump-revision",
        "0",
    ];
    let copied = cluster.cli(&import).await;
    match copied.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&copied.stderr).into_owned()),
    }
}

/// The TTL of a lease, and its keys.
async fn lease(cluster: &Cluster, id: i64) -> (i64, Vec<String>) {
    let mut client = LeaseClient::new(connection(&cluster.etcd_endpoints()[0]));
    let request = api::LeaseTimeToLiveRequest { id, keys: true };
    let found = client.lease_time_to_live(request).await.unwrap();
    let found = found.into_inner();
    let keys = found.keys.into_iter();
    let keys = keys.map(|key| String::from_utf8(key.to_vec()).unwrap());
    (found.granted_ttl, keys.collect())
}

fn revision(answer: &api::RangeResponse) -> i64 {
    answer.header.unwrap().revision
}

#[tokio::test]
async fn a_snapshot_has_all_keys_of_one_revision_while_writes_go_on() {
    let (old, new) = (cluster(3).await, cluster(1).await);
    for number in 0..200 {
        // Some values share a page of the file, others need several.
        put(&old, &format!("key/{number:03}"), "v".repeat(number * 50)).await;
    }
    let mut client = LeaseClient::new(connection(&old.etcd_endpoints()[0]));
    let grant = api::LeaseGrantRequest { ttl: 3600, id: -7 };
    client.lease_grant(grant).await.unwrap();
    let leased = api::PutRequest {
        key: "leased".into(),
        lease: -7,
        ..Default::default()
    };
    put_as(&old, &leased).await;
    let writing = async {
        for number in 0.. {
            put(&old, &format!("new/{}", number % 10), number.to_string()).await;
        }
    };
    let file = tokio::select! {
        file = save(&old, 1) => file,
        () = writing => unreachable!("it writes on"),
    };
    copy(&new, &file).await.unwrap();
    let copied = all_at(&new, 0).await;
    let there = all_at(&old, revision(&copied)).await;
    assert!(copied.kvs.len() > 200);
    assert_eq!(copied.kvs, there.kvs);
    assert_eq!(lease(&new, -7).await, (3600, vec!["leased".to_owned()]));
    assert_eq!(put(&new, "next", "1").await, revision(&copied) + 1);
}

#[tokio::test]
async fn a_snapshot_keeps_the_revision_of_a_store_whose_last_change_was_a_deletion() {
    let (old, new) = (cluster(1).await, cluster(1).await);
    put(&old, "kept", "1").await;
    put(&old, "deleted", "1").await;
    let mut client = KvClient::new(connection(&old.etcd_endpoints()[0]));
    let delete = api::DeleteRangeRequest {
        key: "deleted".into(),
        ..Default::default()
    };
    let deleted = client.delete_range(delete).await.unwrap().into_inner();
    copy(&new, &save(&old, 0).await).await.unwrap();
    let copied = all_at(&new, 0).await;
    assert_eq!(copied.kvs.len(), 1);
    assert_eq!(revision(&copied), deleted.header.unwrap().revision);
}

#[tokio::test]
async fn a_snapshot_of_an_etcd_is_copied_unless_it_is_damaged() {
    let new = cluster(1).await;
    let mut changed = std::fs::read(OF_AN_ETCD).unwrap();
    changed[30_000] ^= 1;
    let damaged = new.folder().join("damaged").display().to_string();
    for other_length in [
        &changed[..changed.len() - 1],
        &[&changed[..], b"\n"].concat(),
    ] {
        std::fs::write(&damaged, other_length).unwrap();
        let told = copy(&new, &damaged).await.unwrap_err();
        assert!(told.contains("its size fits neither"), "{told}");
    }
    std::fs::write(&damaged, changed).unwrap();
    let told = copy(&new, &damaged).await.unwrap_err();
    assert!(told.contains("trailing hash"), "{told}");
    let other = "Cargo.toml";
    let told = copy(&new, other).await.unwrap_err();
    assert!(told.contains("not an etcd database"), "{told}");

    copy(&new, OF_AN_ETCD).await.unwrap();
    let copied = all_at(&new, 0).await;
    assert_eq!((copied.kvs.len(), revision(&copied)), (43, 52));
    let first = api::mvccpb::KeyValue {
        key: "a".into(),
        create_revision: 2,
        mod_revision: 48,
        version: 3,
        value: "3".into(),
        lease: 0,
    };
    assert_eq!(copied.kvs[0], first);
    assert_eq!(lease(&new, 7).await, (3600, vec!["leased".to_owned()]));

    // It does not replace what is there.
    let told = copy(&new, OF_AN_ETCD).await.unwrap_err();
    assert!(told.contains("43 keys"), "{told}");
}

#[tokio::test]
async fn a_database_is_copied_with_a_warning_that_it_has_no_hash() {
    let new = cluster(1).await;
    let snapshot = std::fs::read(OF_AN_ETCD).unwrap();
    let database = new.folder().join("db").display().to_string();
    std::fs::write(&database, &snapshot[..snapshot.len() - 32]).unwrap();
    let copied = new
        .cli(&["migrate", "etcd", "--from-file", &database])
        .await;
    let told = String::from_utf8_lossy(&copied.stderr);
    assert!(
        copied.status.success() && told.contains("could not be verified"),
        "{told}"
    );
    assert_eq!(all_at(&new, 0).await.kvs.len(), 43);
}

#[tokio::test]
async fn a_snapshot_is_imported_with_a_revision_bump_or_a_warning() {
    let (plain, bumped) = tokio::join!(cluster(1), cluster(1));
    let import = ["migrate", "etcd", "--from-file", OF_AN_ETCD];
    let warning = String::from_utf8(plain.cli(&import).await.stderr).unwrap();
    assert!(warning.contains("--bump-revision"), "{warning}");

    let import = [&import[..], &["--bump-revision", "1000"]].concat();
    let output = bumped.cli(&import).await;
    assert!(output.status.success(), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("warning"));
    assert_eq!(all_at(&bumped, 0).await.kvs, all_at(&plain, 0).await.kvs);
    assert_eq!(put(&bumped, "next", "1").await, 52 + 1000 + 1);
    let old = api::RangeRequest {
        key: "a".into(),
        revision: 60,
        ..Default::default()
    };
    let mut client = api::kv_client::KvClient::new(connection(&bumped.etcd_endpoints()[0]));
    let error = client.range(old).await.unwrap_err();
    assert!(error.message().contains("compacted"), "{error}");
}

#[tokio::test]
async fn a_store_that_is_restored_from_its_own_snapshot_repeats_no_revision() {
    let old = cluster(1).await;
    put(&old, "config", "old").await;
    let file = save(&old, 0).await;
    let mut seen = put(&old, "config", "lost").await;
    for _ in 0..2 {
        let new = cluster(1).await;
        let output = new.cli(&["migrate", "etcd", "--from-file", &file]).await;
        assert!(output.status.success(), "{output:?}");
        let restored = all_at(&new, 0).await;
        assert_eq!(restored.kvs[0].value, "old");
        assert!(revision(&restored) > seen);
        seen = put(&new, "config", "lost again").await;
    }
}
