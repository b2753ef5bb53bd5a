//! Predicts all steps, for `--dry-run`, by assuming that each change succeeds.

use quorate_rpc::proto::quorate::admin::Replica;

use super::{Change, Desired, Observed, Seen, Step, View, next_step, views};

/// The changes that lead to the desired members, and the step that follows them.
pub(in crate::cmd::member) fn forecast(
    desired: &Desired,
    mut observed: Observed,
) -> (Vec<Change>, Step) {
    let mut changes = Vec::new();
    loop {
        match next_step(desired, &observed) {
            Step::Change(at, change) if !changes.contains(&change) => {
                assume(desired, &mut observed, &at, &change);
                changes.push(change);
            }
            Step::Change(..) => {
                return (
                    changes,
                    Step::Wait("the outcome of these changes".to_owned()),
                );
            }
            last => return (changes, last),
        }
    }
}

/// Updates the observation as if the replica at `at` had made the change, and every member had applied it.
pub(super) fn assume(desired: &Desired, observed: &mut Observed, at: &str, change: &Change) {
    let leaders = views(observed).filter(|(_, view)| view.is_leader);
    let mut leader = match leaders.max_by_key(|(address, view)| (view.term, *address == at)) {
        Some((_, leader)) => leader.clone(),
        _ => View {
            node: 1,
            ..View::default()
        },
    };
    let nodes = views(observed).map(|(_, view)| view.node);
    let unused = nodes
        .chain(leader.members.iter().map(|it| it.node_id))
        .max()
        .unwrap_or(0)
        + 1;
    let mut joining = Vec::new();
    match change {
        Change::Form => {
            let numbered = desired.replicas().into_iter().zip(1..);
            joining.extend(numbered.map(|(it, node_id)| Replica {
                node_id,
                voter: true,
                ..it
            }));
        }
        Change::AddLearner(new) => joining.push(Replica {
            node_id: unused,
            ..new.clone()
        }),
        Change::TransferLeader(successor) => leader.node = successor.node_id,
        Change::Remove(old) | Change::RemoveLost(old) => {
            leader.members.retain(|it| it.node_id != old.node_id)
        }
        Change::Promote(changed) | Change::Update(changed) => {
            for member in leader
                .members
                .iter_mut()
                .filter(|it| it.node_id == changed.node_id)
            {
                let voter = member.voter || matches!(change, Change::Promote(_));
                *member = Replica {
                    voter,
                    ..changed.clone()
                };
            }
        }
    }
    for new in joining {
        let view = View {
            node: new.node_id,
            is_ready: true,
            ..leader.clone()
        };
        observed.insert(new.client_address.clone(), Seen::Member(view));
        leader.members.push(new);
    }
    for seen in observed.values_mut() {
        if let Seen::Member(view) = seen {
            (view.is_leader, view.term) = (view.node == leader.node, leader.term);
            view.members.clone_from(&leader.members);
            if let Change::Update(updated) = change {
                view.moving.remove(&updated.node_id);
            }
        }
    }
}
