//! Invariants of compaction, indexes, lineage and garbage collection.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::SegmentId;
use crate::model::{Level, SegmentState};
use crate::pb::CompactionKind;
use crate::plan::recovery;
use crate::state::State;

pub(super) fn check(state: &State, found: &mut Vec<String>) {
    tasks_hold_living_segments_once(state, found);
    analyses_belong_to_clusterings(state, found);
    results_lose_no_rows(state, found);
    lineage_is_a_forest_of_the_dead(state, found);
    carried_logs_have_holders(state, found);
    builds_belong_to_segments_and_indexes(state, found);
    condemned_segments_are_dropped(state, found);
    readers_are_given_each_row_once(state, found);
}

/// Inputs of live tasks are healthy, and no segment is in two tasks; deletes and rewriting exclude
/// each other on a channel.
fn tasks_hold_living_segments_once(state: &State, found: &mut Vec<String>) {
    let mut holders: BTreeMap<i64, i64> = BTreeMap::new();
    let mut level0_on: BTreeMap<&str, bool> = BTreeMap::new();
    for task in state.compactions().filter(|task| task.is_live()) {
        let plan = &task.plan;
        let id = plan.plan_id;
        let inputs = plan.inputs.iter().map(|input| input.segment_id);
        for input in inputs.clone() {
            if state.healthy_segment(SegmentId(input)).is_none() {
                found.push(format!("compaction plan {id} reads dead segment {input}"));
            }
        }
        for segment in inputs.chain(plan.targets.iter().copied()) {
            if let Some(other) = holders.insert(segment, id) {
                found.push(format!(
                    "segment {segment} is held by compaction plans {other} and {id}"
                ));
            }
            if state.compaction_holding(SegmentId(segment)) != Some(id) {
                found.push(format!(
                    "segment {segment} of compaction plan {id} is not held"
                ));
            }
        }
        let is_level0 = plan.kind() == CompactionKind::Level0;
        let other = level0_on.insert(&plan.channel, is_level0);
        if other.is_some_and(|other| other != is_level0) {
            found.push(format!(
                "compaction plan {id} runs alongside a conflicting plan on channel {}",
                plan.channel
            ));
        }
    }
    if holders.len() != state.compactions.held.len() {
        found.push("segments are held by a compaction plan that is not active".into());
    }
}

/// Every search for centroids has its clustering, which no data node gets before it is finished.
fn analyses_belong_to_clusterings(state: &State, found: &mut Vec<String>) {
    for row in state.compactions.analyses.values() {
        let id = row.plan_id;
        let task = state.compaction(id);
        if task.is_none_or(|task| task.plan.centroids == 0) {
            found.push(format!(
                "centroids are being computed for {id}, which needs none"
            ));
        }
        let runs = task.is_some_and(|task| task.current_attempt().is_some());
        if runs && !row.stage.is_finished() {
            found.push(format!("compaction plan {id} runs without its centroids"));
        }
    }
}

/// The outputs of a compaction have no more rows than its inputs.
fn results_lose_no_rows(state: &State, found: &mut Vec<String>) {
    let rows_of = |ids: &mut dyn Iterator<Item = SegmentId>| {
        ids.map(|id| state.segment(id).map(|segment| i128::from(segment.rows)))
            .sum::<Option<i128>>()
    };
    for task in state.compactions() {
        let plan = &task.plan;
        let outputs = rows_of(&mut task.outputs().iter().copied());
        let mut inputs = plan.inputs.iter().map(|input| SegmentId(input.segment_id));
        if let (Some(outputs), Some(inputs)) = (outputs, rows_of(&mut inputs))
            && outputs > inputs
        {
            found.push(format!(
                "compaction plan {} produced {outputs} rows from {inputs}",
                plan.plan_id
            ));
        }
    }
}

/// A child's parents are dropped because of it and still there; nobody is its own ancestor.
fn lineage_is_a_forest_of_the_dead(state: &State, found: &mut Vec<String>) {
    for (child, parents) in &state.lineage.parents {
        if !state
            .segment(*child)
            .is_some_and(|segment| segment.compacted_from)
        {
            found.push(format!(
                "segment {child} has parents but is not a compaction output"
            ));
        }
        for parent in parents {
            let is_input = state
                .segment(*parent)
                .is_some_and(|segment| segment.compacted && segment.state == SegmentState::Dropped);
            if !is_input {
                found.push(format!(
                    "segment {parent} is missing, or is live alongside its child {child}"
                ));
            }
            if !state.children_of(*parent).contains(child) {
                found.push(format!("segment {parent} does not list its child {child}"));
            }
        }
    }
    for id in own_ancestors(&state.lineage.children) {
        found.push(format!("segment {id} is its own ancestor"));
    }
    let edges =
        |sets: &BTreeMap<SegmentId, Vec<SegmentId>>| sets.values().map(Vec::len).sum::<usize>();
    if edges(&state.lineage.parents) != edges(&state.lineage.children) {
        found.push("children and parents disagree".into());
    }
}

/// A segment of each cycle. Every edge is followed once: a clustering has one from each input to each output.
fn own_ancestors(children: &BTreeMap<SegmentId, Vec<SegmentId>>) -> BTreeSet<SegmentId> {
    let mut found = BTreeSet::new();
    // For each segment that was reached: whether it lies on the path.
    let mut on_path = BTreeMap::new();
    for (root, of_root) in children {
        if on_path.contains_key(root) {
            continue;
        }
        on_path.insert(*root, true);
        let mut path = vec![(*root, of_root.iter())];
        while let Some((id, left)) = path.last_mut() {
            let Some(child) = left.next() else {
                on_path.insert(*id, false);
                path.pop();
                continue;
            };
            match on_path.get(child) {
                Some(true) => {
                    found.insert(*child);
                }
                Some(false) => {}
                None => {
                    on_path.insert(*child, true);
                    let of_child = children.get(child).map_or(&[][..], Vec::as_slice);
                    path.push((*child, of_child.iter()));
                }
            }
        }
    }
    found
}

/// Every carried delete log has holders, all of which are there.
fn carried_logs_have_holders(state: &State, found: &mut Vec<String>) {
    for (log_id, row) in &state.lineage.carried {
        if row.holders.is_empty() || row.file.as_ref().is_none_or(|file| file.path.is_empty()) {
            found.push(format!("carried log {log_id} has no holder or no path"));
        }
        for holder in &row.holders {
            if state.segment(SegmentId(*holder)).is_none() {
                found.push(format!(
                    "carried log {log_id} is held by unknown segment {holder}"
                ));
            }
        }
    }
}

/// Every build has an existing segment and index, and they have no other build.
fn builds_belong_to_segments_and_indexes(state: &State, found: &mut Vec<String>) {
    let indexes = &state.indexes;
    for row in state.builds() {
        let id = row.id;
        if state.segment(row.segment).is_none() {
            found.push(format!(
                "index build {id} refers to unknown segment {}",
                row.segment
            ));
        }
        if state.index(row.index_id).is_none() {
            found.push(format!(
                "index build {id} refers to unknown index {}",
                row.index_id
            ));
        }
        if indexes.open.contains(&id) != row.stage.is_open() {
            found.push(format!("index build {id} is both open and finished"));
        }
    }
    let counted: usize = indexes.build_counts.values().sum();
    if indexes.by_segment.len() != indexes.builds.len() || counted != indexes.builds.len() {
        found.push("a segment has two builds of an index".into());
    }
    for segment in &state.segments {
        let lacks = segment.state == SegmentState::Flushed
            && segment.level != Level::L0
            && state.unbuilt(segment).next().is_some();
        if lacks != state.unindexed.contains(&segment.id) {
            found.push(format!(
                "the index of segments without builds disagrees about {}",
                segment.id
            ));
        }
    }
    for row in state.collections() {
        let names: BTreeSet<_> = state
            .indexes_of(row.id.into())
            .filter_map(|row| row.index.as_ref().map(|index| &index.name))
            .collect();
        if names.len() != state.indexes_of(row.id.into()).count() {
            found.push(format!(
                "collection {} has two indexes with the same name",
                row.id
            ));
        }
    }
}

fn condemned_segments_are_dropped(state: &State, found: &mut Vec<String>) {
    for segment in &state.segments {
        let condemned = !segment.condemned_at.is_zero();
        if condemned && segment.state != SegmentState::Dropped {
            found.push(format!(
                "segment {} is condemned but not dropped",
                segment.id
            ));
        }
        if condemned != state.condemned.contains(&segment.id) {
            found.push(format!(
                "the index of condemned segments disagrees about {}",
                segment.id
            ));
        }
    }
}

/// No reader is given a segment together with one it was made of, or a condemned one.
fn readers_are_given_each_row_once(state: &State, found: &mut Vec<String>) {
    for row in state.collections() {
        for view in recovery::recovery_view(state, row.id.into(), &[]) {
            let given: BTreeSet<SegmentId> = view.flushed.iter().copied().collect();
            // What was made of the given segments so far. Each is visited once, however many parents it has.
            let mut made = BTreeSet::new();
            for id in &given {
                let mut open = vec![*id];
                while let Some(parent) = open.pop() {
                    let children = state.children_of(parent).iter();
                    for child in children.filter(|child| made.insert(**child)) {
                        if given.contains(child) {
                            found.push(format!(
                                "readers are given segment {id} and its child {child}"
                            ));
                        }
                        open.push(*child);
                    }
                }
                let condemned = state
                    .segment(*id)
                    .is_none_or(|segment| !segment.condemned_at.is_zero());
                if condemned {
                    found.push(format!("readers are given condemned segment {id}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles_of(edges: &[(i64, i64)]) -> Vec<i64> {
        let mut children: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for &(parent, child) in edges {
            let of_parent = children.entry(SegmentId(parent)).or_default();
            of_parent.push(SegmentId(child));
        }
        own_ancestors(&children).iter().map(|id| id.0).collect()
    }

    #[test]
    fn two_ways_to_a_descendant_are_no_cycle() {
        let edges = [(1, 3), (1, 4), (2, 3), (2, 4), (3, 5), (4, 5), (1, 5)];
        assert_eq!(cycles_of(&edges), [0; 0]);
    }

    #[test]
    fn each_cycle_is_found() {
        assert_eq!(cycles_of(&[(1, 1)]), [1]);
        let edges = [(1, 2), (2, 3), (3, 4), (4, 2), (4, 5), (7, 8), (8, 7)];
        assert_eq!(cycles_of(&edges), [2, 7]);
    }
}
