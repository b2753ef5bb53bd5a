//! The segments of a collection that a reader must load, for `GetRecoveryInfoV2` (`docs/rules.md` §6).

use std::collections::{BTreeMap, BTreeSet};

use quorate_planted::planted;

use crate::feature::INDEXED_INPUTS;
use crate::id::{CollectionId, PartitionId, SegmentId};
use crate::model::{Level, Segment, SegmentState};
use crate::state::State;

/// One channel of the view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChannelView {
    /// Channel name.
    pub channel: String,
    /// Flushed segments, by id.
    pub flushed: Vec<SegmentId>,
    /// Segments with rows that are not flushed, by id.
    pub unflushed: Vec<SegmentId>,
    /// Level-zero segments (deletes), by id.
    pub level_zero: Vec<SegmentId>,
    /// Dropped segments, by id.
    pub dropped: Vec<SegmentId>,
}

/// The segments of a collection for a query coordinator, by channel in shard order. `partitions`
/// empty = all; deletes for any partition (-1) always pass.
///
/// Readers get either the outputs of a compaction or its inputs: the outputs once all of them are ready (see
/// [`State::is_ready`]), else the inputs, which are then listed as flushed though they are dropped. An input that is
/// condemned or forgotten is never listed again, nor are inputs that all lack the index too.
pub fn recovery_view(
    state: &State,
    collection: CollectionId,
    partitions: &[PartitionId],
) -> Vec<ChannelView> {
    let mut views: Vec<ChannelView> = state
        .channels_of(collection)
        .into_iter()
        .map(|channel| ChannelView {
            channel: channel.name.to_string(),
            ..Default::default()
        })
        .collect();
    let at: BTreeMap<String, usize> = views
        .iter()
        .enumerate()
        .map(|(at, view)| (view.channel.clone(), at))
        .collect();
    let partitions: BTreeSet<PartitionId> = partitions.iter().copied().collect();
    let mut flushed = BTreeSet::new();
    let mut dropped = BTreeSet::new();
    for segment in state.segments_of(collection) {
        let wanted = partitions.is_empty()
            || segment.partition.0 < 0
            || partitions.contains(&segment.partition);
        if !wanted || !is_shown(segment) {
            continue;
        }
        let Some(&at) = at.get(&*segment.channel) else {
            continue;
        };
        match state.effective_state(segment) {
            SegmentState::Dropped => {
                dropped.insert(segment.id);
            }
            state if !state.is_flush_state() => views[at].unflushed.push(segment.id),
            _ if segment.level == Level::L0 => views[at].level_zero.push(segment.id),
            _ => {
                flushed.insert(segment.id);
            }
        }
    }
    walk_back(state, &mut flushed);
    for id in dropped.difference(&flushed) {
        place(state, &at, *id, |at| views[at].dropped.push(*id));
    }
    for id in &flushed {
        place(state, &at, *id, |at| views[at].flushed.push(*id));
    }
    views
}

/// Which of these segments [`recovery_view`] gives as flushed or level zero. All their relatives by compaction must be
/// among them.
pub(super) fn loaded_segments(state: &State, family: &BTreeSet<SegmentId>) -> BTreeSet<SegmentId> {
    let mut flushed = BTreeSet::new();
    let mut level_zero = BTreeSet::new();
    for segment in family.iter().filter_map(|id| state.segment(*id)) {
        let is_stored = state.effective_state(segment).is_flush_state();
        if !is_stored || !is_shown(segment) || !state.has_channel(segment) {
            continue;
        }
        if segment.level == Level::L0 {
            level_zero.insert(segment.id);
        } else {
            flushed.insert(segment.id);
        }
    }
    walk_back(state, &mut flushed);
    flushed.append(&mut level_zero);
    flushed
}

fn place(state: &State, at: &BTreeMap<String, usize>, id: SegmentId, put: impl FnOnce(usize)) {
    let channel = state.segment(id).map(|segment| &*segment.channel);
    if let Some(&at) = channel.and_then(|name| at.get(name)) {
        put(at);
    }
}

/// Replaces children by their parents until every child that is left is ready, or cannot be undone.
fn walk_back(state: &State, selected: &mut BTreeSet<SegmentId>) {
    let mut open: Vec<SegmentId> = selected
        .iter()
        .copied()
        .filter(|id| !state.parents_of(*id).is_empty())
        .collect();
    // Parents of segments that cannot be undone.
    let mut stuck: BTreeSet<&[SegmentId]> = BTreeSet::new();
    let mut seen = BTreeSet::new();
    while let Some(id) = open.pop() {
        let Some(segment) = state.segment(id).filter(|_| selected.contains(&id)) else {
            continue;
        };
        if state.has_vector_indexes(segment) {
            continue;
        }
        // Siblings have the same parents, and so the same answer until a child is undone.
        let parents = state.parents_of(id);
        if stuck.contains(parents) {
            continue;
        }
        let is_useful =
            state.feature_level() < INDEXED_INPUTS || has_indexed_ancestor(state, id, &mut seen);
        if is_useful && let Some(undone) = undo(state, selected, id) {
            stuck.clear();
            selected.retain(|id| !undone.children.contains(id));
            selected.extend(&undone.parents);
            open.extend(undone.parents);
        } else {
            stuck.insert(parents);
        }
    }
}

/// Whether undoing compactions can reach a segment with the current indexes. A new index is built only for live ones.
/// `seen` holds the ancestors from which earlier calls reached none.
fn has_indexed_ancestor(state: &State, segment: SegmentId, seen: &mut BTreeSet<SegmentId>) -> bool {
    let mut open = state.parents_of(segment).to_vec();
    while let Some(id) = open.pop() {
        let ancestor = seen.insert(id).then(|| state.segment(id)).flatten();
        match ancestor.filter(|it| it.condemned_at.is_zero()) {
            Some(ancestor) if state.has_vector_indexes(ancestor) => {
                seen.clear();
                return true;
            }
            Some(_) => open.extend(state.parents_of(id)),
            None => {}
        }
    }
    false
}

/// Parents that replace their children.
#[derive(Default)]
struct Undone {
    children: BTreeSet<SegmentId>,
    parents: BTreeSet<SegmentId>,
}

/// What is replaced, and by what, when `child` is undone. Everything that was made of a parent has to go, ready
/// siblings too, or rows would be given twice (Milvus #38511). All other parents of those come back, or rows would be
/// missing. `None`: one of the parents is gone or condemned.
fn undo(state: &State, selected: &BTreeSet<SegmentId>, child: SegmentId) -> Option<Undone> {
    let usable = |parent: &SegmentId| {
        state
            .segment(*parent)
            .is_some_and(|parent| parent.compacted && parent.condemned_at.is_zero())
    };
    let mut undone = Undone::default();
    // All that was made of parents so far. Each segment is visited once, however many parents it has.
    let mut made = BTreeSet::new();
    let mut open = vec![child];
    while let Some(id) = open.pop() {
        if !undone.children.insert(id) {
            continue;
        }
        undone.parents.remove(&id);
        let parents = state.parents_of(id);
        if parents.is_empty() || !parents.iter().all(usable) {
            return None;
        }
        let mut new = Vec::new();
        for parent in parents {
            if !undone.children.contains(parent) && undone.parents.insert(*parent) {
                new.push(*parent);
            }
        }
        let is_clustered = |made: &Segment| !made.clustered_at.is_zero();
        if planted("clustering-piecemeal") && state.segment(id).is_some_and(is_clustered) {
            // A ready output stays beside the inputs of the others.
            continue;
        }
        // A parent that was itself made of another parent would be given twice.
        open.extend(new.iter().filter(|parent| made.contains(*parent)));
        while let Some(parent) = new.pop() {
            for id in state.children_of(parent) {
                if made.insert(*id) {
                    new.push(*id);
                    if selected.contains(id) || undone.parents.contains(id) {
                        open.push(*id);
                    }
                }
            }
        }
    }
    Some(undone)
}

/// All segments made of one, over any number of generations, by id. A reader that is given a
/// dropped parent needs their delete logs, too: deletes that came after the compaction went to them.
pub fn descendants(state: &State, segment: SegmentId) -> BTreeSet<SegmentId> {
    let children = state.children_of(segment).iter().copied().collect();
    closure(children, |id| state.children_of(id))
}

/// These segments, and all that `next` reaches from them in any number of steps.
pub(super) fn closure<'a, I: IntoIterator<Item = &'a SegmentId>>(
    mut found: BTreeSet<SegmentId>,
    next: impl Fn(SegmentId) -> I,
) -> BTreeSet<SegmentId> {
    let mut open: Vec<SegmentId> = found.iter().copied().collect();
    while let Some(id) = open.pop() {
        open.extend(next(id).into_iter().filter(|id| found.insert(**id)));
    }
    found
}

pub(super) fn has_position(segment: &Segment) -> bool {
    !segment.start.is_zero() || !segment.dml.is_zero()
}

/// Whether readers may learn of a segment: it has a position, and no bulk insert that may still fail has filled it.
pub(super) fn is_shown(segment: &Segment) -> bool {
    has_position(segment) && !segment.is_importing
}

#[cfg(test)]
mod tests;
