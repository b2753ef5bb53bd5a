//! Deletes that a Milvus data node saves for a segment that is not live in the state (`docs/rules.md` §4.11).
//!
//! A Milvus data node buffers deletes per segment. During a compaction it may save them for the inputs after the output
//! has replaced them, or for the output before it is committed. It treats a rejection as meaning that the segment is
//! gone, and discards the deletes. So they are redirected to the segments that hold the rows.
//!
//! Milvus data nodes can register only at feature level [`MILVUS_NODES`](crate::feature::MILVUS_NODES) or higher.

use std::collections::BTreeSet;

use super::save::move_one;
use super::{RejectReason, changed, reject};
use crate::command::CommandOutcome;
use crate::id::{CollectionId, DataNodeId, PartitionId, SegmentId};
use crate::model::Segment;
use crate::pb::{self, LogKind};
use crate::plan::recovery::descendants;
use crate::state::{Delta, State, StateChange};
use crate::time::Ts;
use crate::validation::path;

/// Passes the deletes of a save on. `None`: it brings none, or its segment is there.
pub(super) fn pass_on(
    state: &State,
    cmd: &pb::SaveBinlogs,
    out: &mut Delta,
) -> Option<CommandOutcome> {
    let (node, id) = (DataNodeId(cmd.node_id), SegmentId(cmd.segment_id));
    let is_of_milvus = state.node(node).is_some_and(|node| node.is_of_milvus());
    let is_owner = || {
        let channel = state.channel(&cmd.channel);
        channel.is_some_and(|channel| channel.is_owned_by(node, None))
    };
    let is_delete = |file: &&pb::BinlogRef| file.kind() == LogKind::Delta;
    if !is_of_milvus
        || !cmd.refs.iter().any(|file| is_delete(&file))
        || state.healthy_segment(id).is_some()
        || !is_owner()
    {
        return None;
    }
    let known = state.segment(id);
    let named = known.cloned().unwrap_or_else(|| {
        let (collection, partition) = (
            CollectionId(cmd.collection_id),
            PartitionId(cmd.partition_id),
        );
        let channel = state.shared_name(&cmd.channel);
        Segment::new(id, collection, partition, channel, Ts::ZERO)
    });
    let mut seen = BTreeSet::new();
    let mut files = Vec::new();
    for file in cmd.refs.iter().filter(is_delete) {
        if file.path.is_empty() {
            // The proposer took the segment for a living one, whose id is in the path.
            let detail = format!("segment {id} was dropped concurrently");
            return Some(reject(RejectReason::FilesChanged, detail));
        }
        if let Err(problem) = path::check_segment_path(&named, file) {
            return Some(reject(RejectReason::Invalid, problem.to_string()));
        }
        // A save that comes again brings nothing.
        if state.carried(file.log_id).is_none() && seen.insert(file.log_id) {
            files.push(file.clone());
        }
    }
    let heirs: Vec<&Segment> = match known {
        Some(_) => living(state, descendants(state, id)),
        // Nobody knows yet what it is made of. Deletes of a partition do no harm to other rows there.
        None => {
            let group = (named.collection, named.partition, named.channel.clone());
            living(
                state,
                state.flushed.get(&group).into_iter().flatten().copied(),
            )
        }
    };
    record_starts(state, cmd, &named.channel, out);
    if files.is_empty() || heirs.is_empty() {
        return Some(changed(out));
    }
    let holders: Vec<i64> = heirs.iter().map(|heir| heir.id.0).collect();
    for heir in heirs {
        let mut heir = heir.clone();
        heir.files_rev += 1;
        for file in &files {
            heir.count_file(file);
        }
        out.put_files(&heir, &files);
        out.put_segment(heir);
    }
    for file in files {
        let (log_id, holders) = (file.log_id, holders.clone());
        let file = Some(file);
        let row = pb::CarriedRow { file, holders };
        out.changes.push(StateChange::Carried(log_id, row));
    }
    Some(changed(out))
}

/// Takes the first positions of new segments on the channel. The data node tells them once, with whatever it saves
/// next.
pub(super) fn record_starts(state: &State, cmd: &pb::SaveBinlogs, channel: &str, out: &mut Delta) {
    for entry in &cmd.start_positions {
        let new = state.healthy_segment(SegmentId(entry.segment_id));
        let new = new.filter(|segment| *segment.channel == *channel);
        let (Some(new), Some(position)) = (new, &entry.position) else {
            continue;
        };
        let mut new = new.clone();
        if move_one(&mut new, position, true) {
            out.put_segment(new);
        }
    }
}

fn living(state: &State, ids: impl IntoIterator<Item = SegmentId>) -> Vec<&Segment> {
    let ids = ids.into_iter();
    ids.filter_map(|id| state.healthy_segment(id)).collect()
}
