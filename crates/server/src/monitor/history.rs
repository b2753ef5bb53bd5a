//! Metrics history: one sample every ten seconds for the last day, kept in memory and returned by `GetHistory`.
//!
//! Values derived from the Raft log come from the local state. Values that only some replicas observe are exchanged
//! with their health (`Measures`) and summed over the cluster, so the history is continuous across leader changes.

mod busiest;
mod ring;
pub(super) mod sampler;
mod trend;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_rpc::proto::quorate::admin::{GetHistoryRequest, GetHistoryResponse, RunningOut};
use quorate_rpc::proto::quorate::peer::Measures;

use ring::{Ring, Sample};
use trend::Fall;
pub(super) use trend::SPAN_MIN_MS as TREND_SPAN_MIN_MS;

const INTERVAL: Duration = Duration::from_secs(10);
/// The default number of points per series in a response.
const POINTS_DEFAULT: usize = 720;
const DAY_MS: f64 = 24.0 * 3600.0 * 1000.0;

#[derive(Debug, Default)]
pub(crate) struct History {
    ring: Mutex<Ring>,
    latest: Mutex<Arc<Latest>>,
}

/// The latest measurements, which this replica includes in its health responses.
#[derive(Debug, Default)]
pub(crate) struct Latest {
    /// `None` until there are two samples.
    pub(crate) measures: Option<Measures>,
    /// The deadlines of this replica's disk and certificates.
    pub(crate) running_out: Vec<RunningOut>,
    /// The resident memory of this process; 0 if unknown.
    pub(crate) memory_bytes: u64,
}

impl History {
    pub(crate) fn latest(&self) -> Arc<Latest> {
        self.latest.lock().clone()
    }

    pub(crate) fn query(&self, request: &GetHistoryRequest) -> GetHistoryResponse {
        let points = match request.points {
            0 => POINTS_DEFAULT,
            points => points as usize,
        };
        let ring = self.ring.lock();
        let newest_ms = ring.samples().last().map_or(0, |sample| sample.at_ms);
        let since_ms = match request.since_seconds {
            0 => request.since_ms,
            seconds => newest_ms.saturating_sub(seconds.saturating_mul(1000)),
        };
        ring.query(since_ms.max(request.since_ms), points)
    }

    /// Forecasts the milliseconds until another `bytes` of disk space are used, and returns them with the bytes used
    /// per day. `None` if free space is not shrinking, or the history is too short.
    pub(crate) fn disk_lasts(&self, bytes: u64) -> Option<(u64, u64)> {
        let ring = self.ring.lock();
        let free = |sample: &Sample| (sample.at_ms, sample.figures.disk_free_bytes);
        let fall = Fall::of(ring.samples().map(free))?;
        let lasts_ms = fall.lasts_ms(bytes as f64)?;
        Some((lasts_ms, (fall.per_ms * DAY_MS) as u64))
    }
}
