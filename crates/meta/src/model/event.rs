//! Cluster events. A row stores only facts; its text is rendered when it is read, so the wording can change between
//! releases.

use super::compaction::kind_name;
use super::node_label;
use crate::id::DataNodeId;
use crate::pb::{CompactionKind, EventCode, EventRow, NodeRole};
use crate::plan::expiry::format_ttl;
use crate::text::format_duration;

/// What an event is about. The number of events is limited for each kind, so that many of one push out no others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    /// Another replica leads.
    Leader,
    /// A replica joined, moved, fell silent, answered again or was removed, or the cluster had no quorum.
    Replica,
    /// A data node came or went.
    DataNode,
    /// An alarm was raised or withdrawn.
    Alarm,
    /// A job of data nodes failed for good.
    Job,
    /// A collection, partition or index was dropped or restored.
    Drop,
    /// Many keys were deleted by etcd's API.
    Keys,
    /// The feature level or the release of a replica changed.
    Release,
    /// An operator did something.
    Action,
    /// A collection's TTL changed.
    Ttl,
    /// Expired rows were removed.
    Expiry,
}

impl EventKind {
    /// All kinds.
    pub const ALL: [Self; 11] = [
        Self::Leader,
        Self::Replica,
        Self::DataNode,
        Self::Alarm,
        Self::Job,
        Self::Drop,
        Self::Keys,
        Self::Release,
        Self::Action,
        Self::Ttl,
        Self::Expiry,
    ];

    /// The name that people and scripts use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Replica => "replica",
            Self::DataNode => "data-node",
            Self::Alarm => "alarm",
            Self::Job => "job",
            Self::Drop => "drop",
            Self::Keys => "keys",
            Self::Release => "release",
            Self::Action => "action",
            Self::Ttl => "ttl",
            Self::Expiry => "expiry",
        }
    }

    /// The kind of a stored event; `None` if only a newer release knows it.
    pub fn of(row: &EventRow) -> Option<Self> {
        Some(match row.code() {
            EventCode::Unspecified => return None,
            EventCode::LeaderBegan => Self::Leader,
            EventCode::ReplicaJoined
            | EventCode::ReplicaVotes
            | EventCode::ReplicaMoved
            | EventCode::ReplicaRemoved
            | EventCode::ReplicaSilent
            | EventCode::ReplicaReturned
            | EventCode::ReplicaReplaced
            | EventCode::Outage => Self::Replica,
            EventCode::NodeCame | EventCode::NodeLeft | EventCode::NodeLost => Self::DataNode,
            EventCode::AlarmRaised | EventCode::AlarmWithdrawn => Self::Alarm,
            EventCode::CompactionFailed | EventCode::IndexBuildFailed => Self::Job,
            EventCode::CollectionDropped
            | EventCode::CollectionRestored
            | EventCode::PartitionDropped
            | EventCode::PartitionRestored
            | EventCode::IndexDropped
            | EventCode::IndexRestored => Self::Drop,
            EventCode::KeysDeleted => Self::Keys,
            EventCode::LevelRaised | EventCode::ReleaseChanged => Self::Release,
            EventCode::Action => Self::Action,
            EventCode::TtlChanged => Self::Ttl,
            EventCode::RowsExpired => Self::Expiry,
        })
    }
}

impl EventRow {
    /// What happened exactly, for scripts: `collection-dropped`.
    pub fn event_name(&self) -> String {
        let name = self.code().as_str_name();
        let name = name.strip_prefix("EVENT_CODE_").unwrap_or(name);
        name.to_ascii_lowercase().replace('_', "-")
    }

    /// What happened, in a sentence. That of an operator's action is in the audit trail.
    pub fn sentence(&self) -> String {
        let Self {
            id,
            name,
            of,
            count,
            text,
            ..
        } = self;
        match self.code() {
            EventCode::Unspecified => "unknown event recorded by a newer release".to_owned(),
            EventCode::LeaderBegan => {
                format!("replica {id} became leader in term {count}{}", self.why())
            }
            EventCode::ReplicaJoined => format!("replica {id} at {name} joined"),
            EventCode::ReplicaVotes => format!("replica {id} at {name} was promoted to voter"),
            EventCode::ReplicaMoved => format!("replica {id} moved from {text} to {name}"),
            EventCode::ReplicaRemoved => format!("replica {id} at {name} was removed"),
            EventCode::ReplicaSilent => format!("replica {id} at {name} is not responding"),
            EventCode::ReplicaReturned => format!("replica {id} at {name} is responding again"),
            EventCode::ReplicaReplaced => {
                format!("replica {id} at {name} replaced replica {of}, which had lost its data")
            }
            EventCode::Outage if text.is_empty() => {
                format!("there was no leader for {}", format_duration(*count))
            }
            EventCode::Outage => format!(
                "there was no leader with a quorum for {}; {text} did not respond",
                format_duration(*count)
            ),
            EventCode::NodeCame if *of == 0 => format!("{} at {name} joined", self.node(*id)),
            EventCode::NodeCame if of == id => {
                format!("{} at {name} restarted", self.node(*id))
            }
            EventCode::NodeCame => {
                let (node, before) = (self.node(*id), self.node(*of));
                format!("{node} at {name} joined; it was {before} before its restart")
            }
            EventCode::NodeLeft => format!("{} at {name} left", self.node(*id)),
            EventCode::NodeLost => {
                format!("{} at {name} was lost: its lease expired", self.node(*id))
            }
            EventCode::AlarmRaised => format!("{}: {text}", self.alarm()),
            EventCode::AlarmWithdrawn => format!("{} cleared", self.alarm()),
            EventCode::CompactionFailed => {
                let kind = i32::try_from(*count).map(CompactionKind::try_from);
                let kind = kind.ok().and_then(Result::ok).unwrap_or_default();
                let kind = kind_name(kind);
                format!("compaction {id} ({kind}) of collection {of} failed: {text}")
            }
            EventCode::IndexBuildFailed => {
                format!("build {id} of index {name} for segment {of} failed: {text}")
            }
            EventCode::CollectionDropped => format!("collection {name} ({id}) was dropped"),
            EventCode::CollectionRestored => format!("collection {name} ({id}) was restored"),
            EventCode::PartitionDropped => {
                format!("partition {name} of collection {text} ({of}) was dropped")
            }
            EventCode::PartitionRestored => {
                format!("partition {name} of collection {text} ({of}) was restored")
            }
            EventCode::IndexDropped => {
                format!("index {name} of collection {text} ({of}) was dropped")
            }
            EventCode::IndexRestored => {
                format!("index {name} of collection {text} ({of}) was restored")
            }
            EventCode::KeysDeleted if name.is_empty() => {
                format!("{count} keys were deleted through the etcd API")
            }
            EventCode::KeysDeleted => {
                format!("{count} keys were deleted through the etcd API, starting at {name}")
            }
            EventCode::LevelRaised => format!("the feature level was raised from {of} to {count}"),
            EventCode::ReleaseChanged => {
                format!("replica {id} now runs {name}; it previously ran {text}")
            }
            EventCode::Action => format!("action {id} of the audit trail"),
            EventCode::TtlChanged => {
                let [old, new] = [of.unsigned_abs(), *count].map(format_ttl);
                format!(
                    "the TTL of collection {name} ({id}) changed from {old} to {new}; source: {text}"
                )
            }
            EventCode::RowsExpired => format!(
                "{count} expired rows of collection {name} ({id}) were removed within an hour; TTL: {of} s; source: {text}"
            ),
        }
    }

    /// The start and end of an outage, in milliseconds since the Unix epoch.
    pub fn outage_ms(&self) -> Option<(u64, u64)> {
        let from_ms = self.of.unsigned_abs();
        (self.code() == EventCode::Outage).then(|| (from_ms, from_ms.saturating_add(self.count)))
    }

    /// Why a leader has taken over.
    fn why(&self) -> String {
        let before = self.of;
        match self.text.as_str() {
            _ if before == 0 => String::new(),
            "" if before == self.id => " again".to_owned(),
            "" => format!(", because replica {before} stopped responding"),
            reason => format!(", because replica {before} transferred leadership: {reason}"),
        }
    }

    /// A node with the role that this event has.
    fn node(&self, id: i64) -> String {
        let role = i32::try_from(self.count)
            .ok()
            .and_then(|role| NodeRole::try_from(role).ok());
        node_label(role.unwrap_or_default(), DataNodeId(id))
    }

    /// An alarm, and where it is on.
    fn alarm(&self) -> String {
        match self.id {
            0 => self.name.clone(),
            replica => format!("{} at replica {replica}", self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(code: EventCode) -> EventRow {
        EventRow {
            code: code.into(),
            id: 7,
            name: "docs".into(),
            count: 3,
            ..Default::default()
        }
    }

    #[test]
    fn a_leader_is_told_with_the_reason() {
        let told = |of, text: &str| {
            let row = EventRow {
                of,
                text: text.into(),
                ..row(EventCode::LeaderBegan)
            };
            row.sentence()
        };
        assert_eq!(told(0, ""), "replica 7 became leader in term 3");
        assert_eq!(told(7, ""), "replica 7 became leader in term 3 again");
        assert!(told(1, "").ends_with("because replica 1 stopped responding"));
        assert!(
            told(1, "it was told to stop").ends_with("transferred leadership: it was told to stop")
        );
    }

    #[test]
    fn every_event_has_a_kind_and_a_name_for_scripts() {
        let codes = (1..200).filter_map(|code| EventCode::try_from(code).ok());
        let rows: Vec<EventRow> = codes.map(row).collect();
        for kind in EventKind::ALL {
            assert!(rows.iter().any(|row| EventKind::of(row) == Some(kind)));
        }
        assert!(rows.iter().all(|row| EventKind::of(row).is_some()));
        let dropped = row(EventCode::CollectionDropped);
        assert_eq!(dropped.event_name(), "collection-dropped");
        assert_eq!(dropped.sentence(), "collection docs (7) was dropped");
        assert_eq!(EventKind::of(&EventRow::default()), None);
    }
}
