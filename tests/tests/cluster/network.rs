//! Replicas on networks that are slow, block some connections, or give an address to another cluster.

use std::time::Duration;

use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::quorate::meta::{PutRequest, meta_client::MetaClient};
use quorate_rpc::{Client, ClientOptions, Effect, Retry, headers};
use quorate_tests::cluster::{Relay, run, until};
use serde_json::Value;

use api::cluster_client::ClusterClient;
use api::kv_client::KvClient;
use api::lease_client::LeaseClient;

use crate::etcd_members::{Members, NAMES};

/// No test waits this long, so an election proves that no timeout was needed.
const NO_TIMEOUT: &str = "--election-timeout 3600000";

/// Members that reach each other only through relays, one in front of each.
pub(crate) async fn relayed(count: usize, round_trip: Duration) -> (Members, Vec<Relay>) {
    let mut members = Members::new(count);
    members.peer_port = 2390;
    let mut relays = Vec::new();
    for member in 0..count {
        relays.push(relay(&members, member, round_trip).await);
    }
    (members, relays)
}

async fn relay(members: &Members, member: usize, round_trip: Duration) -> Relay {
    let host = members.hosts[member];
    Relay::start(
        (host, members.peer_port).into(),
        (host, 2380).into(),
        round_trip,
    )
    .await
}

async fn status(members: &Members, member: usize) -> Option<Value> {
    let endpoints = [("QUORATE_ENDPOINTS", members.client(member))];
    serde_json::from_slice(&run(&["status", "-o", "json"], &endpoints).await.stdout).ok()
}

/// The leader's index and term. Node IDs follow the order of the members.
async fn leader(members: &Members, asked: usize) -> (usize, u64) {
    until("a leader serves", async || {
        let status = status(members, asked).await?;
        let node = status["leader"]["node_id"].as_u64()?;
        Some((usize::try_from(node).ok()? - 1, status["term"].as_u64()?))
    })
    .await
}

/// The names and client URLs that a member lists, ordered by name.
async fn listed(members: &Members, member: usize) -> Option<Vec<(String, Vec<String>)>> {
    let mut cluster = ClusterClient::new(members.channel(member));
    let list = cluster.member_list(api::MemberListRequest::default()).await;
    let list = list.ok()?.into_inner().members.into_iter();
    let mut list: Vec<_> = list.map(|it| (it.name, it.client_ur_ls)).collect();
    list.sort();
    Some(list)
}

#[tokio::test]
async fn a_followers_request_needs_no_round_from_the_leader() {
    let (members, relays) = relayed(3, Duration::ZERO).await;
    let _processes = [0, 1, 2].map(|member| members.start(member, NO_TIMEOUT));
    let (leader, _) = leader(&members, 0).await;
    let follower = (leader + 1) % 3;
    members.put(follower, "connected").await;
    let mut leases = LeaseClient::new(members.channel(follower));
    let grant = api::LeaseGrantRequest { id: 7, ttl: 600 };
    leases.lease_grant(grant).await.unwrap();

    // Each relay carries the connections to its member, so the leader can now only respond.
    relays[follower].stall();
    relays[(leader + 2) % 3].stall();
    let renewal = futures::stream::iter([api::LeaseKeepAliveRequest { id: 7 }]);
    let renewed = leases.lease_keep_alive(renewal).await.unwrap();
    let renewed = renewed.into_inner().message().await.unwrap();
    assert_eq!(renewed.unwrap().ttl, 600);
    // A renewal has an RPC of its own, and this request is forwarded.
    let request = api::LeaseTimeToLiveRequest { id: 7, keys: false };
    let lease = leases.lease_time_to_live(request).await.unwrap();
    assert_eq!(lease.into_inner().granted_ttl, 600);
}

#[tokio::test]
async fn no_write_reaches_the_cluster_that_has_the_members_client_url() {
    let (members, other) = (Members::new(3), Members::new(1));
    let _other = other.start(0, "");
    other.put(0, "other").await;
    let flags = format!("--advertise-client-urls http://{}", other.client(0));
    let _processes = [0, 1, 2].map(|member| members.start(member, &flags));
    for (member, key) in NAMES.into_iter().enumerate() {
        members.put(member, key).await;
        assert!(members.has((member + 1) % 3, key).await);
        assert!(!other.has(0, key).await);
        // A follower redirects the command to the other cluster, which rejects it. Then the follower forwards it.
        members.cli(member, &["meta", "put", key, "value"]).await;
    }
    assert_eq!(
        members
            .cli(0, &["meta", "list"])
            .await
            .as_array()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(
        other.cli(0, &["meta", "list"]).await,
        Value::Array(Vec::new())
    );

    // This is how a follower of an earlier release forwards.
    let mut forwarded = tonic::Request::new(api::PutRequest {
        key: "astray".into(),
        ..Default::default()
    });
    forwarded
        .metadata_mut()
        .insert(headers::FORWARDED, 1.into());
    let rejected = KvClient::new(other.channel(0))
        .put(forwarded)
        .await
        .unwrap_err();
    assert!(
        rejected.message().contains("only on its peer ports"),
        "{rejected}"
    );
}

#[tokio::test]
async fn a_cluster_that_takes_over_the_leaders_addresses_gets_no_write() {
    let members = Members::new(3);
    let mut processes = [0, 1, 2].map(|member| members.start(member, NO_TIMEOUT));
    let (old, _) = leader(&members, 0).await;
    let endpoints = (0..3).map(|member| members.client(member));
    let client = Client::new(endpoints, ClientOptions::default()).unwrap();
    let put = async |key: &str, deadline| {
        let request = PutRequest {
            key: key.to_owned(),
            ..Default::default()
        };
        let call = |leader| {
            let request = request.clone();
            async move { MetaClient::new(leader).put(request).await }
        };
        client.call_within(deadline, Retry::Idempotent, call).await
    };
    put("before", Duration::from_secs(60)).await.unwrap();

    processes[old].kill().await.unwrap();
    std::fs::remove_dir_all(members.data_dir(old)).unwrap();
    let alone = format!(
        "--initial-cluster {}=http://{}:2380",
        NAMES[old], members.hosts[old]
    );
    processes[old] = members.start(old, &alone);
    members.put(old, "other").await;
    let (first, second) = ((old + 1) % 3, (old + 2) % 3);
    members.put(first, "after").await;
    assert!(members.has(second, "after").await && !members.has(old, "after").await);
    put("after", Duration::from_secs(60)).await.unwrap();
    members.reports(first, "peer-unreachable").await;

    // One of three endpoints does not make the client switch, even if no other responds.
    for member in [first, second] {
        processes[member].kill().await.unwrap();
    }
    until(
        "the client has noticed the closed connections",
        async || {
            let failed = put("astray", Duration::from_secs(1)).await.unwrap_err();
            (failed.effect() == Effect::NotApplied).then_some(())
        },
    )
    .await;
    assert_eq!(
        members.cli(old, &["meta", "list"]).await,
        Value::Array(Vec::new())
    );
}

#[tokio::test]
async fn a_killed_leader_is_replaced_and_all_restart_without_any_timeout() {
    let members = Members::new(3);
    let mut processes = [0, 1, 2].map(|member| members.start(member, NO_TIMEOUT));
    for key in NAMES {
        let (old, _) = leader(&members, 0).await;
        processes[old].kill().await.unwrap();
        members.put((old + 1) % 3, key).await;
        processes[old] = members.start(old, NO_TIMEOUT);
        assert!(members.has(old, key).await);
    }
    for process in &mut processes {
        process.kill().await.unwrap();
    }
    let _processes = [0, 1].map(|member| members.start(member, NO_TIMEOUT));
    members.put(0, "restarted").await;
}

#[tokio::test]
async fn a_follower_that_cannot_connect_to_the_leader_is_not_ready_and_deposes_no_leader() {
    let (members, mut relays) = relayed(2, Duration::ZERO).await;
    let _processes = [0, 1].map(|member| members.start(member, "--election-timeout 2000"));
    let (leading, term) = leader(&members, 0).await;
    let follower = 1 - leading;
    members.put(follower, "before").await;
    drop(relays.remove(leading));
    members.reports(follower, "leader-unreachable").await;
    members
        .reports(
            follower,
            "peer-unreachable: this replica hears from the leader",
        )
        .await;
    members.put(leading, "meanwhile").await;
    let _relay = relay(&members, leading, Duration::ZERO).await;
    members.put(follower, "after").await;
    assert_eq!(leader(&members, 0).await, (leading, term));
}

#[tokio::test]
async fn default_settings_work_across_regions_and_status_shows_the_round_trip() {
    let (members, _relays) = relayed(3, Duration::from_millis(200)).await;
    let mut processes = [0, 1, 2].map(|member| members.start(member, ""));
    for (member, key) in NAMES.into_iter().enumerate() {
        members.put(member, key).await;
        assert!(members.has((member + 1) % 3, key).await);
    }
    until("all round trips are shown", async || {
        let status = status(&members, 0).await?;
        let replicas = status["replicas"].as_array()?.iter();
        let peers = replicas.flat_map(|replica| replica["peers"].as_array().unwrap());
        let times: Vec<_> = peers
            .filter_map(|peer| peer["round_trip_ms"].as_f64())
            .collect();
        assert!(times.iter().all(|ms| *ms >= 200.0), "{times:?}");
        (times.len() == 6 && status["attention"] == Value::Array(Vec::new())).then_some(())
    })
    .await;
    let (old, _) = leader(&members, 0).await;
    processes[old].kill().await.unwrap();
    members.put((old + 1) % 3, "after").await;
}

#[tokio::test]
async fn a_timeout_that_is_too_short_for_the_network_is_reported_with_its_remedy() {
    let (members, _relays) = relayed(3, Duration::from_millis(200)).await;
    let flags = "--heartbeat-interval 20 --election-timeout 100";
    let processes = [0, 1, 2].map(|member| members.start(member, flags));
    members
        .reports(0, "network-slow: the round trip to replica")
        .await;
    let log = std::fs::read_to_string(processes[0].log_path()).unwrap();
    assert!(log.contains("set quorate.raft.electionMin"), "{log}");
    for command in ["status", "doctor"] {
        until(command, async || {
            let output = run(&[command], &[("QUORATE_ENDPOINTS", members.client(0))]).await;
            String::from_utf8_lossy(&output.stdout)
                .contains("set quorate.raft.electionMin")
                .then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_member_publishes_its_client_url_and_stays_listed_while_it_is_down() {
    let members = Members::new(3);
    let mut processes = [0, 1, 2].map(|member| members.start(member, ""));
    let mut expected: Vec<_> = (0..3)
        .map(|member| {
            (
                NAMES[member].to_owned(),
                vec![format!("http://{}", members.client(member))],
            )
        })
        .collect();
    members.put(2, "formed").await;
    processes[2].kill().await.unwrap();
    let moved = format!("{}:4001", members.hosts[2]);
    processes[2] = members.start(2, &format!("--advertise-client-urls http://{moved}"));
    expected[2].1 = vec![format!("http://{moved}")];
    until("the new address is in the membership", async || {
        let list = members.cli(0, &["member", "list"]).await;
        (list[2]["client_address"] == *moved).then_some(())
    })
    .await;
    members.put(2, "moved").await;

    // Member 1 hears nothing from member 2 after its restart, so it has only the log.
    for member in [2, 1] {
        processes[member].kill().await.unwrap();
    }
    processes[1] = members.start(1, "");
    until("all members are listed", async || {
        (listed(&members, 1).await? == expected).then_some(())
    })
    .await;
}
