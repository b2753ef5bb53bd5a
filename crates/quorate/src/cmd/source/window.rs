//! Chooses the ends of the ranges in which a large etcd keyspace is read.
//!
//! Whatever the limit of a Range, etcd counts all keys in it, and writes wait meanwhile. Pages that all end with the
//! keyspace would therefore take quadratic time. A window ends with a prefix of its first key instead, whose length
//! follows the counts in the responses.

use quorate_etcd::KeyRange;
use quorate_etcd::api::RangeResponse;

/// A range with more keys is narrowed, and one with fewer than `KEYS_MIN` is widened.
const KEYS_MAX: i64 = 20_000;
const KEYS_MIN: i64 = 100;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The length of the prefix.
    depth: usize,
    /// Windows in a row that had no keys.
    empty: u32,
    /// The next page is not the window's first.
    is_begun: bool,
}

impl Window {
    /// The range to request for the keys from `from` on, which begins with `prefix`.
    pub(super) fn range(&mut self, prefix: &[u8], from: &[u8]) -> KeyRange {
        self.depth = self.depth.max(prefix.len()).min(from.len());
        KeyRange::of_prefix(&from[..self.depth], from)
    }

    /// Adapts to the response for the last range.
    pub(super) fn adapt(&mut self, page: &RangeResponse) {
        if let [first, .., last] = &page.kvs[..]
            && page.count > KEYS_MAX
        {
            let pairs = first.key.iter().zip(&last.key);
            let common = pairs.take_while(|(one, other)| one == other).count();
            self.depth = common.max(self.depth + 1);
        } else if page.count > KEYS_MAX {
            self.depth += 1;
        } else if page.count < KEYS_MIN && !page.more && !self.is_begun {
            // The steps grow, because keys may have long common prefixes.
            self.depth = self.depth.saturating_sub(1 << (self.empty / 3).min(16));
        }
        self.empty = if page.count == 0 { self.empty + 1 } else { 0 };
        self.is_begun = page.more;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use quorate_etcd::KeyValue;

    use super::*;

    /// Reads sorted keys with a prefix in pages. Returns them, the keys that etcd would count, and the requests.
    fn read(keys: &[Vec<u8>], prefix: &[u8], limit: usize) -> (Vec<Vec<u8>>, usize, usize) {
        let (mut window, mut from) = (Window::default(), prefix.to_vec());
        let (mut found, mut counted, mut requests) = (Vec::new(), 0, 0);
        while from.starts_with(prefix) {
            let range = window.range(prefix, &from);
            let rest = &keys[keys.partition_point(|key| *key < from)..];
            let within = &rest[..rest.partition_point(|key| range.holds(key))];
            let kv = |key: &Vec<u8>| KeyValue {
                key: key.clone().into(),
                ..KeyValue::default()
            };
            let page = RangeResponse {
                kvs: within.iter().take(limit).map(kv).collect(),
                more: within.len() > limit,
                count: i64::try_from(within.len()).unwrap(),
                header: None,
            };
            window.adapt(&page);
            found.extend(page.kvs.iter().map(|kv| kv.key.to_vec()));
            (counted, requests) = (counted + within.len(), requests + 1);
            from = match range.range_end() {
                _ if page.more => [&within[limit - 1][..], &[0]].concat(),
                [0] => break,
                end => end.to_vec(),
            };
        }
        (found, counted, requests)
    }

    #[test]
    fn etcd_counts_each_key_of_a_large_keyspace_only_a_few_times() {
        const KEYS: u64 = 300_000;
        let layouts: [fn(u64) -> String; 3] = [
            |n| {
                format!(
                    "by-dev/meta/datacoord-meta/binlog/4490/{}/{}",
                    449_000_000 + n / 5,
                    n % 5
                )
            },
            |n| format!("{:016x}", n.wrapping_mul(0x9E37_79B9_7F4A_7C15)),
            |n| {
                format!(
                    "/registry/pods/team-{}/{}{n}",
                    n % 300,
                    "long-name-".repeat(9)
                )
            },
        ];
        for layout in layouts {
            let mut keys: Vec<_> = (0..KEYS).map(|n| layout(n).into_bytes()).collect();
            keys.sort_unstable();
            let (found, counted, requests) = read(&keys, b"", 500);
            assert!(found == keys);
            // Without windows, each key is counted 300 times, in 600 requests. The additional ones are for empty
            // ranges, and cheap.
            let per_key = counted / keys.len();
            assert!(
                per_key < 60 && requests < 4000,
                "{}: {per_key}, {requests}",
                layout(0)
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_range_has_its_first_key_and_stays_within_the_prefix(
            from in prop::collection::vec(prop::sample::select(&[0_u8, 1, 254, 255][..]), 1..6),
            prefix_bytes in 0_usize..6,
            depth in 0_usize..8,
        ) {
            let prefix = &from[..prefix_bytes.min(from.len())];
            let range = Window { depth, ..Window::default() }.range(prefix, &from);
            prop_assert!(range.holds(&from) && range.is_within(prefix));
        }
    }
}
