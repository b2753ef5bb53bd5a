//! The client that last used each lease.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::Instant;

/// At least this many of the most recently used leases are remembered, and at most twice as many.
const KEPT: usize = 10_000;

#[derive(Default)]
pub(super) struct LeaseClients {
    recent: HashMap<i64, (Arc<str>, Instant)>,
    older: HashMap<i64, (Arc<str>, Instant)>,
}

impl LeaseClients {
    pub(super) fn note(&mut self, id: i64, client: Arc<str>, now: Instant) {
        self.recent.insert(id, (client, now));
        if self.recent.len() > KEPT {
            self.older = std::mem::take(&mut self.recent);
        }
    }

    pub(super) fn get(&self, id: i64) -> Option<&(Arc<str>, Instant)> {
        self.recent.get(&id).or_else(|| self.older.get(&id))
    }
}
