//! The faults that both products meet, and how soon Quorate must take writes again.

use std::time::Duration;

use crate::net::{CLIENTS, Cut, away, both};

/// All hosts.
const ALL: [u8; 3] = [1, 2, 3];

/// A fault of a member.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// SIGKILL; started again later.
    Kill,
    /// The same for all at once.
    KillAll,
    /// SIGTERM; started again at once.
    Terminate,
    /// SIGSTOP, also of its child processes; SIGCONT later.
    Pause,
    /// Each of its syncs takes 1 s longer.
    SlowSyncs,
    /// Packets are lost. The function gets the member's host and the leader's, and returns the links to cut.
    Cut(fn(u8, u8) -> Vec<Cut>),
}

/// Which member a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    /// The leader.
    Leader,
    /// A follower.
    Follower,
}

/// The part of a round in which gaps and changes of the term count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// From the fault on, until well after its end.
    Wholly,
    /// From the end of the fault on.
    FromItsEnd,
}

/// The target that Quorate must reach.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// Upper limit of the median gap.
    pub median: Option<Duration>,
    /// Upper limit of every gap.
    pub longest: Duration,
    /// Median and longest gap are no longer than etcd's in the same run.
    pub like_etcd: bool,
    /// The term must not change.
    pub same_term: bool,
}

/// One row of the comparison.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its description in tables.
    pub text: &'static str,
    /// The fault.
    pub fault: Fault,
    /// Which member it hits.
    pub whom: Whom,
    /// Which part of the round counts.
    pub counted: Counted,
    /// The target.
    pub mark: Mark,
}

impl Case {
    /// All of them, in the order of the table.
    pub const ALL: [Case; 14] = [
        leader("kill", "leader killed", Fault::Kill, AT_ONCE),
        leader("pause", "leader paused", Fault::Pause, PAUSED),
        leader("blackhole", "leader reached by nobody", ALONE, SOON),
        leader(
            "isolate",
            "leader reached by clients only",
            Fault::Cut(|own, _| both(&[own], &ALL)),
            CUT_OFF,
        ),
        leader(
            "mute",
            "leader heard by no member",
            Fault::Cut(|own, _| away(&[own], &ALL)),
            CUT_OFF,
        ),
        leader(
            "deaf",
            "leader hears no member",
            Fault::Cut(|own, _| away(&ALL, &[own])),
            CUT_OFF,
        ),
        follower(
            "link",
            "leader cut from one follower",
            Fault::Cut(|own, leader| both(&[own], &[leader])),
        ),
        follower("follower-kill", "follower killed", Fault::Kill),
        follower("follower-pause", "follower paused", Fault::Pause),
        follower("follower-blackhole", "follower reached by nobody", ALONE),
        Case {
            counted: Counted::FromItsEnd,
            ..follower("follower-return", "return of such a follower", ALONE)
        },
        leader("stop", "leader sent SIGTERM", Fault::Terminate, within(200)),
        Case {
            counted: Counted::FromItsEnd,
            ..leader(
                "kill-all",
                "all killed: after the last start",
                Fault::KillAll,
                within(3000),
            )
        },
        leader(
            "slow-disk",
            "leader's syncs take 1 s",
            Fault::SlowSyncs,
            within(3000),
        ),
    ];

    /// Whether it is made in as many rounds as were asked for. The others have fewer.
    pub fn is_frequent(&self) -> bool {
        self.mark.like_etcd || self.name == "pause"
    }
}

const ALONE: Fault = Fault::Cut(|own, _| [both(&[own], &ALL), both(&[own], &[CLIENTS])].concat());

const SOON: Mark = Mark {
    median: Some(Duration::from_millis(1000)),
    like_etcd: true,
    ..within(2000)
};

/// Closed and refused connections prove that the leader is gone, so the followers wait for no timeout.
const AT_ONCE: Mark = Mark {
    median: Some(Duration::from_millis(200)),
    like_etcd: true,
    ..within(1000)
};

/// Both products wait for a timeout of about the same length, so chance decides which is faster.
const PAUSED: Mark = Mark {
    like_etcd: false,
    ..SOON
};

const CUT_OFF: Mark = Mark {
    median: Some(Duration::from_millis(1500)),
    ..within(3000)
};

const fn within(longest_ms: u64) -> Mark {
    Mark {
        median: None,
        longest: Duration::from_millis(longest_ms),
        like_etcd: false,
        same_term: false,
    }
}

const fn leader(name: &'static str, text: &'static str, fault: Fault, mark: Mark) -> Case {
    Case {
        name,
        text,
        fault,
        whom: Whom::Leader,
        counted: Counted::Wholly,
        mark,
    }
}

const fn follower(name: &'static str, text: &'static str, fault: Fault) -> Case {
    Case {
        whom: Whom::Follower,
        mark: Mark {
            same_term: true,
            ..within(300)
        },
        ..leader(name, text, fault, SOON)
    }
}

impl std::str::FromStr for Case {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = Case::ALL.into_iter().find(|case| case.name == name);
        known.ok_or_else(|| {
            let names = Case::ALL.map(|case| case.name).join(", ");
            format!("no fault is called so; there are {names}")
        })
    }
}
