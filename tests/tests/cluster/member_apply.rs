//! `quorate member apply` forms a cluster, and makes the listed replicas its members.

use std::process::Output;

use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::Value;

pub(crate) const AUTO_REPLACE: &str = "quorate.cluster.autoReplace";

/// Runs the command with these replicas as the members.
pub(crate) async fn apply(cluster: &Cluster, replicas: &[usize], options: &[&str]) -> Output {
    let ports = replicas.iter().map(|index| cluster.ports(*index));
    let members: Vec<String> = ports
        .map(|it| format!("{}={}", it.peer, it.client))
        .collect();
    let members = members.join(",");
    cluster
        .cli(
            &[
                &["member", "apply", "-o", "json", "--members", &members],
                options,
            ]
            .concat(),
        )
        .await
}

/// The actions of a command that has succeeded.
#[track_caller]
pub(crate) fn actions(output: &Output) -> Vec<String> {
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let changes = report["changes"].as_array().unwrap().iter();
    changes
        .map(|change| change["action"].as_str().unwrap().to_owned())
        .collect()
}

/// What a command is still waiting for at its timeout.
#[track_caller]
pub(crate) fn waiting_for(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    report["waiting_for"].as_str().unwrap().to_owned()
}

async fn start(cluster: &mut Cluster, replica: usize) {
    cluster.start_replica(replica);
    until("the replica responds", async || {
        cluster.status(replica).await
    })
    .await;
}

#[tokio::test]
async fn a_cluster_is_formed_shrunk_to_a_follower_and_grown_from_the_removed_directories() {
    let mut cluster = Cluster::prepare(Options::new(3, 0).set(AUTO_REPLACE, true));
    let all = [0, 1, 2];
    start(&mut cluster, 0).await;
    start(&mut cluster, 1).await;
    let reason = waiting_for(&apply(&cluster, &all, &["--wait-timeout", "1"]).await);
    assert!(
        reason.contains(&format!("{} to respond", cluster.ports(2).client)),
        "{reason}"
    );
    start(&mut cluster, 2).await;
    assert_eq!(
        actions(&apply(&cluster, &all, &["--dry-run"]).await),
        ["form"]
    );
    assert_eq!(cluster.status(0).await.unwrap().health, "waiting-for-init");
    actions(&apply(&cluster, &all, &[]).await);
    assert_eq!(actions(&apply(&cluster, &[2, 0, 1], &[]).await), [""; 0]);
    cluster.put("k", "1").await;
    assert_eq!(apply(&cluster, &[0, 0], &[]).await.status.code(), Some(2));

    let kept = cluster.follower().await;
    let [early, late] = [(kept + 1) % 3, (kept + 2) % 3];
    let old = cluster.status(early).await.unwrap();
    actions(&apply(&cluster, &[kept], &["--remove-only"]).await);
    assert_eq!(cluster.status(kept).await.unwrap().replicas.len(), 1);
    cluster.put("k", "2").await;
    for replica in [early, late] {
        until("the removed replica exits", async || {
            cluster.replica(replica).ended()
        })
        .await;
        start(&mut cluster, replica).await;
        assert_eq!(
            cluster.status(replica).await.unwrap().removed_from,
            old.cluster_id
        );
    }

    // Their data is never taken for a reason to start over.
    cluster.kill_replica(kept).await;
    let second = apply(&cluster, &[early, late], &[]).await;
    assert!(
        String::from_utf8_lossy(&second.stderr).contains("has data of cluster"),
        "{second:?}"
    );
    start(&mut cluster, kept).await;

    assert_eq!(
        actions(&apply(&cluster, &all, &[]).await),
        ["add", "promote", "add", "promote"]
    );
    assert_ne!(cluster.status(early).await.unwrap().node_id, old.node_id);
    assert!(
        cluster
            .replica_folder(early)
            .join("removed-member/identity.json")
            .exists()
    );
    assert_eq!(cluster.get("k").await.unwrap().value, b"2");
    cluster.is_equal_everywhere().await;
}

#[tokio::test]
async fn no_further_change_begins_after_the_timeout() {
    let cluster = Cluster::start(Options::new(3, 0)).await;
    let kept = cluster.ports(cluster.follower().await);
    // It never responds, so each observation outlasts the timeout.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let members = format!(
        "--members={}={},{}={}",
        kept.peer,
        kept.client,
        peer.local_addr().unwrap(),
        listener.local_addr().unwrap()
    );
    let command = ["member", "apply", "-o", "json", "--remove-only", &members];

    let output = cluster
        .cli(&[&command[..], &["--wait-timeout=1"]].concat())
        .await;
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["changes"].as_array().unwrap().len() <= 1, "{report}");

    let remaining = actions(&cluster.cli(&command).await);
    assert_eq!(remaining.last().unwrap(), "remove");
}

#[tokio::test]
async fn a_member_that_missed_its_removal_learns_of_it_from_a_peers_successor() {
    let mut cluster = Cluster::start(Options::new(4, 0).set(AUTO_REPLACE, true)).await;
    cluster.kill_replica(3).await;
    actions(&apply(&cluster, &[0, 1, 2], &[]).await);
    for replica in 0..3 {
        let old = crate::replacement::wipe(&mut cluster, replica).await;
        crate::replacement::replaced(&cluster, replica, old).await;
    }
    cluster.start_replica(3);
    until("the removed replica exits", async || {
        cluster.replica(3).ended()
    })
    .await;
    cluster.start_replica(3);
    assert_eq!(
        actions(&apply(&cluster, &[0, 1, 2, 3], &[]).await),
        ["add", "promote"]
    );
    cluster.is_equal_everywhere().await;
}
