//! A ring buffer with one day of samples, and the time series derived from it.

use std::collections::VecDeque;
use std::ops::Range;

use quorate_meta::state::totals::STATES;
use quorate_rpc::proto::quorate::admin::{GetHistoryResponse, Series};

use super::INTERVAL;
use super::busiest::{Busiest, Rates, highest};
use crate::metrics::requests::MethodId;

const SAMPLES_MAX: usize = 24 * 3600 / INTERVAL.as_secs() as usize;
/// The maximum number of methods with request rates in a sample or a response.
const BUSIEST_MAX: usize = 16;
/// The maximum number of methods with error rates in a sample or a response.
const FAILED_MAX: usize = 8;

/// The values measured at one time. Unknown values are NaN.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    pub(super) writes_per_second: f64,
    pub(super) write_seconds: f64,
    pub(super) rows_per_second: f64,
    /// Segment counts, in the order of [`STATES`].
    pub(super) segments: [f64; STATES.len()],
    pub(super) stored_bytes: f64,
    pub(super) compaction_debt_bytes: f64,
    pub(super) garbage_bytes: f64,
    pub(super) disk_free_bytes: f64,
    pub(super) memory_bytes: f64,
    pub(super) data_nodes: f64,
    pub(super) buffered_bytes: f64,
    pub(super) insert_seconds: f64,
    pub(super) store_write_seconds: f64,
}

type Figure = fn(&Figures) -> f64;

/// The name of each scalar series, and the figure that it reads.
const SERIES: [(&str, Figure); 12] = [
    ("writes_per_second", |it| it.writes_per_second),
    ("write_seconds", |it| it.write_seconds),
    ("rows_per_second", |it| it.rows_per_second),
    ("stored_bytes", |it| it.stored_bytes),
    ("compaction_debt_bytes", |it| it.compaction_debt_bytes),
    ("garbage_bytes", |it| it.garbage_bytes),
    ("disk_free_bytes", |it| it.disk_free_bytes),
    ("memory_bytes", |it| it.memory_bytes),
    ("data_nodes", |it| it.data_nodes),
    ("buffered_bytes", |it| it.buffered_bytes),
    ("insert_seconds", |it| it.insert_seconds),
    ("store_write_seconds", |it| it.store_write_seconds),
];

/// The methods with the highest request rates and the highest error rates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Calls {
    called: Busiest<BUSIEST_MAX>,
    failed: Busiest<FAILED_MAX>,
}

impl Calls {
    pub(super) fn of(called: Rates, failed: Rates) -> Self {
        Self {
            called: Busiest::of(called),
            failed: Busiest::of(failed),
        }
    }
}

/// Samples have a fixed size, so a day of them takes only a few megabytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Unix time.
    pub(super) at_ms: u64,
    pub(super) figures: Figures,
    /// `None` in the first sample, because a rate needs two samples.
    pub(super) calls: Option<Calls>,
}

/// The most recent samples, oldest first.
#[derive(Debug, Default)]
pub(super) struct Ring {
    samples: VecDeque<Sample>,
    /// The number of samples ever pushed, including evicted ones.
    count: u64,
    /// When the very first sample was taken.
    began_ms: u64,
}

impl Ring {
    pub(super) fn push(&mut self, sample: Sample) {
        if self.count == 0 {
            self.began_ms = sample.at_ms;
            self.samples.reserve_exact(SAMPLES_MAX);
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.count += 1;
    }

    pub(super) fn samples(&self) -> impl Iterator<Item = &Sample> + Clone {
        self.samples.iter()
    }

    /// Returns the samples taken after `since_ms`, averaged into at most `points` points.
    pub(super) fn query(&self, since_ms: u64, points: usize) -> GetHistoryResponse {
        let recent = self.samples.iter().rev();
        let wanted = recent.take_while(|sample| sample.at_ms > since_ms).count();
        let wanted: Vec<&Sample> = self.samples.range(self.samples.len() - wanted..).collect();
        let first = self.count - wanted.len() as u64;
        let (size, groups) = groups(first, wanted.len(), points);
        let groups: Vec<&[&Sample]> = groups.into_iter().map(|group| &wanted[group]).collect();

        let one = |name: &str, label: &str, value: &dyn Fn(&Sample) -> f64| Series {
            name: name.to_owned(),
            label: label.to_owned(),
            values: groups.iter().map(|group| mean(group, value)).collect(),
        };
        let mut series = Vec::new();
        for (name, value) in SERIES {
            series.push(one(name, "", &|sample: &Sample| value(&sample.figures)));
        }
        for (at, state) in STATES.iter().enumerate() {
            let count = |sample: &Sample| sample.figures.segments[at];
            series.push(one("segments", state.name(), &count));
        }
        for method in busiest(&wanted, BUSIEST_MAX, |calls| calls.called.iter()) {
            let rate = |calls: Calls| calls.called.rate(method);
            let rate = |sample: &Sample| sample.calls.map_or(f64::NAN, rate);
            series.push(one("calls_per_second", method.name(), &rate));
        }
        for method in busiest(&wanted, FAILED_MAX, |calls| calls.failed.iter()) {
            let rate = |calls: Calls| calls.failed.rate(method);
            let rate = |sample: &Sample| sample.calls.map_or(f64::NAN, rate);
            series.push(one("errors_per_second", method.name(), &rate));
        }
        let last = |group: &&[&Sample]| group.last().map_or(0, |sample| sample.at_ms);
        GetHistoryResponse {
            began_ms: self.began_ms,
            step_ms: size as u64 * INTERVAL.as_secs() * 1000,
            time_ms: groups.iter().map(last).collect(),
            series,
        }
    }
}

/// The methods with the highest total rates over these samples.
fn busiest<'a, I: Iterator<Item = (MethodId, f64)>>(
    samples: &[&'a Sample],
    limit: usize,
    rates: impl Fn(&'a Calls) -> I,
) -> Vec<MethodId> {
    let mut sums = Rates::new();
    let calls = samples.iter().filter_map(|sample| sample.calls.as_ref());
    for (method, rate) in calls.flat_map(rates) {
        *sums.entry(method).or_default() += rate;
    }
    let highest = highest(sums, limit).into_iter();
    highest.map(|(method, _)| method).collect()
}

/// The mean of the known values; NaN if there are none.
fn mean(samples: &[&Sample], value: &dyn Fn(&Sample) -> f64) -> f64 {
    let values = samples.iter().map(|sample| value(sample));
    let known = values.filter(|value| !value.is_nan());
    let (sum, count) = known.fold((0.0, 0_u32), |(sum, count), value| (sum + value, count + 1));
    sum / f64::from(count)
}

/// Divides `count` samples into at most `points` groups. Returns the group size and the groups. `first` is the sequence
/// number of the first sample. Boundaries are aligned to multiples of the size, so that charts do not flicker.
fn groups(first: u64, count: usize, points: usize) -> (usize, Vec<Range<usize>>) {
    let points = points.max(1);
    let size = count.div_ceil(points).max(1);
    let is_start = |at: &usize| *at == 0 || (first + *at as u64).is_multiple_of(size as u64);
    let mut starts: Vec<usize> = (0..count).filter(is_start).collect();
    if starts.len() > points {
        // The first group is partial, so merge it with the second.
        starts.remove(1);
    }
    let ends = starts.iter().skip(1).copied().chain([count]);
    let groups = starts.iter().zip(ends).map(|(start, end)| *start..end);
    (size, groups.collect())
}

#[cfg(test)]
mod tests;
