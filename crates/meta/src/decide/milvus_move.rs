//! Migrates Milvus's metadata from its own DataCoord to this cluster, and back (`docs/milvus.md`).
//!
//! The leader reads and writes that DataCoord's keys. Rows move in idempotent batches, and no other command may change
//! them during the migration. So a new leader can resume it, and it is atomic from Milvus's point of view.

use std::collections::BTreeSet;

use super::{
    Ctx, RejectReason, changed, channel, collection::no_collection, compaction, gc, reject,
};
use crate::command::{Command, CommandOutcome};
use crate::feature::{ENGINE_VERSIONS, MILVUS_NODES};
use crate::id::{CollectionId, SegmentId};
use crate::model::channel::belongs_to_root_coord;
use crate::model::compaction::MILVUS_IDS;
use crate::model::{IndexBuild, Segment, SegmentState, index};
use crate::pb::{self, LogKind, MilvusMove};
use crate::plan::recovery::descendants;
use crate::state::{Delta, IdSet, State, StateChange, StateEvent};
use crate::validation::path;

type Checked<T> = Result<T, CommandOutcome>;

/// Refuses what changes collections, and what belongs to them, while the metadata of a Milvus moves.
pub(super) fn refuse_meanwhile(state: &State, command: &Command) -> Option<CommandOutcome> {
    let changes_rows = matches!(
        command,
        Command::CreateCollection(_)
            | Command::DropExpired(_)
            | Command::DropCollection(_)
            | Command::CreatePartition(_)
            | Command::DropPartition(_)
            | Command::RestoreCollection(_)
            | Command::RestorePartition(_)
            | Command::RestoreIndex(_)
            | Command::EndRestorable(_)
            | Command::OpenSegment(_)
            | Command::SealSegments(_)
            | Command::SaveBinlogs(_)
            | Command::FinishFlush(_)
            | Command::RewriteDropped(_)
            | Command::EndImport(_)
            | Command::WatchChannels(_)
            | Command::AssignChannels(_)
            | Command::StepChannel(_)
            | Command::ReleaseChannel(_)
            | Command::RemoveChannel(_)
            | Command::UpdateCheckpoints(_)
            | Command::DropVirtualChannel(_)
            | Command::StartCompaction(_)
            | Command::AssignCompaction(_)
            | Command::FinishCompaction(_)
            | Command::FailCompaction(_)
            | Command::ForgetCompactions(_)
            | Command::AssignAnalysis(_)
            | Command::FinishAnalysis(_)
            | Command::CreateIndex(_)
            | Command::DropIndex(_)
            | Command::OpenIndexBuilds(_)
            | Command::AssignIndexBuild(_)
            | Command::FinishIndexBuild(_)
            | Command::ForgetIndexes(_)
            | Command::CondemnSegments(_)
            | Command::ForgetSegments(_)
            | Command::ForgetCollections(_)
    );
    (changes_rows && state.is_milvus_moving()).then(|| {
        reject(
            RejectReason::IllegalState,
            "a Milvus metadata migration is in progress and blocks other changes; resume it with `quorate migrate \
             milvus`",
        )
    })
}

/// Refuses a slice of a move that is not under way.
fn expect(state: &State, wanted: MilvusMove) -> Checked<()> {
    match state.milvus_move() {
        found if found == wanted => Ok(()),
        _ => Err(reject(
            RejectReason::IllegalState,
            "no Milvus metadata migration is in progress in this direction; start it again",
        )),
    }
}

/// Begins, ends or turns a move.
pub(super) fn step(
    state: &State,
    ctx: Ctx,
    cmd: &pb::StepMilvusMove,
    out: &mut Delta,
) -> CommandOutcome {
    if state.feature_level() < MILVUS_NODES {
        return reject(
            RejectReason::IllegalState,
            "Milvus metadata cannot be migrated until every replica supports it; upgrade the older replicas",
        );
    }
    let (from, to) = (state.milvus_move(), cmd.to());
    // What was begun to be given is written anew.
    if from == to && to != MilvusMove::Giving {
        return CommandOutcome::already();
    }
    let is_possible = match (from, to) {
        (MilvusMove::None | MilvusMove::Given, MilvusMove::Taking) if state.has_milvus_rows() => {
            return reject(
                RejectReason::IllegalState,
                "this cluster still has Milvus collections, or the remains of dropped ones: drop them in Milvus, \
                 and start again after garbage collection has removed them",
            );
        }
        (MilvusMove::Forgetting, MilvusMove::Given) => !state.has_milvus_rows(),
        (MilvusMove::None | MilvusMove::Given, MilvusMove::Taking)
        | (MilvusMove::None | MilvusMove::Giving, MilvusMove::Giving)
        | (MilvusMove::Taking, MilvusMove::None | MilvusMove::Forgetting)
        | (MilvusMove::Giving, MilvusMove::Forgetting)
        | (MilvusMove::Given, MilvusMove::None) => true,
        _ => false,
    };
    if !is_possible || cmd.ids_below > MILVUS_IDS.begin {
        return reject(
            RejectReason::IllegalState,
            "Milvus metadata cannot be migrated in this direction: a migration in the other direction is in \
             progress, or the metadata is not in this cluster",
        );
    }
    let mut row = state.singleton;
    row.milvus_move = to.into();
    if matches!(to, MilvusMove::Taking | MilvusMove::Giving) {
        row.milvus_move_began = ctx.pos.revision();
    }
    match to {
        MilvusMove::Taking => {
            row.id_bound = state.id_bound().max(cmd.ids_below);
            row.shared_ids_below = row.id_bound;
        }
        MilvusMove::Forgetting => row.shared_ids_below = state.id_bound(),
        MilvusMove::Giving => {
            let reason = "the metadata is given back to the Milvus's own DataCoord";
            compaction::cancel(state, ctx, out, reason, |plan| {
                let own = state.collection(CollectionId(plan.collection_id));
                own.is_some_and(|row| belongs_to_root_coord(row))
            });
        }
        MilvusMove::None | MilvusMove::Given => {}
    }
    out.changes.push(StateChange::Singleton(row));
    out.events.push(StateEvent::Gc);
    CommandOutcome::done()
}

/// Takes over a collection with its partitions and channels.
pub(super) fn take_collection(
    state: &State,
    ctx: Ctx,
    cmd: &pb::TakeCollection,
    out: &mut Delta,
) -> CommandOutcome {
    if let Err(refusal) = expect(state, MilvusMove::Taking) {
        return refusal;
    }
    let Some(found) = &cmd.collection else {
        return reject(RejectReason::Invalid, "no collection is specified");
    };
    if state
        .collection(CollectionId(found.collection_id))
        .is_some()
    {
        return CommandOutcome::already();
    }
    let outcome = channel::watch(state, ctx, found, out);
    for change in &mut out.changes {
        match change {
            StateChange::Collection(row) => row.dropped_at = cmd.dropped_at,
            StateChange::Channel(row) => {
                let mut told = cmd.checkpoints.iter();
                if let Some(told) = told.find(|told| *told.channel == *row.name) {
                    row.checkpoint = Some(told.clone());
                }
                let mut dropped = cmd.dropped_channels.iter();
                if cmd.dropped_at != 0 || dropped.any(|name| **name == *row.name) {
                    *row = channel::entombed(row, ctx.now);
                }
            }
            _ => {}
        }
    }
    outcome
}

/// Refuses an id that neither this cluster nor the RootCoord of a Milvus has given out.
fn check_id(state: &State, what: &str, id: i64) -> Checked<()> {
    if (1..state.id_bound()).contains(&id) || id >= MILVUS_IDS.begin {
        return Ok(());
    }
    let detail = format!("{what} {id} was never allocated");
    Err(reject(RejectReason::Invalid, detail))
}

/// Checks that what is known under an id was taken over before. An earlier cluster may have given the Milvus an id that
/// something here has, too.
fn check_same(what: &str, id: i64, (known, told): (i64, i64)) -> Checked<()> {
    if known == told {
        return Ok(());
    }
    let detail = format!(
        "{what} {id} already exists in the dropped collection {known}: roll back with `quorate migrate milvus \
         --back`, and start again after garbage collection has removed that collection"
    );
    Err(reject(RejectReason::Exists, detail))
}

/// Takes over indexes.
pub(super) fn take_indexes(
    state: &State,
    cmd: &pb::TakeIndexes,
    out: &mut Delta,
) -> CommandOutcome {
    if let Err(refusal) = expect(state, MilvusMove::Taking) {
        return refusal;
    }
    let (mut seen, mut names) = (BTreeSet::new(), BTreeSet::new());
    for row in &cmd.indexes {
        let Some(told) = &row.index else {
            return reject(RejectReason::Invalid, "an index has no definition");
        };
        if let Some(known) = state.index(told.index_id) {
            let known = known.index.as_ref().map_or(0, |index| index.collection_id);
            if let Err(refusal) = check_same("index", told.index_id, (known, told.collection_id)) {
                return refusal;
            }
            continue;
        }
        if !seen.insert(told.index_id) {
            continue;
        }
        if let Err(refusal) = check_id(state, "index", told.index_id) {
            return refusal;
        }
        let collection = CollectionId(told.collection_id);
        let row_of = state.collection(collection);
        if !row_of.is_some_and(|row| belongs_to_root_coord(row)) {
            return no_collection(told.collection_id);
        }
        let live = state.indexes_of(collection);
        let mut live = live.filter_map(|other| other.index.as_ref());
        if index::is_live(row)
            && (live.any(|other| other.name == told.name)
                || !names.insert((collection, &told.name)))
        {
            let detail = format!("collection {collection} has two indexes {}", told.name);
            return reject(RejectReason::Exists, detail);
        }
        out.changes.push(StateChange::Index(row.clone().into()));
    }
    changed(out)
}

/// Takes over segments with their files and index builds.
pub(super) fn take_segments(
    state: &State,
    ctx: Ctx,
    cmd: &pb::TakeSegments,
    out: &mut Delta,
) -> CommandOutcome {
    if let Err(refusal) = expect(state, MilvusMove::Taking) {
        return refusal;
    }
    let mut seen = BTreeSet::new();
    for taken in &cmd.segments {
        let row = taken.segment.as_ref();
        let told = row.and_then(|row| Segment::from_row(row, |name| state.shared_name(name)));
        let Some(told) = told else {
            return reject(
                RejectReason::Invalid,
                "a segment has an unknown state or level",
            );
        };
        if let Some(known) = state.segment(told.id) {
            let collections = (known.collection.0, told.collection.0);
            if let Err(refusal) = check_same("segment", told.id.0, collections) {
                return refusal;
            }
            continue;
        }
        if !seen.insert(told.id) {
            continue;
        }
        if let Err(refusal) = take_segment(state, ctx, (told, taken), out) {
            return refusal;
        }
    }
    changed(out)
}

fn take_segment(
    state: &State,
    ctx: Ctx,
    (told, taken): (Segment, &pb::TakenSegment),
    out: &mut Delta,
) -> Checked<()> {
    let id = told.id;
    check_id(state, "segment", id.0)?;
    let collection = state.collection(told.collection);
    if !collection.is_some_and(|row| belongs_to_root_coord(row)) {
        return Err(no_collection(told.collection.0));
    }
    let mut segment = Segment {
        state: told.state,
        level: told.level,
        rows: told.rows,
        max_rows: told.max_rows,
        seal_rows: told.seal_rows,
        last_expire: told.last_expire,
        sealed_at: told.sealed_at,
        dropped_at: told.dropped_at,
        start: told.start,
        dml: told.dml,
        positions: told.positions,
        compacted_from: told.compacted_from,
        compacted: told.compacted,
        is_importing: told.is_importing,
        ..Segment::new(
            id,
            told.collection,
            told.partition,
            told.channel,
            told.opened_at,
        )
    };
    if segment.state == SegmentState::Dropped && segment.dropped_at.is_zero() {
        segment.dropped_at = ctx.now;
    }
    for file in &taken.files {
        if let Err(problem) = path::check_segment_path(&segment, file) {
            return Err(reject(RejectReason::Invalid, problem.to_string()));
        }
        segment.count_file(file);
    }
    let inserts = || {
        let files = taken.files.iter();
        files.filter(|file| file.kind() == LogKind::Insert)
    };
    let first = inserts().map(|file| file.field_id).min();
    let saves = inserts().filter(|file| Some(file.field_id) == first);
    segment.insert_files = u32::try_from(saves.count()).unwrap_or(u32::MAX);
    if !taken.files.is_empty() {
        segment.files_rev = 1;
        out.put_files(&segment, &taken.files);
    }
    let mut built = BTreeSet::new();
    for row in &taken.builds {
        let engine_version = row
            .engine_version
            .filter(|_| state.feature_level() >= ENGINE_VERSIONS);
        let build = IndexBuild::from_row(pb::BuildRow {
            engine_version,
            ..row.clone()
        });
        let build = build.map_err(|problem| reject(RejectReason::Invalid, problem))?;
        check_id(state, "index build", build.id)?;
        let index = state.index(build.index_id);
        let index = index.and_then(|index| index.index.as_ref());
        let fits = build.segment == id
            && index.is_some_and(|index| index.collection_id == segment.collection.0)
            && state.build(build.id).is_none()
            && built.insert(build.index_id);
        if !fits {
            let detail = format!("index build {} does not match segment {id}", build.id);
            return Err(reject(RejectReason::Invalid, detail));
        }
        out.changes.push(StateChange::Build(build.into()));
    }
    // The loops look at everything when the move has ended, so they need no event.
    out.changes.push(StateChange::Segment(segment));
    Ok(())
}

/// Says which segments were made from which.
pub(super) fn link(state: &State, cmd: &pb::LinkSegments, out: &mut Delta) -> CommandOutcome {
    if let Err(refusal) = expect(state, MilvusMove::Taking) {
        return refusal;
    }
    for link in &cmd.links {
        let child = SegmentId(link.segment_id);
        let is_output = state
            .segment(child)
            .is_some_and(|segment| segment.compacted_from);
        let parents: BTreeSet<SegmentId> = link.parents.iter().copied().map(SegmentId).collect();
        let later = descendants(state, child);
        let is_input = |id: &SegmentId| {
            let parent = state.segment(*id);
            let is_replaced = parent
                .is_some_and(|parent| parent.compacted && parent.state == SegmentState::Dropped);
            // Damaged keys may make a segment its own ancestor.
            is_replaced && *id != child && !later.contains(id)
        };
        if is_output
            && state.parents_of(child).is_empty()
            && !parents.is_empty()
            && parents.iter().all(is_input)
        {
            out.changes.push(StateChange::Lineage {
                child,
                parents: parents.into_iter().collect(),
            });
        }
    }
    changed(out)
}

/// Forgets what is left of a Milvus, collection by collection.
pub(super) fn forget(state: &State, cmd: &pb::ForgetMilvus, out: &mut Delta) -> CommandOutcome {
    if let Err(refusal) = expect(state, MilvusMove::Forgetting) {
        return refusal;
    }
    let mut room = usize::try_from(cmd.most).unwrap_or(usize::MAX).max(1);
    let collections = state.collections.values();
    for row in collections.filter(|row| belongs_to_root_coord(row)) {
        let id = CollectionId(row.id);
        let ids = state.segment_ids_of(id, SegmentId(i64::MIN));
        let segments: BTreeSet<SegmentId> = ids.take(room).collect();
        let count = state.by_collection.get(&id).map_or(0, IdSet::len);
        room -= segments.len();
        gc::forget(state, &segments, out);
        if segments.len() < count || room == 0 {
            break;
        }
        room -= 1;
        forget_collection(state, id, out);
        if room == 0 {
            break;
        }
    }
    changed(out)
}

fn forget_collection(state: &State, id: CollectionId, out: &mut Delta) {
    for task in state
        .compactions()
        .filter(|it| it.plan.collection_id == id.0)
    {
        out.changes.push(StateChange::ForgetCompaction(task.id()));
        if state.analysis(task.id()).is_some() {
            out.changes.push(StateChange::ForgetAnalysis(task.id()));
        }
    }
    let indexes = state.indexes.by_collection.get(&id).into_iter().flatten();
    out.changes
        .extend(indexes.copied().map(StateChange::ForgetIndex));
    for name in state.channel_names.get(&id).into_iter().flatten() {
        let streams = state.coverage_of(name).into_iter().flat_map(|it| it.keys());
        out.changes
            .extend(streams.map(|stream| StateChange::ForgetCoverage {
                channel: name.to_string(),
                stream: stream.clone(),
            }));
        out.changes
            .push(StateChange::ForgetChannel(name.to_string()));
    }
    out.changes.push(StateChange::ForgetCollection(id));
}
