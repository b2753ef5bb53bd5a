//! The leader's view of RootCoord's clock. All of Milvus's rows are stamped by that clock, so the leader's own clock
//! cannot determine when a grant expires.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_meta::Ts;
use quorate_meta::validation::AHEAD_MS_MAX;
use quorate_runtime::millis;
use tokio::time::Instant;

/// Time between two questions.
pub const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// How long an answer counts. For so long that clock may have stood still unnoticed.
const ANSWER_COUNTS: Duration = Duration::from_secs(2);
/// Somebody should look when RootCoord has not answered for so long.
const SILENCE: Duration = Duration::from_secs(10);

/// What RootCoord has told of its time.
#[derive(Debug, Default)]
pub struct RootClock(Mutex<Heard>);

#[derive(Debug, Default)]
struct Heard {
    /// The first timestamp that this leader got. Earlier leaders granted rows before it.
    first: Option<Ts>,
    /// The last one, and when it came.
    last: Option<(Ts, Instant)>,
    /// Why there is no answer, and since when.
    failure: Option<(String, Instant)>,
}

impl RootClock {
    /// Takes in a new timestamp.
    pub fn hear(&self, told: Ts) {
        let mut heard = self.0.lock();
        heard.first.get_or_insert(told);
        heard.last = Some((told, Instant::now()));
        heard.failure = None;
    }

    /// Forgets all. Another DataCoord has granted rows until a moment ago, so the next timestamp counts as the first one.
    pub fn begin_anew(&self) {
        *self.0.lock() = Heard::default();
    }

    /// Records that RootCoord gave no timestamp.
    pub fn miss(&self, problem: &str) {
        let mut heard = self.0.lock();
        let since = heard.failure.take().map(|(_, since)| since);
        heard.failure = Some((problem.to_owned(), since.unwrap_or_else(Instant::now)));
    }

    /// What the clock shows, by the last answer and the time since; none if there is no recent answer.
    pub fn now(&self) -> Option<Ts> {
        let (told, at) = self.0.lock().last?;
        let since = at.elapsed();
        (since < ANSWER_COUNTS).then(|| told.plus_ms(millis(since)))
    }

    /// Every grant of earlier leaders ends at or before this, if grants last for `expiration`. None before the first
    /// answer.
    pub fn floor(&self, expiration: Duration) -> Option<Ts> {
        let first = self.0.lock().first?;
        Some(first.plus_ms(millis(expiration + ANSWER_COUNTS)))
    }

    /// What an operator has to look at; `own` is the time by the cluster's clock.
    pub fn problem(&self, own: Ts) -> Option<String> {
        let failure = self.0.lock().failure.clone();
        if let Some((problem, since)) = failure
            && since.elapsed() >= SILENCE
        {
            return Some(format!(
                "Milvus's RootCoord has returned no timestamp for {} s, so nothing can be flushed: {problem}",
                since.elapsed().as_secs()
            ));
        }
        let ahead_ms = self.now()?.ms_since(own);
        (ahead_ms > AHEAD_MS_MAX / 2).then(|| {
            format!(
                "the clock of Milvus's RootCoord is {} s ahead of the cluster's; at {} s or more, all reports from \
                 data nodes are rejected: synchronize the clocks of all machines (NTP)",
                ahead_ms / 1000,
                AHEAD_MS_MAX / 1000
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TOLD: Ts = Ts(1 << 40);
    const EXPIRATION: Duration = Duration::from_secs(2);

    // Rule 9.14
    #[tokio::test(start_paused = true)]
    async fn the_last_answer_counts_for_a_short_time() {
        let clock = RootClock::default();
        assert_eq!((clock.now(), clock.floor(EXPIRATION)), (None, None));
        clock.hear(TOLD);
        advance(Duration::from_millis(1500)).await;
        clock.miss("connection refused");
        assert_eq!(clock.now(), Some(TOLD.plus_ms(1500)));
        advance(Duration::from_millis(500)).await;
        assert_eq!(clock.now(), None);
        // It was set back: its timestamps hardly move.
        clock.hear(TOLD.plus_ms(1));
        assert_eq!(clock.now(), Some(TOLD.plus_ms(1)));
    }

    // Rule 2.8
    #[tokio::test(start_paused = true)]
    async fn grants_of_earlier_leaders_end_before_the_floor() {
        let (earlier, own) = (RootClock::default(), RootClock::default());
        earlier.hear(TOLD);
        // RootCoord's clock stands still.
        advance(ANSWER_COUNTS - Duration::from_millis(1)).await;
        own.hear(TOLD);
        let granted = earlier.now().map(|now| now.plus_ms(millis(EXPIRATION)));
        let floor = own.floor(EXPIRATION);
        assert!(
            granted.is_some() && granted <= floor,
            "{granted:?} is above {floor:?}"
        );
        advance(ASK_INTERVAL).await;
        own.hear(TOLD.plus_ms(5000));
        assert_eq!(own.floor(EXPIRATION), floor);
        // Milvus's own DataCoord has worked meanwhile.
        own.begin_anew();
        own.hear(TOLD.plus_ms(9000));
        assert_eq!(own.floor(EXPIRATION), floor.map(|it| it.plus_ms(9000)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_silence_and_a_clock_far_ahead_are_problems() {
        let clock = RootClock::default();
        clock.miss("no response");
        advance(SILENCE / 2).await;
        clock.miss("connection refused");
        assert_eq!(clock.problem(TOLD), None);
        advance(SILENCE / 2).await;
        let problem = clock.problem(TOLD).expect("it is silent");
        assert!(problem.contains("connection refused"), "{problem}");
        clock.hear(TOLD);
        assert_eq!(clock.problem(TOLD), None);
        clock.hear(TOLD.plus_ms(AHEAD_MS_MAX));
        assert!(clock.problem(TOLD).is_some());
    }
}
