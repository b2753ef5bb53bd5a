//! What happened is told once, in order, and by every replica alike.

use quorate_rpc::headers;
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::admin::{Event, ListEventsRequest};
use quorate_tests::cluster::{Cluster, Options, until};
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;

use api::kv_client::KvClient;

/// The events from this number on that a replica has in its own state, the oldest first.
async fn told_by(cluster: &Cluster, replica: usize, from: u64) -> Option<Vec<Event>> {
    let mut request = Request::new(ListEventsRequest {
        from,
        limit: 1000,
        ..Default::default()
    });
    let own = MetadataValue::from_static(headers::READ_STALE);
    request.metadata_mut().insert(headers::READ, own);
    let mut admin = AdminClient::new(cluster.plain(replica).await);
    let mut events = admin.list_events(request).await.ok()?.into_inner().events;
    events.reverse();
    Some(events)
}

/// Waits until the leader tells of this.
async fn is_told(cluster: &Cluster, from: u64, event: &str) {
    until("the event is told", async || {
        let told = told_by(cluster, cluster.leader().await, from).await?;
        told.iter().any(|told| told.event == event).then_some(())
    })
    .await;
}

/// Puts some keys by etcd's API, and deletes all that there are.
async fn delete_all_keys(cluster: &Cluster) {
    let address = format!("http://{}", cluster.etcd_endpoints()[0]);
    let mut client = KvClient::new(Endpoint::from_shared(address).unwrap().connect_lazy());
    for key in 0..20 {
        let put = api::PutRequest {
            key: format!("key-{key}").into(),
            ..Default::default()
        };
        until("etcd's clients are served", async || {
            client.put(put.clone()).await.ok()
        })
        .await;
    }
    let all = api::DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    assert_eq!(
        client.delete_range(all).await.unwrap().get_ref().deleted,
        20
    );
}

#[tokio::test]
async fn every_replica_tells_the_same_story() {
    let mut cluster = Cluster::start(Options::new(3, 2).patient()).await;
    cluster.create_collection("docs", 1).await;
    is_told(&cluster, 0, "node-came").await;
    // `init` is recorded in the background, once there is an audit trail.
    let begun = until("init is recorded", async || {
        let begun = told_by(&cluster, cluster.leader().await, 0).await?;
        let has_init = begun.iter().any(|told| told.text.starts_with("Init "));
        has_init.then_some(begun)
    })
    .await;
    assert_eq!(begun[0].event, "leader-began", "{begun:?}");
    let from = begun.last().unwrap().number + 1;

    cluster.json(&["collections", "drop", "docs"]).await;
    delete_all_keys(&cluster).await;
    cluster.kill_data_node(0).await;
    is_told(&cluster, from, "node-lost").await;
    let leader = cluster.leader().await;
    let killed = cluster.status(leader).await.unwrap().node_id;
    cluster.kill_replica(leader).await;
    is_told(&cluster, from, "leader-began").await;
    cluster.start_replica(leader);
    cluster.is_equal_everywhere().await;

    let expected = [
        "collection-dropped",
        "keys-deleted",
        "node-lost",
        "leader-began",
    ];
    let story = until("every replica tells the same", async || {
        let mut stories = Vec::new();
        for replica in 0..3 {
            stories.push(told_by(&cluster, replica, from).await?);
        }
        let first = stories.pop()?;
        stories.iter().all(|story| *story == first).then_some(first)
    })
    .await;
    let told = story.iter().map(|event| event.event.as_str());
    let told: Vec<&str> = told.filter(|event| expected.contains(event)).collect();
    assert_eq!(told, expected, "{story:#?}");
    let text = |event: &str| {
        let found = story.iter().find(|told| told.event == event);
        found.unwrap().text.clone()
    };
    let silent = format!("because replica {killed} stopped responding");
    assert!(text("leader-began").ends_with(&silent), "{story:#?}");
    let deletion = story.iter().find(|told| told.event == "keys-deleted");
    assert!(deletion.unwrap().who.starts_with("127."), "{deletion:?}");
    let action = story.iter().find(|told| told.kind == "action").unwrap();
    assert_eq!(action.text, "DropCollection collection docs");

    let drops = cluster
        .json(&["events", "--since", "1h", "--kind", "drop"])
        .await;
    let drops = drops.as_array().unwrap();
    assert_eq!(drops.len(), 1, "{drops:?}");
    assert_eq!(drops[0]["name"], "docs");
}

#[tokio::test]
async fn an_outage_is_an_event_with_its_times_and_the_missing_replicas() {
    const OUTAGE: std::time::Duration = std::time::Duration::from_secs(8);
    let now_ms = || u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let mut cluster = Cluster::start(Options::new(3, 0).patient()).await;
    delete_all_keys(&cluster).await;
    cluster
        .wait_for_features(quorate_tests::cluster::PATIENCE)
        .await
        .unwrap();
    let leader = cluster.leader().await;
    let away = [(leader + 1) % 3, (leader + 2) % 3];
    let before_ms = now_ms();
    for replica in away {
        cluster.kill_replica(replica).await;
    }
    tokio::time::sleep(OUTAGE).await;
    let back_ms = now_ms();
    for replica in away {
        cluster.start_replica(replica);
    }
    is_told(&cluster, 0, "outage").await;
    let events = told_by(&cluster, cluster.leader().await, 0).await.unwrap();
    let outage = events.iter().rfind(|it| it.event == "outage").unwrap();
    assert!(
        (before_ms - 2000..back_ms).contains(&outage.from_ms),
        "{outage:?}"
    );
    assert!(
        (back_ms..=now_ms()).contains(&outage.until_ms),
        "{outage:?}"
    );
    for replica in away {
        assert!(
            outage.text.contains(&cluster.endpoints()[replica]),
            "{outage:?}"
        );
    }
}
