//! Feature levels: gates for changes to the state machine's behavior.
//!
//! During a rolling upgrade, replicas of two releases apply the same log and must reach the same state. So a new
//! command, outcome or stored field takes effect only at a given level, and the leader raises the level once every
//! member supports it. The level never decreases.
//!
//! Every level up to [`RELEASED`] is frozen. The changes of the next release share the level after it (ADR 14).
//!
//! ```
//! # let state = quorate_meta::State::new();
//! if state.feature_level() >= quorate_meta::feature::COUNTED_DELETES {
//!     // decide in the new way
//! } else {
//!     // decide as the release before
//! }
//! ```

/// The highest level this release supports.
pub const SUPPORTED: u32 = 8;

/// The highest level of the last release. Nothing may be added to it.
pub const RELEASED: u32 = 8;

/// Level 1: a compaction's result is checked against the deleted rows its data node counted, not against the number of
/// deletes, of which one may hit many rows.
pub const COUNTED_DELETES: u32 = 1;

/// Level 1: a channel that is announced for a collection created here is watched, but rows are still spread over the
/// channels that the collection was created with.
pub const CHANNELS_APART: u32 = 1;

/// Level 2: `decide` checks again whether counts, ids and timestamps from clients and data nodes are possible.
pub const CHECKED_FACTS: u32 = 2;

/// Level 2: access tokens and the audit trail are part of the state, and so is whose certificate the port of a
/// data node shows.
pub const ACCESS: u32 = 2;

/// Level 3: a save without data can't create a segment either, unless its channel is one of its collection.
pub const OWN_CHANNELS: u32 = 3;

/// Level 3: a compaction's output begins no later than its inputs were opened, whatever data nodes reported.
pub const SOUND_STARTS: u32 = 3;

/// Level 3: a data node can be drained.
pub const DRAINED_NODES: u32 = 3;

/// Level 4: an index can be on a field of other types than FloatVector.
pub const EVERY_INDEX: u32 = 4;

/// Level 4: a data node whose lease has ended is remembered, unless it has signed off.
pub const MISSING_NODES: u32 = 4;

/// Level 4: the rows of a group can be distributed anew by a clustering key.
pub const CLUSTERING: u32 = 4;

/// Level 4: segments can be sorted, and their rows say whether they are.
pub const SORTED_SEGMENTS: u32 = 4;

/// Level 4: a collection can have settings of its own, and its rows can expire.
pub const COLLECTION_SETTINGS: u32 = 4;

/// Level 4: the log carries the changes of the store behind etcd's API.
pub const ETCD: u32 = 4;

/// Level 5: compares of etcd's transactions have limited work, and no transaction is refused for a large answer.
pub const BOUNDED_TXNS: u32 = 5;

/// Level 5: names that people choose have no invisible characters.
pub const SEEN_NAMES: u32 = 5;

/// Level 5: the role of an access token can be bound to keys behind etcd's API.
pub const BOUND_TOKENS: u32 = 5;

/// Level 5: the cluster knows its object store by the number in the store's marker.
pub const KNOWN_STORE: u32 = 5;

/// Level 5: ages are judged by agreed time, which is in the state.
pub const AGREED_TIME: u32 = 5;

/// Level 5: large values behind etcd's API have rows of their own, and a deletion of many keys leaves a tombstone.
pub const ETCD_TOMBSTONES: u32 = 5;

/// Level 5: a channel that is announced without a position has none.
pub const TOLD_POSITIONS: u32 = 5;

/// Level 5: merged statistics that a data node writes again take the place of those before, and saves that come too late
/// to change anything are taken.
pub const REPEATED_SAVES: u32 = 5;

/// Level 5: the nodes of a Milvus are among the data nodes, under the ids that they have there. Its collections have the
/// names and partitions that RootCoord tells, and are dropped with their last channel. Its metadata can move between its
/// own DataCoord and this cluster.
pub const MILVUS_NODES: u32 = 5;

/// Level 5: the state keeps events: what happened, for people who ask later.
pub const EVENTS: u32 = 5;

/// Level 5: a drop keeps all that it takes to restore what was dropped, until its tolerance is over.
pub const RESTORABLE_DROPS: u32 = 5;

/// Level 6: a build on one of Milvus's index nodes stores its engine version.
pub const ENGINE_VERSIONS: u32 = 6;

/// Level 6: Milvus's collections follow RootCoord's renames, and know their database and aliases.
pub const MILVUS_NAMES: u32 = 6;

/// Level 6: events say which nodes are index nodes, and a new node replaces only a missing one of its own role.
pub const NODE_ROLES: u32 = 6;

/// Level 6: the first leader of a restored cluster skips ids and revisions by the time, so the restore need not.
pub const RESTORE_BY_TIME: u32 = 6;

/// Level 6: outages are events.
pub const OUTAGES: u32 = 6;

/// Level 6: prefixes of the keys behind etcd's API can have quotas.
pub const ETCD_QUOTAS: u32 = 6;

/// Level 6: the hash of an empty store is not 0.
pub const ETCD_SEEDED_HASH: u32 = 6;

/// Level 7: the members' names and etcd URLs are in the state.
pub const MEMBER_ATTRIBUTES: u32 = 7;

/// Level 7: the leader can replace a member that has lost its data directory.
pub const REPLACEMENTS: u32 = 7;

/// Level 7: followers forward requests to the leader's peer port, and client ports reject forwarded requests.
pub const PEER_FORWARDING: u32 = 7;

/// Level 7: the state records the cluster's origin, its backup target and the last verification.
pub const KNOWN_BACKUP: u32 = 7;

/// Level 7: the etcd keyspace has users and roles.
pub const ETCD_AUTH: u32 = 7;

/// Level 7: etcd's alarm NOSPACE is in the state, and the quota of all keys can count history.
pub const ETCD_ALARMS: u32 = 7;

/// Level 7: events and audit records store their wall-clock time, and the state stores how far timestamps are ahead of it.
pub const STORED_TIMES: u32 = 7;

/// Level 7: an operator can hold a clock jump, and can undo a long one after later short ones.
pub const HELD_JUMPS: u32 = 7;

/// Level 7: replicas upgrade their data directories to format 7, which has entry files and blob files.
pub const VALUE_FILES: u32 = 7;

/// Level 8: Milvus's collections store their properties, each with its source.
pub const MILVUS_PROPERTIES: u32 = 8;

/// Level 8: TTL changes and the removal of expired rows are events.
pub const EXPIRY_EVENTS: u32 = 8;

/// Level 8: a partition that RootCoord drops is dropped with its segments.
pub const MILVUS_PARTITION_DROPS: u32 = 8;

/// Level 8: a segment of Milvus stores the uncompressed size of its rows.
pub const ROW_BYTES: u32 = 8;

/// Level 8: a save that is ignored still records the start positions of other segments.
pub const KEPT_STARTS: u32 = 8;

/// Level 8: readers get a compaction's inputs only if that gives them an index.
pub const INDEXED_INPUTS: u32 = 8;

/// Level 8: the state keeps the IDs of the last leader epochs.
pub const NAMED_HISTORY: u32 = 8;

/// Level 8: enabling authentication selects the permissions of etcd 3.5.28 and later.
pub const STRICT_PERMISSIONS: u32 = 8;

/// Level 8: the audit trail evicts the records of operators and of other roles separately.
pub const SPLIT_AUDIT: u32 = 8;

/// Level 8: certificates can be revoked.
pub const REVOKED_CERTIFICATES: u32 = 8;

/// A level that only a newer release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at feature level {0}, but this release supports {max} at most; upgrade this replica",
    max = SUPPORTED
)]
pub struct Unsupported(pub u32);

/// Whether this release can take part at a level.
///
/// # Errors
/// The level is of a newer release.
pub fn check(level: u32) -> Result<(), Unsupported> {
    if level > SUPPORTED {
        return Err(Unsupported(level));
    }
    Ok(())
}
