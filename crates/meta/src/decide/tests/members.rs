//! The members' published attributes.

use super::*;
use crate::feature::MEMBER_ATTRIBUTES;

fn publish(members: &[(u64, &str)]) -> Command {
    let members = members.iter().map(|(node_id, name)| pb::MemberAttributes {
        node_id: *node_id,
        name: (*name).to_owned(),
        etcd_url: format!("http://{name}:2379"),
        ..Default::default()
    });
    let members = members.collect();
    Command::PublishMembers(pb::PublishMembers {
        members: Some(pb::MembersRow { members }),
    })
}

#[test]
fn attributes_are_replaced_as_a_whole_and_survive_a_restart() {
    let mut store = Store::new();
    store.done(raise(MEMBER_ATTRIBUTES - 1));
    assert!(matches!(
        store.run(publish(&[(1, "a")])),
        CommandOutcome::Rejected(..)
    ));
    store.done(raise(MEMBER_ATTRIBUTES));
    store.done(publish(&[(2, "b"), (1, "a")]));
    assert_eq!(
        store.run(publish(&[(1, "a"), (2, "b")])),
        CommandOutcome::already()
    );
    assert!(matches!(
        store.run(publish(&[(1, &"a".repeat(5000))])),
        CommandOutcome::Rejected(..)
    ));
    store.done(publish(&[(3, "c"), (2, "b")]));
    let state = store.reloaded();
    let names = state.member_attributes().iter().map(|member| &member.name);
    assert_eq!(names.collect::<Vec<_>>(), ["b", "c"]);
}

#[test]
fn a_replacement_is_an_event_only_once_the_predecessor_has_left() {
    let mut store = Store::new();
    store.done(raise(MEMBER_ATTRIBUTES));
    let mut replacements = |members: &[(u64, u64)]| {
        let members = members
            .iter()
            .map(|(node_id, replaces)| pb::MemberAttributes {
                node_id: *node_id,
                replaces: *replaces,
                ..Default::default()
            });
        let members = Some(pb::MembersRow {
            members: members.collect(),
        });
        store.done(Command::PublishMembers(pb::PublishMembers { members }));
        let state = store.reloaded();
        let events = state.events_of(crate::model::EventKind::Replica);
        events.map(|(_, row)| (row.id, row.of)).collect::<Vec<_>>()
    };
    assert_eq!(replacements(&[(1, 0), (2, 0), (7, 2)]), []);
    assert_eq!(
        replacements(&[(1, 0), (2, 0)]),
        [],
        "the attempt has failed"
    );
    assert_eq!(replacements(&[(1, 0), (2, 0), (8, 2)]), []);
    assert_eq!(replacements(&[(1, 0), (8, 2)]), [(8, 2)]);
    assert_eq!(replacements(&[(8, 2)]), [(8, 2)]);
}
