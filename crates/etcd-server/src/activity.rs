//! What the clients of this replica do: who writes, who watches, and who renews each lease. It is kept only in memory,
//! within fixed bounds.

mod lease_clients;
mod watchers;
mod writers;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_meta::byte_text::escape;
use quorate_rpc::proto::quorate::keys::{GetActivityResponse, Watcher, Writer};
use quorate_rpc::proto::quorate::peer::{ActivityRequest, ActivityResponse, LeaseClient};
use quorate_runtime::millis;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::server::EtcdServer;
use lease_clients::LeaseClients;
use watchers::Streams;
use writers::WriteCounts;

pub use lease_clients::LeaseHolder;
pub(crate) use watchers::StreamStatus;
pub use writers::{SampledWrite, first_written};

/// Most rows of each list in a response.
const ROWS_MAX: usize = 100;

/// The activity of one replica's clients.
#[derive(Default)]
pub struct Activity {
    writes: Mutex<WriteCounts>,
    pub(crate) streams: Mutex<Streams>,
    lease_clients: Mutex<LeaseClients>,
}

impl Activity {
    /// Describes a write request before it is executed. `describe` returns its client, its first written key and its
    /// size; under load, it is called only for a sample.
    pub fn sample_write<'a>(
        &self,
        describe: impl FnOnce() -> Option<(String, &'a [u8], usize)>,
    ) -> Option<SampledWrite> {
        let weight = self.writes.lock().sample(Instant::now());
        let (client, key, bytes) = (weight > 0).then(describe)??;
        Some(SampledWrite::new(client, key, bytes as u64, weight))
    }

    /// Counts a write request by its result. One that fails as unavailable is not counted: a replica or the client
    /// sends it again, possibly many times during an election.
    pub fn count_write<T>(&self, write: SampledWrite, result: &Result<T, Status>) {
        if !result
            .as_ref()
            .is_err_and(|it| it.code() == Code::Unavailable)
        {
            self.writes.lock().add(Instant::now(), write);
        }
    }

    /// Records that a client was granted a lease, or has renewed it.
    pub fn note_lease(&self, id: i64, client: LeaseHolder) {
        self.lease_clients.lock().note(id, client, Instant::now());
    }
}

impl EtcdServer {
    /// This replica's part of the cluster's activity.
    pub fn own_activity(&self, request: &ActivityRequest) -> ActivityResponse {
        let (activity, now) = (self.activity(), Instant::now());
        let prefixes = &request.prefixes;
        let mut own = GetActivityResponse::default();
        if !prefixes.is_empty() {
            let mut writes = activity.writes.lock();
            own.window_seconds = writes.window(now).as_secs().max(1);
            let is_wanted = |prefix: &[u8]| prefixes.iter().any(|it| prefix.starts_with(it));
            let rows = writes.rows().filter(|((_, prefix), _)| is_wanted(prefix));
            let rows = rows.map(|((client, prefix), count)| Writer {
                client: client.clone(),
                prefix: escape(prefix),
                writes: count.writes,
                bytes: count.bytes,
            });
            own.writers = rows.collect();
            drop(writes);
            let without_prefix = |writer: &Writer| Writer {
                prefix: String::new(),
                ..writer.clone()
            };
            own.clients = own.writers.iter().map(without_prefix).collect();
            let consensus = self.node.consensus();
            let revision = consensus.store().machine().events().revision();
            let streams = activity.streams.lock().open();
            for stream in streams {
                let watchers = &mut own.watchers;
                own.watches += stream.list(prefixes, revision, consensus.node_id().0, watchers);
                if watchers.len() > 100 * ROWS_MAX {
                    *watchers = most_lagging(std::mem::take(watchers));
                }
            }
        }
        let known = activity.lease_clients.lock();
        let lease_client = |&lease_id: &i64| {
            let (client, at) = known.get(lease_id)?;
            Some(LeaseClient {
                lease_id,
                client: client.name.to_string(),
                direct_ip: client
                    .direct_ip
                    .map(|ip| ip.to_string())
                    .unwrap_or_default(),
                age_ms: millis(now - *at),
            })
        };
        ActivityResponse {
            lease_clients: request.lease_ids.iter().filter_map(lease_client).collect(),
            activity: Some(merge_activity([own], true)),
        }
    }
}

/// Adds up the activity of replicas. Without `has_names`, all clients count as one without a name.
pub fn merge_activity(
    parts: impl IntoIterator<Item = GetActivityResponse>,
    has_names: bool,
) -> GetActivityResponse {
    let mut all = GetActivityResponse::default();
    for part in parts {
        all.window_seconds = all.window_seconds.max(part.window_seconds);
        all.watches += part.watches;
        all.clients.extend(part.clients);
        all.writers.extend(part.writers);
        all.watchers.extend(part.watchers);
    }
    if !has_names {
        all.clients.clear();
        all.writers.iter_mut().for_each(|it| it.client.clear());
        all.watchers.iter_mut().for_each(|it| it.client.clear());
    }
    GetActivityResponse {
        clients: busiest(all.clients),
        writers: busiest(all.writers),
        watchers: most_lagging(all.watchers),
        ..all
    }
}

fn busiest(rows: Vec<Writer>) -> Vec<Writer> {
    let mut sums: BTreeMap<(String, String), Writer> = BTreeMap::new();
    for row in rows {
        let sum = sums.entry((row.client.clone(), row.prefix.clone()));
        sum.and_modify(|sum| {
            sum.writes += row.writes;
            sum.bytes += row.bytes;
        })
        .or_insert(row);
    }
    let mut rows: Vec<Writer> = sums.into_values().collect();
    rows.sort_by_key(|row| Reverse(row.writes));
    rows.truncate(ROWS_MAX);
    rows
}

fn most_lagging(rows: Vec<Watcher>) -> Vec<Watcher> {
    let mut sums: BTreeMap<_, Watcher> = BTreeMap::new();
    for row in rows {
        let keys = [&row.key, &row.kind, &row.range_end].map(String::clone);
        let sum = sums.entry((keys, row.client.clone(), row.node_id));
        sum.and_modify(|sum| {
            sum.watches += row.watches;
            sum.lag_revisions = sum.lag_revisions.max(row.lag_revisions);
        })
        .or_insert(row);
    }
    let mut rows: Vec<Watcher> = sums.into_values().collect();
    rows.sort_by_key(|row| Reverse((row.lag_revisions, row.watches)));
    rows.truncate(ROWS_MAX);
    rows
}
