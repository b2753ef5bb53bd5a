//! What `quorate keys` and `quorate doctor` show of quotas.

use quorate_tests::cluster::{Cluster, Options, until};

use super::client::put;

#[tokio::test]
async fn keys_and_doctor_show_a_nearly_full_quota() {
    let options = Options::new(1, 0).patient();
    let cluster = Cluster::start(options.set("quorate.etcd.quotas", "a/=1000, b/=1000")).await;
    put(&cluster, "a/1", vec![0; 947]).await;
    let quotas = until("the quotas are in effect", async || {
        let usage = cluster.json(&["keys", "usage"]).await;
        usage["quotas"]
            .as_array()
            .filter(|it| it.len() == 2)
            .cloned()
    })
    .await;
    assert_eq!(quotas[0]["prefix"], "a/");
    assert_eq!(
        [&quotas[0]["used_bytes"], &quotas[0]["limit_bytes"]],
        [950, 1000]
    );
    assert_eq!(
        [&quotas[0]["is_nearly_full"], &quotas[1]["is_nearly_full"]],
        [true, false]
    );
    let text = String::from_utf8(cluster.cli(&["keys"]).await.stdout).unwrap();
    assert!(
        text.contains("95.0 %") && text.contains("nearly full"),
        "{text}"
    );
    until("the doctor reports the quota", async || {
        let report = String::from_utf8(cluster.cli(&["doctor"]).await.stdout).unwrap();
        report.contains("the quota of the prefix a/").then_some(())
    })
    .await;
}
