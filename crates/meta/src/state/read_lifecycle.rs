//! Queries about compaction, indexes, lineage and garbage collection.

use std::ops::Bound;
use std::sync::Arc;

use super::State;
use crate::id::{CollectionId, PartitionId, SegmentId};
use crate::model::{Analysis, Compaction, IndexBuild, Segment, SegmentState, index};
use crate::pb::{self, CompactionState};
use crate::time::Ts;

impl State {
    /// A compaction task, live or ended.
    pub fn compaction(&self, plan_id: i64) -> Option<&Arc<Compaction>> {
        self.compactions.rows.get(&plan_id)
    }

    /// Compaction tasks by plan id, ended ones too.
    pub fn compactions(&self) -> impl Iterator<Item = &Arc<Compaction>> {
        self.compactions.rows.values()
    }

    /// Pending and executing compaction tasks, by plan id.
    pub fn live_compactions(&self) -> impl Iterator<Item = &Arc<Compaction>> {
        self.compactions
            .live
            .iter()
            .filter_map(|id| self.compactions.rows.get(id))
    }

    /// Tasks of a collection, partition and channel that have failed since the last completed one, the latest first.
    pub fn failed_compactions(
        &self,
        collection: CollectionId,
        partition: PartitionId,
        channel: &str,
    ) -> impl Iterator<Item = &Arc<Compaction>> {
        let group = (collection, partition, channel.to_owned());
        let ended = self.compactions.ended.get(&group).into_iter().flatten();
        ended
            .rev()
            .filter_map(|id| self.compactions.rows.get(id))
            .take_while(|row| row.state() != CompactionState::Completed)
            .filter(|row| row.state() == CompactionState::Failed)
    }

    /// The task that made a segment, until it is forgotten.
    pub(crate) fn made_by(&self, segment: &Segment) -> Option<&Arc<Compaction>> {
        let group = (
            segment.collection,
            segment.partition,
            segment.channel.to_string(),
        );
        let ended = self.compactions.ended.get(&group)?;
        let mut tasks = ended
            .iter()
            .rev()
            .filter_map(|id| self.compactions.rows.get(id));
        tasks.find(|task| task.outputs().contains(&segment.id))
    }

    /// The live task that holds a segment: as an input, or as a target of its deletes.
    pub fn compaction_holding(&self, segment: SegmentId) -> Option<i64> {
        self.compactions.held.get(&segment).copied()
    }

    /// The search for the centroids of a clustering. `None`: it needs none.
    pub fn analysis(&self, plan_id: i64) -> Option<&Arc<Analysis>> {
        self.compactions.analyses.get(&plan_id)
    }

    /// Searches for centroids, by plan id, until their clusterings are forgotten.
    pub fn analyses(&self) -> impl Iterator<Item = &Arc<Analysis>> {
        self.compactions.analyses.values()
    }

    /// Searches for centroids that wait or run, by plan id. Those whose clustering has ended are left out.
    pub fn open_analyses(&self) -> impl Iterator<Item = &Arc<Analysis>> {
        let analyses = self.compactions.analyses.values();
        analyses.filter(|row| row.stage.is_open() && self.compactions.live.contains(&row.plan_id))
    }

    /// Whether a task has its centroids or needs none. Until then no data node gets it.
    pub fn is_analyzed(&self, plan_id: i64) -> bool {
        let analysis = self.analysis(plan_id);
        analysis.is_none_or(|analysis| analysis.stage.is_finished())
    }

    /// An index, dropped or not.
    pub fn index(&self, id: i64) -> Option<&Arc<pb::IndexRow>> {
        self.indexes.rows.get(&id)
    }

    /// Live indexes of a collection, by id.
    pub fn indexes_of(&self, collection: CollectionId) -> impl Iterator<Item = &Arc<pb::IndexRow>> {
        self.indexes
            .by_collection
            .get(&collection)
            .into_iter()
            .flatten()
            .filter_map(|id| self.indexes.rows.get(id))
            .filter(|row| index::is_live(row))
    }

    /// Indexes that were dropped, or whose collection was, by id.
    pub fn dropped_indexes(&self) -> impl Iterator<Item = &Arc<pb::IndexRow>> {
        self.indexes
            .rows
            .values()
            .filter(|row| !self.index_is_live(row))
    }

    /// Whether an index and its collection are live.
    pub(crate) fn index_is_live(&self, row: &pb::IndexRow) -> bool {
        index::is_live(row)
            && row.index.as_ref().is_some_and(|index| {
                self.live_collection(CollectionId(index.collection_id))
                    .is_some()
            })
    }

    /// The index build with this id.
    pub fn build(&self, build_id: i64) -> Option<&Arc<IndexBuild>> {
        self.indexes.builds.get(&build_id)
    }

    /// The build of one index for one segment.
    pub fn build_of(&self, segment: SegmentId, index_id: i64) -> Option<&Arc<IndexBuild>> {
        self.build(*self.indexes.by_segment.get(&(segment, index_id))?)
    }

    /// Builds of a segment, by index id, those of dropped indexes too.
    pub fn builds_of(&self, segment: SegmentId) -> impl Iterator<Item = &Arc<IndexBuild>> {
        self.indexes
            .by_segment
            .range((segment, i64::MIN)..=(segment, i64::MAX))
            .filter_map(|(_, id)| self.build(*id))
    }

    /// Builds that wait or run, by id, except those whose segment or index was dropped.
    pub fn open_builds(&self) -> impl Iterator<Item = &Arc<IndexBuild>> {
        self.indexes
            .open
            .iter()
            .filter_map(|id| self.build(*id))
            .filter(|row| {
                self.healthy_segment(row.segment).is_some()
                    && self
                        .index(row.index_id)
                        .is_some_and(|index| self.index_is_live(index))
            })
    }

    /// All builds, by id.
    pub fn builds(&self) -> impl Iterator<Item = &Arc<IndexBuild>> {
        self.indexes.builds.values()
    }

    /// Whether a segment is Flushed and every live index of its collection is finished for it; there must be at least
    /// one. This is the derived state *Indexed* (`docs/rules.md` §1.5).
    pub fn is_indexed(&self, segment: &Segment) -> bool {
        self.effective_state(segment) == SegmentState::Flushed
            && self.indexes_of(segment.collection).next().is_some()
            && self.has_indexes(segment, |_| true)
    }

    /// Whether readers may use a segment instead of its parents: it is Flushed, and every live vector index of the
    /// collection is finished for it; there need not be one (Milvus #53064).
    pub fn is_ready(&self, segment: &Segment) -> bool {
        self.effective_state(segment) == SegmentState::Flushed && self.has_vector_indexes(segment)
    }

    /// [`Self::is_ready`] whatever the segment's state.
    pub(crate) fn has_vector_indexes(&self, segment: &Segment) -> bool {
        self.has_indexes(segment, index::is_vector)
    }

    /// Whether the collection has a vector index, and the segment's is built.
    pub(crate) fn has_built_vector_index(&self, segment: &Segment) -> bool {
        let mut indexes = self
            .indexes_of(segment.collection)
            .filter_map(|row| row.index.as_ref());
        indexes.any(index::is_vector) && self.has_vector_indexes(segment)
    }

    fn has_indexes(&self, segment: &Segment, wanted: impl Fn(&pb::CreateIndex) -> bool) -> bool {
        self.indexes_of(segment.collection)
            .filter_map(|row| row.index.as_ref())
            .filter(|index| wanted(index))
            .all(|index| {
                self.build_of(segment.id, index.index_id)
                    .is_some_and(|build| build.stage.is_finished())
            })
    }

    /// The segments from which this one was made; empty when one of them is forgotten.
    pub fn parents_of(&self, segment: SegmentId) -> &[SegmentId] {
        self.lineage
            .parents
            .get(&segment)
            .map_or(&[], Vec::as_slice)
    }

    /// The segments of a collection that were made by compactions and whose parents are known.
    pub(crate) fn compacted_of(&self, collection: CollectionId) -> Vec<SegmentId> {
        let parents = &self.lineage.parents;
        let Some(own) = self.by_collection.get(&collection) else {
            return Vec::new();
        };
        // Walk the shorter list: a collection may be small among many, or have few compacted segments.
        if own.len() < parents.len() {
            let compacted = own.into_iter().filter(|id| parents.contains_key(*id));
            return compacted.copied().collect();
        }
        let compacted = parents.keys().filter(|id| own.contains(**id));
        compacted.copied().collect()
    }

    /// The segments made of this one, by id.
    pub fn children_of(&self, segment: SegmentId) -> &[SegmentId] {
        self.lineage
            .children
            .get(&segment)
            .map_or(&[], Vec::as_slice)
    }

    /// A delete log whose object lies in the folder of another segment than those that hold it.
    pub fn carried(&self, log_id: i64) -> Option<&pb::CarriedRow> {
        self.lineage.carried.get(&log_id)
    }

    /// All such deltalogs.
    pub fn carried_rows(&self) -> impl Iterator<Item = &pb::CarriedRow> {
        self.lineage.carried.values()
    }

    /// The latest end of all pauses of garbage collection that apply to a collection at `now`.
    pub fn gc_pause(&self, collection: CollectionId, now: Ts) -> Option<Ts> {
        self.gc_pauses
            .values()
            .filter(|row| row.collection_id == 0 || row.collection_id == collection.0)
            .filter(|row| !self.is_pause_over(row, now))
            .map(|row| Ts(row.until))
            .max()
    }

    /// Whether a pause of garbage collection has ended by `now`.
    pub fn is_pause_over(&self, row: &pb::GcPauseRow, now: Ts) -> bool {
        self.has_elapsed((Ts(row.since), Ts(row.until)), now)
    }

    /// Pauses of garbage collection, by collection and ticket, some of which may be over.
    pub fn gc_pauses(&self) -> impl Iterator<Item = &pb::GcPauseRow> {
        self.gc_pauses.values()
    }

    /// Whether garbage collection as a whole has a pause with this ticket, ended or not.
    pub fn has_gc_pause(&self, ticket: &str) -> bool {
        self.gc_pauses.contains_key(&(0, ticket.to_owned()))
    }

    /// Condemned segments, by id: their objects are being deleted.
    pub fn condemned(&self) -> impl Iterator<Item = &Segment> {
        self.condemned.iter().filter_map(|id| self.segment(*id))
    }

    /// Segments stored as Dropped and not condemned, by id. One that only a tombstone marks as dropped is included when
    /// its row is rewritten.
    pub fn dropped_segments(&self) -> impl Iterator<Item = &Segment> {
        self.dropped.iter().filter_map(|id| self.segment(*id))
    }

    /// The same, from the first id above `after`.
    pub fn dropped_segments_after(&self, after: SegmentId) -> impl Iterator<Item = &Segment> {
        let ids = self
            .dropped
            .range((Bound::Excluded(after), Bound::Unbounded));
        ids.filter_map(|id| self.segment(*id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::DataNodeId;
    use crate::model::{CompactionStage, Holder};
    use crate::state::{Delta, StateChange};

    // Rule 7.21
    #[test]
    fn failures_count_since_the_last_completed_task_of_a_group() {
        let ended = |plan_id: i64, channel: &str, state: CompactionState| {
            let holder = Holder {
                node: DataNodeId(1),
                since: Ts(1),
            };
            let ended_at = Ts(2);
            let stage = match state {
                CompactionState::Completed => CompactionStage::Completed {
                    holder,
                    ended_at,
                    outputs: vec![],
                },
                _ => CompactionStage::Failed {
                    holder: Some(holder),
                    ended_at,
                    reason: String::new(),
                },
            };
            let plan = pb::StartCompaction {
                plan_id,
                collection_id: 1,
                partition_id: 2,
                channel: channel.into(),
                ..Default::default()
            };
            StateChange::Compaction(Arc::new(Compaction {
                stage,
                ..Compaction::new(plan, Ts(1))
            }))
        };
        let mut state = State::new();
        state.merge(&Delta {
            changes: vec![
                ended(1, "c", CompactionState::Failed),
                ended(2, "c", CompactionState::Completed),
                ended(3, "c", CompactionState::Failed),
                ended(4, "other", CompactionState::Completed),
                ended(5, "c", CompactionState::Failed),
            ],
            events: vec![],
        });
        let failed = |state: &State| -> Vec<i64> {
            let rows = state.failed_compactions(CollectionId(1), PartitionId(2), "c");
            rows.map(|task| task.id()).collect()
        };
        assert_eq!(failed(&state), [5, 3]);
        state.merge(&Delta {
            changes: vec![StateChange::ForgetCompaction(5)],
            events: vec![],
        });
        assert_eq!(failed(&state), [3]);
    }
}
