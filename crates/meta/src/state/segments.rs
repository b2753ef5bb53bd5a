//! Segments and the indexes over them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{IdMap, IdSet, State};
use crate::id::{CollectionId, PartitionId, SegmentId};
use crate::model::{IndexBuild, Level, Segment, SegmentState};
use crate::pb;

/// The fields that decide to which sets a segment belongs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    collection: CollectionId,
    partition: PartitionId,
    channel: Arc<str>,
    state: SegmentState,
    level: Level,
    condemned: bool,
}

impl Group {
    pub(super) fn of(segment: &Segment) -> Self {
        Self {
            collection: segment.collection,
            partition: segment.partition,
            channel: segment.channel.clone(),
            state: segment.state,
            level: segment.level,
            condemned: !segment.condemned_at.is_zero(),
        }
    }
}

impl State {
    pub(super) fn put_segment(&mut self, mut segment: Segment) {
        segment.channel = self.intern(&segment.channel);
        let id = segment.id;
        let old = self.segments.get(id);
        if let Some(old) = old {
            self.segment_sums.remove(old);
        }
        self.segment_sums.add(&segment);
        let (before, group) = (old.map(Group::of), Group::of(&segment));
        if self.lacks_index(&segment) {
            self.unindexed.insert(id);
        } else if before.is_some() {
            self.unindexed.remove(&id);
        }
        // Most changes leave a segment in its sets.
        if before.as_ref() != Some(&group) {
            if let Some(before) = before {
                self.list(before, &[id], false);
            }
            self.list(group, &[id], true);
        }
        self.segments.insert(segment);
    }

    /// Puts all segments into an empty state. `groups` has the members of each set.
    pub(super) fn put_all_segments(
        &mut self,
        segments: IdMap<Segment>,
        groups: BTreeMap<Group, Vec<SegmentId>>,
    ) {
        for (group, ids) in groups {
            self.list(group, &ids, true);
        }
        for segment in &segments {
            self.segment_sums.add(segment);
        }
        let unindexed = segments.iter().filter(|segment| self.lacks_index(segment));
        self.unindexed = unindexed.map(|segment| segment.id).collect();
        self.segments = segments;
    }

    pub(super) fn forget_segment(&mut self, id: SegmentId) {
        if let Some(old) = self.segments.remove(id) {
            self.list(Group::of(&old), &[id], false);
            self.segment_sums.remove(&old);
        }
        self.unindexed.remove(&id);
    }

    /// Adds or drops an index, and updates which segments of its collection lack one.
    pub(super) fn put_index(&mut self, row: Arc<pb::IndexRow>) {
        let collection = row.index.as_ref().map(|index| index.collection_id);
        self.indexes.put(row);
        let ids = collection.and_then(|id| self.by_collection.get(&CollectionId(id)));
        for id in &ids.cloned().unwrap_or_default() {
            self.list_unindexed(*id);
        }
    }

    pub(super) fn put_build(&mut self, build: Arc<IndexBuild>) {
        let segment = build.segment;
        self.indexes.put_build(build);
        self.list_unindexed(segment);
    }

    pub(super) fn forget_build(&mut self, id: i64) {
        let segment = self.build(id).map(|build| build.segment);
        self.indexes.forget_build(id);
        if let Some(segment) = segment {
            self.list_unindexed(segment);
        }
    }

    fn list_unindexed(&mut self, id: SegmentId) {
        let segment = self.segment(id);
        if segment.is_some_and(|segment| self.lacks_index(segment)) {
            self.unindexed.insert(id);
        } else {
            self.unindexed.remove(&id);
        }
    }

    fn lacks_index(&self, segment: &Segment) -> bool {
        segment.state == SegmentState::Flushed
            && segment.level != Level::L0
            && self.unbuilt(segment).next().is_some()
    }

    /// Live indexes of a segment's collection that have no build for it.
    pub(crate) fn unbuilt(&self, segment: &Segment) -> impl Iterator<Item = i64> {
        self.indexes_of(segment.collection)
            .filter_map(|row| row.index.as_ref())
            .map(|index| index.index_id)
            .filter(|index_id| self.build_of(segment.id, *index_id).is_none())
    }

    /// Adds segments of a group to their sets, or removes them.
    fn list(&mut self, group: Group, ids: &[SegmentId], member: bool) {
        use SegmentState::*;
        set_members(&mut self.by_collection, group.collection, ids, member);
        let listed = match group.state {
            Dropped if group.condemned => Some(&mut self.condemned),
            Dropped => Some(&mut self.dropped),
            Importing => Some(&mut self.importing),
            _ => None,
        };
        match listed {
            Some(set) if member => insert(set, ids),
            Some(set) => remove(set, ids),
            None => {}
        }
        if group.state == Dropped {
            return;
        }
        let channel = group.channel;
        set_members(&mut self.by_channel, channel.clone(), ids, member);
        if matches!(group.state, Growing | Sealed | Flushing) {
            set_members(&mut self.unflushed, channel.clone(), ids, member);
        }
        if group.level == Level::L0 {
            set_members(&mut self.level0, channel, ids, member);
        } else if group.state == Flushed {
            let key = (group.collection, group.partition, channel);
            set_members(&mut self.flushed, key, ids, member);
        }
    }
}

/// Adds `ids` to the set of `key`, or removes them. Empty sets are removed.
fn set_members<K: Ord>(sets: &mut BTreeMap<K, IdSet>, key: K, ids: &[SegmentId], member: bool) {
    if member {
        let set = sets.entry(key).or_default();
        ids.iter().for_each(|id| set.insert(*id));
    } else if let Some(set) = sets.get_mut(&key) {
        for id in ids {
            set.remove(*id);
        }
        if set.is_empty() {
            sets.remove(&key);
        }
    }
}

fn insert(set: &mut BTreeSet<SegmentId>, ids: &[SegmentId]) {
    match ids {
        [id] => {
            set.insert(*id);
        }
        // Appending a whole set takes a fraction of the time of many inserts.
        many => set.append(&mut many.iter().copied().collect()),
    }
}

fn remove(set: &mut BTreeSet<SegmentId>, ids: &[SegmentId]) {
    for id in ids {
        set.remove(id);
    }
}
