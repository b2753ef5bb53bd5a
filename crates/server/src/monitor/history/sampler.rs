//! Takes the samples. Rates are derived from counters that only increase while the process runs.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_coord::Coordinator;
use quorate_meta::model::DataNode;
use quorate_replica::clock::{Clocks, SystemClock};
use quorate_rpc::proto::quorate::peer::{Measures, MethodRate};
use quorate_runtime::memory::resident_bytes;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;

use super::busiest::{Rates, highest};
use super::ring::{Calls, Figures, Sample};
use super::{INTERVAL, Latest};
use crate::metrics::requests::MethodId;
use crate::monitor::Monitor;
use crate::monitor::running_out;
use crate::replica::Replica;

/// The maximum number of methods whose rates are sent to the other replicas.
const METHODS_REPORTED: usize = 32;

/// Cumulative counters since the start of this process.
struct Counts {
    at: Instant,
    /// While catching up, a replica applies entries much faster than they were written, which would distort rates.
    is_caught_up: bool,
    commands: u64,
    rows: u64,
    /// The number of entries that this replica has proposed, and their total latency.
    proposed: (u64, Duration),
    /// The number of requests and of errors for each method.
    calls: Vec<(MethodId, u64, u64)>,
}

impl Counts {
    fn of(monitor: &Monitor, replica: &Replica) -> Self {
        let applied = replica.consensus().store().machine().applied_counts();
        Self {
            at: Instant::now(),
            is_caught_up: replica.is_caught_up(),
            commands: applied.commands(),
            rows: applied.rows(),
            proposed: replica.node().proposer().times().sums(),
            calls: monitor.requests.sums(),
        }
    }
}

/// Two readings of the counters, from which per-second rates are derived.
struct Delta<'a> {
    before: &'a Counts,
    now: &'a Counts,
    seconds: f64,
}

impl Delta<'_> {
    fn of(&self, sum: impl Fn(&Counts) -> u64) -> f64 {
        sum(self.now).saturating_sub(sum(self.before)) as f64 / self.seconds
    }

    /// The rate of a counter of applied entries; NaN while this replica is catching up.
    fn of_applied(&self, sum: impl Fn(&Counts) -> u64) -> f64 {
        match self.before.is_caught_up && self.now.is_caught_up {
            true => self.of(sum),
            false => f64::NAN,
        }
    }

    /// The values that only this replica observes, which it sends to the others.
    fn measures(&self, coordinator: &Coordinator) -> Measures {
        let (mut calls, mut errors) = (Rates::new(), Rates::new());
        for (at, (method, ..)) in self.now.calls.iter().enumerate() {
            calls.insert(*method, self.of(|it| it.calls[at].1));
            errors.insert(*method, self.of(|it| it.calls[at].2));
        }
        let methods = highest(calls, METHODS_REPORTED).into_iter();
        let methods = methods.map(|(method, rate)| MethodRate {
            method: method.name().to_owned(),
            calls: rate,
            errors: errors.get(&method).copied().unwrap_or_default(),
        });
        let took = self.now.proposed.1.saturating_sub(self.before.proposed.1);
        Measures {
            entries: self.of(|it| it.proposed.0),
            entry_seconds: took.as_secs_f64() / self.seconds,
            buffered_bytes: coordinator.buffered_bytes(),
            methods: methods.collect(),
            insert_us: coordinator.slowest_node_us(|speeds| speeds.insert),
            store_write_us: coordinator.slowest_node_us(|speeds| speeds.store_write),
        }
    }
}

/// The measurements of all replicas, combined.
struct Totals {
    write_seconds: f64,
    buffered_bytes: f64,
    insert_seconds: f64,
    store_write_seconds: f64,
    calls: Calls,
}

impl Totals {
    fn of<'a>(reports: impl Iterator<Item = &'a Measures>) -> Self {
        let (mut entries, mut entry_seconds, mut buffered_bytes) = (0.0, 0.0, 0.0);
        let (mut called, mut failed) = (Rates::new(), Rates::new());
        let (mut insert_us, mut store_write_us) = (0, 0);
        for measures in reports {
            insert_us = measures.insert_us.max(insert_us);
            store_write_us = measures.store_write_us.max(store_write_us);
            entries += measures.entries;
            entry_seconds += measures.entry_seconds;
            buffered_bytes += measures.buffered_bytes as f64;
            for one in &measures.methods {
                // A newer release may report methods that this one does not know.
                if let Some(method) = MethodId::named(&one.method) {
                    *called.entry(method).or_default() += one.calls;
                    *failed.entry(method).or_default() += one.errors;
                }
            }
        }
        let seconds = |us: u64| or_unknown((us > 0).then(|| us as f64 / 1e6));
        Self {
            // NaN if no entries were proposed.
            write_seconds: entry_seconds / entries,
            buffered_bytes,
            insert_seconds: seconds(insert_us),
            store_write_seconds: seconds(store_write_us),
            calls: Calls::of(called, failed),
        }
    }
}

fn or_unknown(known: Option<f64>) -> f64 {
    known.unwrap_or(f64::NAN)
}

/// Takes a sample. Returns the counters that the next sample is compared with.
fn measure(monitor: &Monitor, replica: &Replica, before: Option<&Counts>) -> Counts {
    let coordinator = replica.coordinator();
    let now = Counts::of(monitor, replica);
    let delta = before.map(|before| Delta {
        before,
        now: &now,
        seconds: now.at.duration_since(before.at).as_secs_f64(),
    });
    let own = delta.as_ref().map(|delta| delta.measures(coordinator));
    let others = replica.health().peer_reports();
    let cluster = own.as_ref().map(|own| {
        let others = others.values();
        let others = others.filter_map(|(_, report)| report.measures.as_ref());
        Totals::of(others.chain([own]))
    });
    let applied = |sum: fn(&Counts) -> u64| or_unknown(delta.as_ref().map(|it| it.of_applied(sum)));
    let (totals, data_nodes) = {
        let state = replica.node().state();
        let nodes = state.nodes().filter(|node| DataNode::takes_channels(node));
        (state.segment_totals(), nodes.count())
    };
    // Free space reads as 0 until it is first measured, which may be after the first sample.
    let free = Some(replica.health().free_bytes()).filter(|free| *free > 0 || delta.is_some());
    let memory_bytes = resident_bytes();
    let figures = Figures {
        writes_per_second: applied(|it| it.commands),
        write_seconds: or_unknown(cluster.as_ref().map(|all| all.write_seconds)),
        rows_per_second: applied(|it| it.rows),
        segments: totals.segments.map(|count| count as f64),
        stored_bytes: totals.stored_bytes as f64,
        compaction_debt_bytes: coordinator.compaction_debt_bytes() as f64,
        garbage_bytes: totals.dropped_bytes as f64,
        disk_free_bytes: or_unknown(free.map(|bytes| bytes as f64)),
        memory_bytes: or_unknown(memory_bytes.map(|bytes| bytes as f64)),
        data_nodes: data_nodes as f64,
        buffered_bytes: or_unknown(cluster.as_ref().map(|all| all.buffered_bytes)),
        insert_seconds: or_unknown(cluster.as_ref().map(|all| all.insert_seconds)),
        store_write_seconds: or_unknown(cluster.as_ref().map(|all| all.store_write_seconds)),
    };
    let at_ms = SystemClock.now_ms();
    let history = &monitor.history;
    history.ring.lock().push(Sample {
        at_ms,
        figures,
        calls: cluster.map(|all| all.calls),
    });
    let latest = Latest {
        measures: own,
        running_out: running_out::here(monitor, replica, at_ms),
        memory_bytes: memory_bytes.unwrap_or(0),
    };
    *history.latest.lock() = Arc::new(latest);
    now
}

/// Takes a sample immediately, and then every ten seconds.
pub(crate) async fn watch(monitor: &Arc<Monitor>, replica: &Arc<Replica>) -> Infallible {
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before: Option<Counts> = None;
    loop {
        tick.tick().await;
        let (own, member, last) = (monitor.clone(), replica.clone(), before.take());
        // Sampling locks the state, so it must not run on Raft's threads.
        let measuring = monitor
            .host
            .threads()
            .requests
            .spawn_blocking(move || measure(&own, &member, last.as_ref()));
        match AbortOnDropHandle::new(measuring).await {
            Ok(counters) => before = Some(counters),
            Err(error) => tracing::warn!(%error, "failed to take a metrics history sample"),
        }
    }
}
