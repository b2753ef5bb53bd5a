//! Access tokens and revoked certificates, indexed for a lock-free lookup on every request.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_etcd::KeyBounds;
use quorate_meta::pb::{AccessRole, AccessTokenRow, TimeRow};
use quorate_meta::{State, Ts};
use quorate_rpc::Role;
use quorate_runtime::millis;
use tokio::time::Instant;

/// BLAKE3 of a token.
pub type Hash = [u8; 32];

/// An access token that the state has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownToken {
    /// Who holds it, for people.
    pub name: String,
    /// What its bearer may do.
    pub role: Role,
    /// The keys behind etcd's API for which alone it counts; all keys: it counts for everything.
    pub keys: KeyBounds,
    /// Its lifetime, and the agreed time at which it was made; in ms.
    lives_ms: u64,
    made_ms: u64,
}

/// The tokens of the state as applied here.
#[derive(Debug, Default)]
pub struct KnownTokens {
    by_hash: HashMap<Hash, Arc<KnownToken>>,
    revoked: HashSet<String>,
    generation: u64,
    /// Translates the cluster's timestamps into agreed time.
    time: TimeRow,
    pace: Arc<FollowerTime>,
}

/// The cluster's time on a replica that does not lead: the latest time in the log, plus the time that has passed here
/// since. It uses no wall clock, because that may be wrong.
#[derive(Debug)]
pub struct FollowerTime {
    start: Instant,
    /// The cluster's time in ms when this replica started, as estimated so far.
    start_ms: AtomicU64,
}

impl Default for FollowerTime {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            start_ms: AtomicU64::new(0),
        }
    }
}

impl FollowerTime {
    fn passed_ms(&self) -> u64 {
        millis(self.start.elapsed())
    }

    /// Takes the time from the log.
    pub(super) fn see(&self, now: Ts) {
        let start_ms = now.ms().saturating_sub(self.passed_ms());
        self.start_ms.fetch_max(start_ms, Ordering::Relaxed);
    }

    fn now_ms(&self) -> u64 {
        let start_ms = self.start_ms.load(Ordering::Relaxed);
        start_ms.saturating_add(self.passed_ms())
    }
}

impl KnownTokens {
    /// The tokens of a later state, expired ones included.
    pub(super) fn next(&self, state: &State, pace: &Arc<FollowerTime>) -> Self {
        let tokens = state.access_tokens().filter_map(|row| {
            let [made_at, ends_at] = [row.created_at, row.expires_at].map(|at| Ts(at).ms());
            let token = KnownToken {
                name: row.name.clone(),
                role: role_of(row)?,
                keys: KeyBounds::new(row.key_prefixes.iter().cloned()),
                lives_ms: ends_at.saturating_sub(made_at),
                made_ms: state.time().agreed_ms(made_at),
            };
            Some((Hash::try_from(row.hash.as_ref()).ok()?, Arc::new(token)))
        });
        Self {
            by_hash: tokens.collect(),
            revoked: state
                .revoked_certificates()
                .iter()
                .map(|it| it.key_id.clone())
                .collect(),
            generation: self.generation + 1,
            time: state.time().clone(),
            pace: pace.clone(),
        }
    }

    /// A number that changes with the tokens and the revoked certificates. It is valid only within this process.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The key IDs of the revoked certificates.
    pub fn revoked(&self) -> &HashSet<String> {
        &self.revoked
    }

    /// The cluster's agreed time, as this replica estimates it.
    pub fn now_ms(&self) -> u64 {
        self.time.agreed_ms(self.pace.now_ms())
    }

    /// Whether a token has expired.
    pub fn has_ended(&self, token: &KnownToken) -> bool {
        self.now_ms().saturating_sub(token.made_ms) >= token.lives_ms
    }

    /// The token with this hash. How long the search takes tells of hashes, and nothing of tokens: each has 256 random
    /// bits.
    pub fn get(&self, hash: &Hash) -> Option<&Arc<KnownToken>> {
        self.by_hash.get(hash)
    }
}

/// The hash by which a token is stored.
pub fn hash(token: &str) -> Hash {
    *blake3::hash(token.as_bytes()).as_bytes()
}

/// Whether two hashes are equal. The time that this takes does not tell how much of them is.
pub fn is_same(one: &Hash, other: &Hash) -> bool {
    blake3::Hash::from_bytes(*one) == blake3::Hash::from_bytes(*other)
}

/// The role in a token's row; `None` for a value that no command writes.
pub fn role_of(row: &AccessTokenRow) -> Option<Role> {
    Some(match row.role() {
        AccessRole::Unspecified => return None,
        AccessRole::Reader => Role::Reader,
        AccessRole::Writer => Role::Writer,
        AccessRole::Node => Role::Node,
        AccessRole::Operator => Role::Operator,
    })
}

/// The role as the log has it.
pub fn to_row(role: Role) -> AccessRole {
    match role {
        Role::Reader => AccessRole::Reader,
        Role::Writer => AccessRole::Writer,
        Role::Node => AccessRole::Node,
        Role::Operator => AccessRole::Operator,
    }
}
