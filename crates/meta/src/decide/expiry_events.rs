//! Events for TTL changes and expired rows (`docs/rules.md` §11.13). They are aggregated, so that one collection cannot
//! push out the history of the others.

use std::sync::Arc;

use super::events::event;
use crate::id::CollectionId;
use crate::model::EventKind;
use crate::pb::{CollectionRow, EventCode, EventRow};
use crate::plan::expiry::ttl_seconds;
use crate::plan::milvus_properties::ttl_source;
use crate::state::{Delta, State, StateChange};
use crate::time::Ts;

/// The period over which a collection's events are aggregated.
const WINDOW_MS: u64 = 3_600_000;
/// The most TTL changes that are kept per collection and period.
const CHANGES_MAX: usize = 10;

/// The events of a changed collection record.
pub(super) fn add_events(state: &State, row: &CollectionRow, events: &mut Vec<EventRow>) {
    let before = state.collection(CollectionId(row.id));
    let mut add = |code, count, of: u64| {
        events.push(EventRow {
            id: row.id,
            name: row.name.clone(),
            count,
            of: i64::try_from(of).unwrap_or(i64::MAX),
            text: ttl_source(row).to_owned(),
            ..event(code)
        });
    };
    let (old, new) = (before.map_or(0, |it| ttl_seconds(it)), ttl_seconds(row));
    if old != new {
        add(EventCode::TtlChanged, new, old);
    }
    let expired = |row: &CollectionRow| row.own.as_ref().map_or(0, |own| own.expired_rows);
    let removed = expired(row).saturating_sub(before.map_or(0, |it| expired(it)));
    if removed > 0 {
        add(EventCode::RowsExpired, removed, new);
    }
}

/// Combines an event with a recent one of its collection. Returns what is left to record.
pub(super) fn aggregate(
    state: &State,
    now: Ts,
    mut new: EventRow,
    out: &mut Delta,
) -> Option<EventRow> {
    let Some(kind @ (EventKind::Ttl | EventKind::Expiry)) = EventKind::of(&new) else {
        return Some(new);
    };
    let recent = state.events_of(kind).rev();
    let recent = recent.take_while(|(_, it)| now.ms_since(Ts(it.at)) < WINDOW_MS);
    let recent: Vec<_> = recent.filter(|(_, it)| it.id == new.id).collect();
    if kind == EventKind::Expiry
        && let Some((number, same)) = recent
            .iter()
            .find(|(_, it)| it.of == new.of && it.text == new.text)
    {
        let sum = EventRow {
            count: same.count.saturating_add(new.count),
            ..EventRow::clone(same)
        };
        out.changes.push(StateChange::Event(*number, Arc::new(sum)));
        return None;
    }
    if kind == EventKind::Ttl
        && recent.len() >= CHANGES_MAX
        && let Some((number, latest)) = recent.first()
    {
        new.of = latest.of;
        out.changes.push(StateChange::ForgetEvent(kind, *number));
    }
    Some(new)
}
