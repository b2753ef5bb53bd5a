//! Wall-clock times for display. Unlike agreed time, they are never corrected afterwards (`docs/rules.md` §9).
//!
//! Events and audit records store theirs. Other rows have only timestamps, which equal wall-clock time unless the clocks
//! were set back.

use crate::agreed_time::APART_MS;
use crate::model::EventKind;
use crate::pb::{ActionRow, ClockLead, EventRow, TimeRow};
use crate::state::State;
use crate::time::Ts;

/// The number of leads that are kept.
const LEADS_MAX: usize = 256;

impl TimeRow {
    fn lead_ms(&self, stamp_ms: u64) -> u64 {
        let lead = self.leads.iter().rfind(|lead| lead.at_ms <= stamp_ms);
        lead.map_or(0, |lead| lead.lead_ms)
    }

    /// This row with the lead of the timestamp `now_ms` over the clocks, if the lead has changed. Only later timestamps
    /// are affected.
    pub(crate) fn with_lead(&self, now_ms: u64, wall_ms: u64) -> Option<Self> {
        let (at_ms, lead_ms) = (now_ms + 1, now_ms.saturating_sub(wall_ms));
        (lead_ms.abs_diff(self.lead_ms(at_ms)) > APART_MS).then(|| {
            let mut time = self.clone();
            if time.leads.len() >= LEADS_MAX {
                time.leads.remove(0);
            }
            time.leads.push(ClockLead { at_ms, lead_ms });
            time
        })
    }
}

impl State {
    /// The wall-clock time of a timestamp, with its logical part.
    pub fn wall_time(&self, stamp: Ts) -> Ts {
        let lead = Ts::from_ms(self.time().lead_ms(stamp.ms()));
        Ts(stamp.0.saturating_sub(lead.0))
    }

    /// The time to store with an event that happens at `wall_ms`. Two leaders' clocks differ slightly, which must not
    /// reorder events.
    pub(crate) fn next_event_ms(&self, wall_ms: u64) -> u64 {
        let last = EventKind::ALL
            .into_iter()
            .filter_map(|kind| self.events_of(kind).next_back())
            .max_by_key(|(number, _)| *number);
        match last.map(|(_, row)| row.time().ms()) {
            Some(last_ms) if last_ms.saturating_sub(wall_ms) <= APART_MS => last_ms.max(wall_ms),
            _ => wall_ms,
        }
    }
}

/// The stored time, or the timestamp of a row that an earlier release wrote.
fn stored_or(wall_ms: u64, at: u64) -> Ts {
    match wall_ms {
        0 => Ts(at),
        _ => Ts::from_ms(wall_ms),
    }
}

impl EventRow {
    /// The wall-clock time at which the event happened.
    pub fn time(&self) -> Ts {
        stored_or(self.wall_ms, self.at)
    }
}

impl ActionRow {
    /// The wall-clock time at which the action began.
    pub fn time(&self) -> Ts {
        stored_or(self.wall_ms, self.at)
    }
}
