//! `quorate migrate etcd` between two clusters of Quorate. The command treats the other one as etcd.

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Cluster, start, until};

use super::client::{all_at, cluster, connection, put, put_as};
use api::kv_client::KvClient;
use api::lease_client::LeaseClient;

/// Reads all keys.
async fn all(cluster: &Cluster) -> api::RangeResponse {
    all_at(cluster, 0).await
}

/// Why a key cannot be written; none if it can.
async fn refusal(cluster: &Cluster) -> Option<String> {
    let request = api::PutRequest {
        key: "own".into(),
        ..Default::default()
    };
    let mut client = KvClient::new(connection(&cluster.etcd_endpoints()[0]));
    let refused = client.put(request).await.err();
    refused.map(|status| status.message().to_owned())
}

#[tokio::test]
async fn a_store_moves_with_its_revisions_and_leases_and_comes_back() {
    let (old, new) = (cluster(1).await, cluster(1).await);
    for number in 0..2000 {
        put(&old, &format!("key/{number:04}"), "1").await;
    }
    put(&old, "key/0007", "2").await;
    let mut leases = LeaseClient::new(connection(&old.etcd_endpoints()[0]));
    let lease = api::LeaseGrantRequest { ttl: 3600, id: 7 };
    leases.lease_grant(lease).await.unwrap();
    let leased = api::PutRequest {
        key: "session".into(),
        lease: 7,
        ..Default::default()
    };
    put_as(&old, &leased).await;

    let from = old.etcd_endpoints().join(",");
    let copy = ["migrate", "etcd", "--from", &from, "--until-equal"];
    let moved = new.json(&copy).await;
    assert_eq!(
        (&moved["keys"], &moved["leases"]),
        (&2001.into(), &1.into())
    );
    let (there, here) = (all(&old).await, all(&new).await);
    assert_eq!(here.kvs, there.kvs);
    let revision = |answer: &api::RangeResponse| answer.header.unwrap().revision;
    assert_eq!(revision(&here), revision(&there));
    let next = put(&new, "key/0007", "3").await;
    assert_eq!(next, revision(&there) + 1);

    // A copy does not replace what clients have written since.
    let again = new.cli(&copy).await;
    let told = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(
        !again.status.success() && told.contains("2001 keys"),
        "{told}"
    );

    let back = ["migrate", "etcd", "--to", &from, "--until-equal"];
    let refused = new.cli(&back).await;
    let told = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && told.contains("--replace"),
        "{told}"
    );
    let replace = [&back[..], &["--replace"]].concat();
    // A store to which a program writes is not replaced.
    let writing = async {
        loop {
            put(&old, "in use", "1").await;
        }
    };
    let refused = tokio::select! {
        refused = new.cli(&replace) => refused,
        () = writing => unreachable!("it writes on"),
    };
    let told = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && told.contains("a client is writing"),
        "{told}"
    );
    assert!(all(&old).await.kvs.iter().any(|kv| kv.key == "in use"));
    new.json(&replace).await;
    let values = |answer: api::RangeResponse| -> Vec<_> {
        let kvs = answer.kvs.into_iter();
        kvs.map(|kv| (kv.key, kv.value, kv.lease)).collect()
    };
    assert_eq!(values(all(&old).await), values(all(&new).await));
}

#[tokio::test]
async fn clients_are_kept_out_until_a_copy_is_whole_or_given_up() {
    let (old, new) = (cluster(1).await, cluster(1).await);
    put(&old, "a", "1").await;
    let log = new.folder().join("migration.log");
    let from = old.etcd_endpoints().join(",");
    let to = new.endpoints().join(",");
    let args = ["migrate", "etcd", "--endpoints", &to, "--from", &from];
    let args = args.map(str::to_owned);
    let copying = start(&args, &log);
    let copied = async |wanted: &str| {
        until("a change is copied", async || {
            let kvs = all(&new).await.kvs;
            kvs.iter().any(|kv| kv.value == wanted).then_some(())
        })
        .await;
    };
    let is_closed = async || {
        let refused = refusal(&new).await;
        refused.is_some_and(|told| told.contains("copied"))
    };
    copied("1").await;
    put(&old, "a", "2").await;
    copied("2").await;
    assert!(is_closed().await);
    drop(copying);

    // The copy was interrupted, and the next one continues it.
    put(&old, "b", "3").await;
    let copying = start(&args, &log);
    copied("3").await;
    drop(copying);
    assert!(is_closed().await);
    new.json(&["migrate", "etcd", "--abandon"]).await;
    assert_eq!(refusal(&new).await, None);
    assert_eq!(all(&new).await.kvs.len(), 1);
}
