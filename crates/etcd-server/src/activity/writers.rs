//! Counts write requests by client and prefix.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use quorate_etcd::api::TxnRequest;
use quorate_etcd::api::request_op::Request;
use tokio::time::Instant;

use crate::inspect::is_separator;

/// Counts cover the current period and the previous one.
const PERIOD: Duration = Duration::from_secs(300);
/// Requests of each second that are all counted. Of later ones, one in [`SAMPLED`] is.
const EXACT: u64 = 500;
const SAMPLED: u64 = 32;
/// Most rows of a period.
const ROWS_MAX: usize = 2048;
/// A key is counted under a prefix with at most this many separators after its first byte, and this many bytes.
const DEPTH_MAX: usize = 4;
const PREFIX_BYTES_MAX: usize = 128;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub writes: u64,
    pub bytes: u64,
}

/// A write request, and the others that it stands for in a sample.
pub struct SampledWrite {
    client: String,
    prefix: Vec<u8>,
    count: Count,
}

impl SampledWrite {
    pub(super) fn new(client: String, key: &[u8], bytes: u64, weight: u64) -> Self {
        Self {
            client,
            prefix: prefix_of(key).to_vec(),
            count: Count {
                writes: weight,
                bytes: bytes * weight,
            },
        }
    }
}

/// By client and prefix.
type Rows = HashMap<(String, Vec<u8>), Count>;

pub(super) struct WriteCounts {
    current: Rows,
    previous: Rows,
    current_from: Instant,
    counted_from: Instant,
    second_from: Instant,
    /// Requests since `second_from`.
    requests: u64,
}

impl Default for WriteCounts {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            current: Rows::new(),
            previous: Rows::new(),
            current_from: now,
            counted_from: now,
            second_from: now,
            requests: 0,
        }
    }
}

impl WriteCounts {
    /// How many requests the next one stands for; 0: skip it.
    pub(super) fn sample(&mut self, now: Instant) -> u64 {
        if now >= self.second_from + Duration::from_secs(1) {
            (self.second_from, self.requests) = (now, 0);
        }
        self.requests += 1;
        // Not every 32nd request: clients that take turns would be counted always or never.
        let scattered = self.requests.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        match self.requests {
            ..=EXACT => 1,
            _ if scattered < u64::MAX / SAMPLED => SAMPLED,
            _ => 0,
        }
    }

    pub(super) fn add(&mut self, now: Instant, write: SampledWrite) {
        self.rotate(now);
        add(&mut self.current, (write.client, write.prefix), write.count);
        if self.current.len() > ROWS_MAX {
            fold_small(&mut self.current, |(client, _)| (client, Vec::new()));
        }
        if self.current.len() > ROWS_MAX {
            fold_small(&mut self.current, |_| Default::default());
        }
    }

    /// The time that [`rows`](Self::rows) cover from now on.
    pub(super) fn window(&mut self, now: Instant) -> Duration {
        self.rotate(now);
        now - self.counted_from
    }

    /// A client and prefix may occur twice.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&(String, Vec<u8>), &Count)> {
        self.current.iter().chain(&self.previous)
    }

    fn rotate(&mut self, now: Instant) {
        while now >= self.current_from + PERIOD {
            self.previous = std::mem::take(&mut self.current);
            self.counted_from = self.current_from;
            self.current_from += PERIOD;
        }
    }
}

fn add(rows: &mut Rows, name: (String, Vec<u8>), count: Count) {
    let sum = rows.entry(name).or_default();
    sum.writes += count.writes;
    sum.bytes += count.bytes;
}

/// Adds the smaller half of the rows to more general ones.
fn fold_small(rows: &mut Rows, general: impl Fn((String, Vec<u8>)) -> (String, Vec<u8>)) {
    let mut large: Vec<_> = rows.drain().collect();
    large.sort_unstable_by_key(|(_, count)| Reverse(count.writes));
    let small = large.split_off(ROWS_MAX / 2);
    rows.extend(large);
    for (name, count) in small {
        add(rows, general(name), count);
    }
}

fn prefix_of(key: &[u8]) -> &[u8] {
    let bytes = key.iter().enumerate().take(PREFIX_BYTES_MAX);
    let separators = bytes.filter(|(_, byte)| is_separator(**byte));
    let depth = DEPTH_MAX + usize::from(key.starts_with(b"/"));
    separators
        .take(depth)
        .last()
        .map_or(&[], |(at, _)| &key[..=at])
}

/// The first key that a transaction may put or delete.
pub fn first_written(txn: &TxnRequest) -> Option<&[u8]> {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.find_map(|operation| match operation.request.as_ref()? {
        Request::RequestPut(put) => Some(&put.key[..]),
        Request::RequestDeleteRange(delete) => Some(&delete.key[..]),
        Request::RequestTxn(txn) => first_written(txn),
        Request::RequestRange(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(counts: &WriteCounts, client: &str) -> u64 {
        let rows = counts.rows().filter(|((name, _), _)| name == client);
        rows.map(|(_, count)| count.writes).sum()
    }

    #[test]
    fn a_sample_estimates_clients_that_take_turns() {
        let mut counts = WriteCounts::default();
        let now = Instant::now();
        for request in 0..128_000 {
            match counts.sample(now) {
                0 => {}
                weight => counts.add(
                    now,
                    SampledWrite::new(format!("c{}", request % 4), b"a/b", 10, weight),
                ),
            }
        }
        for client in ["c0", "c1", "c2", "c3"] {
            assert!(writes(&counts, client).abs_diff(32_000) < 1000, "{client}");
        }
    }

    #[test]
    fn many_prefixes_and_clients_are_folded_without_losing_the_busiest() {
        let mut counts = WriteCounts::default();
        let now = Instant::now();
        for number in 0..20_000 {
            counts.add(now, SampledWrite::new("busy".into(), b"hot/key", 1, 1));
            counts.add(
                now,
                SampledWrite::new("wide".into(), format!("{number}/key").as_bytes(), 1, 1),
            );
            counts.add(
                now,
                SampledWrite::new(format!("rare{number}"), b"key", 1, 1),
            );
            assert!(counts.current.len() <= ROWS_MAX);
        }
        assert_eq!(
            counts.current[&("busy".into(), b"hot/".into())].writes,
            20_000
        );
        assert!(writes(&counts, "wide") > 19_000);
        assert_eq!(counts.rows().map(|(_, it)| it.writes).sum::<u64>(), 60_000);
    }

    #[test]
    fn writes_are_forgotten_after_two_periods() {
        let mut counts = WriteCounts::default();
        let start = counts.current_from;
        counts.add(start, SampledWrite::new("c".into(), b"a", 1, 1));
        assert_eq!(counts.window(start + PERIOD), PERIOD);
        assert_eq!(writes(&counts, "c"), 1);
        assert_eq!(counts.window(start + PERIOD * 2), PERIOD);
        assert_eq!(writes(&counts, "c"), 0);
    }
}
