//! Invariants of every reachable state, checked by property tests, the simulation and `quorate check`.

mod lifecycle;

use std::collections::{BTreeMap, BTreeSet};

use crate::decide::limits::{ACCESS_TOKENS_MAX, EVENTS_MAX};
use crate::id::SegmentId;
use crate::model::compaction::MILVUS_IDS;
use crate::model::{EventKind, Level, SegmentState};
use crate::pb::{AccessRole, Remains};
use crate::state::totals::SegmentSums;
use crate::state::{IdSet, State};

/// Every broken invariant of a state, one line each; empty = all hold.
pub fn violations(state: &State) -> Vec<String> {
    let mut found = Vec::new();
    ids_were_handed_out(state, &mut found);
    segments_are_sound(state, &mut found);
    indexes_agree(state, &mut found);
    channels_have_one_live_owner(state, &mut found);
    coverage_is_disjoint(state, &mut found);
    access_tokens_are_told_apart(state, &mut found);
    events_are_bounded(state, &mut found);
    what_can_be_restored_is_whole(state, &mut found);
    lifecycle::check(state, &mut found);
    found
}

/// No segment or other object has an id that was never reserved on the log, unless a Milvus gave it.
fn ids_were_handed_out(state: &State, found: &mut Vec<String>) {
    let bound = state.id_bound();
    let is_nobodys = |id: &SegmentId| (bound..MILVUS_IDS.begin).contains(&id.0);
    for id in state
        .segments
        .iter()
        .map(|segment| segment.id)
        .filter(is_nobodys)
    {
        found.push(format!(
            "segment {id} has an id at or above the bound {bound}"
        ));
    }
}

/// Rows and times of segments fit their state.
fn segments_are_sound(state: &State, found: &mut Vec<String>) {
    for segment in &state.segments {
        let id = segment.id;
        if segment.rows < 0 || segment.delta_rows < 0 {
            found.push(format!("segment {id} has a negative row count"));
        }
        if segment.level == Level::L1 && segment.rows > segment.max_rows {
            found.push(format!(
                "segment {id} holds {} rows, over its capacity of {}",
                segment.rows, segment.max_rows
            ));
        }
        if segment.state == SegmentState::Dropped && segment.dropped_at.is_zero() {
            found.push(format!("segment {id} is dropped but has no drop time"));
        }
        if segment.rows > 0 && segment.files == 0 {
            found.push(format!("segment {id} has rows but no files"));
        }
        if !segment.dml.is_zero() && segment.start > segment.dml {
            found.push(format!("segment {id} ends before it starts"));
        }
    }
}

/// The secondary indexes agree with the rows.
fn indexes_agree(state: &State, found: &mut Vec<String>) {
    let in_sets = |sets: &BTreeMap<_, IdSet>| sets.values().map(IdSet::len).sum::<usize>();
    let stored = state
        .segments
        .iter()
        .filter(|segment| segment.state != SegmentState::Dropped)
        .count();
    if in_sets(&state.by_channel) != stored {
        found.push("the index of segments by channel disagrees with the segments".into());
    }
    let unflushed = state
        .segments
        .iter()
        .filter(|segment| {
            matches!(
                segment.state,
                SegmentState::Growing | SegmentState::Sealed | SegmentState::Flushing
            )
        })
        .count();
    let dropped = state.segments.len() - stored;
    if state.dropped.len() + state.condemned.len() != dropped {
        found.push("the index of dropped segments disagrees with the segments".into());
    }
    let level0 = state
        .segments
        .iter()
        .filter(|segment| segment.state != SegmentState::Dropped && segment.level == Level::L0)
        .count();
    if in_sets(&state.level0) != level0 {
        found.push("the index of L0 segments disagrees with the segments".into());
    }
    let flushed = state
        .segments
        .iter()
        .filter(|segment| segment.state == SegmentState::Flushed && segment.level != Level::L0)
        .count();
    let in_groups: usize = state.flushed.values().map(IdSet::len).sum();
    if in_groups != flushed {
        found.push("the index of flushed segments disagrees with the segments".into());
    }
    if in_sets(&state.unflushed) != unflushed {
        found.push("the index of unflushed segments disagrees with the segments".into());
    }
    let by_collection: usize = state.by_collection.values().map(IdSet::len).sum();
    if by_collection != state.segments.len() {
        found.push("the index of segments by collection disagrees with the segments".into());
    }
    let sums = SegmentSums::of(state.segments.iter());
    if sums != state.segment_sums {
        found.push("the collection totals disagree with their segments".into());
    }
}

/// A channel is in the buffer, or a registered node has it.
fn channels_have_one_live_owner(state: &State, found: &mut Vec<String>) {
    for channel in state.channels.values() {
        if let Some(node) = channel.node()
            && state.node(node).is_none()
        {
            found.push(format!(
                "channel {} belongs to node {node}, which is not registered",
                channel.name
            ));
        }
    }
}

/// There are not too many events of a kind, and the next one has a number of its own.
fn events_are_bounded(state: &State, found: &mut Vec<String>) {
    for kind in EventKind::ALL {
        let (count, last) = (
            state.events_of(kind).count(),
            state.events_of(kind).next_back(),
        );
        if count > EVENTS_MAX || last.is_some_and(|(number, _)| number >= state.next_event()) {
            found.push(format!("there are {count} events of kind {}", kind.name()));
        }
    }
}

/// No row of a stream is counted twice, and rows saved are covered.
fn coverage_is_disjoint(state: &State, found: &mut Vec<String>) {
    for (channel, streams) in &state.coverage {
        for stored in streams.values() {
            if stored
                .ranges()
                .windows(2)
                .any(|pair| pair[0].1 >= pair[1].0)
            {
                found.push(format!(
                    "coverage of channel {channel} has overlapping ranges"
                ));
            }
        }
    }
}

/// Channels are kept only for a collection that can be restored, and what comes back has all its rows.
fn what_can_be_restored_is_whole(state: &State, found: &mut Vec<String>) {
    let channels = state
        .channels
        .values()
        .chain(state.parked_channels.values());
    for channel in channels.filter(|channel| channel.kept_checkpoint.is_some()) {
        let row = state.collection(channel.collection);
        if !row.is_some_and(|row| row.dropped_at != 0 && row.remains() == Remains::All) {
            found.push(format!(
                "channel {} is kept for a collection that cannot be restored",
                channel.name
            ));
        }
    }
    let open = state.unflushed.values().flatten();
    for segment in open.filter_map(|id| state.segment(*id)) {
        if state.can_return(segment) {
            found.push(format!(
                "segment {} can be restored and is not flushed",
                segment.id
            ));
        }
    }
}

/// Names and hashes of access tokens are unique, each token has a role that suits its keys, and there are not too many.
fn access_tokens_are_told_apart(state: &State, found: &mut Vec<String>) {
    let mut names = BTreeSet::new();
    let mut hashes = BTreeSet::new();
    for row in state.access_tokens() {
        if !names.insert(&row.name) || !hashes.insert(&row.hash) {
            found.push(format!("access token {} exists twice", row.name));
        }
        if row.role() == AccessRole::Unspecified {
            found.push(format!("access token {} has no role", row.name));
        }
        let can_be_bound = matches!(row.role(), AccessRole::Reader | AccessRole::Writer);
        if !row.key_prefixes.is_empty() && !can_be_bound {
            found.push(format!("access token {} is bound to keys", row.name));
        }
    }
    if names.len() > ACCESS_TOKENS_MAX {
        found.push(format!("there are {} access tokens", names.len()));
    }
}
