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
