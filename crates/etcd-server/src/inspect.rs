//! The keyspace as operators see it (`quorate.keys.v1`). Every response is bounded, and has only keys within the
//! caller's bounds.
//!
//! The functions read a [`Keyspace`], so the command line also runs them on an etcd cluster or a file.

mod browse;
mod counts;
mod keyspace;
mod leases;
mod prefix_sizes;
mod usage;

use quorate_etcd::KeyBounds;
use quorate_leadership::ApiError;
use quorate_meta::byte_text::{escape, unescape};
use quorate_meta::text::truncate;
use quorate_rpc::status::not_applied;
use tonic::Status;

pub use browse::{DescribeValue, ENTRIES_MAX, key_response, key_revisions, list_keys};
pub(crate) use counts::UsageCounts;
pub use keyspace::{EachKey, EachLeasedKey, Keyspace, LeaseTime, StoredKeys, revision_of};
pub use leases::list_leases;
pub(crate) use prefix_sizes::is_separator;
pub use usage::{usage, usage_rest};

/// Longest name of a prefix or an entry in a response, after the requested prefix.
pub(crate) const NAME_BYTES_MAX: usize = 256;
/// Longest prefix in a request. Responses repeat it.
const PREFIX_BYTES_MAX: usize = 16 << 10;

/// The keys with a requested prefix that a caller may read.
#[derive(Clone, Debug)]
pub struct KeyScope {
    requested: Vec<u8>,
    /// Sorted and disjoint: the requested prefix, or else the caller's own prefixes below it.
    prefixes: Vec<Vec<u8>>,
    is_bound: bool,
}

impl KeyScope {
    /// The scope of a request for a prefix, which is given as escaped text.
    ///
    /// # Errors
    /// The text is invalid, or the caller may read no key with this prefix.
    pub fn new(prefix: &str, bounds: &KeyBounds) -> Result<Self, Status> {
        let requested = parse_key(prefix).map_err(|error| error.to_grpc())?;
        let own = bounds.readable_prefixes();
        let mut prefixes = vec![requested.clone()];
        if !own.iter().any(|own| requested.starts_with(own)) {
            let below = own.into_iter().filter(|own| own.starts_with(&requested));
            prefixes = below.map(<[u8]>::to_vec).collect();
            prefixes.sort_unstable();
            prefixes.dedup_by(|next, kept| next.starts_with(kept));
        }
        if prefixes.is_empty() {
            return Err(denied(bounds));
        }
        Ok(Self {
            requested,
            prefixes,
            is_bound: !bounds.is_all(),
        })
    }

    /// The scope of a request for one key.
    ///
    /// # Errors
    /// The text is invalid, or the caller may not read the key.
    pub fn of_key(key: &str, bounds: &KeyBounds) -> Result<Self, Status> {
        let key = parse_key(key).map_err(|error| error.to_grpc())?;
        if !bounds.hold(&key, &[]) {
            return Err(denied(bounds));
        }
        Ok(Self {
            prefixes: vec![key.clone()],
            requested: key,
            is_bound: !bounds.is_all(),
        })
    }

    /// The requested key or prefix.
    pub fn requested(&self) -> &[u8] {
        &self.requested
    }

    /// Disjoint prefixes that together hold its keys.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// Whether the caller may read all keys with the requested prefix.
    fn is_whole(&self) -> bool {
        self.prefixes.first() == Some(&self.requested)
    }
}

fn denied(bounds: &KeyBounds) -> Status {
    let own = bounds.readable_prefixes().into_iter().map(escape);
    if own.len() == 0 {
        return not_applied(Status::permission_denied(
            "this user may read no whole prefix; use etcdctl for its keys",
        ));
    }
    not_applied(Status::permission_denied(format!(
        "this role may read only keys with the prefix {}",
        own.collect::<Vec<_>>().join(" or ")
    )))
}

/// Reads a key or prefix that is given as escaped text.
///
/// # Errors
/// It is too long, or has an invalid escape.
pub fn parse_key(text: &str) -> Result<Vec<u8>, ApiError> {
    let problem = match unescape(text) {
        Some(key) if key.len() <= PREFIX_BYTES_MAX => return Ok(key),
        Some(_) => {
            format!("a key or prefix must have at most {PREFIX_BYTES_MAX} bytes here; use etcdctl")
        }
        None => format!(
            r"invalid escape in {}: write a backslash as \\, and any byte as \xNN",
            truncate(text)
        ),
    };
    Err(ApiError::Invalid(problem))
}
