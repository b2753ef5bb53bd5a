//! Rollback: moves the metadata from this cluster to Milvus's own DataCoord.
//!
//! The metadata is frozen while it is written out as that DataCoord's keys. That DataCoord stays on standby until the
//! session keys are deleted, atomically. Quorate's copy is then removed.

use std::collections::BTreeSet;

use prost::Message;
use quorate_etcd::api::{RequestOp, TxnRequest};
use quorate_etcd::log::command::Command as Change;
use quorate_meta::model::channel::{Owner, WatchState, belongs_to_root_coord};
use quorate_meta::model::{Channel, Segment, SegmentState};
use quorate_meta::pb::{self, MilvusMove};
use quorate_meta::{CollectionId, DataNodeId, SegmentId, State};
use quorate_rpc::proto::milvus::data::{ChannelWatchInfo, ChannelWatchState};
use quorate_rpc::proto::quorate::admin::MilvusMoveStep;

use super::{Mover, refused, turn};
use crate::error::Result;
use crate::milvus::deltalogs::Misplaced;
use crate::milvus::to_keys::KeyOf;
use crate::milvus::{
    delete_below, found_by, index_key, is_registered, keys_below, names_below, put, segment_keys,
    table, unregister,
};
use crate::wire::{to_position, watch_info};
use quorate_etcd_server::change_as_leader;

/// Segments written at a time.
const PAGE: usize = 200;
/// Keys written by one transaction.
const TXN_KEYS: usize = 500;

impl Mover<'_> {
    /// Carries out the next step of giving the metadata back.
    pub(super) async fn give_back(&mut self) -> Result<()> {
        let moves = self.coordinator.state().milvus_move();
        let step = self.progress.step();
        if moves == MilvusMove::Giving && step != MilvusMoveStep::Begin {
            self.check_attempt(MilvusMove::Giving)?;
        }
        match (moves, step) {
            // The Milvus's own DataCoord works: its keys must not be written any more, even if a caller asks again.
            (MilvusMove::Forgetting, _) => {
                unregister(self.coordinator, self.scope).await?;
                self.coordinator.forget_milvus(self.scope).await
            }
            (MilvusMove::Given, _) => {
                self.forget_originals().await?;
                self.go_to(MilvusMoveStep::Done);
                Ok(())
            }
            (_, MilvusMoveStep::Begin) => self.begin_giving().await,
            (MilvusMove::Giving, MilvusMoveStep::GiveCollections) => self.give_collections().await,
            (MilvusMove::Giving, MilvusMoveStep::GiveSegments) => self.give_segments().await,
            (MilvusMove::Giving, MilvusMoveStep::EndGiving) => self.end_giving().await,
            _ => refused("no rollback is in progress; run the command again"),
        }
    }

    async fn begin_giving(&mut self) -> Result<()> {
        if self.coordinator.state().milvus_move() == MilvusMove::Taking {
            return match found_by(self.coordinator).await? {
                Some(_) => self.coordinator.end_milvus_takeover(self.scope).await,
                // A takeover that broke off is undone: the Milvus has its keys yet.
                None => turn(self.scope, MilvusMove::Forgetting, 0).await,
            };
        }
        let sessions = keys_below(self.coordinator, self.keys.session("")).await?;
        if !is_registered(&sessions) {
            return refused(
                "this cluster is not Milvus's DataCoord for this root path (quorate.milvus.rootPath)",
            );
        }
        let is_resumed = self.coordinator.state().is_milvus_moving();
        if !is_resumed && let Some(problem) = self.coordinator.lost_ttl().await? {
            return refused(format!(
                "{problem}, so its DataCoord would remove live rows; call set_properties twice for each collection \
                 that `quorate doctor` lists, and run the command again"
            ));
        }
        self.begin(MilvusMove::Giving).await?;
        // As long as this cluster is the DataCoord, they are those of an attempt that broke off.
        for table in table::ALL {
            let delete = delete_below(self.keys.below(table));
            change_as_leader(self.scope, Change::DeleteRange(delete)).await?;
        }
        self.go_to(MilvusMoveStep::GiveCollections);
        Ok(())
    }

    /// Writes the channels and indexes of all collections.
    async fn give_collections(&mut self) -> Result<()> {
        let watches = names_below(self.coordinator, self.keys.watches(), (0, 0)).await?;
        let watched = watches.iter().filter_map(|kv| self.keys.watched(&kv.key));
        let watched: BTreeSet<String> = watched.map(|(_, channel)| channel.to_owned()).collect();
        let began = i64::try_from(self.coordinator.node.clocks_ms() / 1000).unwrap_or(i64::MAX);
        let mut written = Vec::new();
        {
            let state = self.coordinator.state();
            let collections = collections_of_milvus(&state);
            let channels = collections.iter().flat_map(|id| state.channels_of(*id));
            for channel in channels.filter(|it| !it.is_dropped() && !watched.contains(&*it.name)) {
                let (node, info) = waiting_watch(&state, channel, began);
                written.push(put(
                    self.keys.watch(node, &channel.name),
                    info.encode_to_vec(),
                    0,
                ));
            }
            let keys = collection_keys(&state);
            self.progress.collections = collections.len() as u64;
            self.progress.indexes = keys
                .iter()
                .filter(|key| key.table == table::INDEXES)
                .count() as u64;
            written.extend(keys.into_iter().map(|key| self.put(key)));
        }
        self.write(written).await?;
        self.go_to(MilvusMoveStep::GiveSegments);
        Ok(())
    }

    fn put(&self, key: KeyOf) -> RequestOp {
        put(self.keys.below(key.table) + &key.rest, key.value, 0)
    }

    /// Writes the next segments with their files and index builds.
    async fn give_segments(&mut self) -> Result<()> {
        let after = self.progress.after.parse().unwrap_or(i64::MIN);
        let segments: Vec<Segment> = {
            let state = self.coordinator.state();
            let of_milvus = |segment: &&Segment| {
                let row = state.collection(segment.collection);
                row.is_some_and(|row| belongs_to_root_coord(row))
            };
            let behind = state.segments_after(SegmentId(after));
            // The files of condemned ones are being deleted.
            let kept = behind.filter(|segment| segment.condemned_at.is_zero());
            kept.filter(of_milvus).take(PAGE).cloned().collect()
        };
        let Some(last) = segments.last().map(|segment| segment.id) else {
            self.go_to(MilvusMoveStep::EndGiving);
            return Ok(());
        };
        let mut written = Vec::new();
        for segment in &segments {
            let files = self.coordinator.files_of(segment.id)?;
            self.bring_together(segment, &files).await?;
            if segment.state != SegmentState::Dropped {
                self.progress.segments += 1;
                self.progress.rows += u64::try_from(segment.rows).unwrap_or(0);
            } else {
                self.progress.dropped_segments += 1;
            }
            self.progress.files += files.len() as u64;
            let state = self.coordinator.state();
            for key in segment_keys(&state, segment, &files) {
                self.progress.builds += u64::from(key.table == table::BUILDS);
                written.push(self.put(key));
            }
        }
        self.write(written).await?;
        self.progress.after = last.to_string();
        Ok(())
    }

    /// Copies files that lie in the folders of other segments: Milvus looks for them in that of their own.
    async fn bring_together(&self, segment: &Segment, files: &[pb::BinlogRef]) -> Result<()> {
        let misplaced = files.iter().filter_map(|file| Misplaced::of(segment, file));
        match self.coordinator.copy_misplaced(misplaced.collect()).await {
            // They are about to be deleted.
            Err(error) if segment.state == SegmentState::Dropped => {
                tracing::info!(segment = segment.id.0, %error, "failed to copy some files of a dropped segment");
                Ok(())
            }
            copied => copied,
        }
    }

    /// Writes keys, in as many transactions as it takes.
    pub(super) async fn write(&self, mut keys: Vec<RequestOp>) -> Result<()> {
        while !keys.is_empty() {
            let rest = keys.split_off(keys.len().min(TXN_KEYS));
            let txn = TxnRequest {
                success: std::mem::replace(&mut keys, rest),
                ..Default::default()
            };
            change_as_leader(self.scope, Change::Txn(txn)).await?;
        }
        Ok(())
    }

    /// Lets Milvus's own DataCoord begin.
    async fn end_giving(&mut self) -> Result<()> {
        if !self.restore_originals().await? {
            return Ok(());
        }
        // From here on a new leader deletes the session keys, too.
        turn(self.scope, MilvusMove::Forgetting, 0).await?;
        unregister(self.coordinator, self.scope).await?;
        self.go_to(MilvusMoveStep::Forget);
        Ok(())
    }
}

/// Milvus's collections, dropped ones included.
fn collections_of_milvus(state: &State) -> BTreeSet<CollectionId> {
    let all = state.collections().chain(state.tombstoned_collections());
    let own = all.filter(|row| belongs_to_root_coord(row));
    own.map(|row| CollectionId(row.id)).collect()
}

/// The keys of their channels and indexes.
pub(super) fn collection_keys(state: &State) -> Vec<KeyOf> {
    let collections = collections_of_milvus(state);
    let channels = collections.iter().flat_map(|id| state.channels_of(*id));
    let mut keys: Vec<KeyOf> = channels.flat_map(|it| channel_keys(state, it)).collect();
    let live = collections
        .iter()
        .filter(|id| state.live_collection(**id).is_some());
    let live = live.flat_map(|id| state.indexes_of(*id));
    let dropped = state
        .dropped_indexes()
        .filter(|row| collections.contains(&of(row)));
    keys.extend(live.chain(dropped).map(|row| index_key(row)));
    keys
}

/// The keys that say whether a channel was dropped, and how far it is durable.
fn channel_keys(state: &State, channel: &Channel) -> Vec<KeyOf> {
    let key = |table, value| KeyOf {
        table,
        rest: channel.name.to_string(),
        value,
    };
    let removal = match channel.is_dropped() {
        true => "removed",
        false => "non-removed",
    };
    let mut keys = vec![key(table::REMOVALS, removal.into())];
    // The checkpoint of a dropped channel passes everything.
    let checkpoint = state.checkpoint_of(channel);
    let checkpoint = checkpoint.filter(|it| !channel.is_dropped() && !it.msg_id.is_empty());
    keys.extend(checkpoint.map(|it| key(table::CHECKPOINTS, to_position(it).encode_to_vec())));
    keys
}

/// The collection of an index.
fn of(row: &pb::IndexRow) -> CollectionId {
    CollectionId(row.index.as_ref().map_or(0, |index| index.collection_id))
}

/// The order to take up a channel that no data node has. Milvus's DataCoord knows only channels with such a key, and gives
/// those of nodes that are gone to others.
fn waiting_watch(state: &State, channel: &Channel, began: i64) -> (DataNodeId, ChannelWatchInfo) {
    let node = channel.last_node.unwrap_or(DataNodeId(1));
    let owner = Owner {
        node,
        state: WatchState::ToWatch,
        op_id: 0,
    };
    let collection = state.collection(channel.collection).map(|row| &**row);
    let wanted = ChannelWatchState::ToWatch;
    let info = ChannelWatchInfo {
        start_ts: began,
        assignment_epoch: 0,
        ..watch_info(state, (channel, owner), collection, wanted)
    };
    (node, info)
}
