//! Converts etcd's database into the commands that rebuild it: keys, history, leases, users and roles.
//!
//! The keys are imported as they were just before the compacted revision, and each later revision is replayed. A watch
//! may begin at the compacted revision, but etcd has discarded the versions that this revision replaced. Placeholders
//! stand in for those, and the final compaction hides them.

use std::collections::{HashMap, HashSet};
use std::io;

use bytes::Bytes;
use prost::Message;
use quorate_bbolt::Items;
use quorate_etcd::api::CompactionRequest;
use quorate_etcd::bucket::ChangeKey;
use quorate_etcd::log::Import;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::pb::mvccpb::event::EventType;
use quorate_etcd::{Event, KeyValue, Rows, key_hash};
use quorate_meta::command::Command;

use super::{EtcdDatabase, corrupt};
use crate::command::to_command;

/// Bytes of changes in one batch of commands.
const BATCH_BYTES: usize = 1 << 20;

/// Changes in one batch of commands.
const BATCH_CHANGES: usize = 256;

/// Reads a database as a sequence of commands.
pub struct History<'a> {
    database: &'a EtcdDatabase,
    /// The revision of the store.
    pub revision: i64,
    /// The number of present keys.
    pub keys: u64,
    /// A hash of the logical content, which is equal for members that were restored from one snapshot.
    pub id: [u8; 32],
    /// What [`quorate_etcd::hash`] must return afterwards.
    hash: u32,
    compacted: i64,
    /// The revision of the imported keys.
    base: i64,
    /// The keys that the compacted revision changes.
    replaced: HashSet<Bytes>,
    changes: Items<'a>,
    next: Option<(i64, Event)>,
    /// The import of the placeholders, until it is returned.
    first: Option<Import>,
    is_complete: bool,
}

/// The next change and its revision. A revision that `etcdutl` has skipped to has no event.
fn read_change(changes: &mut Items<'_>) -> io::Result<Option<(i64, Option<Event>)>> {
    let Some(item) = changes.next_item()? else {
        return Ok(None);
    };
    let ChangeKey {
        revision,
        is_delete,
        ..
    } = ChangeKey::decode(item.key).ok_or_else(|| corrupt("a change has no revision"))?;
    if item.value.is_empty() {
        return Ok(Some((revision, None)));
    }
    let kv = KeyValue::decode(item.value)?;
    if kv.key.is_empty() || (!is_delete && kv.mod_revision != revision) {
        return Err(corrupt(format!(
            "a change at revision {revision} is corrupt"
        )));
    }
    let (kind, kv) = match is_delete {
        true => (
            EventType::Delete,
            KeyValue {
                key: kv.key,
                mod_revision: revision,
                ..KeyValue::default()
            },
        ),
        false => (EventType::Put, kv),
    };
    Ok(Some((
        revision,
        Some(Event {
            r#type: kind.into(),
            kv: Some(kv),
            prev_kv: None,
        }),
    )))
}

/// A version that an event at the compacted revision can replace; `None` if the event creates its key.
fn placeholder(event: &Event, base: i64) -> Option<KeyValue> {
    let kv = event.kv.as_ref()?;
    let (create_revision, version) = match event.r#type() {
        EventType::Delete => (base, 1),
        EventType::Put => (kv.create_revision, kv.version.saturating_sub(1)),
    };
    (version > 0).then(|| KeyValue {
        key: kv.key.clone(),
        create_revision,
        mod_revision: base,
        version,
        ..KeyValue::default()
    })
}

fn import_at(revision: i64) -> Import {
    Import {
        revision,
        keeps_closed: true,
        ..Import::default()
    }
}

impl<'a> History<'a> {
    /// Reads the database once, to find out what the result must be.
    ///
    /// # Errors
    /// The database is corrupt or cannot be read.
    pub fn scan(database: &'a EtcdDatabase) -> io::Result<Self> {
        let compacted = database.compacted()?;
        let (mut revision, mut at_compacted) = (compacted.max(1), Vec::new());
        let (mut id, mut present) = (blake3::Hasher::new(), HashMap::new());
        let mut changes = database.changes()?;
        while let Some((at, event)) = read_change(&mut changes)? {
            revision = revision.max(at);
            let Some((event, kv)) = event
                .as_ref()
                .and_then(|event| Some((event, event.kv.as_ref()?)))
            else {
                continue;
            };
            id.update(&event.encode_length_delimited_to_vec());
            // Half of a hash identifies a key, so that memory does not depend on the length of keys.
            let name: [u8; 16] = std::array::from_fn({
                let hash = blake3::hash(&kv.key);
                move |at| hash.as_bytes()[at]
            });
            match event.r#type() {
                EventType::Put => present.insert(name, key_hash(kv)),
                EventType::Delete => present.remove(&name),
            };
            if at == compacted {
                at_compacted.push(event.clone());
            }
        }
        let base = (compacted - i64::from(!at_compacted.is_empty())).max(1);
        let placeholders = at_compacted
            .iter()
            .filter_map(|event| placeholder(event, base))
            .collect();
        let mut history = Self {
            database,
            revision,
            keys: present.len() as u64,
            id: [0; 32],
            hash: present.into_values().fold(0, u32::wrapping_add),
            compacted,
            base,
            replaced: at_compacted
                .into_iter()
                .filter_map(|event| Some(event.kv?.key))
                .collect(),
            changes: database.changes()?,
            next: None,
            first: Some(Import {
                keys: placeholders,
                ..import_at(base)
            }),
            is_complete: false,
        };
        history.id = id
            .update(&compacted.to_be_bytes())
            .update(&history.last_import()?.encode_to_vec())
            .finalize()
            .into();
        history.advance()?;
        Ok(history)
    }

    /// Adds the leases and the users, and opens the store to clients.
    fn last_import(&self) -> io::Result<Import> {
        Ok(Import {
            revision: self.revision,
            leases: self.database.leases()?,
            auth: Some(self.database.auth()?),
            ..Import::default()
        })
    }

    /// Returns the next change, and reads the one after it.
    fn advance(&mut self) -> io::Result<Option<(i64, Event)>> {
        let taken = self.next.take();
        while self.next.is_none()
            && let Some((revision, event)) = read_change(&mut self.changes)?
        {
            self.next = event.map(|event| (revision, event));
        }
        Ok(taken)
    }

    /// The next commands; none at the end.
    ///
    /// # Errors
    /// The database is corrupt or cannot be read.
    pub fn next_batch(&mut self) -> io::Result<Vec<Command>> {
        let mut imports: Vec<Import> = self.first.take().into_iter().collect();
        let (mut bytes, mut count) = (0, 0);
        while let Some((revision, event)) = self.advance()? {
            (bytes, count) = (bytes + event.encoded_len(), count + 1);
            if revision > self.base {
                match imports.last_mut().filter(|last| last.revision == revision) {
                    Some(last) => last.events.push(event),
                    None => imports.push(Import {
                        events: vec![event],
                        ..import_at(revision)
                    }),
                }
            } else if let (kind, Some(kv)) = (event.r#type(), event.kv)
                && !self.replaced.contains(&kv.key)
            {
                // An unfinished compaction leaves several versions of a key. Separate imports keep their order.
                imports.push(match kind {
                    EventType::Put => Import {
                        keys: vec![kv],
                        ..import_at(self.base)
                    },
                    EventType::Delete => Import {
                        gone: vec![kv.key],
                        ..import_at(self.base)
                    },
                });
            }
            let continues = revision > self.base
                && self
                    .next
                    .as_ref()
                    .is_some_and(|(next, _)| *next == revision);
            if !continues && !imports.is_empty() && (bytes >= BATCH_BYTES || count >= BATCH_CHANGES)
            {
                break;
            }
        }
        let mut changes: Vec<Change> = imports.into_iter().map(Change::Import).collect();
        if changes.is_empty() && !std::mem::replace(&mut self.is_complete, true) {
            changes.push(Change::Import(self.last_import()?));
            if self.compacted > self.base {
                changes.push(Change::Compact(CompactionRequest {
                    revision: self.compacted,
                    physical: false,
                }));
            }
        }
        Ok(changes.into_iter().map(to_command).collect())
    }

    /// Checks the store to which all commands were applied against the database.
    ///
    /// # Errors
    /// They differ, or one of them cannot be read.
    pub fn verify(&self, rows: &dyn Rows) -> io::Result<()> {
        let (head, ours, theirs) = (
            quorate_etcd::head(rows)?,
            quorate_etcd::auth::read(rows)?,
            self.database.auth()?,
        );
        let difference = if (ours.enabled, ours.users, ours.roles)
            != (theirs.enabled, theirs.users, theirs.roles)
            || head.is_closed
        {
            "a key's lease is missing, or the users and roles are invalid or too large"
        } else if quorate_etcd::hash(rows, 0)?.map(|it| it.hash) != Ok(self.hash)
            || (head.revision, head.keys) != (self.revision, self.keys)
        {
            "its history does not lead to its keys"
        } else if head.leases != self.database.leases()?.len() as u64 {
            "its leases are invalid"
        } else if head.compacted > self.compacted.max(1) {
            "its history has a gap"
        } else {
            return Ok(());
        };
        Err(corrupt(format!(
            "{difference}; compact etcd to its current revision and try again, or copy it with \
             `quorate migrate etcd --from`"
        )))
    }
}
