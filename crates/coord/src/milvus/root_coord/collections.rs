//! Syncs the names, partitions and properties of Milvus's collections from RootCoord (`docs/rules.md` §5.16).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_meta::command::Command;
use quorate_meta::decide::limits::PARTITIONS_MAX;
use quorate_meta::feature::{MILVUS_NAMES, MILVUS_PARTITION_DROPS};
use quorate_meta::model::channel::belongs_to_root_coord;
use quorate_meta::{CollectionId, PartitionId, State, pb};
use tokio::time::Instant;

use super::records::{Record, Records};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::{NodeOrder, Scope};
use crate::milvus::MilvusKeys;

/// A change in Milvus shows here after this long at most.
const ROUND: Duration = Duration::from_millis(250);
/// Time between two comparisons while no key changes. They find new settings, and channels that have become stuck.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let never = tokio::sync::Notify::new();
    let mut followed: Option<(String, Records)> = None;
    // When the last comparison was, and how many collections there were.
    let mut checked: Option<(Instant, usize)> = None;
    loop {
        let root_path = coordinator.settings().mode.root_path().to_owned();
        followed = followed.filter(|(known, _)| *known == root_path);
        if !root_path.is_empty() {
            let keys = MilvusKeys::new(&root_path);
            let (_, records) =
                followed.get_or_insert_with(|| (root_path, Records::new(&coordinator, &keys)));
            let count = coordinator.state().counts().collections;
            let is_due =
                checked.is_none_or(|(at, known)| known != count || at.elapsed() >= CHECK_INTERVAL);
            let round = async {
                if records.refresh(&coordinator).await? || is_due {
                    checked = Some((Instant::now(), count));
                    coordinator.sync_collections(&scope, records).await?;
                    drop_unreachable(&coordinator, &scope, records).await?;
                }
                Ok::<_, ApiError>(())
            };
            if let Err(error) = round.await {
                tracing::info!(%error, "failed to sync collections from Milvus; will retry");
            }
        }
        if !scope.next_round(&never, ROUND).await {
            return;
        }
    }
}

impl Coordinator {
    /// Applies RootCoord's records to the collections that differ from them.
    ///
    /// # Errors
    /// No quorum, or leadership is gone.
    pub(crate) async fn sync_collections(&self, scope: &Scope, records: &Records) -> Result<()> {
        self.gather_evidence(scope, records).await?;
        let ids: Vec<i64> = self.state().collections().map(|row| row.id).collect();
        for id in ids {
            let record = records.live(id);
            let row = self.state().live_collection(CollectionId(id)).cloned();
            let Some(row) = row.filter(|row| belongs_to_root_coord(row)) else {
                continue;
            };
            let mut synced = self.sync_properties(scope, &row, record).await;
            let sync = record.and_then(|it| changes(&self.state(), &row, &it.sync));
            if let Some(sync) = sync {
                let named = scope.propose_fenced(Command::SyncCollection(sync)).await;
                synced = synced.and(named.map(drop));
            }
            match synced {
                Err(error) if error.is_transport() => return Err(error),
                // One record that makes no sense does not hold up the others.
                Err(error) => {
                    tracing::info!(collection = row.id, %error, "failed to apply RootCoord's collection record")
                }
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

/// The part of RootCoord's record to propose, if the collection differs from it.
fn changes(
    state: &State,
    row: &pb::CollectionRow,
    sync: &pb::SyncCollection,
) -> Option<pb::SyncCollection> {
    let live = row.partitions.iter().filter(|it| it.dropped_at == 0);
    let mut dropped_partition_ids = Vec::new();
    if state.feature_level() >= MILVUS_PARTITION_DROPS && !sync.dropped_partition_ids.is_empty() {
        // RootCoord's tombstones can be many, so only partitions that have something left are dropped.
        let listed: BTreeSet<i64> = live.clone().map(|it| it.id).collect();
        let is_left = |id: &i64| {
            let mut flushed = state.flushed_of(CollectionId(row.id), PartitionId(*id));
            listed.contains(id)
                || flushed.next().is_some() && !state.partition_dropped(row, PartitionId(*id))
        };
        let left = sync.dropped_partition_ids.iter().copied().filter(is_left);
        dropped_partition_ids.extend(left.take(PARTITIONS_MAX));
    }
    let name = sync
        .milvus
        .as_ref()
        .map(pb::MilvusCollection::qualified_name);
    let differs = row.milvus != sync.milvus
        || Some(&row.name) != name.as_ref()
        || !live.eq(&sync.partitions)
        || !dropped_partition_ids.is_empty();
    (differs && state.feature_level() >= MILVUS_NAMES).then(|| pb::SyncCollection {
        dropped_partition_ids,
        ..sync.clone()
    })
}

/// Drops collections that Milvus has dropped while a channel of theirs keeps failing. Otherwise the data node that has the
/// channel reports the drop.
async fn drop_unreachable(
    coordinator: &Coordinator,
    scope: &Scope,
    records: &Records,
) -> Result<()> {
    for name in scope.orders.hindered_channels() {
        let collection = {
            let state = coordinator.state();
            let channel = state
                .channel(&name)
                .filter(|it| !it.is_dropped() && it.watcher().is_none());
            let row = channel.and_then(|it| state.live_collection(it.collection));
            row.filter(|row| belongs_to_root_coord(row))
                .map(|row| row.id)
        };
        let Some(id) = collection.filter(|_| scope.orders.failures(&NodeOrder::Move(name)) > 0)
        else {
            continue;
        };
        let is_dropped = match records.get(id) {
            Some(record) => *record == Record::Dropped,
            None => coordinator.is_unknown_to_root_coord(CollectionId(id)).await,
        };
        if is_dropped {
            scope
                .propose_fenced(Command::DropCollection(pb::DropCollection { id }))
                .await?;
            tracing::warn!(
                collection = id,
                "collection dropped: Milvus has dropped it, and no data node can take its channel"
            );
        }
    }
    Ok(())
}
