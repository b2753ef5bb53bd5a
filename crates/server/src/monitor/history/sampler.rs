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

/// Methods that the other replicas are told of.
const METHODS_TOLD: usize = 32;

/// Sums since the start of this process.
struct Sums {
    at: Instant,
    /// Before that, old entries of the log are applied much faster than they were written.
    is_caught_up: bool,
    commands: u64,
    rows: u64,
    /// Entries that this replica has proposed, and how long they took altogether.
    proposed: (u64, Duration),
    /// Calls of each method, and how many of them failed.
    calls: Vec<(MethodId, u64, u64)>,
}

impl Sums {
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

/// What has been added between two sums, a second.
struct Pace<'a> {
    before: &'a Sums,
    now: &'a Sums,
    seconds: f64,
}

impl Pace<'_> {
    fn of(&self, sum: impl Fn(&Sums) -> u64) -> f64 {
        sum(self.now).saturating_sub(sum(self.before)) as f64 / self.seconds
    }

    /// The same for what is applied; not known while this replica catches up.
    fn of_applied(&self, sum: impl Fn(&Sums) -> u64) -> f64 {
        match self.before.is_caught_up && self.now.is_caught_up {
            true => self.of(sum),
            false => f64::NAN,
        }
    }

    /// What only this replica can tell.
    fn measures(&self, coordinator: &Coordinator) -> Measures {
        let (mut calls, mut errors) = (Rates::new(), Rates::new());
        for (at, (method, ..)) in self.now.calls.iter().enumerate() {
            calls.insert(*method, self.of(|sums| sums.calls[at].1));
            errors.insert(*method, self.of(|sums| sums.calls[at].2));
        }
        let methods = highest(calls, METHODS_TOLD).into_iter();
        let methods = methods.map(|(method, rate)| MethodRate {
            method: method.name().to_owned(),
            calls: rate,
            errors: errors.get(&method).copied().unwrap_or_default(),
        });
        let took = self.now.proposed.1.saturating_sub(self.before.proposed.1);
        Measures {
            entries: self.of(|sums| sums.proposed.0),
            entry_seconds: took.as_secs_f64() / self.seconds,
            buffered_bytes: coordinator.buffered_bytes(),
            methods: methods.collect(),
            insert_us: coordinator.slowest_node_us(|speeds| speeds.insert),
            store_write_us: coordinator.slowest_node_us(|speeds| speeds.store_write),
        }
    }
}

/// What all replicas have told together.
struct Together {
    write_seconds: f64,
    buffered_bytes: f64,
    insert_seconds: f64,
    store_write_seconds: f64,
    calls: Calls,
}

impl Together {
    fn of<'a>(told: impl Iterator<Item = &'a Measures>) -> Self {
        let (mut entries, mut entry_seconds, mut buffered_bytes) = (0.0, 0.0, 0.0);
        let (mut called, mut failed) = (Rates::new(), Rates::new());
        let (mut insert_us, mut store_write_us) = (0, 0);
        for measures in told {
            insert_us = measures.insert_us.max(insert_us);
            store_write_us = measures.store_write_us.max(store_write_us);
            entries += measures.entries;
            entry_seconds += measures.entry_seconds;
            buffered_bytes += measures.buffered_bytes as f64;
            for one in &measures.methods {
                // A newer release may have others.
                if let Some(method) = MethodId::named(&one.method) {
                    *called.entry(method).or_default() += one.calls;
                    *failed.entry(method).or_default() += one.errors;
                }
            }
        }
        let seconds = |us: u64| or_unknown((us > 0).then(|| us as f64 / 1e6));
        Self {
            // Without entries it is not known.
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

/// Takes a sample. Returns the sums for the next one.
fn measure(monitor: &Monitor, replica: &Replica, before: Option<&Sums>) -> Sums {
    let coordinator = replica.coordinator();
    let now = Sums::of(monitor, replica);
    let pace = before.map(|before| Pace {
        before,
        now: &now,
        seconds: now.at.duration_since(before.at).as_secs_f64(),
    });
    let own = pace.as_ref().map(|pace| pace.measures(coordinator));
    let others = replica.health().peer_reports();
    let together = own.as_ref().map(|own| {
        let others = others.values();
        let others = others.filter_map(|(_, answer)| answer.measures.as_ref());
        Together::of(others.chain([own]))
    });
    let applied = |sum: fn(&Sums) -> u64| or_unknown(pace.as_ref().map(|it| it.of_applied(sum)));
    let (totals, data_nodes) = {
        let state = replica.node().state();
        let nodes = state.nodes().filter(|node| DataNode::takes_channels(node));
        (state.segment_totals(), nodes.count())
    };
    // It is 0 until it was measured, which may be a moment after the start.
    let free_bytes = Some(replica.health().free_bytes()).filter(|free| *free > 0 || pace.is_some());
    let memory_bytes = resident_bytes();
    let figures = Figures {
        writes_per_second: applied(|sums| sums.commands),
        write_seconds: or_unknown(together.as_ref().map(|all| all.write_seconds)),
        rows_per_second: applied(|sums| sums.rows),
        segments: totals.segments.map(|count| count as f64),
        stored_bytes: totals.stored_bytes as f64,
        compaction_debt_bytes: coordinator.compaction_debt_bytes() as f64,
        garbage_bytes: totals.dropped_bytes as f64,
        disk_free_bytes: or_unknown(free_bytes.map(|bytes| bytes as f64)),
        memory_bytes: or_unknown(memory_bytes.map(|bytes| bytes as f64)),
        data_nodes: data_nodes as f64,
        buffered_bytes: or_unknown(together.as_ref().map(|all| all.buffered_bytes)),
        insert_seconds: or_unknown(together.as_ref().map(|all| all.insert_seconds)),
        store_write_seconds: or_unknown(together.as_ref().map(|all| all.store_write_seconds)),
    };
    let at_ms = SystemClock.now_ms();
    let history = &monitor.history;
    history.ring.lock().push(Sample {
        at_ms,
        figures,
        calls: together.map(|all| all.calls),
    });
    let latest = Latest {
        measures: own,
        running_out: running_out::here(monitor, replica, at_ms),
        memory_bytes: memory_bytes.unwrap_or(0),
    };
    *history.latest.lock() = Arc::new(latest);
    now
}

/// Takes a sample at once, and then one each ten seconds.
pub(crate) async fn watch(monitor: &Arc<Monitor>, replica: &Arc<Replica>) -> Infallible {
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before: Option<Sums> = None;
    loop {
        tick.tick().await;
        let (own, member, last) = (monitor.clone(), replica.clone(), before.take());
        // It locks the state, for which Raft's threads must not wait.
        let measuring = monitor
            .host
            .threads()
            .requests
            .spawn_blocking(move || measure(&own, &member, last.as_ref()));
        match AbortOnDropHandle::new(measuring).await {
            Ok(sums) => before = Some(sums),
            Err(error) => tracing::warn!(%error, "failed to take a metrics history sample"),
        }
    }
}
