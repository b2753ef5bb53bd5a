//! Estimates the trend of a time series.

/// Least time of samples that shows a trend: a snapshot or a compaction of the log takes minutes.
const SPAN_MIN_MS: u64 = 3600 * 1000;
/// How much further a trend is followed than it was seen.
const FURTHER: u64 = 30;

/// How a number falls, by the line that fits its samples best.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Fall {
    /// How much goes in a millisecond.
    pub(super) per_ms: f64,
    /// For how long this may go on, as far as the samples can tell.
    pub(super) horizon_ms: u64,
}

impl Fall {
    /// How the number falls. `samples` have times in milliseconds, the oldest first. None: it does not, or too few
    /// samples are known.
    pub(super) fn of(samples: impl Iterator<Item = (u64, f64)> + Clone) -> Option<Self> {
        let known = samples.filter(|(_, value)| !value.is_nan());
        let (first_ms, first) = known.clone().next()?;
        let (last_ms, _) = known.clone().last()?;
        let span_ms = last_ms.saturating_sub(first_ms);
        if span_ms < SPAN_MIN_MS {
            return None;
        }
        // From the first sample on, so that no digits are lost.
        let points = known.map(|(at_ms, value)| {
            let at_ms = at_ms.saturating_sub(first_ms);
            (at_ms as f64, value - first)
        });
        let count = points.clone().count() as f64;
        let sum = |of: fn((f64, f64)) -> f64| points.clone().map(of).sum::<f64>();
        let (mean_x, mean_y) = (sum(|(x, _)| x) / count, sum(|(_, y)| y) / count);
        let spread = sum(|(x, _)| x * x) / count - mean_x * mean_x;
        let common = sum(|(x, y)| x * y) / count - mean_x * mean_y;
        let slope = common / spread;
        (slope < 0.0).then_some(Self {
            per_ms: -slope,
            horizon_ms: span_ms.saturating_mul(FURTHER),
        })
    }

    /// Milliseconds until `left` of it is gone; none if the samples say nothing of that time.
    pub(super) fn lasts_ms(&self, left: f64) -> Option<u64> {
        // It saturates.
        let lasts_ms = (left / self.per_ms) as u64;
        (lasts_ms <= self.horizon_ms).then_some(lasts_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3600 * 1000;
    const BEGAN_MS: u64 = 20_000 * 24 * HOUR_MS;

    /// Samples of so many hours, each minute, of a number that falls by this much an hour.
    fn falls(hours: u64, an_hour: f64) -> Option<Fall> {
        let minutes = 0..=hours * 60;
        let value = |minute: u64| 1e12 - an_hour * minute as f64 / 60.0;
        Fall::of(minutes.map(|minute| {
            // A log that grows and is cut again.
            let saw = (minute % 7) as f64 * 1e3;
            (BEGAN_MS + minute * 60_000, value(minute) - saw)
        }))
    }

    #[test]
    fn a_steady_fall_goes_on() {
        let lasts_ms = falls(10, 1e9).and_then(|fall| fall.lasts_ms(100e9));
        let hours = lasts_ms.map(|ms| (ms as f64 / HOUR_MS as f64).round());
        assert_eq!(hours, Some(100.0));
        // Ten hours say nothing of a year.
        assert_eq!(falls(10, 1e9).and_then(|fall| fall.lasts_ms(9e12)), None);
    }

    #[test]
    fn a_number_that_rises_or_is_new_has_no_end() {
        assert_eq!(falls(10, -1e9), None);
        assert_eq!(falls(0, 1e9), None);
        let unknown = (0..100).map(|hour| (hour * HOUR_MS, f64::NAN));
        assert_eq!(Fall::of(unknown), None);
        // A constant falls by nothing.
        let constant = (0..100).map(|hour| (hour * HOUR_MS, 5.0));
        assert_eq!(Fall::of(constant), None);
    }
}
