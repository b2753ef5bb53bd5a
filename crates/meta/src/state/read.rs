//! Queries of the state, for services, planners and decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quorate_planted::planted;

use super::State;
use crate::feature::CHECKED_FACTS;
use crate::id::{CollectionId, DataNodeId, PartitionId, SegmentId};
use crate::model::channel::belongs_to_root_coord;
use crate::model::{Channel, DataNode, Segment, SegmentState};
use crate::pb;
use crate::ranges::RangeSet;
use crate::time::Ts;
use crate::validation::latest;

impl State {
    /// The latest timestamp of any command.
    pub fn now(&self) -> Ts {
        Ts(self.singleton.now)
    }

    /// Timestamps below this may have been handed out.
    pub fn clock_bound(&self) -> Ts {
        Ts(self.singleton.clock_bound)
    }

    /// Ids below this may have been handed out.
    pub fn id_bound(&self) -> i64 {
        self.singleton.id_bound.max(super::FIRST_ID)
    }

    /// Term of the last leader that began its work.
    pub fn epoch(&self) -> u64 {
        self.singleton.epoch
    }

    /// The feature level, which says which changes in [`crate::feature`] are in force.
    pub fn feature_level(&self) -> u32 {
        self.singleton.feature_level
    }

    /// Number in the marker of the object store that holds the files; 0: not known yet.
    pub fn store_id(&self) -> i64 {
        self.singleton.store_id
    }

    /// What the members have published about themselves, by node id.
    pub fn member_attributes(&self) -> &[pb::MemberAttributes] {
        &self.members.members
    }

    /// What is recorded about the backup.
    pub fn backup(&self) -> &pb::BackupRow {
        &self.backup
    }

    /// The last leader epochs.
    pub fn history(&self) -> &Arc<pb::History> {
        &self.history
    }

    /// Where the cluster with this ID is backed up, if a leader has recorded that.
    pub fn backup_destination(&self, cluster_id: &str) -> Option<&pb::BackupDestination> {
        let destination = self.backup.destination.as_ref();
        destination.filter(|it| it.cluster_id == cluster_id && it.target_id != 0)
    }

    /// Which way the metadata of a Milvus moves.
    pub fn milvus_move(&self) -> pb::MilvusMove {
        self.singleton.milvus_move()
    }

    /// The number of the attempt to take over the metadata of a Milvus, or to give it back. The next one has another.
    pub fn milvus_attempt(&self) -> u64 {
        self.singleton.milvus_move_began
    }

    /// Whether the metadata of a Milvus moves. Then nothing else changes collections and what belongs to them.
    pub fn is_milvus_moving(&self) -> bool {
        !matches!(
            self.milvus_move(),
            pb::MilvusMove::None | pb::MilvusMove::Given
        )
    }

    /// Whether collections of a Milvus are here, or what is left of dropped ones.
    pub fn has_milvus_rows(&self) -> bool {
        let mut all = self.collections.values();
        all.any(|row| belongs_to_root_coord(row))
    }

    /// Objects with unknown ids below this may be in use by a Milvus that has its metadata back.
    pub fn shared_ids_below(&self) -> i64 {
        self.singleton.shared_ids_below
    }

    /// A collection that is not dropped.
    pub fn live_collection(&self, id: CollectionId) -> Option<&Arc<pb::CollectionRow>> {
        self.collections.get(&id).filter(|row| row.dropped_at == 0)
    }

    /// A collection, dropped or not.
    pub fn collection(&self, id: CollectionId) -> Option<&Arc<pb::CollectionRow>> {
        self.collections.get(&id)
    }

    /// A live collection by name.
    pub fn collection_named(&self, name: &str) -> Option<&Arc<pb::CollectionRow>> {
        self.live_collection(*self.names.get(name)?)
    }

    /// The id that the next data node gets.
    pub fn next_node_id(&self) -> i64 {
        self.singleton.next_node_id.max(1)
    }

    /// The live collection that a user means: by its name, or by what Milvus calls it.
    pub fn find_collection(&self, name: &str) -> Option<&Arc<pb::CollectionRow>> {
        let is_called = |row: &&Arc<pb::CollectionRow>| {
            row.milvus.as_ref().is_some_and(|it| it.is_called(name))
        };
        self.collection_named(name)
            .or_else(|| self.collections().find(is_called))
    }

    /// Live collections, by id.
    pub fn collections(&self) -> impl Iterator<Item = &Arc<pb::CollectionRow>> {
        self.collections.values().filter(|row| row.dropped_at == 0)
    }

    /// Dropped collections, and those with a dropped partition.
    pub fn tombstoned_collections(&self) -> impl Iterator<Item = &Arc<pb::CollectionRow>> {
        self.collections
            .values()
            .filter(|row| row.dropped_at != 0 || row.partitions.iter().any(|p| p.dropped_at != 0))
    }

    /// A segment, whatever its state.
    pub fn segment(&self, id: SegmentId) -> Option<&Segment> {
        self.segments.get(id)
    }

    /// All segments behind `after`, by id.
    pub fn segments_after(&self, after: SegmentId) -> impl Iterator<Item = &Segment> {
        self.segments.after(after)
    }

    /// Segments of a collection, by id, dropped ones included.
    pub fn segments_of(&self, collection: CollectionId) -> impl Iterator<Item = &Segment> {
        self.by_collection
            .get(&collection)
            .into_iter()
            .flatten()
            .filter_map(|id| self.segment(*id))
    }

    /// Ids of a collection's segments behind `after`, dropped ones included, for callers that read them in slices.
    pub fn segment_ids_of(
        &self,
        collection: CollectionId,
        after: SegmentId,
    ) -> impl Iterator<Item = SegmentId> {
        let ids = self.by_collection.get(&collection).into_iter();
        ids.flat_map(move |ids| ids.after(after).copied())
    }

    /// Segments of a partition that are stored as Flushed, by channel. Those of level zero are not among them.
    pub fn flushed_of(
        &self,
        collection: CollectionId,
        partition: PartitionId,
    ) -> impl Iterator<Item = &Segment> {
        let first = (collection, partition, Arc::from(""));
        self.flushed
            .range(first..)
            .take_while(move |((own, part, _), _)| (*own, *part) == (collection, partition))
            .flat_map(|(_, ids)| ids)
            .filter_map(|id| self.segment(*id))
    }

    /// Segments of a channel that are not stored as dropped, by id.
    pub fn segments_on(&self, channel: &str) -> impl Iterator<Item = &Segment> {
        self.by_channel
            .get(channel)
            .into_iter()
            .flatten()
            .filter_map(|id| self.segment(*id))
    }

    /// Growing, Sealed and Flushing segments of a channel, by id.
    pub fn unflushed_on(&self, channel: &str) -> impl Iterator<Item = &Segment> {
        self.unflushed
            .get(channel)
            .into_iter()
            .flatten()
            .filter_map(|id| self.segment(*id))
    }

    /// Segments that bulk inserts fill and nobody has sealed, by id.
    pub fn importing(&self) -> impl Iterator<Item = &Segment> {
        self.importing.iter().filter_map(|id| self.segment(*id))
    }

    /// Channels that have Growing, Sealed or Flushing segments.
    pub fn channels_with_unflushed(&self) -> impl Iterator<Item = &Arc<str>> {
        self.unflushed.keys()
    }

    /// The state that readers see: a segment of a dropped collection, partition or channel *is* Dropped from the entry
    /// of the drop on, whatever its own row says.
    pub fn effective_state(&self, segment: &Segment) -> SegmentState {
        if segment.state == SegmentState::Dropped || self.is_entombed(segment) {
            SegmentState::Dropped
        } else {
            segment.state
        }
    }

    fn is_entombed(&self, segment: &Segment) -> bool {
        let Some(collection) = self.collections.get(&segment.collection) else {
            return true;
        };
        collection.dropped_at != 0
            || self.partition_dropped(collection, segment.partition)
            || self
                .channels
                .get(&segment.channel)
                .is_some_and(|channel| channel.is_dropped())
    }

    /// Whether a collection had this partition and dropped it, however long ago.
    pub fn partition_dropped(&self, collection: &pb::CollectionRow, id: PartitionId) -> bool {
        collection.past_partition_ids.contains(&id.0)
            || collection
                .partitions
                .iter()
                .any(|partition| partition.id == id.0 && partition.dropped_at != 0)
    }

    /// When a segment was dropped, by itself or with its collection, partition or channel.
    pub fn dropped_at(&self, segment: &Segment) -> Ts {
        if !segment.dropped_at.is_zero() {
            return segment.dropped_at;
        }
        let collection = self.collections.get(&segment.collection);
        let partition = collection.and_then(|row| {
            row.partitions
                .iter()
                .find(|partition| partition.id == segment.partition.0)
        });
        let channel = self.channels.get(&segment.channel);
        [
            collection.and_then(|row| Ts::unless_zero(row.dropped_at)),
            partition.and_then(|row| Ts::unless_zero(row.dropped_at)),
            channel.and_then(|channel| channel.dropped_at),
        ]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(Ts::ZERO)
    }

    /// A segment that is not dropped.
    pub fn healthy_segment(&self, id: SegmentId) -> Option<&Segment> {
        self.segment(id)
            .filter(|segment| self.effective_state(segment) != SegmentState::Dropped)
    }

    /// A channel, tombstones included.
    pub fn channel(&self, name: &str) -> Option<&Arc<Channel>> {
        self.channels.get(name)
    }

    /// All channels, by name.
    pub fn channels(&self) -> impl Iterator<Item = &Arc<Channel>> {
        self.channels.values()
    }

    /// Names of the next `most` channels behind `after`, or from the first one on. Unannounced channels are included
    /// while they have segments that are not flushed.
    pub fn channel_names_after(&self, after: Option<&str>, most: usize) -> Vec<Arc<str>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let known = self.channels.range::<str, _>((from, Bound::Unbounded));
        let open = self.unflushed.range::<str, _>((from, Bound::Unbounded));
        let known = known.map(|(name, _)| name).take(most);
        let open = open.map(|(name, _)| name).take(most);
        let names: BTreeSet<&Arc<str>> = known.chain(open).collect();
        names.into_iter().take(most).cloned().collect()
    }

    /// Up to where a channel is durable. A checkpoint in the future, which an earlier release accepted, is ignored:
    /// then this is the start of the channel, and later rows are read again. The owner's next report replaces it.
    pub fn checkpoint_of<'a>(&self, channel: &'a Channel) -> Option<&'a pb::Position> {
        self.checkpoint_at(channel, self.now())
    }

    pub(crate) fn checkpoint_at<'a>(
        &self,
        channel: &'a Channel,
        now: Ts,
    ) -> Option<&'a pb::Position> {
        let is_believed = |position: &&pb::Position| {
            // The checkpoint of a dropped channel is `u64::MAX`.
            channel.is_dropped()
                || self.feature_level() < CHECKED_FACTS
                || Ts(position.ts) <= latest(now)
        };
        let told = [&channel.checkpoint, &channel.start].into_iter().flatten();
        told.into_iter().find(is_believed)
    }

    /// The timestamp of [`checkpoint_of`](Self::checkpoint_of); zero = none.
    pub fn checkpoint_ts(&self, channel: &Channel) -> Ts {
        self.checkpoint_of(channel)
            .map_or(Ts::ZERO, |position| Ts(position.ts))
    }

    /// Whether the channel of a segment was announced for its collection.
    pub(crate) fn has_channel(&self, segment: &Segment) -> bool {
        let name = &segment.channel;
        let row = self.collections.get(&segment.collection);
        let is_spread = row.is_some_and(|row| row.channels.iter().any(|own| **own == **name));
        let others = self.channel_names.get(&segment.collection);
        self.channels.contains_key(name)
            && (is_spread || others.is_some_and(|others| others.contains(name)))
    }

    /// Channels of a collection: those its rows are spread over, in that order, then the others.
    pub fn channels_of(&self, collection: CollectionId) -> Vec<&Arc<Channel>> {
        let row = self.collections.get(&collection);
        let spread: Vec<&str> = row
            .into_iter()
            .flat_map(|row| row.channels.iter().map(String::as_str))
            .collect();
        let known: BTreeSet<&str> = spread.iter().copied().collect();
        let all = self.channel_names.get(&collection).into_iter().flatten();
        let others = all.map(|name| &**name).filter(|name| !known.contains(name));
        spread
            .iter()
            .copied()
            .chain(others)
            .filter_map(|name| self.channels.get(name))
            .collect()
    }

    /// Stored rows of every stream on a channel.
    pub fn coverage_of(&self, channel: &str) -> Option<&BTreeMap<Bytes, RangeSet>> {
        self.coverage.get(channel)
    }

    /// A data node.
    pub fn node(&self, id: DataNodeId) -> Option<&Arc<DataNode>> {
        self.nodes.get(&id)
    }

    /// Whether a data node gets channels and jobs: it is registered and not drained.
    pub fn takes_work(&self, id: DataNodeId) -> bool {
        self.node(id)
            .is_some_and(|node| node.drained_at().is_none() || planted("drained-node-gets-work"))
    }

    /// Whether a data node gets channels: it takes work, and is no index node of a Milvus.
    pub fn takes_channels(&self, id: DataNodeId) -> bool {
        self.takes_work(id) && self.node(id).is_some_and(|node| node.takes_channels())
    }

    /// All data nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<DataNode>> {
        self.nodes.values()
    }

    /// Data nodes whose lease has ended and that count as missing, by id (`docs/rules.md` §5.12).
    pub fn missing_nodes(&self) -> impl Iterator<Item = &Arc<DataNode>> {
        self.missing_nodes.values()
    }

    /// An annotation.
    pub fn annotation(&self, key: &str) -> Option<&Arc<pb::Annotation>> {
        self.annotations.get(key)
    }

    /// Annotations with a prefix, behind `after`, by key.
    pub fn annotations<'a>(
        &'a self,
        prefix: &'a str,
        after: &str,
    ) -> impl Iterator<Item = &'a Arc<pb::Annotation>> {
        let from = if after >= prefix {
            Bound::Excluded(after.to_owned())
        } else {
            Bound::Included(prefix.to_owned())
        };
        self.annotations
            .range((from, Bound::Unbounded))
            .map(|(_, row)| row)
            .take_while(move |row| row.key.starts_with(prefix))
    }

    /// The stored answer to a request token.
    pub fn token(&self, token: &[u8]) -> Option<&pb::TokenRow> {
        self.tokens.get(token)
    }

    /// The data node that got a bulk insert of a Milvus, by the id of its task. That is a request token, too: those of
    /// clients are longer.
    pub fn importer_of(&self, task: i64) -> Option<DataNodeId> {
        let reply = self.token(&task.to_be_bytes())?.reply.as_ref()?;
        Some(DataNodeId(reply.id))
    }

    /// Whether any request token has expired.
    pub fn has_expired_tokens(&self, now: Ts) -> bool {
        self.token_expiry.first().is_some_and(|(at, _)| *at < now.0)
    }

    /// An access token, expired or not.
    pub fn access_token(&self, id: i64) -> Option<&Arc<pb::AccessTokenRow>> {
        self.access_tokens.get(&id)
    }

    /// Access tokens by id, expired ones included.
    pub fn access_tokens(&self) -> impl Iterator<Item = &Arc<pb::AccessTokenRow>> {
        self.access_tokens.values()
    }

    /// The revoked certificates, in the order of their revocation.
    pub fn revoked_certificates(&self) -> &[pb::RevokedCertificate] {
        &self.revoked.certificates
    }

    /// The number of the next audit record.
    pub fn next_action(&self) -> u64 {
        self.singleton.actions
    }

    /// The numbers of the records that the audit trail holds, in ascending order.
    pub fn actions(&self) -> Vec<u64> {
        self.actions[0].union(&self.actions[1]).copied().collect()
    }

    /// How many rows of each kind memory holds.
    pub fn counts(&self) -> Counts {
        Counts {
            collections: self.names.len(),
            segments: self.segments.len(),
            channels: self.channels.len(),
            nodes: self.nodes.len(),
            index_nodes: self.nodes().filter(|node| !node.takes_channels()).count(),
            annotations: self.annotations.len(),
        }
    }
}

/// Numbers of rows in memory, by kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// Live collections.
    pub collections: usize,
    /// Segments, dropped ones included.
    pub segments: usize,
    /// Channels, tombstones included.
    pub channels: usize,
    /// Data nodes and index nodes.
    pub nodes: usize,
    /// The index nodes among them.
    pub index_nodes: usize,
    /// Annotations.
    pub annotations: usize,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Delta, StateChange};

    #[test]
    fn names_of_channels_come_in_parts_and_in_order() {
        let mut state = State::new();
        let channel = |name: &str| StateChange::Channel(Channel::new(name.into(), CollectionId(0)));
        // No collection has announced this segment's channel.
        let open = Segment::new(
            SegmentId(1),
            CollectionId(1),
            PartitionId(1),
            Arc::from("b"),
            Ts::ZERO,
        );
        state.merge(&Delta {
            changes: vec![channel("c"), channel("a"), StateChange::Segment(open)],
            events: vec![],
        });
        let names = |after, most| state.channel_names_after(after, most);
        assert_eq!(names(None, 2), ["a", "b"].map(Arc::<str>::from));
        assert_eq!(names(Some("b"), 2), ["c"].map(Arc::<str>::from));
        assert!(names(Some("c"), 2).is_empty());
    }
}
