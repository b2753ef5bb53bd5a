//! The last measurements of a round trip.

use std::collections::VecDeque;
use std::time::Duration;

use crate::transport::RoundTrip;

const SAMPLES_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct RoundTrips(VecDeque<Duration>);

impl RoundTrips {
    pub(super) fn add(&mut self, sample: Duration) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// Whether there are enough samples that one slow response does not decide.
    pub(super) fn is_complete(&self) -> bool {
        self.0.len() == SAMPLES_MAX
    }

    pub(super) fn summary(&self) -> RoundTrip {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        let nth = |n: usize| sorted.get(n).copied().unwrap_or_default();
        RoundTrip {
            typical: nth(sorted.len().saturating_sub(1) / 2),
            shortest: nth(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_changes_nothing_and_a_slower_network_does() {
        let mut samples = RoundTrips::default();
        let mut add = |ms: &[u64]| {
            ms.iter()
                .for_each(|ms| samples.add(Duration::from_millis(*ms)));
            let RoundTrip { typical, shortest } = samples.summary();
            (typical.as_millis(), shortest.as_millis())
        };
        assert_eq!(add(&[]), (0, 0));
        assert_eq!(add(&[2, 1, 3000, 2, 2]), (2, 1));
        assert_eq!(add(&[200, 210, 190]), (190, 2));
        assert_eq!(add(&[200, 200]), (200, 190));
    }
}
