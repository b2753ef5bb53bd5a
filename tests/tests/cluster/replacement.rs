//! With `quorate.cluster.autoReplace`, a replica that has lost its data directory comes back as a new member.

use quorate_tests::cluster::{Cluster, Options, until};

use crate::member_apply::{AUTO_REPLACE, actions, apply, waiting_for};

/// Restarts a replica with an empty data directory. Returns the ID that it had.
pub(crate) async fn wipe(cluster: &mut Cluster, replica: usize) -> u64 {
    let old = cluster.status(replica).await.unwrap().node_id;
    cluster.kill_replica(replica).await;
    std::fs::remove_dir_all(cluster.replica_folder(replica)).unwrap();
    cluster.start_replica(replica);
    old
}

/// Waits until the replica has applied the entry that makes it a voter in place of `old`. Returns its new ID.
pub(crate) async fn replaced(cluster: &Cluster, replica: usize, old: u64) -> u64 {
    let status = until("the replica is a voter again", async || {
        let status = cluster.status(replica).await?;
        let is_voter = status
            .replicas
            .iter()
            .any(|it| it.node_id == status.node_id && it.voter);
        is_voter.then_some(status)
    })
    .await;
    assert!(
        status.replicas.iter().all(|it| it.node_id != old),
        "{status:?}"
    );
    cluster.put("after", "the promotion").await;
    cluster.catches_up(replica).await;
    status.node_id
}

async fn status_says(cluster: &Cluster, code: i32, words: &str) -> String {
    until(words, async || {
        let status = cluster.cli(&["status"]).await;
        let text = String::from_utf8_lossy(&status.stdout).into_owned();
        (status.status.code() == Some(code) && text.contains(words)).then_some(text)
    })
    .await
}

#[tokio::test]
async fn a_wiped_replica_comes_back_under_a_new_id_until_that_has_happened_too_often() {
    let options = Options::new(3, 0).set(AUTO_REPLACE, true);
    let mut cluster = Cluster::start(options.set("quorate.cluster.replacementsMax", 2)).await;
    cluster.put("k", "1").await;
    let lost = cluster.leader().await;
    for _ in 0..2 {
        let old = wipe(&mut cluster, lost).await;
        let new = replaced(&cluster, lost, old).await;
        let address = cluster.ports(lost).peer;
        let event = format!("replica {new} at http://{address} replaced replica {old}");
        until(&event, async || {
            let events = cluster.json(&["events"]).await.to_string();
            events.contains(&event).then_some(())
        })
        .await;
        // The count must outlast the leader.
        cluster.json(&["leader", "transfer"]).await;
    }
    wipe(&mut cluster, lost).await;
    status_says(&cluster, 4, "it was replaced 2 times within 24 h").await;
    assert_eq!(cluster.status(lost).await.unwrap().node_id, 0);

    assert_eq!(
        actions(&apply(&cluster, &[0, 1, 2], &[]).await),
        ["remove", "add", "promote"]
    );
    status_says(&cluster, 0, "3 of 3 reachable").await;
    assert_eq!(cluster.get("k").await.unwrap().value, b"1");
    cluster.is_equal_everywhere().await;
}

#[tokio::test]
async fn without_a_quorum_nothing_is_replaced_and_the_advised_recovery_works() {
    let mut cluster = Cluster::start(Options::new(3, 0).set(AUTO_REPLACE, true)).await;
    cluster.put("k", "1").await;
    let survivor = cluster.leader().await;
    let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
    for replica in lost {
        cluster.kill_replica(replica).await;
        std::fs::remove_dir_all(cluster.replica_folder(replica)).unwrap();
    }
    for replica in lost {
        cluster.start_replica(replica);
    }
    let address = cluster.ports(survivor).client;
    let text = status_says(
        &cluster,
        3,
        &format!("stop {address}, run `quorate recover`"),
    )
    .await;
    assert!(!text.contains("member remove"), "{text}");
    let reason = waiting_for(&apply(&cluster, &[0, 1, 2], &["--wait-timeout", "2"]).await);
    assert!(
        reason.contains("2 of 3 voters have lost their data"),
        "{reason}"
    );
    for replica in lost {
        assert_eq!(cluster.status(replica).await.unwrap().node_id, 0);
    }

    cluster.kill_replica(survivor).await;
    let directory = cluster.replica_folder(survivor).display().to_string();
    let recover = ["recover", "--data-dir", &directory];
    cluster.json(&recover).await;
    cluster.start_replica(survivor);
    assert_eq!(
        actions(&apply(&cluster, &[0, 1, 2], &[]).await),
        ["add", "promote", "add", "promote"]
    );
    assert_eq!(cluster.get("k").await.unwrap().value, b"1");
    cluster.is_equal_everywhere().await;
}
