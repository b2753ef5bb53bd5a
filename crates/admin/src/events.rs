//! Queries of the cluster's event history.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use quorate_leadership::Consistency;
use quorate_leadership::{ApiError, Result};
use quorate_meta::model::EventKind;
use quorate_meta::text::rfc3339;
use quorate_meta::{State, Ts, pb};
use quorate_rpc::proto::quorate::admin::{
    Event, LeaderPeriod, ListEventsRequest, ListEventsResponse,
};

use crate::admin::Admin;

const PAGE_DEFAULT: usize = 100;
/// The maximum number of events in one response.
pub const EVENTS_PAGE_MAX: usize = 1000;

/// Parses the names of event kinds. An empty list selects all kinds.
fn kinds_of(names: &[String]) -> Result<BTreeSet<EventKind>> {
    if names.is_empty() {
        return Ok(EventKind::ALL.into());
    }
    let kind_of = |name: &String| {
        let mut all = EventKind::ALL.into_iter();
        all.find(|kind| kind.name() == name).ok_or_else(|| {
            let known: Vec<&str> = EventKind::ALL.map(EventKind::name).into();
            ApiError::Invalid(format!(
                "unknown event kind {name:?}; valid kinds: {}",
                known.join(", ")
            ))
        })
    };
    names.iter().map(kind_of).collect()
}

/// The events that match a request, with their numbers, newest first.
fn select(
    state: &State,
    kinds: &BTreeSet<EventKind>,
    request: &ListEventsRequest,
    since: Ts,
) -> Vec<(u64, Arc<pb::EventRow>)> {
    let end = match request.before {
        0 => u64::MAX,
        before => before,
    };
    let numbers = request.from..end;
    let events = kinds.iter().flat_map(|kind| state.events_of(*kind));
    let wanted = events.filter(|(number, row)| numbers.contains(number) && row.time() >= since);
    let mut wanted: Vec<_> = wanted.map(|(number, row)| (number, row.clone())).collect();
    wanted.sort_unstable_by_key(|(number, _)| std::cmp::Reverse(*number));
    wanted
}

impl Admin {
    /// Lists one page of events, newest first. Operator actions and the identity behind each event are included only if
    /// `for_operators` is set.
    ///
    /// # Errors
    /// An event kind is unknown, the read needs the leader and this replica is not the leader, or its disk failed.
    pub async fn list_events(
        &self,
        request: ListEventsRequest,
        for_operators: bool,
        consistency: Consistency,
    ) -> Result<ListEventsResponse> {
        let limit = match request.limit {
            0 => PAGE_DEFAULT,
            limit => EVENTS_PAGE_MAX.min(limit as usize),
        };
        let mut kinds = kinds_of(&request.kinds)?;
        if !for_operators {
            kinds.remove(&EventKind::Action);
        }
        let (mut wanted, next, leaders) = {
            let state = self.node.read(consistency).await?;
            let since = self.time_ago(request.since_seconds);
            let wanted = select(&state, &kinds, &request, since);
            let leaders = request.with_leaders.then(|| leader_periods(&state));
            (wanted, state.next_event(), leaders.unwrap_or_default())
        };
        let more = wanted.len() > limit;
        wanted.truncate(limit);
        let numbers: Vec<u64> = wanted
            .iter()
            .filter_map(|(_, row)| action_of(row))
            .collect();
        let mut actions = self.actions_by_number(&numbers)?;
        let events = wanted.into_iter().map(|(number, row)| {
            let mut event = Event {
                number,
                at: row.time().0,
                time: rfc3339(row.time()),
                kind: EventKind::of(&row).map_or("", EventKind::name).to_owned(),
                event: row.event_name(),
                text: row.sentence(),
                who: row.who.clone(),
                id: row.id,
                name: row.name.clone(),
                ..Event::default()
            };
            if let Some((from_ms, until_ms)) = row.outage_ms() {
                let [from, until] = [from_ms, until_ms].map(|ms| {
                    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms))
                });
                event.text = format!("from {from} to {until} {}", event.text);
                (event.from_ms, event.until_ms) = (from_ms, until_ms);
            }
            if let Some(action) = action_of(&row).and_then(|number| actions.remove(&number)) {
                event.text = action.what;
                event.who = action.who;
                event.outcome = action.outcome;
            }
            if !for_operators {
                event.who.clear();
            }
            event
        });
        Ok(ListEventsResponse {
            events: events.collect(),
            more,
            next,
            leaders,
        })
    }

    /// The wall-clock time `seconds` ago, or zero if `seconds` is 0.
    pub(crate) fn time_ago(&self, seconds: u64) -> Ts {
        match seconds {
            0 => Ts::ZERO,
            _ => Ts::from_ms(
                self.node
                    .clocks_ms()
                    .saturating_sub(seconds.saturating_mul(1000)),
            ),
        }
    }
}

/// Who led when, newest first. If the clocks were set back, the periods that would overlap a later one are left out.
fn leader_periods(state: &State) -> Vec<LeaderPeriod> {
    let elections = state.events_of(EventKind::Leader).rev();
    let elections = elections.filter(|(_, row)| row.code() == pb::EventCode::LeaderBegan);
    let mut periods: Vec<LeaderPeriod> = Vec::new();
    let mut until_ms = 0;
    for (_, row) in elections {
        let from_ms = row.time().ms();
        let fits = |later: &LeaderPeriod| from_ms <= until_ms && until_ms <= later.from_ms;
        if periods.last().is_none_or(fits) {
            periods.push(LeaderPeriod {
                node_id: row.id.unsigned_abs(),
                from_ms,
                until_ms,
            });
        }
        until_ms = from_ms;
    }
    periods
}

/// The audit trail number of an event that records an operator action.
fn action_of(row: &pb::EventRow) -> Option<u64> {
    let is_action = EventKind::of(row) == Some(EventKind::Action);
    is_action.then(|| u64::try_from(row.id).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use quorate_meta::state::{Delta, StateChange};

    use super::*;

    /// A state with one event for each code, one second apart.
    fn state(codes: &[pb::EventCode]) -> State {
        let mut state = State::new();
        let event = |(number, code): (u64, &pb::EventCode)| {
            let row = pb::EventRow {
                at: Ts::from_ms(number * 1000).0,
                code: (*code).into(),
                ..Default::default()
            };
            StateChange::Event(number, Arc::new(row))
        };
        state.merge(&Delta {
            changes: (0..).zip(codes).map(event).collect(),
            events: Vec::new(),
        });
        state
    }

    #[test]
    fn events_are_selected_by_kind_age_and_number() {
        use pb::EventCode::{AlarmRaised, CollectionDropped, LeaderBegan};
        let state = state(&[
            LeaderBegan,
            CollectionDropped,
            AlarmRaised,
            CollectionDropped,
        ]);
        let select = |kinds: &[&str], since_ms, (from, before)| -> Vec<u64> {
            let request = ListEventsRequest {
                from,
                before,
                ..Default::default()
            };
            let names: Vec<String> = kinds.iter().map(ToString::to_string).collect();
            let kinds = kinds_of(&names).expect("they are known");
            let found = select(&state, &kinds, &request, Ts::from_ms(since_ms));
            found.into_iter().map(|(number, _)| number).collect()
        };
        assert_eq!(select(&[], 0, (0, 0)), [3, 2, 1, 0]);
        assert_eq!(select(&["drop"], 0, (0, 0)), [3, 1]);
        assert_eq!(select(&["drop", "leader"], 1000, (0, 0)), [3, 1]);
        assert_eq!(select(&[], 0, (1, 3)), [2, 1]);
    }

    #[test]
    fn an_unknown_kind_is_refused_with_those_there_are() {
        let problem = kinds_of(&["drops".to_owned()]).expect_err("there is none");
        assert!(problem.to_string().contains("leader, replica"), "{problem}");
    }
}
