//! The keys and values of the large store. A key and the size of its value depend only on the key's number.

use prost::bytes::Bytes;

/// Half of the keys are pods.
const KINDS: [&str; 8] = [
    "pods",
    "pods",
    "pods",
    "pods",
    "events",
    "leases",
    "configmaps",
    "secrets",
];
const NAMESPACES: u64 = 300;
const SIZE_MIN: usize = 200;
const SIZE_MAX: usize = 100_000;
/// Far larger than a compression window, so that overlapping values are rarely compressed together.
const POOL_BYTES: usize = 64 << 20;
/// The pool alternates between this text and as many random bytes.
const TEXT: &[u8] = b"apiVersion: v1, kind: Pod, phase: Running, restartPolicy: Always";

/// SplitMix64. It is a bijection, so different numbers give different names.
pub(super) fn mix(number: u64) -> u64 {
    let mut bits = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

pub(super) fn key(number: u64) -> String {
    let name = mix(number);
    let kind = KINDS[(name % KINDS.len() as u64) as usize];
    let namespace = (name >> 8) % NAMESPACES;
    format!("/registry/{kind}/namespace-{namespace:03}/{name:016x}")
}

/// The size of a key's value, distributed log-uniformly.
pub(super) fn size(number: u64) -> usize {
    let fraction = mix(mix(number)) as f64 / u64::MAX as f64;
    let factor = (SIZE_MAX as f64 / SIZE_MIN as f64).powf(fraction);
    ((SIZE_MIN as f64 * factor) as usize).clamp(SIZE_MIN, SIZE_MAX)
}

/// The smallest number of keys whose values have at least this many bytes, and their exact total.
pub(super) fn keys_for(bytes: u64) -> (u64, u64) {
    let (mut keys, mut total) = (0, 0);
    while total < bytes {
        total += size(keys) as u64;
        keys += 1;
    }
    (keys, total)
}

/// A pool of which every slice compresses to about half.
#[derive(Clone)]
pub(super) struct Values(Bytes);

impl Values {
    pub(super) fn generate() -> Self {
        let mut pool = Vec::with_capacity(POOL_BYTES + 2 * TEXT.len());
        while pool.len() < POOL_BYTES {
            pool.extend_from_slice(TEXT);
            for _ in 0..TEXT.len() / 8 {
                let word = mix(pool.len() as u64);
                pool.extend_from_slice(&word.to_le_bytes());
            }
        }
        Self(Bytes::from(pool))
    }

    /// A value for a key: always of the same size, with different content each time.
    pub(super) fn of(&self, number: u64) -> Bytes {
        let offset = (rand::random::<u64>() % (POOL_BYTES - SIZE_MAX) as u64) as usize;
        self.0.slice(offset..offset + size(number))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn keys_are_deterministic_and_distinct() {
        assert!(key(0).starts_with("/registry/secrets/namespace-"));
        assert!(key(0).ends_with("/e220a8397b1dcdaf"));
        let keys: BTreeSet<String> = (0..10_000).map(key).collect();
        assert_eq!(keys.len(), 10_000);
    }

    #[test]
    fn sizes_are_log_uniform_and_in_range() {
        let mut sizes: Vec<usize> = (0..10_000).map(size).collect();
        sizes.sort_unstable();
        assert!((200..210).contains(&sizes[0]));
        assert!((4000..5000).contains(&sizes[5000]));
        assert!((95_000..=100_000).contains(&sizes[9999]));
    }

    #[test]
    fn the_last_key_reaches_the_total() {
        let (keys, total) = keys_for(1_000_000);
        assert!(total >= 1_000_000);
        assert!(total - (size(keys - 1) as u64) < 1_000_000);
    }
}
