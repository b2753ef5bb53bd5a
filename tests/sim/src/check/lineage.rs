//! Checks that every compaction in a state is all or nothing, and that its lineage is exact.

use std::collections::BTreeSet;

use quorate_meta::model::{Compaction, SegmentState};
use quorate_meta::pb::{CompactionKind, CompactionState};
use quorate_meta::{SegmentId, State};

/// Tasks whose inputs and outputs are not what their state says.
pub fn violations(state: &State) -> Vec<String> {
    let mut found = Vec::new();
    for task in state.compactions() {
        let id = task.id();
        let problems = match task.state() {
            CompactionState::Completed => completed(state, task),
            _ => not_completed(state, task),
        };
        found.extend(
            problems
                .into_iter()
                .map(|what| format!("compaction {id}: {what}")),
        );
    }
    found
}

fn inputs(task: &Compaction) -> impl Iterator<Item = SegmentId> {
    let inputs = task.plan.inputs.iter();
    inputs.map(|input| SegmentId(input.segment_id))
}

fn completed(state: &State, task: &Compaction) -> Vec<String> {
    let mut found = Vec::new();
    let mut rows_in = Some(0);
    for input in inputs(task) {
        let segment = state.segment(input);
        rows_in = segment.and_then(|segment| Some(rows_in? + segment.rows));
        if segment.is_some_and(|s| state.effective_state(s) != SegmentState::Dropped) {
            found.push(format!("input {input} is still there"));
        }
    }
    let inputs: BTreeSet<SegmentId> = inputs(task).collect();
    // An output that has lost a parent can never be undone, so it forgets the others, too.
    let all_there = inputs.iter().all(|input| state.segment(*input).is_some());
    let mut rows_out = 0;
    for output in task.outputs().iter().copied() {
        let Some(segment) = state.segment(output) else {
            continue;
        };
        rows_out += segment.rows;
        let parents: BTreeSet<SegmentId> = state.parents_of(output).iter().copied().collect();
        for input in inputs.difference(&parents).filter(|_| all_there) {
            found.push(format!("output {output} does not know its parent {input}"));
        }
        if let Some(other) = parents.difference(&inputs).next() {
            found.push(format!("output {output} has {other} for a parent"));
        }
    }
    if task.kind() != CompactionKind::Level0
        && let Some(rows_in) = rows_in
        && rows_out > rows_in
    {
        found.push(format!("{rows_in} rows became {rows_out}"));
    }
    found
}

fn not_completed(state: &State, task: &Compaction) -> Vec<String> {
    let Some(current) = task.current_attempt() else {
        return Vec::new();
    };
    (current.segment_ids.begin..current.segment_ids.end)
        .map(SegmentId)
        .filter(|id| state.segment(*id).is_some())
        .map(|id| format!("it is not completed, and its output {id} is there"))
        .collect()
}
