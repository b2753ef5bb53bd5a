//! Records the names and etcd URLs that the members publish, and their replacements.

use super::events::{EVENT_TEXT_BYTES_MAX, event};
use super::{RejectReason, reject};
use crate::command::CommandOutcome;
use crate::feature;
use crate::pb::{self, EventCode, EventRow};
use crate::state::{Delta, State, StateChange};

const MEMBERS_MAX: usize = 100;
/// The longest name or URL.
const ATTRIBUTE_BYTES_MAX: usize = 4096;

/// Replaces the attributes of all members.
pub(super) fn publish(state: &State, cmd: &pb::PublishMembers, out: &mut Delta) -> CommandOutcome {
    if state.feature_level() < feature::MEMBER_ATTRIBUTES {
        return reject(
            RejectReason::IllegalState,
            "member attributes are not available until every replica supports them",
        );
    }
    let mut row = cmd.members.clone().unwrap_or_default();
    let is_large = |member: &pb::MemberAttributes| {
        [&member.name, &member.etcd_url, &member.peer_urls]
            .iter()
            .any(|text| text.len() > ATTRIBUTE_BYTES_MAX)
    };
    if row.members.len() > MEMBERS_MAX || row.members.iter().any(is_large) {
        let problem = format!(
            "at most {MEMBERS_MAX} members can be published, with names and URLs of up to {ATTRIBUTE_BYTES_MAX} bytes"
        );
        return reject(RejectReason::Invalid, problem);
    }
    row.members.sort_by_key(|member| member.node_id);
    row.members.dedup_by_key(|member| member.node_id);
    if row == state.members {
        return CommandOutcome::already();
    }
    out.changes.push(StateChange::Members(row));
    CommandOutcome::done()
}

/// The events of replacements that `row` completes.
///
/// A successor's attributes are published before the membership changes, which may fail. The predecessor's are dropped
/// only once it is not a member, so that is the moment of the event.
pub(super) fn replacements(state: &State, row: &pb::MembersRow) -> Vec<EventRow> {
    let has = |members: &[pb::MemberAttributes], node| members.iter().any(|it| it.node_id == node);
    let successors = row.members.iter().filter(|member| {
        has(state.member_attributes(), member.replaces) && !has(&row.members, member.replaces)
    });
    let as_id = |node| i64::try_from(node).unwrap_or(i64::MAX);
    let replaced = |member: &pb::MemberAttributes| {
        let urls = &member.peer_urls;
        EventRow {
            id: as_id(member.node_id),
            name: urls[..urls.floor_char_boundary(EVENT_TEXT_BYTES_MAX)].to_owned(),
            of: as_id(member.replaces),
            ..event(EventCode::ReplicaReplaced)
        }
    };
    successors.map(replaced).collect()
}
