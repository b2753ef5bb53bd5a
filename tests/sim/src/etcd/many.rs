//! A client whose keys go all at once: so many that the replicas clear up after the deletion.

use std::time::Duration;

use quorate_etcd::api::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op,
};
use quorate_jepsen::etcd::{Answer, Request};
use tokio_util::sync::CancellationToken;

use super::super::client::Repeat;
use super::client::Client;
use super::serve::{definite, serve};

/// More keys than one deletion removes one by one.
const KEYS: i64 = 600;
/// Keys written by one transaction.
const TOGETHER: usize = 100;
/// How long a call may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// Writes and deletes keys again and again until `stop`.
pub(super) async fn run(client: Client, stop: CancellationToken) {
    let world = client.world().clone();
    let mut round = 0;
    while !stop.is_cancelled() {
        round += 1;
        // Without an answer, nobody knows what is there. The next keys have other names.
        come_and_go(&client, &format!("many/{round}/")).await;
        let pause = world.between(Duration::from_secs(1), Duration::from_secs(8));
        tokio::time::sleep(pause).await;
    }
}

/// Writes keys with a prefix and deletes them. Each of both must be seen whole at every replica.
async fn come_and_go(client: &Client, prefix: &str) -> Option<()> {
    let range_end = format!("{}0", prefix.trim_end_matches('/'));
    let keys: Vec<i64> = (0..KEYS).collect();
    let mut filled = 0;
    for keys in keys.chunks(TOGETHER) {
        let puts = keys.iter().map(|key| RequestOp {
            request: Some(request_op::Request::RequestPut(PutRequest {
                key: format!("{prefix}{key}").into(),
                ..PutRequest::default()
            })),
        });
        let txn = TxnRequest {
            success: puts.collect(),
            ..TxnRequest::default()
        };
        // An attempt without an answer could still write after the deletion.
        let written = client
            .session()
            .ask("fill", PATIENCE, Repeat::IfUntouched, |replica| {
                let txn = txn.clone();
                async move { replica.etcd.txn("", txn).await.map_err(definite) }
            })
            .await;
        filled = written.ok()?.value.header?.revision;
    }
    must_count(client, prefix, &range_end, 0, KEYS).await;
    let delete = DeleteRangeRequest {
        key: prefix.to_owned().into(),
        range_end: range_end.clone().into(),
        prev_kv: false,
    };
    let deleted = client
        .session()
        .ask("delete many", PATIENCE, Repeat::Always, |replica| {
            let delete = delete.clone();
            async move {
                replica
                    .etcd
                    .delete_range("", delete)
                    .await
                    .map_err(definite)
            }
        })
        .await;
    deleted.ok()?;
    must_count(client, prefix, &range_end, 0, 0).await;
    must_count(client, prefix, &range_end, filled, KEYS).await;
    Some(())
}

/// Counts the keys at a revision, or at the newest one (0). History may be compacted: then there is no answer.
async fn must_count(client: &Client, prefix: &str, range_end: &str, revision: i64, wanted: i64) {
    let cluster = &client.shared.cluster;
    let request = Request::Range(RangeRequest {
        key: prefix.to_owned().into(),
        range_end: range_end.to_owned().into(),
        revision,
        count_only: true,
        ..RangeRequest::default()
    });
    client.session().go_anywhere();
    let counted = client
        .session()
        .ask_forwarded("count", PATIENCE, Repeat::Always, |replica, consistency| {
            serve(cluster.clone(), replica, request.clone(), consistency)
        })
        .await;
    let Some(Answer::Range(answer)) = counted.ok().map(|served| served.value) else {
        return;
    };
    if answer.count != wanted {
        let found = answer.count;
        client.world().violation(format!(
            "{found} keys begin with {prefix} at revision {revision}, and {wanted} must be there"
        ));
    }
}
