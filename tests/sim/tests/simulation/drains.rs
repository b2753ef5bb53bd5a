//! Data nodes that are drained and undrained while rows are written.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use quorate_leadership::Consistency::Linearizable;
use quorate_rpc::proto::quorate::admin::{DrainNodeRequest, UndrainNodeRequest};
use quorate_sim::workload::create;
use quorate_sim::{script, upgrade};

use crate::orders::User;

/// The number of channels of each data node; none unless every channel of the collection is watched.
async fn counts(user: &User, collection: i64) -> Option<BTreeMap<i64, usize>> {
    let nodes = user
        .ask("nodes", |c| async move {
            c.coordinator
                .list_nodes(Default::default(), Linearizable)
                .await
        })
        .await;
    let mut counts: BTreeMap<i64, usize> = nodes.nodes.iter().map(|node| (node.id, 0)).collect();
    for channel in user.channels(collection).await {
        if channel.state != "Watched" {
            return None;
        }
        *counts.entry(channel.node_id).or_default() += 1;
    }
    Some(counts)
}

#[test]
fn channels_leave_a_drained_data_node_and_come_back_when_that_ends() {
    let found = script(4, 1, |cluster| async move {
        let user = User::new(cluster.clone());
        let collection = create(&user.session, "docs", 6).await;
        upgrade::finish(cluster).await;
        let writer = user.write(&collection);
        let shares = async |what: &str, expected: &[usize]| {
            let found = user.until(what, async || {
                let counts = counts(&user, collection.id).await?;
                let shares: Vec<usize> = counts.values().copied().collect();
                (shares == expected).then_some(counts)
            });
            found.await.unwrap()
        };
        let first = shares("all have their share", &[2, 2, 2]).await;
        let node_id = *first.keys().next().unwrap();
        user.ask("drain", |c| async move {
            c.coordinator.drain_node(DrainNodeRequest { node_id }).await
        })
        .await;
        shares("the first one is empty", &[0, 3, 3]).await;
        user.ask("undrain", |c| async move {
            c.coordinator
                .undrain_node(UndrainNodeRequest { node_id })
                .await
        })
        .await;
        shares("it has its share again", &[2, 2, 2]).await;
        writer.ending.store(true, Ordering::Relaxed);
        user.flush(collection.id).await;
        user.until("every row is stored", async || {
            writer.done.load(Ordering::Relaxed).then_some(())
        })
        .await;
    });
    assert_eq!(found, Ok(Vec::new()));
}
