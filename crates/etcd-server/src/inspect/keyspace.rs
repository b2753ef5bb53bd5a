//! The reads from which all views of a keyspace are built, and their implementation for Quorate's own rows.

use std::io;
use std::ops::ControlFlow;

use quorate_etcd::Rows;
use quorate_etcd::inspect::{self, KeyVersion, first_change, key_versions, lease_text};
use quorate_rpc::proto::quorate::keys::{KeyRevision, Store};

use crate::expiry::Lessor;

/// Called with each key, until it returns `Break`.
pub type EachKey<'a> = &'a mut dyn FnMut(&[u8], KeyVersion) -> ControlFlow<()>;

/// Called with a lease and each of its keys. After `Break`, the rest of that lease's keys may be skipped.
pub type EachLeasedKey<'a> = &'a mut dyn FnMut(i64, &[u8]) -> ControlFlow<()>;

/// How long a lease lasts.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseTime {
    /// The TTL that it was granted.
    pub ttl_seconds: i64,
    /// `None` where leases do not expire, as in a file.
    pub remaining_seconds: Option<i64>,
}

/// An etcd keyspace: of a replica, an etcd cluster or a file. Every method may block, and fails if it cannot be read.
pub trait Keyspace {
    /// Calls `each` in order for the present keys with a prefix, from the key `from` on.
    fn each_key(&self, prefix: &[u8], from: &[u8], each: EachKey<'_>) -> io::Result<()>;

    /// Up to `most` puts and deletions of a key, newest first.
    fn revisions(&self, key: &[u8], most: usize) -> io::Result<Vec<KeyRevision>>;

    /// The IDs of up to `most` leases.
    fn leases(&self, most: usize) -> io::Result<Vec<i64>>;

    /// `None` if the lease does not exist.
    fn lease_time(&self, id: i64) -> io::Result<Option<LeaseTime>>;

    /// Calls `each` for the keys with a prefix that belong to these leases, and perhaps to others.
    fn each_leased_key(&self, _: &[i64], prefix: &[u8], each: EachLeasedKey<'_>) -> io::Result<()> {
        self.each_key(prefix, prefix, &mut |key, version| {
            if version.metadata.lease != 0 {
                // The keys of other leases follow.
                let _ = each(version.metadata.lease, key);
            }
            ControlFlow::Continue(())
        })
    }

    /// The totals of the whole keyspace, if they are known.
    fn store(&self) -> io::Result<Option<Store>>;
}

/// The put that created a version.
pub fn revision_of(version: &KeyVersion) -> KeyRevision {
    let metadata = &version.metadata;
    KeyRevision {
        mod_revision: metadata.mod_revision,
        create_revision: metadata.create_revision,
        version: metadata.version,
        value_bytes: version.value_bytes,
        lease: match metadata.lease {
            0 => String::new(),
            lease => lease_text(lease),
        },
        ..KeyRevision::default()
    }
}

/// The keyspace in a replica's state, or in a snapshot of it.
pub struct StoredKeys<'a> {
    pub(super) rows: &'a dyn Rows,
    /// Only the leader knows when leases expire.
    pub(super) lessor: Option<&'a Lessor>,
}

impl<'a> StoredKeys<'a> {
    /// The keyspace in these rows.
    pub fn new(rows: &'a dyn Rows) -> Self {
        Self { rows, lessor: None }
    }
}

impl Keyspace for StoredKeys<'_> {
    fn each_key(&self, prefix: &[u8], from: &[u8], each: EachKey<'_>) -> io::Result<()> {
        inspect::each_key(self.rows, prefix, from, each)
    }

    fn revisions(&self, key: &[u8], most: usize) -> io::Result<Vec<KeyRevision>> {
        let mut revisions: Vec<KeyRevision> = Vec::new();
        for version in &key_versions(self.rows, key, most)? {
            let until = version.metadata.until;
            if until != revisions.last().map_or(0, |newer| newer.mod_revision) {
                revisions.push(KeyRevision {
                    mod_revision: until,
                    is_deletion: true,
                    ..KeyRevision::default()
                });
            }
            revisions.push(revision_of(version));
        }
        revisions.truncate(most);
        for revision in &mut revisions {
            let change = first_change(self.rows, revision.mod_revision)?;
            let own = change.filter(|(found, _)| *found == revision.mod_revision);
            revision.at_ms = own.map_or(0, |(_, at_ms)| at_ms);
        }
        Ok(revisions)
    }

    fn leases(&self, most: usize) -> io::Result<Vec<i64>> {
        inspect::first_leases(self.rows, most)
    }

    fn lease_time(&self, id: i64) -> io::Result<Option<LeaseTime>> {
        let remaining = self.lessor.and_then(|lessor| lessor.remaining(id));
        Ok(quorate_etcd::lease(self.rows, id)?.map(|lease| LeaseTime {
            ttl_seconds: lease.ttl_seconds,
            remaining_seconds: remaining.map(|it| i64::try_from(it.as_secs()).unwrap_or(i64::MAX)),
        }))
    }

    fn each_leased_key(
        &self,
        leases: &[i64],
        prefix: &[u8],
        each: EachLeasedKey<'_>,
    ) -> io::Result<()> {
        for &id in leases {
            inspect::each_leased_key(self.rows, id, prefix, |key| each(id, key))?;
        }
        Ok(())
    }

    fn store(&self) -> io::Result<Option<Store>> {
        let head = quorate_etcd::head(self.rows)?;
        let oldest = first_change(self.rows, head.compacted)?;
        Ok(Some(Store {
            revision: head.revision,
            compacted_revision: head.compacted,
            keys: head.keys,
            bytes: head.live_bytes,
            history_bytes: head.past_bytes,
            history_from_ms: oldest.map_or(0, |(_, at_ms)| at_ms),
            leases: head.leases,
        }))
    }
}
