//! The audit trail: operator actions, recorded in the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use prost::Message;
use quorate_leadership::Consistency;
use quorate_leadership::{ApiError, Result};
use quorate_meta::command::Command;
use quorate_meta::decide::limits::ACTION_TEXT_BYTES_MAX;
use quorate_meta::pb;
use quorate_meta::state::key;
use quorate_meta::text::rfc3339;
use quorate_raft_store::ReadView;
use quorate_rpc::proto::quorate::admin::{self, ListAuditRequest, ListAuditResponse};

use crate::admin::Admin;

const PAGE_DEFAULT: u64 = 100;
/// The maximum number of audit entries in one response.
pub const ACTIONS_PAGE_MAX: u64 = 1000;

/// Truncates text to the audit trail's size limit and replaces control characters with `?`.
pub fn trail_text(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(ACTION_TEXT_BYTES_MAX)];
    let plain = |letter: char| if letter.is_control() { '?' } else { letter };
    text.chars().map(plain).collect()
}

impl Admin {
    /// Records an action before it is executed, and returns its number. `by_program`: the client is no operator.
    ///
    /// # Errors
    /// This replica is not the leader or has no quorum, or some replicas do not support the audit trail yet.
    pub async fn record_audit(&self, who: &str, what: &str, by_program: bool) -> Result<u64> {
        let record = pb::RecordAction {
            who: trail_text(who),
            what: trail_text(what),
            by_program,
        };
        let reply = self
            .node
            .epoch()?
            .propose_unfenced_essential(Command::RecordAction(record))
            .await?;
        Ok(u64::try_from(reply.id).unwrap_or_default())
    }

    /// Records the outcome of an action.
    ///
    /// # Errors
    /// This replica is not the leader, or has no quorum.
    pub async fn record_end(&self, number: u64, outcome: &str) -> Result<()> {
        let end = pb::EndAction {
            number,
            outcome: trail_text(outcome),
        };
        self.node
            .epoch()?
            .propose_unfenced_essential(Command::EndAction(end))
            .await
            .map(drop)
    }

    /// Lists one page of operator actions, newest first.
    ///
    /// # Errors
    /// The read needs the leader and this replica is not the leader, or its disk failed.
    pub async fn list_audit(
        &self,
        request: ListAuditRequest,
        consistency: Consistency,
    ) -> Result<ListAuditResponse> {
        let limit = match request.limit {
            0 => PAGE_DEFAULT,
            limit => u64::from(limit).min(ACTIONS_PAGE_MAX),
        };
        let (mut left, next) = {
            let state = self.node.read(consistency).await?;
            (state.actions(), state.next_action())
        };
        let since = self.time_ago(request.since_seconds);
        left.retain(|number| {
            *number >= request.from && (request.before == 0 || *number < request.before)
        });
        let kinds: BTreeSet<&str> = request.kinds.iter().map(String::as_str).collect();
        let is_wanted = |action: &admin::Action| {
            let method = action.what.split(' ').next();
            kinds.is_empty() || method.is_some_and(|method| kinds.contains(method))
        };
        let mut actions: Vec<admin::Action> = Vec::new();
        while !left.is_empty() && (actions.len() as u64) < limit {
            let count = limit as usize - actions.len();
            let page = left.split_off(left.len().saturating_sub(count));
            for action in self.actions_by_number(&page)?.into_values().rev() {
                if action.at < since.0 {
                    left.clear();
                    break;
                }
                if is_wanted(&action) {
                    actions.push(action);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(ListAuditResponse {
            actions,
            more: !left.is_empty(),
            next,
        })
    }

    /// Reads a range of audit entries from this replica's store, oldest first.
    fn actions(&self, numbers: Range<u64>) -> Result<Vec<admin::Action>> {
        let store = self.node.consensus().store();
        let read = store.with_view(|view| read_actions(view, numbers));
        read.and_then(|read| read)
            .map_err(|error| ApiError::Internal(format!("the audit trail cannot be read: {error}")))
    }

    /// Reads the retained audit entries from the lowest to the highest of `numbers`, keyed by number.
    pub(crate) fn actions_by_number(
        &self,
        numbers: &[u64],
    ) -> Result<BTreeMap<u64, admin::Action>> {
        let (Some(first), Some(last)) = (numbers.iter().min(), numbers.iter().max()) else {
            return Ok(BTreeMap::new());
        };
        let actions = self.actions(*first..last.saturating_add(1))?;
        let named = actions.into_iter().map(|action| (action.number, action));
        Ok(named.collect())
    }
}

/// Reads a range of audit entries, and joins each with the row that holds its outcome.
fn read_actions(view: &dyn ReadView, numbers: Range<u64>) -> std::io::Result<Vec<admin::Action>> {
    let mut actions: Vec<admin::Action> = Vec::new();
    let mut failed = None;
    let (from, to) = (key::action(numbers.start), key::action(numbers.end));
    view.scan(&from, &to, &mut |key, value| {
        let read = match key::parse_action(key) {
            Some((number, false)) => pb::ActionRow::decode(value).map(|row| {
                actions.push(admin::Action {
                    number,
                    at: row.time().0,
                    time: rfc3339(row.time()),
                    who: row.who,
                    what: row.what,
                    outcome: String::new(),
                });
            }),
            Some((number, true)) => pb::ActionEndRow::decode(value).map(|row| {
                if let Some(action) = actions.last_mut().filter(|last| last.number == number) {
                    action.outcome = row.outcome;
                }
            }),
            None => Ok(()),
        };
        match read {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    match failed {
        Some(error) => Err(std::io::Error::new(std::io::ErrorKind::InvalidData, error)),
        None => Ok(actions),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_texts_are_made_to_fit() {
        assert_eq!(trail_text("a\nb"), "a?b");
        assert_eq!(
            trail_text(&"\u{e9}".repeat(1000)).len(),
            ACTION_TEXT_BYTES_MAX
        );
    }
}
