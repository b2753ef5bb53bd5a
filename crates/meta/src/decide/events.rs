//! Records cluster events.
//!
//! Events are derived from the rows that a command changes, and are written in the same batch. So each is recorded
//! exactly once, whichever command drops a collection or removes a data node.

use std::sync::Arc;

use super::{Ctx, LogPos, expiry_events};
use crate::command::Command;
use crate::feature;
use crate::id::{CollectionId, DataNodeId};
use crate::model::{Compaction, CompactionStage, DataNode, EventKind, IndexBuild};
use crate::pb::{self, EventCode, EventRow};
use crate::state::change::index_id;
use crate::state::{Delta, State, StateChange};
use crate::time::Ts;

/// Most events of a kind that are kept.
pub const EVENTS_MAX: usize = 1000;
/// Longest text of an event in bytes.
pub const EVENT_TEXT_BYTES_MAX: usize = 512;
/// How long an event is kept, in ms.
pub const EVENT_AGE_MS_MAX: u64 = 90 * 24 * 3_600_000;
/// Most events of one command.
const AT_ONCE_MAX: usize = 100;
/// A deletion of so many keys is an event.
const KEYS_MANY: u64 = 1000;
/// So is one of so many keys after which none is left.
const KEYS_LAST: u64 = 10;

/// Adds the events of a command to what it changes.
pub(super) fn tell(state: &State, ctx: Ctx, command: &Command, out: &mut Delta) {
    let level = match command {
        // Every replica that can apply this knows events.
        Command::RaiseFeatureLevel(raise) => raise.level,
        _ => state.feature_level(),
    };
    if level < feature::EVENTS {
        return;
    }
    let mut told = Vec::new();
    for change in &out.changes {
        add_events_of(state, ctx, command, change, &mut told);
    }
    if let Command::NoteReplicas(note) = command {
        told.extend(super::replicas::new_outage(state, note));
    }
    let aggregate = |event| expiry_events::aggregate(state, ctx.now, event, out);
    let told: Vec<EventRow> = told.into_iter().filter_map(aggregate).collect();
    if !told.is_empty() {
        let wall_ms = time_to_store(state, level, ctx.pos.wall_ms);
        record(state, ctx.now, wall_ms, told, out);
    }
}

/// The wall-clock time to store with an event or audit record whose entry was proposed at `wall_ms`.
pub(super) fn time_to_store(state: &State, level: u32, wall_ms: u64) -> u64 {
    match level >= feature::STORED_TIMES && wall_ms > 0 {
        true => state.next_event_ms(wall_ms),
        false => 0,
    }
}

/// The events of one changed row.
fn add_events_of(
    state: &State,
    ctx: Ctx,
    command: &Command,
    change: &StateChange,
    told: &mut Vec<EventRow>,
) {
    match change {
        StateChange::Singleton(row) => {
            told.extend(new_leader(state, ctx, command, row));
            told.extend(new_level(state, row));
        }
        StateChange::Node(node) => told.extend(node_came_or_went(state, command, node)),
        StateChange::ForgetNode(id) => told.extend(node_left(state, command, *id)),
        StateChange::Collection(row) => {
            add_drops(state, row, told);
            if state.feature_level() >= feature::EXPIRY_EVENTS {
                expiry_events::add_events(state, row, told);
            }
        }
        StateChange::Index(row) => told.extend(index_dropped(state, row)),
        StateChange::Compaction(task) => told.extend(compaction_failed(command, task)),
        StateChange::Build(build) => told.extend(build_failed(state, command, build)),
        StateChange::Members(row) => told.extend(super::members::replacements(state, row)),
        StateChange::Replicas(row) => super::replicas::add_events(state, row, told),
        StateChange::Action(number, row) if !row.by_program => told.push(EventRow {
            id: i64::try_from(*number).unwrap_or(i64::MAX),
            ..event(EventCode::Action)
        }),
        _ => {}
    }
}

pub(super) fn event(code: EventCode) -> EventRow {
    EventRow {
        code: code.into(),
        ..Default::default()
    }
}

fn new_leader(state: &State, ctx: Ctx, command: &Command, row: &pb::Singleton) -> Option<EventRow> {
    let Command::BeginEpoch(begin) = command else {
        return None;
    };
    // A leader of an earlier build does not say who it is.
    let id = i64::try_from(begin.node_id).ok().filter(|id| *id != 0)?;
    // The leaders of the snapshot's cluster are not this one's predecessors.
    let is_first =
        state.feature_level() >= feature::RESTORE_BY_TIME && state.pending_restore().is_some();
    let before = state
        .events_of(EventKind::Leader)
        .next_back()
        .filter(|_| !is_first);
    Some(EventRow {
        // The command has no time of its own, and the cluster may have been off for long.
        at: Ts::from_ms(begin.wall_ms).max(ctx.now).0,
        id,
        of: before.map_or(0, |(_, before)| before.id),
        count: row.epoch,
        text: begin.handed_over.clone(),
        ..event(EventCode::LeaderBegan)
    })
}

/// The level that a new cluster begins with is none that rose.
fn new_level(state: &State, row: &pb::Singleton) -> Option<EventRow> {
    let before = state.feature_level();
    (row.feature_level > before && state.epoch() > 0).then(|| EventRow {
        count: row.feature_level.into(),
        of: before.into(),
        ..event(EventCode::LevelRaised)
    })
}

fn of_node(state: &State, code: EventCode, node: &DataNode) -> EventRow {
    EventRow {
        count: match state.feature_level() {
            feature::NODE_ROLES.. => node.role as u64,
            _ => 0,
        },
        id: node.id.0,
        name: node.address.clone(),
        ..event(code)
    }
}

fn node_came_or_went(state: &State, command: &Command, node: &DataNode) -> Option<EventRow> {
    if node.missing_since().is_some() {
        return Some(of_node(state, EventCode::NodeLost, node));
    }
    // Other commands drain a data node, or excuse it.
    let Command::RegisterNode(_) = command else {
        return None;
    };
    let mut others = state.nodes();
    let before = others.find(|other| other.address == node.address || other.id == node.id);
    Some(EventRow {
        of: before.map_or(0, |before| before.id.0),
        ..of_node(state, EventCode::NodeCame, node)
    })
}

/// A registered data node is forgotten when its lease ends, if nobody misses it.
fn node_left(state: &State, command: &Command, id: DataNodeId) -> Option<EventRow> {
    let Command::ExpireNode(_) = command else {
        return None;
    };
    let node = state.node(id)?;
    Some(of_node(state, EventCode::NodeLeft, node))
}

/// Which of two events has happened, if a row has got or lost its tombstone.
fn turned(before: u64, after: u64, [dropped, restored]: [EventCode; 2]) -> Option<EventCode> {
    match (before, after) {
        (0, 1..) => Some(dropped),
        (1.., 0) => Some(restored),
        _ => None,
    }
}

fn add_drops(state: &State, row: &pb::CollectionRow, told: &mut Vec<EventRow>) {
    let Some(before) = state.collection(CollectionId(row.id)) else {
        return;
    };
    let codes = [EventCode::CollectionDropped, EventCode::CollectionRestored];
    let turn = turned(before.dropped_at, row.dropped_at, codes);
    told.extend(turn.map(|code| EventRow {
        id: row.id,
        name: row.name.clone(),
        ..event(code)
    }));
    // A command that drops or restores partitions leaves them in their places.
    for (before, part) in before.partitions.iter().zip(&row.partitions) {
        let codes = [EventCode::PartitionDropped, EventCode::PartitionRestored];
        let turn = turned(before.dropped_at, part.dropped_at, codes);
        told.extend(turn.filter(|_| before.id == part.id).map(|code| EventRow {
            id: part.id,
            name: part.name.clone(),
            of: row.id,
            text: row.name.clone(),
            ..event(code)
        }));
    }
}

fn index_dropped(state: &State, row: &pb::IndexRow) -> Option<EventRow> {
    let before = state.index(index_id(row))?;
    let codes = [EventCode::IndexDropped, EventCode::IndexRestored];
    let code = turned(before.dropped_at, row.dropped_at, codes)?;
    let index = row.index.as_ref()?;
    let collection = state.collection(CollectionId(index.collection_id));
    Some(EventRow {
        id: index.index_id,
        name: index.name.clone(),
        of: index.collection_id,
        text: collection.map_or_else(String::new, |row| row.name.clone()),
        ..event(code)
    })
}

/// A compaction that was cancelled, because what it worked on was dropped, has not failed.
fn compaction_failed(command: &Command, task: &Compaction) -> Option<EventRow> {
    let (Command::FailCompaction(_) | Command::FinishAnalysis(_)) = command else {
        return None;
    };
    let CompactionStage::Failed { reason, .. } = &task.stage else {
        return None;
    };
    Some(EventRow {
        id: task.id(),
        of: task.plan.collection_id,
        count: u64::try_from(task.plan.kind).unwrap_or_default(),
        text: reason.clone(),
        ..event(EventCode::CompactionFailed)
    })
}

/// A failed build that is taken over from a Milvus has failed long ago.
fn build_failed(state: &State, command: &Command, build: &IndexBuild) -> Option<EventRow> {
    let Command::FinishIndexBuild(_) = command else {
        return None;
    };
    let reason = build.fail_reason()?;
    let index = state
        .index(build.index_id)
        .and_then(|row| row.index.as_ref());
    Some(EventRow {
        id: build.id,
        name: index.map_or_else(String::new, |index| index.name.clone()),
        of: build.segment.0,
        text: reason.to_owned(),
        ..event(EventCode::IndexBuildFailed)
    })
}

impl State {
    /// What a change of the store behind etcd's API adds to the events: something if it has deleted many keys. `keys` are
    /// their numbers before and after it, `first` is the first key that was to go, and `who` did it.
    pub fn record_key_deletion(
        &self,
        pos: LogPos,
        keys: (u64, u64),
        first: &[u8],
        who: &str,
    ) -> Delta {
        let mut delta = Delta::default();
        let deleted = keys.0.saturating_sub(keys.1);
        let is_large = deleted >= KEYS_MANY || keys.1 == 0 && deleted >= KEYS_LAST;
        if is_large && self.feature_level() >= feature::EVENTS {
            let told = EventRow {
                name: String::from_utf8_lossy(first).trim_matches('\0').to_owned(),
                count: deleted,
                who: who.to_owned(),
                ..event(EventCode::KeysDeleted)
            };
            let wall_ms = time_to_store(self, self.feature_level(), pos.wall_ms);
            record(self, self.now(), wall_ms, vec![told], &mut delta);
        }
        delta
    }
}

fn shorten(text: &mut String) {
    text.truncate(text.floor_char_boundary(EVENT_TEXT_BYTES_MAX));
}

/// Writes events at the time `now`, and forgets those that are too many or too old.
fn record(state: &State, now: Ts, wall_ms: u64, mut told: Vec<EventRow>, out: &mut Delta) {
    told.truncate(AT_ONCE_MAX);
    let first = state.next_event();
    let mut windows = out.changes.iter_mut().filter_map(|change| match change {
        StateChange::Singleton(row) => Some(row),
        _ => None,
    });
    match windows.next_back() {
        Some(row) => row.events = first + told.len() as u64,
        None => {
            let mut row = state.singleton;
            row.events = first + told.len() as u64;
            out.changes.push(StateChange::Singleton(row));
        }
    }
    for kind in EventKind::ALL {
        let new = told.iter().filter(|row| EventKind::of(row) == Some(kind));
        let new = new.count();
        let too_many = match new {
            0 => 0,
            new => (state.events_of(kind).count() + new).saturating_sub(EVENTS_MAX),
        };
        let is_old = |row: &EventRow| state.age_ms(Ts(row.at), now) > EVENT_AGE_MS_MAX;
        let gone = state
            .events_of(kind)
            .enumerate()
            .take_while(|(place, (_, row))| *place < too_many || is_old(row));
        let gone = gone.map(|(_, (number, _))| StateChange::ForgetEvent(kind, number));
        out.changes.extend(gone);
    }
    for (number, mut row) in (first..).zip(told) {
        (row.at, row.wall_ms) = (row.at.max(now.0), wall_ms);
        for text in [&mut row.name, &mut row.text, &mut row.who] {
            shorten(text);
        }
        out.changes.push(StateChange::Event(number, Arc::new(row)));
    }
}
