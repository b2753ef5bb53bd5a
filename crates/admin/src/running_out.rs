//! Upcoming deadlines: token expiry and overdue backups. Each replica reports its own disks and certificates.

use std::time::Duration;

use quorate_leadership::Consistency;
use quorate_leadership::Result;
use quorate_meta::model::EventKind;
use quorate_meta::text::format_duration;
use quorate_meta::{State, Ts, pb};
use quorate_rpc::proto::quorate::admin::RunningOut;
use quorate_runtime::millis;

use crate::admin::Admin;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// How far in advance a deadline is reported.
const AHEAD_MS: u64 = 30 * DAY_MS;

/// The leader's schedule of backup snapshots.
pub struct SnapshotSchedule {
    /// The interval between snapshots.
    pub interval: Duration,
    /// When the newest snapshot was saved, in Unix milliseconds; 0 if the leader knows of none.
    pub saved_ms: u64,
}

/// The time at which something expires or fills up, together with the current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The deadline, in Unix milliseconds.
    pub at_ms: u64,
    /// The current time, in Unix milliseconds.
    pub now_ms: u64,
}

impl Deadline {
    /// Whether the deadline has passed or is near enough to be reported.
    pub fn is_near(self) -> bool {
        self.at_ms <= self.now_ms.saturating_add(AHEAD_MS)
    }

    /// Whether the deadline has passed.
    pub fn is_past(self) -> bool {
        self.at_ms <= self.now_ms
    }

    /// Whole days until the deadline; negative once it has passed.
    pub fn days_left(self) -> i32 {
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let left = signed(self.at_ms).saturating_sub(signed(self.now_ms));
        let days = left.div_euclid(signed(DAY_MS));
        days.try_into().unwrap_or(i32::MAX)
    }

    /// The deadline relative to now, such as `in 5 days` or `3 h ago`.
    pub fn in_words(self) -> String {
        let span = format_duration(self.at_ms.abs_diff(self.now_ms));
        match self.is_past() {
            true => format!("{span} ago"),
            false => format!("in {span}"),
        }
    }

    /// Builds the `ListRunningOut` entry for this deadline.
    pub fn entry(self, kind: &str, node_id: u64, name: String, text: String) -> RunningOut {
        RunningOut {
            kind: kind.to_owned(),
            node_id,
            name,
            text,
            at_ms: self.at_ms,
            days_left: self.days_left(),
        }
    }
}

fn tokens(state: &State, now_ms: u64) -> impl Iterator<Item = RunningOut> {
    state.access_tokens().filter_map(move |row| {
        let deadline = Deadline {
            at_ms: Ts(row.expires_at).ms(),
            now_ms,
        };
        let is_reported = deadline.is_near() && !deadline.is_past();
        is_reported.then(|| {
            let text = format!(
                "the token {:?} expires {}: issue a replacement (`quorate tokens create`)",
                row.name,
                deadline.in_words()
            );
            deadline.entry("token", 0, row.name.clone(), text)
        })
    })
}

/// Reports an overdue backup: no snapshot has been saved for two intervals. If the leader knows of no snapshot
/// (`saved_ms` is 0), the time counts from the start of its leadership, `began_ms`.
fn backup(
    saved_ms: u64,
    began_ms: Option<u64>,
    schedule_ms: u64,
    now_ms: u64,
) -> Option<RunningOut> {
    let since_ms = match saved_ms {
        0 => began_ms?,
        saved => saved,
    };
    let deadline = Deadline {
        at_ms: since_ms.saturating_add(schedule_ms.saturating_mul(2)),
        now_ms,
    };
    deadline.is_past().then(|| {
        let text = format!(
            "no snapshot has been saved for {}, but one is due every {}: see the leader's log for the cause",
            format_duration(now_ms.saturating_sub(since_ms)),
            format_duration(schedule_ms)
        );
        let setting = "quorate.snapshot.schedule".to_owned();
        deadline.entry("backup", 0, setting, text)
    })
}

/// When the current leader took over, according to the event history.
pub fn leader_began_ms(state: &State) -> Option<u64> {
    let began = pb::EventCode::LeaderBegan;
    let mut events = state.events_of(EventKind::Leader).rev();
    let (_, row) = events.find(|(_, row)| row.code() == began)?;
    Some(row.time().ms())
}

impl Admin {
    /// Lists the cluster-wide deadlines. Expiring tokens are included only if `for_operators` is set.
    ///
    /// # Errors
    /// The read needs the leader, and this replica is not the leader.
    pub async fn running_out(
        &self,
        for_operators: bool,
        snapshots: Option<SnapshotSchedule>,
        consistency: Consistency,
    ) -> Result<Vec<RunningOut>> {
        let state = self.node.read(consistency).await?;
        let now_ms = self.now(&state, consistency)?.ms();
        let mut found = Vec::new();
        if for_operators {
            found.extend(tokens(&state, now_ms));
        }
        if let Some(SnapshotSchedule { interval, saved_ms }) = snapshots {
            let began_ms = leader_began_ms(&state);
            found.extend(backup(saved_ms, began_ms, millis(interval), now_ms));
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use quorate_meta::state::{Delta, StateChange};

    use super::*;

    const HOUR_MS: u64 = 3600 * 1000;
    const NOW_MS: u64 = 20_000 * DAY_MS;

    #[test]
    fn tokens_are_told_for_a_month_before_they_expire() {
        let mut state = State::new();
        let ends = [NOW_MS, NOW_MS + 1, NOW_MS + AHEAD_MS, NOW_MS + AHEAD_MS + 1];
        let token = |(id, ends_ms): (i64, u64)| {
            StateChange::AccessToken(pb::AccessTokenRow {
                id,
                name: id.to_string(),
                expires_at: Ts::from_ms(ends_ms).0,
                ..Default::default()
            })
        };
        state.merge(&Delta {
            changes: (0..).zip(ends).map(token).collect(),
            events: Vec::new(),
        });
        let told: Vec<_> = tokens(&state, NOW_MS)
            .map(|one| (one.name, one.days_left))
            .collect();
        assert_eq!(told, [("1".to_owned(), 0), ("2".to_owned(), 30)]);
    }

    #[test]
    fn a_backup_is_old_when_two_are_missing() {
        let saved = |ago_ms| backup(NOW_MS - ago_ms, None, 6 * HOUR_MS, NOW_MS);
        assert_eq!(saved(12 * HOUR_MS - 1), None);
        let old = saved(3 * DAY_MS).map(|old| (old.days_left, old.text));
        let (days, text) = old.unwrap_or_default();
        assert_eq!(days, -3);
        assert!(
            text.contains("for 3 days") && text.contains("6 h"),
            "{text}"
        );
    }

    #[test]
    fn a_leader_that_has_saved_none_is_given_time_for_it() {
        let none = |began_ms| backup(0, began_ms, 6 * HOUR_MS, NOW_MS);
        assert_eq!(none(None), None);
        assert_eq!(none(Some(NOW_MS - HOUR_MS)), None);
        assert!(none(Some(NOW_MS - DAY_MS)).is_some());
    }
}
