//! The open watch streams of this replica, with their keys and their lag.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_meta::byte_text::escape;
use quorate_meta::state::key::prefix_end;
use quorate_replica::machine::events::{Edge, WatchKeys};
use quorate_rpc::proto::quorate::keys::Watcher;

use crate::inspect::NAME_BYTES_MAX;

/// Most watches of a stream whose keys are listed. Others are only counted.
const LISTED_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Streams(Vec<Weak<StreamStatus>>);

impl Streams {
    /// Lists a stream for as long as its status exists.
    pub(crate) fn add(&mut self, client: String) -> Arc<StreamStatus> {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|stream| stream.strong_count() > 0);
            self.0.reserve(self.0.len());
        }
        let status = Arc::new(StreamStatus {
            client,
            ..StreamStatus::default()
        });
        self.0.push(Arc::downgrade(&status));
        status
    }

    pub(super) fn open(&self) -> Vec<Arc<StreamStatus>> {
        self.0.iter().filter_map(Weak::upgrade).collect()
    }
}

/// What a stream publishes about itself.
#[derive(Default)]
pub(crate) struct StreamStatus {
    client: String,
    listed: Mutex<BTreeMap<i64, WatchKeys>>,
    watches: AtomicU64,
    /// The revision of a response that waits for the client to read; 0 = none.
    blocked_at: AtomicI64,
    /// The first revision that a watch has yet to get from history; 0 = none.
    history_at: AtomicI64,
}

impl StreamStatus {
    pub(crate) fn add(&self, id: i64, keys: &WatchKeys) {
        self.watches.fetch_add(1, Ordering::Relaxed);
        let mut listed = self.listed.lock();
        if listed.len() < LISTED_MAX {
            listed.insert(id, keys.clone());
        }
    }

    pub(crate) fn remove(&self, id: i64) {
        self.watches.fetch_sub(1, Ordering::Relaxed);
        self.listed.lock().remove(&id);
    }

    pub(crate) fn set_blocked_at(&self, revision: Option<i64>) {
        self.blocked_at
            .store(revision.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn set_history_at(&self, revision: Option<i64>) {
        self.history_at
            .store(revision.unwrap_or(0), Ordering::Relaxed);
    }

    /// Adds a row for each listed watch within one of the prefixes. Returns the number of such watches.
    pub(super) fn list(
        &self,
        prefixes: &[Bytes],
        revision: i64,
        node_id: u64,
        rows: &mut Vec<Watcher>,
    ) -> u64 {
        let unsent = [&self.blocked_at, &self.history_at].map(|at| at.load(Ordering::Relaxed));
        let oldest = unsent.into_iter().filter(|at| *at > 0).min();
        let lag = oldest.map_or(0, |oldest| revision - oldest + 1);
        let before = rows.len();
        for keys in self.listed.lock().values() {
            let range = keys.to_range();
            if prefixes.iter().any(|prefix| range.is_within(prefix)) {
                rows.push(Watcher {
                    client: self.client.clone(),
                    node_id,
                    watches: 1,
                    lag_revisions: u64::try_from(lag).unwrap_or(0),
                    ..described(keys)
                });
            }
        }
        match prefixes.iter().any(Bytes::is_empty) {
            true => self.watches.load(Ordering::Relaxed),
            false => (rows.len() - before) as u64,
        }
    }
}

fn described(keys: &WatchKeys) -> Watcher {
    let (kind, key, end): (_, &[u8], &[u8]) = match keys {
        WatchKeys::One(key) => ("key", key, &[]),
        WatchKeys::Range(range) => match (&range.start, &range.end) {
            (Edge::Key(key), Edge::End) if key[..] == [0] => ("prefix", &[], &[]),
            (Edge::Key(key), Edge::Key(end)) if *end == prefix_end(key) => ("prefix", key, &[]),
            (Edge::Key(key), Edge::Key(end)) => ("range", key, end),
            (Edge::Key(key), Edge::End) => ("range", key, &[]),
            (Edge::End, _) => ("range", &[], &[]),
        },
    };
    let text = |key: &[u8]| escape(&key[..key.len().min(NAME_BYTES_MAX)]);
    Watcher {
        key: text(key),
        kind: kind.to_owned(),
        range_end: text(end),
        ..Watcher::default()
    }
}
