//! Lists leases, and finds the locks and elections among their keys.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use quorate_etcd::Rows;
use quorate_etcd::inspect::{each_leased_key, first_leases, key_versions, lease_text};
use quorate_etcd::prefix_sizes::NAME_BYTES_MAX;
use quorate_meta::byte_text::escape;
use quorate_rpc::proto::quorate::keys::{Lease, ListLeasesResponse, Lock};

use super::KeyScope;
use crate::error::EtcdResult;
use crate::server::EtcdServer;

/// Most leases that are read, and most keys of all leases and of one.
const LEASES_READ_MAX: usize = 50_000;
const KEYS_READ_MAX: u64 = 500_000;
const LEASE_KEYS_READ_MAX: u64 = 100_000;
/// Most leases and locks in a response, and most waiters of a lock.
const LISTED_MAX: usize = 100;
const WAITERS_MAX: usize = 10;

#[derive(Default)]
struct Found {
    leases: BTreeMap<i64, Lease>,
    /// By name: the creation revision and lease of each contender.
    locks: BTreeMap<Vec<u8>, Vec<(i64, i64)>>,
    is_partial: bool,
}

fn find(rows: &dyn Rows, scope: &KeyScope) -> io::Result<Found> {
    let mut found = Found::default();
    let stored = first_leases(rows, LEASES_READ_MAX + 1)?;
    found.is_partial = stored.len() > LEASES_READ_MAX;
    let mut keys_read = 0;
    for (id, stored) in stored {
        let mut lease = Lease {
            id: lease_text(id),
            ttl_seconds: stored.ttl_seconds,
            remaining_seconds: stored.ttl_seconds,
            ..Lease::default()
        };
        let (suffix, mut contenders) = (format!("/{}", lease.id), Vec::new());
        for prefix in &scope.prefixes {
            each_leased_key(rows, id, prefix, |key| {
                if lease.keys == 0 {
                    lease.first_key = escape(&key[..key.len().min(NAME_BYTES_MAX)]);
                } else if lease.keys >= LEASE_KEYS_READ_MAX || keys_read >= KEYS_READ_MAX {
                    found.is_partial = true;
                    return ControlFlow::Break(());
                }
                (lease.keys, keys_read) = (lease.keys + 1, keys_read + 1);
                if key.ends_with(suffix.as_bytes()) && key.len() <= 4 * NAME_BYTES_MAX {
                    contenders.push(key.to_vec());
                }
                ControlFlow::Continue(())
            })?;
        }
        for mut key in contenders {
            if let Some(current) = key_versions(rows, &key, 1)?.first() {
                key.truncate(key.len() - suffix.len());
                let queue = found.locks.entry(key).or_default();
                queue.push((current.metadata.create_revision, id));
            }
        }
        if lease.keys > 0 || scope.prefixes.iter().any(Vec::is_empty) {
            found.leases.insert(id, lease);
        }
    }
    Ok(found)
}

impl EtcdServer {
    /// The leases and locks with keys in a scope, without their clients; and the IDs of the leases in the response.
    ///
    /// # Errors
    /// This replica does not lead, no quorum confirms it, or the disk failed.
    pub async fn list_leases(
        &self,
        scope: &KeyScope,
    ) -> EtcdResult<(ListLeasesResponse, Vec<i64>)> {
        let leader = self.scope()?;
        leader.epoch.confirm().await?;
        let found = self.search(|rows| find(rows, scope)).await?;
        let mut ids = Vec::new();
        let mut listed = |id: i64| {
            let mut lease = found.leases.get(&id)?.clone();
            if let Some(remaining) = leader.leases.remaining(id) {
                lease.remaining_seconds = i64::try_from(remaining.as_secs()).unwrap_or(i64::MAX);
            }
            ids.push(id);
            Some(lease)
        };
        let mut leases: Vec<_> = found.leases.iter().collect();
        leases.sort_by_key(|(_, lease)| Reverse(lease.keys));
        let leases = leases.into_iter().take(LISTED_MAX);
        let leases = leases.filter_map(|(id, _)| listed(*id)).collect();
        let mut locks: Vec<_> = found.locks.iter().collect();
        locks.sort_by_key(|(_, queue)| Reverse(queue.len()));
        let locks = locks.into_iter().take(LISTED_MAX).map(|(name, queue)| {
            let mut queue = queue.clone();
            queue.sort_unstable();
            let mut contenders = queue.iter().filter_map(|(_, id)| listed(*id));
            Lock {
                name: escape(name),
                holder: contenders.next(),
                waiters: contenders.take(WAITERS_MAX).collect(),
                waiters_total: queue.len() as u64 - 1,
            }
        });
        let response = ListLeasesResponse {
            leases,
            leases_total: found.leases.len() as u64,
            locks: locks.collect(),
            locks_total: found.locks.len() as u64,
            is_partial: found.is_partial,
        };
        Ok((response, ids))
    }
}
