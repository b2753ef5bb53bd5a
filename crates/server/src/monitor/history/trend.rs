//! Estimates the trend of a time series.

/// The shortest span that shows a trend. Snapshots and log compactions cause swings that last for minutes.
pub(in crate::monitor) const SPAN_MIN_MS: u64 = 3600 * 1000;
/// A trend is extrapolated to at most this multiple of the observed span.
const HORIZON_FACTOR: u64 = 30;

/// The decline of a value, from a least-squares fit of its samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Fall {
    /// The decrease per millisecond.
    pub(super) per_ms: f64,
    /// How far into the future the trend may be extrapolated.
    pub(super) horizon_ms: u64,
}

impl Fall {
    /// Fits a line to `samples`, which are pairs of milliseconds and value, oldest first. `None` if the value is not
    /// falling or the samples span too little time.
    pub(super) fn of(samples: impl Iterator<Item = (u64, f64)> + Clone) -> Option<Self> {
        let known = samples.filter(|(_, value)| !value.is_nan());
        let (first_ms, first) = known.clone().next()?;
        let (last_ms, _) = known.clone().last()?;
        let span_ms = last_ms.saturating_sub(first_ms);
        if span_ms < SPAN_MIN_MS {
            return None;
        }
        // Use offsets from the first sample to preserve floating-point precision.
        let points = known.map(|(at_ms, value)| {
            let at_ms = at_ms.saturating_sub(first_ms);
            (at_ms as f64, value - first)
        });
        let count = points.clone().count() as f64;
        let sum = |of: fn((f64, f64)) -> f64| points.clone().map(of).sum::<f64>();
        let (mean_x, mean_y) = (sum(|(x, _)| x) / count, sum(|(_, y)| y) / count);
        let variance = sum(|(x, _)| x * x) / count - mean_x * mean_x;
        let covariance = sum(|(x, y)| x * y) / count - mean_x * mean_y;
        let slope = covariance / variance;
        (slope < 0.0).then_some(Self {
            per_ms: -slope,
            horizon_ms: span_ms.saturating_mul(HORIZON_FACTOR),
        })
    }

    /// Milliseconds until the value has fallen by `left`; `None` if that is beyond the horizon.
    pub(super) fn lasts_ms(&self, left: f64) -> Option<u64> {
        // The cast saturates.
        let lasts_ms = (left / self.per_ms) as u64;
        (lasts_ms <= self.horizon_ms).then_some(lasts_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3600 * 1000;
    const BEGAN_MS: u64 = 20_000 * 24 * HOUR_MS;

    /// Fits `hours` of samples, one per minute, of a value that falls by `an_hour` per hour.
    fn falls(hours: u64, an_hour: f64) -> Option<Fall> {
        let minutes = 0..=hours * 60;
        let value = |minute: u64| 1e12 - an_hour * minute as f64 / 60.0;
        Fall::of(minutes.map(|minute| {
            // A sawtooth, like a log that grows and is compacted.
            let saw = (minute % 7) as f64 * 1e3;
            (BEGAN_MS + minute * 60_000, value(minute) - saw)
        }))
    }

    #[test]
    fn a_steady_fall_goes_on() {
        let lasts_ms = falls(10, 1e9).and_then(|fall| fall.lasts_ms(100e9));
        let hours = lasts_ms.map(|ms| (ms as f64 / HOUR_MS as f64).round());
        assert_eq!(hours, Some(100.0));
        // Ten hours of samples are too few to forecast a year.
        assert_eq!(falls(10, 1e9).and_then(|fall| fall.lasts_ms(9e12)), None);
    }

    #[test]
    fn a_number_that_rises_or_is_new_has_no_end() {
        assert_eq!(falls(10, -1e9), None);
        assert_eq!(falls(0, 1e9), None);
        let unknown = (0..100).map(|hour| (hour * HOUR_MS, f64::NAN));
        assert_eq!(Fall::of(unknown), None);
        let constant = (0..100).map(|hour| (hour * HOUR_MS, 5.0));
        assert_eq!(Fall::of(constant), None);
    }
}
