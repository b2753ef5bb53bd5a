//! The faults of hosts, networks, disks, clocks and processes.

mod disk;
mod etcd_member;
mod foreign;
mod guest;
mod nodes;
mod plan;
mod rig;

pub use disk::SETTINGS as DISK_SETTINGS;
pub use foreign::status_at;
pub use plan::{Aim, Fault, View, plan};
pub use rig::{Rig, Violation, WIPE_VARIABLES};

/// What a fault breaks. Faults of different areas can be combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    /// Replicas: their processes, disks and clocks.
    Replicas,
    /// The network between hosts.
    Network,
    /// Data nodes and the object store.
    Rows,
    /// The list of members.
    Members,
}

/// Generates the enum, the list of all kinds, and their names and areas. The comment above a kind is also its text in
/// `jepsen/random-faults.md`.
macro_rules! kinds {
    ($($(#[doc = $doc:literal])* $kind:ident $name:literal $area:ident,)*) => {
        /// Kinds of faults.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($(#[doc = $doc])* $kind,)* }

        impl Kind {
            /// All of them.
            pub const ALL: [Kind; [$($name),*].len()] = [$(Kind::$kind),*];

            /// Its name on the command line and in reports.
            pub fn name(self) -> &'static str {
                match self { $(Kind::$kind => $name,)* }
            }

            /// What it breaks.
            pub fn area(self) -> Area {
                match self { $(Kind::$kind => Area::$area,)* }
            }

            /// Its description.
            #[cfg(test)]
            fn text(self) -> &'static str {
                match self { $(Kind::$kind => concat!($($doc),*),)* }
            }
        }
    };
}

kinds! {
    /// SIGKILL of a replica, which restarts after 2 to 5 s.
    Kill "kill" Replicas,
    /// SIGKILL of all replicas at once.
    KillAll "kill-all" Replicas,
    /// SIGSTOP of a replica and its watchdog for 2 to 5 s, as `docker pause` does.
    Pause "pause" Replicas,
    /// A pause that also stops the monotonic clock, as on a suspended VM.
    Suspend "suspend" Replicas,
    /// Repeated 100 ms pauses, shorter than an election timeout.
    Stutter "stutter" Replicas,
    /// SIGTERM and immediate restart of a replica.
    Restart "restart" Replicas,
    /// A rolling restart.
    Rolling "rolling" Replicas,
    /// A leadership transfer.
    Transfer "transfer" Replicas,
    /// A replica joins, is promoted and is removed.
    Member "member" Replicas,
    /// A replica is down until the log is purged, and recovers from a snapshot.
    Lag "lag" Replicas,
    /// SIGKILL of a replica, which loses a random part of its unsynced writes.
    PowerLoss "power-loss" Replicas,
    /// Power loss on all replicas at once.
    Blackout "blackout" Replicas,
    /// Each sync on a replica takes 1 s.
    SlowSync "slow-sync" Replicas,
    /// Syncs block on two or all replicas.
    StalledDisks "stalled-disks" Replicas,
    /// Every sync on a replica fails and loses its data.
    FailedSync "failed-sync" Replicas,
    /// A replica's disk fills up.
    FullDisk "full-disk" Replicas,
    /// A wall clock jumps a year ahead and back. Rows have a 30-day TTL, and none may expire.
    Clock "clock" Replicas,
    /// A wall clock gains or loses half a second per second.
    Drift "drift" Replicas,
    /// A replica is reachable only by clients.
    Isolate "isolate" Network,
    /// A replica is cut off from all hosts.
    Blackhole "blackhole" Network,
    /// The leader is partitioned into a minority.
    Split "split" Network,
    /// A replica's outgoing packets are dropped.
    Mute "mute" Network,
    /// A replica's incoming packets are dropped.
    Deaf "deaf" Network,
    /// Each host reaches only its two neighbors.
    Ring "ring" Network,
    /// 5 % of a replica's packets are lost.
    Loss "loss" Network,
    /// A replica's packets take 15 to 45 ms.
    Delay "delay" Network,
    /// A fifth of a replica's packets are duplicated, and a fifth reordered.
    Jumble "jumble" Network,
    /// A replica's link carries 2 Mbit/s, and queues up to a second.
    Narrow "narrow" Network,
    /// All replicas are 30 to 200 ms apart (round trip), with 10 % jitter.
    Latency "latency" Network,
    /// Connections between the leader and one follower are reset repeatedly, then refused.
    LinkReset "link-reset" Network,
    /// A live data node's port refuses only the leader.
    NodeRefuses "node-refuses" Network,
    /// The leader is killed, and another cluster serves at its addresses at once.
    Takeover "takeover" Network,
    /// A replica returns with a new IP address under its DNS name, and a new client address.
    NewAddress "new-address" Network,
    /// The resolver stops responding, and the leader is killed.
    DnsOutage "dns-outage" Network,
    /// SIGKILL and restart of a data node.
    DataNode "data-node" Rows,
    /// SIGKILL of a data node during a flush.
    MidFlush "mid-flush" Rows,
    /// SIGKILL of a data node during a compaction.
    MidCompaction "mid-compaction" Rows,
    /// Every object store request takes 0.4 s.
    StoreSlow "store-slow" Rows,
    /// 30 % of object store requests fail, half of them after taking effect.
    StoreErrors "store-errors" Rows,
    /// The object store accepts no connections for 4 s.
    StoreGone "store-gone" Rows,
    /// MemberAdd of a voter, which then starts, and MemberRemove.
    EtcdVoter "etcd-voter" Members,
    /// MemberAdd of a learner, MemberPromote, MemberUpdate with a restart on another peer port, and MemberRemove.
    EtcdLearner "etcd-learner" Members,
    /// A replica restarts with an empty data directory, and must be replaced automatically under a new ID.
    Wipe "wipe" Members,
}

impl Kind {
    /// Whether both can surely be in force at once. Some kinds need a leader that answers, others take the leader away.
    pub fn suits(self, other: Kind) -> bool {
        let spoils = |one: Kind, other: Kind| {
            // There is one spare host.
            one.takes_leader() && other.needs_leader()
                || one.area() == Area::Members && other == Kind::Member
                // The other faults of replicas watch a process, or a disk, that a wipe replaces.
                || one == Kind::Wipe && other.area() == Area::Replicas && !matches!(other, Kind::Kill | Kind::KillAll)
        };
        let excludes = |one: Kind| one.has_requirements() && one != Kind::Latency;
        self == other
            || !(spoils(self, other) || spoils(other, self) || excludes(self) || excludes(other))
    }

    /// Whether the cluster must meet requirements while it is in force. Another fault could break them, so these kinds
    /// run alone. `Latency` is also combined with others, and then requires nothing.
    pub fn has_requirements(self) -> bool {
        matches!(
            self,
            Kind::Latency
                | Kind::LinkReset
                | Kind::NodeRefuses
                | Kind::Takeover
                | Kind::NewAddress
                | Kind::DnsOutage
        )
    }

    fn needs_leader(self) -> bool {
        matches!(
            self,
            Kind::Rolling
                | Kind::Transfer
                | Kind::Member
                | Kind::Lag
                | Kind::MidFlush
                | Kind::MidCompaction
        )
    }

    /// Whether it replaces the leader, while a majority keeps working.
    pub fn replaces_leader(self) -> bool {
        matches!(
            self,
            Kind::Kill
                | Kind::Pause
                | Kind::Suspend
                | Kind::PowerLoss
                | Kind::Isolate
                | Kind::Blackhole
                | Kind::Split
        )
    }

    /// Whether the cluster may be without its leader while it lasts.
    pub fn takes_leader(self) -> bool {
        matches!(
            self,
            Kind::Kill
                | Kind::KillAll
                | Kind::Pause
                | Kind::Suspend
                | Kind::PowerLoss
                | Kind::Blackout
                | Kind::SlowSync
                | Kind::StalledDisks
                | Kind::FailedSync
                | Kind::Isolate
                | Kind::Blackhole
                | Kind::Split
                | Kind::Mute
                | Kind::Deaf
                | Kind::Ring
                | Kind::Latency
                | Kind::Takeover
                | Kind::NewAddress
                | Kind::DnsOutage
                | Kind::Wipe
        )
    }
}

impl std::str::FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = Kind::ALL.into_iter().find(|kind| kind.name() == name);
        known.ok_or_else(|| {
            let names = Kind::ALL.map(Kind::name).join(", ");
            format!("no fault is called so; there are {names}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Area, Kind};

    /// With `UPDATE_DOCS=1`, this writes the table anew.
    #[test]
    fn the_documentation_has_every_fault() {
        const HEAD: &str = "| Fault | Area | Description |\n| --- | --- | --- |\n";
        let path = "random-faults.md";
        let read = || std::fs::read_to_string(path).expect("the page can be read");
        let written = read();
        let (before, rest) = written.split_once(HEAD).expect("the table of faults");
        let end = rest.find("\n\n").expect("an empty line behind the table") + 1;
        let rows = Kind::ALL.into_iter().map(|kind| {
            let area = match kind.area() {
                Area::Replicas => "replicas",
                Area::Network => "network",
                Area::Rows => "rows",
                Area::Members => "members",
            };
            let text = kind.text().trim().trim_end_matches('.');
            format!("| `{}` | {area} | {text} |\n", kind.name())
        });
        let text = [before, HEAD, &rows.collect::<String>(), &rest[end..]].concat();
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, &text).expect("the page can be written");
        }
        assert_eq!(read(), text, "run this test with UPDATE_DOCS=1");
    }
}
