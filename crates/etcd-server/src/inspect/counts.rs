//! Schedules a replica's counts of prefixes. They read the keys, so writes pay nothing for them.
//!
//! Every replica counts the whole keyspace every few minutes, and keeps an hour of these samples. Growth is the
//! difference from the oldest.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_leadership::Consistency;
use quorate_meta::byte_text::escape;
use quorate_rpc::proto::quorate::keys::{GetUsageResponse, QuotaUsage};
use tokio::time::{Instant, sleep};

use super::prefix_sizes::{PrefixSizes, SizeCounter};
use super::usage::{count_keys, usage_rows};
use super::{KeyScope, Keyspace, StoredKeys};
use crate::error::EtcdResult;
use crate::quotas::is_nearly_full;
use crate::server::EtcdServer;

/// Keys that are read at a time. A pause as long as the read follows.
const SLICE_KEYS: usize = 5000;
/// How long a request may count.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);
/// A count is used again for this many times the time that it took.
const REUSE_FACTOR: u32 = 10;
const CACHED_MAX: usize = 8;
const FIRST_SAMPLE_AFTER: Duration = Duration::from_secs(60);
/// Samples are at least this far apart, and take at most one part in [`SAMPLE_SHARE`] of the time.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(300);
const SAMPLE_SHARE: u32 = 100;
const GROWTH_PERIOD: Duration = Duration::from_secs(3600);

struct Counted {
    prefix: Vec<u8>,
    sizes: PrefixSizes,
    /// The store's revision, and the time, when counting began.
    revision: i64,
    began: Instant,
    took: Duration,
    is_partial: bool,
}

/// Recent counts of this replica.
#[derive(Default)]
pub(crate) struct UsageCounts {
    cached: Mutex<VecDeque<Arc<Counted>>>,
    /// Of all keys, oldest first.
    samples: Mutex<VecDeque<(Instant, Arc<Counted>)>>,
    /// Requests count one at a time.
    turn: tokio::sync::Mutex<()>,
}

impl UsageCounts {
    /// A count that is still useful at this revision, and its age.
    fn reusable(&self, prefix: &[u8], revision: i64) -> Option<(Arc<Counted>, Duration)> {
        let cached = self.cached.lock();
        let counted = cached.iter().find(|it| it.prefix == prefix)?.clone();
        let age = counted.began.elapsed();
        match counted.revision == revision && !counted.is_partial {
            true => Some((counted, Duration::ZERO)),
            // A quick count is never worth reusing.
            false if counted.took < Duration::from_millis(100) => None,
            false => (age < counted.took * REUSE_FACTOR).then_some((counted, age)),
        }
    }

    fn remember(&self, counted: &Arc<Counted>) {
        let mut cached = self.cached.lock();
        cached.retain(|it| it.prefix != counted.prefix);
        cached.push_front(counted.clone());
        cached.truncate(CACHED_MAX);
    }

    fn add_sample(&self, counted: Arc<Counted>, at: Instant) {
        let mut samples = self.samples.lock();
        while samples.len() > 1
            && samples
                .front()
                .is_some_and(|(old, _)| at - *old > GROWTH_PERIOD)
        {
            samples.pop_front();
        }
        samples.push_back((at, counted));
    }
}

impl EtcdServer {
    /// Counts the keys with a prefix, unless that was done recently. Also returns the count's age.
    async fn count(
        &self,
        prefix: &[u8],
        until: Option<Instant>,
    ) -> EtcdResult<(Arc<Counted>, Duration)> {
        let (revision, began) = (self.head()?.revision, Instant::now());
        if let Some(reusable) = self.usage.reusable(prefix, revision) {
            return Ok(reusable);
        }
        let (mut counter, mut from) = (SizeCounter::new(prefix), Vec::new());
        let is_partial = loop {
            let slice_began = Instant::now();
            let slice = self.search_uncached(|rows| {
                count_keys(&StoredKeys::new(rows), &mut counter, &from, SLICE_KEYS)
            });
            match slice.await? {
                None => break false,
                Some(_) if until.is_some_and(|until| Instant::now() >= until) => break true,
                Some(next) => from = next,
            }
            sleep(slice_began.elapsed()).await;
        };
        let counted = Arc::new(Counted {
            prefix: prefix.to_vec(),
            sizes: counter.finish(),
            revision,
            began,
            took: began.elapsed(),
            is_partial,
        });
        self.usage.remember(&counted);
        Ok((counted, Duration::ZERO))
    }

    /// Takes the samples that growth is measured against. Never ends.
    pub async fn sample_usage(&self) -> Infallible {
        sleep(FIRST_SAMPLE_AFTER).await;
        loop {
            let began = Instant::now();
            match self.count(&[], None).await {
                Ok((counted, _)) if counted.is_partial => {}
                Ok((counted, age)) => self.usage.add_sample(counted, began - age),
                Err(error) => tracing::debug!(%error, "failed to count keys by prefix"),
            }
            sleep(SAMPLE_INTERVAL.max(began.elapsed() * SAMPLE_SHARE)).await;
        }
    }

    /// The largest and fastest-growing prefixes of a scope.
    ///
    /// # Errors
    /// This replica cannot serve reads, or the disk failed.
    pub async fn usage(
        &self,
        scope: &KeyScope,
        consistency: Consistency,
    ) -> EtcdResult<GetUsageResponse> {
        self.node.barrier(consistency).await?;
        let until = Instant::now() + REQUEST_TIME_MAX;
        let _turn = self.usage.turn.lock().await;
        let oldest = self.usage.samples.lock().front().cloned();
        let (mut counts, mut age) = (Vec::new(), Duration::ZERO);
        for prefix in &scope.prefixes {
            let (counted, its_age) = self.count(prefix, Some(until)).await?;
            if oldest.is_none() && prefix.is_empty() && !counted.is_partial {
                self.usage.add_sample(counted.clone(), counted.began);
            }
            age = age.max(its_age);
            counts.push(counted);
        }
        let is_partial = counts.iter().any(|it| it.is_partial);
        let before = oldest.as_ref().filter(|_| !is_partial);
        let sizes: Vec<_> = counts.iter().map(|it| &it.sizes).collect();
        let rows = usage_rows(scope, &sizes, before.map(|(_, it)| &it.sizes));
        let store = self.read(|rows| StoredKeys::new(rows).store())?;
        Ok(GetUsageResponse {
            growth_seconds: oldest.map_or(0, |(at, _)| at.elapsed().as_secs().max(1)),
            age_ms: u64::try_from(age.as_millis()).unwrap_or(0),
            is_partial,
            store: store.filter(|_| !scope.is_bound),
            quotas: self.quota_usage(scope)?,
            ..rows
        })
    }

    fn quota_usage(&self, scope: &KeyScope) -> EtcdResult<Vec<QuotaUsage>> {
        let is_visible = |prefix: &[u8]| {
            !scope.is_bound || scope.prefixes.iter().any(|own| prefix.starts_with(own))
        };
        let quotas = self.quotas()?.into_iter();
        Ok(quotas
            .filter(|quota| is_visible(&quota.prefix))
            .map(|quota| QuotaUsage {
                prefix: escape(&quota.prefix),
                limit_bytes: quota.limit_bytes,
                used_bytes: quota.used_bytes,
                counts_history: quota.counts_history,
                is_nearly_full: is_nearly_full(&quota),
            })
            .collect())
    }
}
