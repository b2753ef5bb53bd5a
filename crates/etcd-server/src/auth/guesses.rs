//! Limits wrong passwords, for each pair of a client address and a user. Other clients of that user are not affected.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The number of wrong passwords in a row that are not limited.
pub(super) const BURST: u32 = 10;

/// After those, one attempt is allowed per interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// Above this many pairs, those without recent failures are forgotten. bcrypt's cost bounds the rest.
const SWEEP_ABOVE: usize = 4096;

/// The number of wrong passwords that are remembered.
const WRONG_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Guesses {
    /// For each pair, the time at which its failures are forgiven.
    forgiven: HashMap<(Option<IpAddr>, String), Instant>,
    /// Keyed hashes of wrong passwords, each with the stored hash that it did not match.
    wrong: HashSet<u64>,
}

impl Guesses {
    pub(super) fn is_known_wrong(&self, hash: &str, password: &str) -> bool {
        self.wrong
            .contains(&self.wrong.hasher().hash_one((hash, password)))
    }

    /// Remembers a wrong password. Returns whether it is new.
    pub(super) fn add_wrong(&mut self, hash: &str, password: &str) -> bool {
        if self.wrong.len() >= WRONG_MAX {
            self.wrong.clear();
        }
        self.wrong
            .insert(self.wrong.hasher().hash_one((hash, password)))
    }

    /// Counts an attempt as a failure. Returns false if the attempt is not allowed.
    pub(super) fn take(&mut self, client: Option<IpAddr>, user: &str, now: Instant) -> bool {
        if self.forgiven.len() > SWEEP_ABOVE {
            self.forgiven.retain(|_, forgiven| *forgiven > now);
        }
        let forgiven = self
            .forgiven
            .entry((client, user.to_owned()))
            .or_insert(now);
        let next = now.max(*forgiven) + INTERVAL;
        let is_allowed = next <= now + INTERVAL * BURST;
        if is_allowed {
            *forgiven = next;
        }
        is_allowed
    }

    /// Undoes [`take`](Self::take) for an attempt that was no wrong guess.
    pub(super) fn give_back(&mut self, client: Option<IpAddr>, user: &str) {
        if let Some(forgiven) = self.forgiven.get_mut(&(client, user.to_owned())) {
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
