//! The client that last used each lease.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::time::Instant;

/// At least this many of the most recently used leases are remembered, and at most twice as many.
const KEPT: usize = 10_000;

/// The client of a lease.
#[derive(Clone, Debug)]
pub struct LeaseHolder {
    /// Its identity or address, for people.
    pub name: Arc<str>,
    /// Its address, if it is known to connect without a sidecar.
    pub direct_ip: Option<IpAddr>,
}

#[derive(Default)]
pub(super) struct LeaseClients {
    recent: HashMap<i64, (LeaseHolder, Instant)>,
    older: HashMap<i64, (LeaseHolder, Instant)>,
}

impl LeaseClients {
    pub(super) fn note(&mut self, id: i64, client: LeaseHolder, now: Instant) {
        self.recent.insert(id, (client, now));
        if self.recent.len() > KEPT {
            self.older = std::mem::take(&mut self.recent);
        }
    }

    pub(super) fn get(&self, id: i64) -> Option<&(LeaseHolder, Instant)> {
        self.recent.get(&id).or_else(|| self.older.get(&id))
    }
}
