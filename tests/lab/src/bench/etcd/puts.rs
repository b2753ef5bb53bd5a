//! Puts of a given size, and the bytes that the members write to disk for them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use prost::bytes::Bytes;
use quorate_local_cluster::usage;

use super::super::callers::{self, Called, Caller};
use super::load::{Call, Target};
use super::member::{Member, VALUE_BYTES};

/// Number of keys for each size of large values.
const KEYS: usize = 1000;
/// Far larger than a compression window, so that overlapping values are not compressed together.
const RANDOM_BYTES: usize = 32 << 20;
const COMPACT_TIMEOUT: Duration = Duration::from_secs(300);

/// Large values are slices of this buffer.
static RANDOM: LazyLock<Bytes> = LazyLock::new(|| {
    let words = (0..RANDOM_BYTES / 8).flat_map(|_| rand::random::<u64>().to_le_bytes());
    Bytes::from(words.collect::<Vec<u8>>())
});

/// An incompressible value. Those with nearby numbers do not overlap.
pub(super) fn random_value(number: usize, size: usize) -> Bytes {
    let offset = number * (size + 1) % (RANDOM.len() - size);
    RANDOM.slice(offset..offset + size)
}

/// Bytes written during one measurement, including its warm-up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    /// By the member that wrote most.
    disk: u64,
    /// By the clients.
    values: u64,
}

/// The ratio of the sums; none without values. Unlike a median, it includes the rounds in which compactions ran.
pub(super) fn disk_per_value_byte(rounds: impl Iterator<Item = Written>) -> Option<f64> {
    let (disk, values) = rounds.fold((0_u64, 0_u64), |(disk, values), round| {
        (disk + round.disk, values + round.values)
    });
    (values > 0).then(|| disk as f64 / values as f64)
}

/// Lets `clients` clients put values of this size for `time`.
pub(super) async fn measure(
    target: &Target,
    value_bytes: usize,
    clients: usize,
    time: Duration,
) -> Result<(Called, Written)> {
    if value_bytes == VALUE_BYTES {
        let small = target.clients(Call::Put, clients).await?;
        return measure_with(small, &target.pids, value_bytes, time).await;
    }
    let sent = Arc::new(AtomicUsize::new(0));
    let connected = target.connect_clients(clients).await?.into_iter();
    let writers = connected.map(|members| LargeWriter {
        members,
        value_bytes,
        sent: sent.clone(),
    });
    LazyLock::force(&RANDOM);
    let measured = measure_with(writers.collect(), &target.pids, value_bytes, time).await?;
    // Otherwise the history of all rounds would exceed etcd's quota.
    let mut member = target
        .connect()
        .await?
        .pop()
        .context("there are no members")?;
    let compacted = tokio::time::timeout(COMPACT_TIMEOUT, member.compact()).await;
    compacted.context("the history compaction timed out")??;
    usage::rest(&target.pids).await?;
    Ok(measured)
}

async fn measure_with<C: Caller>(
    writers: Vec<C>,
    pids: &[u32],
    value_bytes: usize,
    time: Duration,
) -> Result<(Called, Written)> {
    let succeeded = Arc::new(AtomicUsize::new(0));
    let counted = writers.into_iter().map(|caller| Counted {
        caller,
        succeeded: succeeded.clone(),
    });
    let before = disk_writes(pids)?;
    let called = callers::measure(counted, pids, time).await?;
    // Background flushes and compactions belong to the puts that caused them.
    usage::rest(pids).await?;
    let members = disk_writes(pids)?.into_iter().zip(before);
    let members = members.map(|(after, before)| after.saturating_sub(before));
    let disk = members.max().context("there are no members")?;
    let values = succeeded.load(Ordering::Relaxed) as u64 * value_bytes as u64;
    ensure!(values > 0, "no put of {value_bytes} bytes succeeded");
    ensure!(
        disk > 0,
        "the operating system reports no disk writes; set TMPDIR to a directory on a disk"
    );
    Ok((called, Written { disk, values }))
}

/// The bytes that each process has written to disk since its start.
fn disk_writes(pids: &[u32]) -> Result<Vec<u64>> {
    let mut all = Vec::new();
    for pid in pids {
        let path = format!("/proc/{pid}/io");
        let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        all.push(write_bytes(&text).with_context(|| format!("{path} has no write_bytes"))?);
    }
    Ok(all)
}

fn write_bytes(io: &str) -> Option<u64> {
    let value = io
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes:"));
    value?.trim().parse().ok()
}

/// Counts successful requests, including those of the warm-up.
struct Counted<C> {
    caller: C,
    succeeded: Arc<AtomicUsize>,
}

impl<C: Caller> Caller for Counted<C> {
    async fn call(&mut self, turn: usize) -> Result<()> {
        self.caller.call(turn).await?;
        self.succeeded.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

struct LargeWriter {
    members: Vec<Member>,
    value_bytes: usize,
    /// Shared by all writers, so that concurrent puts have different keys and values.
    sent: Arc<AtomicUsize>,
}

impl Caller for LargeWriter {
    async fn call(&mut self, turn: usize) -> Result<()> {
        let (number, size) = (self.sent.fetch_add(1, Ordering::Relaxed), self.value_bytes);
        let key = format!("large-{size}-{:06}", number % KEYS);
        let value = random_value(number, size);
        let at = turn % self.members.len();
        Ok(self.members[at].put_value(key, value).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_reading_is_not_zero() {
        let io = "wchar: 1\ncancelled_write_bytes: 2\nwrite_bytes: 4096\n";
        assert_eq!(write_bytes(io), Some(4096));
        assert_eq!(write_bytes("wchar: 1\n"), None);
        assert_eq!(disk_per_value_byte(std::iter::empty()), None);
    }
}
