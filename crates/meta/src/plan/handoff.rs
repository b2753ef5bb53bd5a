//! Computes a command's handoffs (`docs/rules.md` §6): the segments that readers must load, reload and release.
//!
//! Invariant: after applying each command's handoffs, a reader holds the segments that [`recovery::recovery_view`]
//! lists as flushed or L0. So a single handoff replaces all inputs of a compaction with its outputs. The test
//! `any_log_keeps_the_invariants` compares the two.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::recovery::{self, closure};
use crate::feature::INDEXED_INPUTS;
use crate::id::{CollectionId, PartitionId, SegmentId};
use crate::model::{IndexBuild, Level, Segment, index};
use crate::pb;
use crate::state::{Delta, State, StateChange};

/// A segment that readers load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadableSegment {
    /// Its id.
    pub id: SegmentId,
    /// Its partition; -1: its deletes hold for all.
    pub partition: PartitionId,
    /// Its channel.
    pub channel: Arc<str>,
    /// Its level; 0 has deletes only.
    pub level: Level,
    /// Its rows.
    pub rows: i64,
}

impl LoadableSegment {
    fn of(segment: &Segment) -> Self {
        Self {
            id: segment.id,
            partition: segment.partition,
            channel: segment.channel.clone(),
            level: segment.level,
            rows: segment.rows,
        }
    }
}

/// What is dropped as a whole. Its segments are not listed one by one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DroppedScope {
    /// The collection.
    Collection,
    /// A partition of it.
    Partition(PartitionId),
    /// A channel of it.
    Channel(String),
}

/// What changes for readers of a collection in one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handoff {
    /// The collection.
    pub collection: CollectionId,
    /// Segments to load, by id.
    pub load: Vec<LoadableSegment>,
    /// Loaded segments that have got more deletes, by id.
    pub reload: Vec<SegmentId>,
    /// Segments to release, by id.
    pub release: Vec<SegmentId>,
    /// What is dropped with all its segments.
    pub dropped: Vec<DroppedScope>,
}

impl Handoff {
    fn new(collection: CollectionId) -> Self {
        Self {
            collection,
            load: Vec::new(),
            reload: Vec::new(),
            release: Vec::new(),
            dropped: Vec::new(),
        }
    }

    /// How many segments it names.
    pub fn segments(&self) -> usize {
        self.load.len() + self.reload.len() + self.release.len()
    }

    fn covers(&self, segment: &LoadableSegment) -> bool {
        self.dropped.iter().any(|dropped| match dropped {
            DroppedScope::Collection => true,
            DroppedScope::Partition(id) => segment.partition == *id,
            DroppedScope::Channel(name) => *segment.channel == **name,
        })
    }
}

/// The state, as far as a command is about to change it for readers.
#[derive(Debug)]
pub struct Before {
    /// Segments that the command may change for readers, with all their relatives by compaction.
    touched: BTreeSet<SegmentId>,
    /// Those that get delete logs.
    filed: BTreeSet<SegmentId>,
    /// Those of the touched segments that readers have loaded.
    loaded: BTreeMap<SegmentId, (CollectionId, LoadableSegment)>,
    dropped: Vec<(CollectionId, DroppedScope)>,
}

impl Before {
    /// Reads the state before `delta` is merged. `None`: nothing changes for readers.
    pub fn of(state: &State, delta: &Delta) -> Option<Self> {
        let mut before = Self {
            touched: BTreeSet::new(),
            filed: BTreeSet::new(),
            loaded: BTreeMap::new(),
            dropped: Vec::new(),
        };
        for change in &delta.changes {
            before.note(state, change);
        }
        if before.touched.is_empty() && before.dropped.is_empty() {
            return None;
        }
        before.touched = family(state, before.touched);
        before.loaded = loaded(state, &before.touched);
        Some(before)
    }

    fn note(&mut self, state: &State, change: &StateChange) {
        match change {
            StateChange::Segment(after) => {
                let before = state.segment(after.id).map_or(NEW, standing);
                if before != standing(after) {
                    self.touched.insert(after.id);
                }
            }
            StateChange::Files { segment, files, .. } => {
                let before = state.segment(*segment);
                let is_loaded = before.is_none_or(|before| before.state.is_flush_state());
                if is_loaded && files.iter().any(|file| file.kind() == pb::LogKind::Delta) {
                    self.touched.insert(*segment);
                    self.filed.insert(*segment);
                }
            }
            StateChange::ForgetSegment(id) | StateChange::ForgetLineage(id) => {
                self.touched.insert(*id);
            }
            StateChange::Lineage { child, parents } => {
                self.touched.insert(*child);
                self.touched.extend(parents);
            }
            StateChange::Singleton(row)
                if state.feature_level() < INDEXED_INPUTS
                    && row.feature_level >= INDEXED_INPUTS =>
            {
                self.touched.extend(state.lineage.parents.keys());
            }
            StateChange::Build(row) => self.note_build(state, row),
            StateChange::ForgetBuild(id) => {
                if let Some(row) = state.build(*id) {
                    self.note_build(state, row);
                }
            }
            StateChange::Index(row) => {
                let definition = row.index.as_ref().filter(|index| index::is_vector(index));
                if let Some(definition) = definition {
                    let collection = CollectionId(definition.collection_id);
                    self.touched.extend(state.compacted_of(collection));
                }
            }
            StateChange::Collection(row) => self.note_collection(state, row),
            StateChange::Channel(channel) => match state.channel(&channel.name) {
                // Readers get nothing of a channel that nobody has announced.
                None => {
                    let segments = state.segments_on(&channel.name);
                    self.touched.extend(segments.map(|segment| segment.id));
                }
                Some(before) if !before.is_dropped() && channel.is_dropped() => {
                    let dropped = DroppedScope::Channel(channel.name.to_string());
                    self.dropped.push((channel.collection, dropped));
                }
                Some(_) => {}
            },
            _ => {}
        }
    }

    /// Only finished builds of a compaction's inputs and outputs matter. This keeps the work small:
    /// outputs of a clustering have hundreds of relatives, and each build goes through several states.
    fn note_build(&mut self, state: &State, build: &IndexBuild) {
        let segment = build.segment;
        let before = state.build(build.id);
        let is_finished =
            build.stage.is_finished() || before.is_some_and(|build| build.stage.is_finished());
        let is_alone =
            state.parents_of(segment).is_empty() && state.children_of(segment).is_empty();
        if is_finished && !is_alone {
            self.touched.insert(segment);
        }
    }

    fn note_collection(&mut self, state: &State, row: &pb::CollectionRow) {
        let id = CollectionId(row.id);
        let Some(before) = state.collection(id) else {
            return;
        };
        match (before.dropped_at != 0, row.dropped_at != 0) {
            (false, false) => {}
            (false, true) => {
                self.dropped.push((id, DroppedScope::Collection));
                return;
            }
            (true, false) => {
                // It is restored.
                let all = state.segment_ids_of(id, SegmentId(i64::MIN));
                self.touched.extend(all);
                return;
            }
            (true, true) => return,
        }
        // Searching each partition among all is slow, and mostly something else has changed.
        if row.partitions == before.partitions {
            return;
        }
        let live = before.partitions.iter().filter(|part| part.dropped_at == 0);
        for partition in live {
            let partition = PartitionId(partition.id);
            if state.partition_dropped(row, partition) {
                self.dropped.push((id, DroppedScope::Partition(partition)));
            }
        }
        let after = row.partitions.iter().filter(|part| part.dropped_at == 0);
        let after: BTreeSet<i64> = after.map(|part| part.id).collect();
        let dropped = before.partitions.iter().filter(|part| part.dropped_at != 0);
        let restored = dropped.map(|part| part.id).filter(|id| after.contains(id));
        let restored: BTreeSet<i64> = restored.collect();
        if !restored.is_empty() {
            let all = state.segments_of(id);
            let theirs = all.filter(|segment| restored.contains(&segment.partition.0));
            self.touched.extend(theirs.map(|segment| segment.id));
        }
    }

    /// The handoffs by collection, once the delta is merged into `state`.
    pub fn handoffs(self, state: &State) -> Vec<Handoff> {
        let after = loaded(state, &family(state, self.touched));
        let mut handoffs: BTreeMap<CollectionId, Handoff> = BTreeMap::new();
        for (collection, dropped) in self.dropped {
            let handoff = entry(&mut handoffs, collection);
            if dropped == DroppedScope::Collection {
                handoff.dropped.clear();
            }
            if !handoff.dropped.contains(&DroppedScope::Collection) {
                handoff.dropped.push(dropped);
            }
        }
        // Readers of an input need the deltalogs of everything made from it.
        let outdated = closure(self.filed, |id| state.parents_of(id));
        for (id, (collection, segment)) in &self.loaded {
            let handoff = entry(&mut handoffs, *collection);
            if !after.contains_key(id) {
                if !handoff.covers(segment) {
                    handoff.release.push(*id);
                }
            } else if outdated.contains(id) {
                handoff.reload.push(*id);
            }
        }
        for (id, (collection, segment)) in after {
            if !self.loaded.contains_key(&id) {
                entry(&mut handoffs, collection).load.push(segment);
            }
        }
        let says_something =
            |handoff: &Handoff| handoff.segments() > 0 || !handoff.dropped.is_empty();
        handoffs.into_values().filter(says_something).collect()
    }
}

fn entry(handoffs: &mut BTreeMap<CollectionId, Handoff>, collection: CollectionId) -> &mut Handoff {
    let handoff = handoffs.entry(collection);
    handoff.or_insert_with(|| Handoff::new(collection))
}

/// The [`standing`] of an unknown segment.
const NEW: (bool, bool, bool) = (false, false, true);

/// The parts of a segment's row that decide whether readers load it.
fn standing(segment: &Segment) -> (bool, bool, bool) {
    let is_stored = segment.state.is_flush_state() && recovery::is_shown(segment);
    (is_stored, segment.compacted, segment.condemned_at.is_zero())
}

/// These segments and all their relatives by compaction.
fn family(state: &State, touched: BTreeSet<SegmentId>) -> BTreeSet<SegmentId> {
    closure(touched, |id| {
        state.parents_of(id).iter().chain(state.children_of(id))
    })
}

/// The segments of a family that readers load.
fn loaded(
    state: &State,
    family: &BTreeSet<SegmentId>,
) -> BTreeMap<SegmentId, (CollectionId, LoadableSegment)> {
    let ids = recovery::loaded_segments(state, family);
    ids.into_iter()
        .filter_map(|id| state.segment(id))
        .map(|segment| {
            (
                segment.id,
                (segment.collection, LoadableSegment::of(segment)),
            )
        })
        .collect()
}

/// Of the next `most` segments of a collection behind `after`, those that readers load, and the last id examined.
/// `None`: there are no more.
pub fn loadable_segments(
    state: &State,
    collection: CollectionId,
    after: SegmentId,
    most: usize,
) -> Option<(Vec<LoadableSegment>, SegmentId)> {
    let ids = state.segment_ids_of(collection, after).take(most);
    let ids: BTreeSet<SegmentId> = ids.collect();
    let last = *ids.last()?;
    let loaded = loaded(state, &family(state, ids.clone()));
    let wanted = loaded.into_iter().filter(|(id, _)| ids.contains(id));
    Some((wanted.map(|(_, (_, segment))| segment).collect(), last))
}
