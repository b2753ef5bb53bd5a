//! Limits how often rejected requests are logged.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// In each period, so many different lines are logged for each of so many addresses.
const PERIOD: Duration = Duration::from_secs(60);
const LINES_MAX: usize = 10;
const ADDRESSES_MAX: usize = 256;

/// The lines of the current period. Each address has its own share, so that one client cannot hide the others.
#[derive(Default)]
pub(super) struct Rejections {
    since: Option<Instant>,
    logged: HashMap<Option<IpAddr>, Vec<String>>,
}

impl Rejections {
    pub(super) fn is_due(&mut self, address: Option<IpAddr>, line: &str, now: Instant) -> bool {
        if self.since.is_none_or(|since| now >= since + PERIOD) {
            self.since = Some(now);
            self.logged.clear();
        }
        if self.logged.len() >= ADDRESSES_MAX && !self.logged.contains_key(&address) {
            return false;
        }
        let lines = self.logged.entry(address).or_default();
        let is_due = lines.len() < LINES_MAX && !lines.iter().any(|it| it == line);
        lines.extend(is_due.then(|| line.to_owned()));
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_address_hides_no_other_client() {
        let (mut log, now) = (Rejections::default(), Instant::now());
        let flood = (0..1000).filter(|n| log.is_due(None, &n.to_string(), now));
        assert_eq!(flood.count(), LINES_MAX);
        let other = Some([10, 0, 0, 1].into());
        assert_eq!(
            [now, now, now + PERIOD].map(|at| log.is_due(other, "0", at)),
            [true, false, true]
        );
    }
}
