//! Settings of the etcd server.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_etcd::RequestLimits;

/// Limits of requests and of history.
#[derive(Clone, Debug, PartialEq)]
pub struct EtcdSettings {
    /// Largest request in bytes.
    pub request_bytes_max: usize,
    /// Most operations of a transaction.
    pub transaction_operations_max: usize,
    /// How long the history of keys can be read and watched.
    pub history_age: Duration,
    /// Most bytes of history; the oldest is forgotten first.
    pub history_bytes_max: u64,
    /// Revisions of history to keep; 0 = no limit.
    pub history_revisions: u64,
    /// Time between two progress notifications to an idle watch that wants them.
    pub progress_interval: Duration,
    /// Most bytes of the keys and values under each of these prefixes. The empty prefix covers all keys.
    pub quotas: BTreeMap<String, u64>,
    /// Whether MVCC history counts toward the quota of all keys.
    pub quota_counts_history: bool,
    /// The bcrypt cost of new password hashes.
    pub bcrypt_cost: u32,
    /// How long a user's token stays valid on a replica that does not see it.
    pub token_ttl: Duration,
    /// How long a user's token is valid at most.
    pub token_lifetime: Option<Duration>,
}

impl Default for EtcdSettings {
    fn default() -> Self {
        Self {
            request_bytes_max: 3 << 19,
            transaction_operations_max: 128,
            history_age: Duration::from_secs(24 * 3600),
            history_bytes_max: 1 << 30,
            history_revisions: 0,
            progress_interval: Duration::from_secs(600),
            quotas: BTreeMap::new(),
            quota_counts_history: false,
            bcrypt_cost: 10,
            token_ttl: Duration::from_secs(300),
            token_lifetime: None,
        }
    }
}

impl EtcdSettings {
    /// The limits that requests are checked against.
    pub(crate) fn limits(&self) -> RequestLimits {
        RequestLimits {
            request_bytes: self.request_bytes_max,
            txn_operations: self.transaction_operations_max,
        }
    }
}
