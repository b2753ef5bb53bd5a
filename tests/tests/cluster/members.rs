//! Changes of the members that would do harm are refused, with the reason.

use std::process::Output;

use quorate_tests::cluster::{Cluster, Options, Signal, start, until};

use crate::folders::server_args;

#[track_caller]
fn refusal(output: &Output) -> String {
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn a_learner_needs_the_log_to_vote_and_a_removal_needs_a_quorum() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    let ports = cluster.ports(3);
    let args = server_args(&cluster.folder().join("replica-4"), &ports);
    let mut spare = start(&args, &cluster.folder().join("replica-4.log"));
    let member = format!("{}={}", ports.peer, ports.client);
    until("the replica is a learner", async || {
        let added = cluster.cli(&["member", "add", &member, "--learner"]).await;
        added.status.success().then_some(())
    })
    .await;
    let members = cluster.json(&["member", "list"]).await;
    let members = members.as_array().unwrap();
    let learner = members.iter().find(|member| member["voter"] == false);
    let node = learner.unwrap()["node_id"].to_string();

    spare.signal(Signal::SIGSTOP).unwrap();
    cluster.put("k", "1").await;
    let promote = ["member", "promote", &node];
    let both = tokio::join!(cluster.cli(&promote), cluster.cli(&promote));
    for refused in [refusal(&both.0), refusal(&both.1)] {
        assert!(refused.contains("has not caught up yet"), "{refused}");
    }

    spare.signal(Signal::SIGCONT).unwrap();
    until("the learner has its vote", async || {
        let promoted = cluster.cli(&promote).await;
        promoted.status.success().then_some(())
    })
    .await;
    cluster.json(&["member", "remove", &node]).await;
    spare.end().await.unwrap();

    // With one of three down, both others are needed.
    let leader = cluster.leader().await;
    let (down, up) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = cluster.status(up).await.unwrap().node_id.to_string();
    cluster.kill_replica(down).await;
    let refused = refusal(&cluster.cli(&["member", "remove", &id]).await);
    assert!(refused.contains("would lose its quorum"), "{refused}");
    cluster.put("k", "2").await;
}

#[tokio::test]
async fn a_replica_that_lost_its_folder_is_no_member_any_more() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    let lost = cluster.follower().await;
    let id = cluster.status(lost).await.unwrap().node_id.to_string();
    cluster.kill_replica(lost).await;
    let ports = cluster.ports(lost);
    let member = format!("{}={}", ports.peer, ports.client);
    // A replica that is down cannot be added.
    let refused = refusal(&cluster.cli(&["member", "add", &member]).await);
    assert!(refused.contains("is not responding"), "{refused}");

    std::fs::remove_dir_all(cluster.replica_folder(lost)).unwrap();
    cluster.start_replica(lost);
    until("it waits", async || cluster.status(lost).await).await;
    let refused = refusal(&cluster.cli(&["member", "add", &member]).await);
    let first = format!("quorate member remove {id}");
    assert!(refused.contains(&first), "{refused}");
    let status = cluster.cli(&["status"]).await;
    assert_eq!(status.status.code(), Some(4), "{status:?}");
    let text = String::from_utf8_lossy(&status.stdout);
    for words in ["2 of 3 reachable", &first] {
        assert!(text.contains(words), "{words:?} in {text}");
    }

    cluster.json(&["member", "remove", &id]).await;
    cluster.json(&["member", "add", &member]).await;
    let status = cluster.cli(&["status"]).await;
    assert_eq!(status.status.code(), Some(0), "{status:?}");
    cluster.is_equal_everywhere().await;
}
