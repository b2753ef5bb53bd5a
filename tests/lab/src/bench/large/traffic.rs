//! The phases that imitate a Kubernetes API server: updates with history compaction, and paged listings.

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_rpc::proto::etcd::RangeRequest;
use tokio::time::{Instant, sleep_until};

use super::super::callers::Caller;
use super::Phase;
use super::client::{Kv, below};
use super::layout::{self, Values};
use super::others::Load;

const UPDATES_PER_S: u32 = 200;
const UPDATERS: usize = 64;
const COMPACTION_INTERVAL: Duration = Duration::from_secs(5);
const PAGE_KEYS: i64 = 500;
/// Pause after a failed request for a page.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Overwrites random keys. At the end of each interval, compacts the history to the revision of its start.
pub(super) async fn update(
    endpoint: &str,
    values: &Values,
    keys: u64,
    time: Duration,
) -> Result<Phase> {
    let mut kv = Kv::connect(endpoint).await?;
    let updater = Updater {
        kv: kv.clone(),
        values: values.clone(),
        keys,
    };
    let started = Instant::now();
    let load = Load::start(vec![updater; UPDATERS], UPDATES_PER_S);
    let (mut compactions, mut failed) = (0_u32, 0_u64);
    while started.elapsed() < time {
        let due = (Instant::now() + COMPACTION_INTERVAL).min(started + time);
        let revision = kv.revision().await;
        sleep_until(due).await;
        let compacted = match revision {
            Ok(revision) => kv.compact(revision).await,
            Err(error) => Err(error),
        };
        match compacted {
            Ok(()) => compactions += 1,
            Err(error) => {
                tracing::warn!(%error, "history compaction failed");
                failed += 1;
            }
        }
    }
    let (latency, failed_puts) = load.stop().await?;
    let mut phase = Phase::new("updates", started.elapsed())
        .with("compactions", f64::from(compactions))
        .with("put_p99_ms", latency.p99_ms);
    phase.failed = failed + failed_puts;
    Ok(phase)
}

#[derive(Clone)]
struct Updater {
    kv: Kv,
    values: Values,
    keys: u64,
}

impl Caller for Updater {
    async fn call(&mut self, _turn: usize) -> Result<()> {
        let number = rand::random::<u64>() % self.keys;
        let value = self.values.of(number);
        self.kv.put(layout::key(number), value).await
    }
}

/// Lists all pods page by page, again and again. Each listing is pinned to the revision of its first page.
pub(super) async fn list(endpoint: &str, time: Duration) -> Result<Phase> {
    let mut kv = Kv::connect(endpoint).await?;
    let first = RangeRequest {
        limit: PAGE_KEYS,
        ..below("/registry/pods")
    };
    let mut request = first.clone();
    let (mut pages, mut bytes, mut failed) = (0_u32, 0_usize, 0_u64);
    let started = Instant::now();
    while started.elapsed() < time {
        let page = match kv.range(request.clone()).await {
            Ok(page) => page,
            Err(error) => {
                tracing::warn!(%error, "request failed");
                failed += 1;
                request = first.clone();
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };
        pages += 1;
        bytes += page.kvs.iter().map(|pod| pod.value.len()).sum::<usize>();
        match page.kvs.last() {
            Some(last) if page.more => {
                let mut next = last.key.to_vec();
                next.push(0);
                request.key = next.into();
                if request.revision == 0 {
                    let header = page.header.as_ref().context("a response has no header")?;
                    request.revision = header.revision;
                }
            }
            _ => request = first.clone(),
        }
    }
    let took = started.elapsed();
    let mut phase = Phase::new("listings", took)
        .with("pages_per_s", f64::from(pages) / took.as_secs_f64())
        .with("mb_per_s", bytes as f64 / 1e6 / took.as_secs_f64());
    phase.failed = failed;
    Ok(phase)
}
