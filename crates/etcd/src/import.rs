//! Imports keys and changes from another store, with their revisions.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::draft::Draft;
use crate::events::events_after;
use crate::history::REVISION_MAX;
use crate::lease;
use crate::log::Import;
use crate::pb::mvccpb::event::EventType;
use crate::pb::mvccpb::{Event, KeyValue};
use crate::refusal::{DecideResult, EtcdRefusal};
use crate::rows::{Rows, scan};
use crate::versions::odd_key;
use crate::{row_key, versions};

/// Brings the store to a revision of another one. A repeated import changes nothing; one that does not fit is refused.
pub(crate) fn import(draft: &mut Draft<'_>, import: &Import) -> DecideResult<()> {
    if !(1..REVISION_MAX).contains(&import.revision) {
        return Err(EtcdRefusal::ImportMismatch.into());
    }
    let was_closed = draft.head.is_closed;
    open_or_close(draft, import)?;
    if let Some(auth) = &import.auth {
        crate::auth::replace(draft, auth)?;
    }
    let order = import.revision.cmp(&draft.head.revision);
    match (import.events.is_empty(), order) {
        (true, Ordering::Less) => check_keys(draft, import)?,
        (true, _) => import_keys(draft, import)?,
        (false, Ordering::Greater) => import_events(draft, import)?,
        (false, _) => check_events(draft, import)?,
    }
    if was_closed && !draft.head.is_closed {
        check_leases(&draft.rows)?;
    }
    Ok(())
}

/// Keeps clients out while more imports follow: their changes would take revisions that the source uses for others.
fn open_or_close(draft: &mut Draft<'_>, import: &Import) -> DecideResult<()> {
    let head = &mut draft.head;
    if import.keeps_closed && !head.is_closed && (head.keys, head.leases) != (0, 0) {
        return Err(EtcdRefusal::ImportMismatch.into());
    }
    head.is_closed = import.keeps_closed;
    Ok(())
}

/// Refuses a store in which a key has a missing lease. It reads one key of each lease.
fn check_leases(rows: &dyn Rows) -> DecideResult<()> {
    let (mut from, to) = row_key::all_leased();
    loop {
        let mut next = None;
        scan(rows, &from, &to, |at, _| {
            let (id, _) = row_key::leased_key(at).ok_or_else(|| odd_key(at))?;
            next = Some(id);
            Ok(ControlFlow::Break(()))
        })?;
        let Some(id) = next else {
            return Ok(());
        };
        if lease::lease(rows, id)?.is_none() {
            return Err(EtcdRefusal::LeaseNotFound.into());
        }
        (_, from) = row_key::leased_by(id);
    }
}

fn import_leases(draft: &mut Draft<'_>, import: &Import) -> DecideResult<()> {
    for granted in &import.leases {
        if granted.id == 0 {
            return Err(EtcdRefusal::LeaseNotFound.into());
        }
        if lease::lease(&draft.rows, granted.id)?.is_none() {
            lease::add(draft, granted);
        }
    }
    Ok(())
}

/// Imports keys as they are at a revision. The first import for a revision brings the store there.
fn import_keys(draft: &mut Draft<'_>, import: &Import) -> DecideResult<()> {
    import_leases(draft, import)?;
    if import.revision > draft.head.revision {
        draft.head.revision = import.revision;
        draft.head.compacted = import.revision;
        draft.head.copied = import.revision;
    }
    for new in &import.keys {
        import_key(draft, &new.key, Some(new), import.revision)?;
    }
    for key in &import.gone {
        import_key(draft, key, None, import.revision)?;
    }
    Ok(())
}

/// Sets a key to its version at a revision, which the store has reached.
fn import_key(
    draft: &mut Draft<'_>,
    key: &Bytes,
    new: Option<&KeyValue>,
    revision: i64,
) -> DecideResult<()> {
    let old = versions::live(&draft.rows, key)?;
    let is_same = match (&old, new) {
        (Some(old), Some(new)) => {
            old.metadata.mod_revision == new.mod_revision && old.whole(&draft.rows)? == *new
        }
        (None, None) => true,
        _ => false,
    };
    if is_same {
        return Ok(());
    }
    // A store that reached this revision by changes of its own would contradict the import.
    let changed_here = old.as_ref().map(|old| old.metadata.mod_revision) == Some(revision);
    if changed_here || draft.head.copied < revision {
        return Err(EtcdRefusal::ImportMismatch.into());
    }
    if let Some(new) = new {
        check_key(draft, new, revision)?;
    }
    draft.head.copies += 1;
    if let Some(old) = &old {
        draft.forget_value(old);
    }
    draft.set(old.as_ref(), key, new)?;
    Ok(())
}

/// Checks that the store had these keys at a revision before the present one.
fn check_keys(draft: &Draft<'_>, import: &Import) -> DecideResult<()> {
    if import.revision < draft.head.compacted {
        return Err(EtcdRefusal::Compacted.into());
    }
    for kv in &import.keys {
        let there = versions::get_at(&draft.rows, &kv.key, import.revision)?;
        let there = there.map(|it| it.whole(&draft.rows)).transpose()?;
        if there.as_ref() != Some(kv) {
            return Err(EtcdRefusal::ImportMismatch.into());
        }
    }
    Ok(())
}

/// Imports the changes of one revision, which must have the same result as in the source.
fn import_events(draft: &mut Draft<'_>, import: &Import) -> DecideResult<()> {
    // While clients are kept out, no revision may be missing.
    if import.keeps_closed && import.revision != draft.head.revision + 1 {
        return Err(EtcdRefusal::ImportMismatch.into());
    }
    import_leases(draft, import)?;
    draft.continue_at(import.revision);
    if draft.at_ms() == 0 {
        draft.head.undated = import.revision;
    }
    for event in &import.events {
        let kv = event.kv.clone().unwrap_or_default();
        if kv.key.is_empty() || kv.mod_revision != import.revision {
            return Err(EtcdRefusal::ImportMismatch.into());
        }
        let old = versions::live(&draft.rows, &kv.key)?;
        match (EventType::try_from(event.r#type), old) {
            (Ok(EventType::Put), old) => {
                check_key(draft, &kv, import.revision)?;
                if draft.next_version(old.as_ref()) != (kv.create_revision, kv.version) {
                    return Err(EtcdRefusal::ImportMismatch.into());
                }
                draft.put(old, &kv.key, kv.value, kv.lease)?;
            }
            (Ok(EventType::Delete), Some(old)) => draft.delete(old)?,
            _ => return Err(EtcdRefusal::ImportMismatch.into()),
        }
    }
    Ok(())
}

/// Checks that the events equal those that the store has for their revision.
fn check_events(draft: &Draft<'_>, import: &Import) -> DecideResult<()> {
    let Ok((stored, _)) = events_after(&draft.rows, import.revision - 1, 0)? else {
        return Err(EtcdRefusal::Compacted.into());
    };
    let changes = |events: &[Event]| -> Vec<_> {
        let change = |event: &Event| (event.r#type, event.kv.clone());
        events.iter().map(change).collect()
    };
    if changes(&stored) != changes(&import.events) {
        return Err(EtcdRefusal::ImportMismatch.into());
    }
    Ok(())
}

fn check_key(draft: &Draft<'_>, kv: &KeyValue, revision: i64) -> DecideResult<()> {
    let fits = !kv.key.is_empty()
        && (1..=kv.mod_revision).contains(&kv.create_revision)
        && kv.mod_revision <= revision
        && kv.version >= 1;
    if !fits {
        return Err(EtcdRefusal::ImportMismatch.into());
    }
    if kv.lease != 0 && !draft.head.is_closed && lease::lease(&draft.rows, kv.lease)?.is_none() {
        return Err(EtcdRefusal::LeaseNotFound.into());
    }
    Ok(())
}
