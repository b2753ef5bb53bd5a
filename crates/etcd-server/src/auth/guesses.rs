//! Limits wrong passwords, for each pair of a client address and a user. Other clients of that user are not affected.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The number of wrong passwords in a row that are not limited.
pub(super) const BURST: u32 = 10;

/// After those, one attempt is allowed per interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// Above this many pairs, those without recent failures are forgotten. bcrypt's cost bounds the rest.
const SWEEP_ABOVE: usize = 4096;

/// For each pair, the time at which its failures are forgiven.
#[derive(Default)]
pub(super) struct Guesses(HashMap<(Option<IpAddr>, String), Instant>);

impl Guesses {
    /// Counts an attempt as a failure. Returns false if the attempt is not allowed.
    pub(super) fn take(&mut self, client: Option<IpAddr>, user: &str, now: Instant) -> bool {
        if self.0.len() > SWEEP_ABOVE {
            self.0.retain(|_, forgiven| *forgiven > now);
        }
        let forgiven = self.0.entry((client, user.to_owned())).or_insert(now);
        let next = now.max(*forgiven) + INTERVAL;
        let is_allowed = next <= now + INTERVAL * BURST;
        if is_allowed {
            *forgiven = next;
        }
        is_allowed
    }

    /// Undoes [`take`](Self::take) for an attempt that has succeeded.
    pub(super) fn give_back(&mut self, client: Option<IpAddr>, user: &str) {
        if let Some(forgiven) = self.0.get_mut(&(client, user.to_owned())) {
            *forgiven = forgiven.checked_sub(INTERVAL).unwrap_or(*forgiven);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_of_the_same_client_and_user_count() {
        let (mut guesses, now) = (Guesses::default(), Instant::now());
        for _ in 0..100 {
            assert!(guesses.take(None, "app", now));
            guesses.give_back(None, "app");
        }
        assert_eq!(
            (0..100).filter(|_| guesses.take(None, "app", now)).count(),
            10
        );
        assert!(guesses.take(None, "other", now));
        assert!(guesses.take(Some([10, 0, 0, 1].into()), "app", now));
        assert_eq!(
            (0..100)
                .filter(|_| guesses.take(None, "app", now + INTERVAL))
                .count(),
            1
        );
    }
}
