//! Detects a shortage of data nodes (`docs/rules.md` §5.12).

use std::fmt;

use super::{Measure, PlanReason};
use crate::id::DataNodeId;
use crate::model::DataNode;
use crate::state::State;
use crate::time::Ts;

/// How many data nodes are needed, and for how long missing ones count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScarcityPolicy {
    /// How many must take work (`quorate.node.needed`).
    pub needed: Needed,
    /// How long a data node counts as missing after its lease has ended, if half of those known are needed
    /// (`quorate.node.missedFor`).
    pub missed_ms: u64,
}

impl Default for ScarcityPolicy {
    fn default() -> Self {
        Self {
            needed: Needed::Half,
            missed_ms: 6 * 3_600_000,
        }
    }
}

/// How many data nodes must take work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needed {
    /// Half of those known.
    Half,
    /// This many, or all known ones while fewer have joined.
    Count(usize),
}

impl Needed {
    fn of(self, known: usize) -> usize {
        match self {
            Self::Half => known.div_ceil(2),
            Self::Count(count) => count.min(known),
        }
    }
}

/// Too few data nodes take work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeShortage {
    /// Data nodes that take work.
    pub working: usize,
    /// Known data nodes, missing ones included.
    pub known: usize,
    /// Data nodes that are needed.
    pub needed: usize,
}

impl fmt::Display for NodeShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            working,
            known,
            needed,
        } = self;
        write!(
            f,
            "too few data nodes are available: {working} of {known}, but {needed} are needed"
        )
    }
}

impl PlanReason for NodeShortage {
    fn rules(&self) -> &'static [&'static str] {
        &["5.12"]
    }

    fn measures(&self) -> Vec<Measure> {
        vec![Measure::new("data_nodes", self.working, self.needed)]
    }
}

/// Whether enough data nodes take work, when `working` do. Known are those that are registered or missing, except
/// drained ones and those that have signed off. Milvus's index nodes do not count.
///
/// # Errors
/// There are too few.
pub fn check_node_count(
    state: &State,
    working: usize,
    policy: &ScarcityPolicy,
) -> Result<(), NodeShortage> {
    let stays = state
        .nodes()
        .filter(|node| node.drained_at().is_none() && !node.is_excused());
    let nodes = stays.chain(state.missing_nodes());
    let nodes: Vec<_> = nodes.filter(|node| node.takes_channels()).collect();
    let known = nodes.len();
    let needed = match policy.needed {
        // Milvus's sessions end in the same way after a scale-in and after a crash.
        Needed::Half if nodes.iter().any(|node| node.is_of_milvus()) => 1,
        needed => needed.of(known),
    };
    if working >= needed {
        return Ok(());
    }
    Err(NodeShortage {
        working,
        known,
        needed,
    })
}

/// Data nodes that have been missing for so long that they are given up, with their sessions. If the settings need a
/// fixed number of data nodes, missing ones count until others replace them. Otherwise a Milvus node is missing only
/// while no other node has its role.
pub fn expired_missing_nodes(
    state: &State,
    now: Ts,
    policy: &ScarcityPolicy,
) -> Vec<(DataNodeId, String)> {
    if policy.needed != Needed::Half {
        return Vec::new();
    }
    let is_over = |since: Ts| state.age_ms(since, now) >= policy.missed_ms;
    let is_scaled_in =
        |node: &DataNode| node.is_of_milvus() && state.nodes().any(|other| other.role == node.role);
    state
        .missing_nodes()
        .filter(|node| is_scaled_in(node) || node.missing_since().is_some_and(is_over))
        .map(|node| (node.id, node.session.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Presence;
    use crate::state::{Delta, StateChange};

    const HOUR: u64 = 3_600_000;

    fn node(id: i64) -> DataNode {
        DataNode::new(DataNodeId(id), &format!("n:{id}"), "s", Ts::ZERO)
    }

    /// Data nodes that are registered, and others that have been missing since some hour.
    fn state(registered: i64, missing: &[u64]) -> State {
        let missing = missing.iter().zip(100..).map(|(hour, id)| DataNode {
            presence: Presence::Missing {
                since: Ts::from_ms(hour * HOUR),
            },
            ..node(id)
        });
        let mut state = State::new();
        state.merge(&Delta {
            changes: (1..=registered)
                .map(node)
                .chain(missing)
                .map(StateChange::Node)
                .collect(),
            events: vec![],
        });
        state
    }

    fn policy(needed: Needed) -> ScarcityPolicy {
        ScarcityPolicy {
            needed,
            ..ScarcityPolicy::default()
        }
    }

    // Rule 5.12
    #[test]
    fn half_of_those_known_must_take_work() {
        let ask = |registered: i64, missing: &[u64], working: usize| {
            let enough =
                check_node_count(&state(registered, missing), working, &policy(Needed::Half));
            enough.map_err(|few| (few.known, few.needed))
        };
        assert_eq!(ask(0, &[], 0), Ok(()), "nobody has joined yet");
        assert_eq!(ask(1, &[], 1), Ok(()), "the first one");
        assert_eq!(ask(1, &[], 0), Err((1, 1)), "it cannot be called");
        assert_eq!(ask(1, &[1], 1), Ok(()));
        assert_eq!(ask(1, &[1, 1], 1), Err((3, 2)));
        assert_eq!(ask(2, &[1, 1], 2), Ok(()));
        assert_eq!(ask(0, &[1], 0), Err((1, 1)));
    }

    // Rule 5.13
    #[test]
    fn milvus_may_scale_in_to_one_node_unless_a_number_is_configured() {
        let of_milvus = |mut state: State| {
            let role = crate::pb::NodeRole::MilvusData;
            let nodes = state.nodes().chain(state.missing_nodes());
            let changes = nodes
                .map(|it| {
                    StateChange::Node(DataNode {
                        role,
                        ..DataNode::clone(it)
                    })
                })
                .collect();
            state.merge(&Delta {
                changes,
                events: vec![],
            });
            state
        };
        for (left, needed, expected) in [
            (1, Needed::Half, (true, 2)),
            (0, Needed::Half, (false, 0)),
            (1, Needed::Count(2), (false, 0)),
        ] {
            let (state, policy) = (of_milvus(state(left, &[1, 1])), policy(needed));
            let is_enough = check_node_count(&state, state.nodes().count(), &policy).is_ok();
            let removed = expired_missing_nodes(&state, Ts::from_ms(HOUR), &policy);
            assert_eq!((is_enough, removed.len()), expected, "{left} {needed:?}");
        }
    }

    #[test]
    fn a_number_holds_once_so_many_have_joined() {
        let ask = |count: usize, registered: i64, missing: &[u64]| {
            let state = state(registered, missing);
            let working = usize::try_from(registered).unwrap_or_default();
            check_node_count(&state, working, &policy(Needed::Count(count))).is_ok()
        };
        assert!(ask(2, 1, &[]), "the second one has yet to come");
        assert!(ask(2, 2, &[]));
        assert!(!ask(2, 1, &[1]));
        assert!(ask(2, 2, &[1]));
        assert!(ask(0, 0, &[1]), "none is needed");
    }

    #[test]
    fn one_that_is_drained_or_has_signed_off_is_not_missed() {
        let mut state = state(3, &[]);
        let registered = |drained_at: Option<Ts>, is_excused| Presence::Registered {
            drained_at,
            is_excused,
        };
        let drained = DataNode {
            presence: registered(Some(Ts(1)), false),
            ..node(1)
        };
        let leaving = DataNode {
            presence: registered(None, true),
            ..node(2)
        };
        state.merge(&Delta {
            changes: vec![StateChange::Node(drained), StateChange::Node(leaving)],
            events: vec![],
        });
        assert_eq!(check_node_count(&state, 1, &policy(Needed::Half)), Ok(()));
        assert_eq!(
            check_node_count(&state, 1, &policy(Needed::Count(3))),
            Ok(())
        );
    }

    #[test]
    fn those_that_went_hours_ago_are_given_up_unless_a_number_is_needed() {
        let state = state(1, &[1, 2]);
        let ask = |needed: Needed, hour: u64| {
            let given_up = expired_missing_nodes(&state, Ts::from_ms(hour * HOUR), &policy(needed));
            given_up.into_iter().map(|(id, _)| id.0).collect::<Vec<_>>()
        };
        assert_eq!(ask(Needed::Half, 6), [0_i64; 0]);
        assert_eq!(ask(Needed::Half, 7), [100]);
        assert_eq!(ask(Needed::Half, 8), [100, 101]);
        assert_eq!(ask(Needed::Count(2), 8), [0_i64; 0]);
    }
}
