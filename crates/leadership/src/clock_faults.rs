//! Builds the message of the alarm about the replicas' clocks.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_meta::agreed_time::APART_MS;
use quorate_meta::pb::TimeRow;
use quorate_meta::text::format_duration;
use quorate_meta::{State, Ts};
use quorate_replica::clock::WallClocks;
use tokio::time::Instant;

use crate::clock_gap::{ClockGap, counts_in_ms};

/// How long a fault is still reported after it was last seen, so that an operator notices an intermittent one.
const REPORT_DURATION: Duration = Duration::from_secs(600);
/// Shorter jumps are not reported: a restarted cluster or a suspended machine causes them.
const REPORTED_JUMP_MIN_MS: u64 = 600_000;

/// The last clock fault that this replica saw, and when.
#[derive(Debug, Default)]
pub struct ClockFaults(Mutex<Option<(Instant, Fault)>>);

/// The message that describes a fault.
#[derive(Debug)]
struct Fault {
    /// The start of the sentence, in the present tense and in the past tense.
    subjects: [&'static str; 2],
    rest: String,
}

impl Fault {
    fn present(&self) -> String {
        format!("{} {}", self.subjects[0], self.rest)
    }

    fn past(&self) -> String {
        format!("{} {}", self.subjects[1], self.rest)
    }
}

impl ClockFaults {
    /// Compares the replicas' clocks with each other. The leader also compares them with the cluster's time, `now`.
    pub(crate) fn update(&self, time: &TimeRow, now: Option<Ts>, readings: WallClocks) {
        if let Some(fault) = fault(time, now, readings) {
            let mut seen = self.0.lock();
            if seen.is_none() {
                tracing::warn!("{}", fault.present());
            }
            *seen = Some((Instant::now(), fault));
        }
    }

    /// The alarm message for a current or recent fault. `confirm` is the longest wait before a jump counts toward ages.
    pub(crate) fn text(&self, state: &State, confirm: Duration) -> Option<String> {
        let mut seen = self.0.lock();
        *seen = seen.take().filter(|(at, _)| at.elapsed() < REPORT_DURATION);
        let jump = jump(state, confirm);
        let fault = seen.as_ref().map(|(at, fault)| match at.elapsed() {
            now if now < Duration::from_secs(5) => fault.present(),
            ago => format!("{} s ago {}", ago.as_secs(), fault.past()),
        });
        let texts: Vec<String> = jump.into_iter().chain(fault).collect();
        (!texts.is_empty()).then(|| texts.join("; "))
    }
}

fn fault(time: &TimeRow, now: Option<Ts>, readings: WallClocks) -> Option<Fault> {
    let ahead_ms = readings
        .at_most_ms
        .map_or(0, |ms| readings.own_ms.saturating_sub(ms));
    let behind_ms = readings
        .reached_ms
        .map_or(0, |ms| ms.saturating_sub(readings.own_ms));
    let differs = |ms: u64, how: &str| {
        let amount = format_duration(ms);
        Fault {
            subjects: ["this machine's clock is", "this machine's clock was"],
            rest: format!(
                "{amount} {how} those of the other replicas; the cluster's time does not depend on it, but it should be \
                 corrected"
            ),
        }
    };
    if ahead_ms > APART_MS {
        return Some(differs(ahead_ms, "ahead of"));
    }
    if behind_ms > APART_MS {
        return Some(differs(behind_ms, "behind"));
    }
    let (ms, how) = match ClockGap::of(time, now?, readings) {
        ClockGap::Behind(ms) => (ms, "behind"),
        gap => (gap.unrecorded_ms(time)?, "ahead of"),
    };
    (ms >= REPORTED_JUMP_MIN_MS).then(|| {
        let amount = format_duration(ms);
        Fault {
            subjects: ["the replicas' clocks are", "the replicas' clocks were"],
            rest: format!("{amount} {how} the cluster's time; check that they are correct"),
        }
    })
}

/// Describes a recorded clock jump that does not count toward ages yet.
fn jump(state: &State, confirm: Duration) -> Option<String> {
    let time = state.time();
    if time.ahead_ms < REPORTED_JUMP_MIN_MS {
        return None;
    }
    let (when, hold) = match counts_in_ms(time, state.now(), confirm) {
        Some(ms) => (
            format!("it counts toward expiry in {}", format_duration(ms)),
            " `quorate clock hold` to decide later,",
        ),
        None => (
            "an operator holds it, so it does not count toward expiry".to_owned(),
            "",
        ),
    };
    Some(format!(
        "the cluster was down for {}, or the replicas' clocks jumped ahead by that much; {when}. Run{hold} \
         `quorate clock count` to count it now, or `quorate clock take-back` to discard it",
        format_duration(time.ahead_ms)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const NOW: Ts = Ts((10 * DAY_MS) << 18);

    fn alarm_text(faults: &ClockFaults) -> Option<String> {
        faults.text(&State::new(), Duration::from_secs(3600))
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_was_wrong_for_a_moment_is_told_of_for_a_while() {
        let (faults, time) = (ClockFaults::default(), TimeRow::default());
        let right = NOW.ms();
        faults.update(&time, Some(NOW), WallClocks::of(right, [right, right], 3));
        assert_eq!(alarm_text(&faults), None);
        let wrong = WallClocks::of(right + 365 * DAY_MS, [right, right], 3);
        faults.update(&time, None, wrong);
        faults.update(&time, Some(NOW), WallClocks::of(right, [right, right], 3));
        let text = alarm_text(&faults).unwrap_or_default();
        assert!(text.starts_with("this machine's clock is 365"), "{text}");
        tokio::time::advance(Duration::from_secs(60)).await;
        let text = alarm_text(&faults).unwrap_or_default();
        assert!(
            text.starts_with("60 s ago this machine's clock was"),
            "{text}"
        );
        tokio::time::advance(REPORT_DURATION).await;
        assert_eq!(alarm_text(&faults), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_is_alone_tells_of_its_clock_by_the_clusters_time() {
        let (faults, time) = (ClockFaults::default(), TimeRow::default());
        faults.update(&time, Some(NOW), WallClocks::of(NOW.ms() + 30_000, [], 1));
        assert_eq!(alarm_text(&faults), None, "it was restarted");
        faults.update(&time, Some(NOW), WallClocks::of(NOW.ms() + DAY_MS, [], 1));
        let text = alarm_text(&faults).unwrap_or_default();
        assert!(text.contains("ahead of the cluster's time"), "{text}");
    }
}
