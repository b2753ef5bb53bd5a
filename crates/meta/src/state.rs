//! The in-memory state: everything that apply and the planners read.
//!
//! The rows on disk are authoritative; memory is rebuilt from them at startup and after a snapshot is installed. The
//! cold tables stay on disk: binlog metadata, the audit trail and the etcd keyspace. `decide` never reads the disk.

pub mod change;
mod channels;
pub mod files;
mod id_map;
pub mod key;
mod lifecycle;
mod load;
mod read;
mod read_events;
mod read_lifecycle;
pub(crate) mod remains;
mod segments;
pub mod tally;
pub mod totals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

pub use change::{Delta, RowWrite, StateChange, StateEvent};
pub(crate) use id_map::{IdMap, IdSet};
pub(crate) use lifecycle::{CompactionTable, Indexes, Lineage};
use load::Interner;
pub use load::{LoadError, Loader, RowReader};
use totals::SegmentSums;

use crate::id::{CollectionId, DataNodeId, PartitionId, SegmentId};
use crate::model::{Channel, DataNode, EventKind, Segment};
use crate::pb;
use crate::ranges::RangeSet;

/// The first id that can be handed out.
pub const FIRST_ID: i64 = 1000;

/// Most bytes of all annotations together, keys and values.
pub const ANNOTATION_BYTES_MAX: usize = 256 << 20;

/// The state machine's memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub(crate) singleton: pb::Singleton,
    pub(crate) time: pb::TimeRow,
    pub(crate) collections: BTreeMap<CollectionId, Arc<pb::CollectionRow>>,
    /// Live collections by name.
    pub(crate) names: BTreeMap<String, CollectionId>,
    pub(crate) segments: IdMap<Segment>,
    /// Segments of each collection, dropped ones included.
    pub(crate) by_collection: BTreeMap<CollectionId, IdSet>,
    /// How many segments each collection has in each stored state, and how large they are.
    pub(crate) segment_sums: SegmentSums,
    /// Segments of each channel that are not stored as dropped.
    pub(crate) by_channel: BTreeMap<Arc<str>, IdSet>,
    /// Growing, Sealed and Flushing segments of each channel: what the loops work on.
    pub(crate) unflushed: BTreeMap<Arc<str>, IdSet>,
    /// Segments stored as Importing.
    pub(crate) importing: BTreeSet<SegmentId>,
    /// Segments stored as Flushed: what is compacted together. Not those of level zero.
    pub(crate) flushed: BTreeMap<(CollectionId, PartitionId, Arc<str>), IdSet>,
    /// Level-zero segments of each channel that are not stored as dropped.
    pub(crate) level0: BTreeMap<Arc<str>, IdSet>,
    /// Segments stored as Dropped that are not condemned.
    pub(crate) dropped: BTreeSet<SegmentId>,
    pub(crate) condemned: BTreeSet<SegmentId>,
    /// Segments stored as Flushed that lack a build of a live index.
    pub(crate) unindexed: BTreeSet<SegmentId>,
    pub(crate) compactions: CompactionTable,
    pub(crate) indexes: Indexes,
    pub(crate) lineage: Lineage,
    /// Pauses of garbage collection by (collection, ticket); collection 0 = all.
    pub(crate) gc_pauses: BTreeMap<(i64, String), pb::GcPauseRow>,
    pub(crate) channels: BTreeMap<Arc<str>, Arc<Channel>>,
    /// Channels of dropped collections that no data node has, until they are restored or can't be any more.
    pub(crate) parked_channels: BTreeMap<Arc<str>, Arc<Channel>>,
    pub(crate) channel_names: BTreeMap<CollectionId, BTreeSet<Arc<str>>>,
    pub(crate) coverage: BTreeMap<Arc<str>, BTreeMap<Bytes, RangeSet>>,
    pub(crate) nodes: BTreeMap<DataNodeId, Arc<DataNode>>,
    /// Data nodes whose lease has ended and that no other one has replaced.
    pub(crate) missing_nodes: BTreeMap<DataNodeId, Arc<DataNode>>,
    /// Data nodes by (address, session).
    pub(crate) sessions: BTreeMap<(String, String), DataNodeId>,
    pub(crate) annotations: BTreeMap<String, Arc<pb::Annotation>>,
    pub(crate) annotation_bytes: usize,
    pub(crate) tokens: BTreeMap<Bytes, pb::TokenRow>,
    /// Tokens by expiry.
    pub(crate) token_expiry: BTreeSet<(u64, Bytes)>,
    /// Access tokens by id.
    pub(crate) access_tokens: BTreeMap<i64, Arc<pb::AccessTokenRow>>,
    /// Events by kind and number.
    pub(crate) events: BTreeMap<(EventKind, u64), Arc<pb::EventRow>>,
    /// What events have told of the replicas.
    pub(crate) replicas: pb::ReplicasRow,
    /// What the members have published about themselves.
    pub(crate) members: pb::MembersRow,
    /// The cluster's origin and backup.
    pub(crate) backup: pb::BackupRow,
    pub(crate) history: Arc<pb::History>,
    /// The numbers of the audit records: those of operators, and those of other roles.
    pub(crate) actions: [BTreeSet<u64>; 2],
    pub(crate) revoked: pb::RevokedCertificates,
    interned: Interner,
}

impl State {
    /// The empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Merges a decided delta. This is generic: it knows no rule of the domain.
    pub fn merge(&mut self, delta: &Delta) {
        for change in delta.changes.iter().filter(|change| !change.is_cold()) {
            self.merge_change(change.clone());
        }
    }

    /// Merges the changes of a decided delta like [`merge`](Self::merge), without copying them.
    pub fn merge_owned(&mut self, changes: Vec<StateChange>) {
        for change in changes {
            self.merge_change(change);
        }
    }

    fn merge_change(&mut self, change: StateChange) {
        match change {
            StateChange::Singleton(row) => self.singleton = row,
            StateChange::Time(row) => self.time = row,
            StateChange::Collection(row) => self.put_collection(row),
            StateChange::Segment(segment) => self.put_segment(segment),
            StateChange::Files { .. }
            | StateChange::ForgetDeltaLog(..)
            | StateChange::ActionEnd(..) => {}
            StateChange::Action(number, row) => {
                self.actions[usize::from(row.by_program)].insert(number);
            }
            StateChange::ForgetAction(number) => {
                for numbers in &mut self.actions {
                    numbers.remove(&number);
                }
            }
            StateChange::Revoked(row) => self.revoked = row,
            StateChange::AccessToken(row) => {
                self.access_tokens.insert(row.id, Arc::new(row));
            }
            StateChange::ForgetAccessToken(id) => {
                self.access_tokens.remove(&id);
            }
            StateChange::Event(number, row) => {
                if let Some(kind) = EventKind::of(&row) {
                    self.events.insert((kind, number), row);
                }
            }
            StateChange::ForgetEvent(kind, number) => {
                self.events.remove(&(kind, number));
            }
            StateChange::Replicas(row) => self.replicas = row,
            StateChange::Members(row) => self.members = row,
            StateChange::Backup(row) => self.backup = *row,
            StateChange::History(row) => self.history = Arc::new(row),
            StateChange::ForgetCollection(id) => self.forget_collection(id),
            StateChange::ForgetSegment(id) => self.forget_segment(id),
            StateChange::Compaction(row) => self.compactions.put(row),
            StateChange::ForgetCompaction(id) => self.compactions.forget(id),
            StateChange::Analysis(row) => {
                self.compactions.analyses.insert(row.plan_id, row);
            }
            StateChange::ForgetAnalysis(id) => {
                self.compactions.analyses.remove(&id);
            }
            StateChange::Index(row) => self.put_index(row),
            StateChange::ForgetIndex(id) => self.indexes.forget(id),
            StateChange::Build(row) => self.put_build(row),
            StateChange::ForgetBuild(id) => self.forget_build(id),
            StateChange::Lineage { child, parents } => self.lineage.put(child, parents),
            StateChange::ForgetLineage(child) => self.lineage.forget(child),
            StateChange::Carried(log_id, row) => self.lineage.carry(log_id, row),
            StateChange::ForgetCarried(log_id) => self.lineage.forget_carried(log_id),
            StateChange::GcPause(row) => {
                let key = (row.collection_id, row.ticket.clone());
                self.gc_pauses.insert(key, row);
            }
            StateChange::ForgetGcPause { collection, ticket } => {
                self.gc_pauses.remove(&(collection, ticket));
            }
            StateChange::Channel(channel) => self.put_channel(channel),
            StateChange::ForgetChannel(name) => self.forget_channel(&name),
            StateChange::Coverage {
                channel,
                stream,
                stored,
            } => {
                let channel = self.intern(&channel);
                self.coverage
                    .entry(channel)
                    .or_default()
                    .insert(stream, stored);
            }
            StateChange::ForgetCoverage { channel, stream } => {
                if let Some(streams) = self.coverage.get_mut(channel.as_str()) {
                    streams.remove(&stream);
                    if streams.is_empty() {
                        self.coverage.remove(channel.as_str());
                    }
                }
            }
            StateChange::Node(node) => self.put_node(node),
            StateChange::ForgetNode(id) => self.forget_node(id),
            StateChange::Annotation(row) => {
                self.forget_annotation(&row.key);
                self.annotation_bytes += row.key.len() + row.value.len();
                self.annotations.insert(row.key.clone(), Arc::new(row));
            }
            StateChange::ForgetAnnotation(name) => self.forget_annotation(&name),
            StateChange::Token(token, row) => {
                self.token_expiry.insert((row.expires_at, token.clone()));
                self.tokens.insert(token, row);
            }
            StateChange::ForgetToken(token) => {
                if let Some(row) = self.tokens.remove(&token) {
                    self.token_expiry.remove(&(row.expires_at, token));
                }
            }
        }
    }

    fn put_node(&mut self, node: DataNode) {
        if node.missing_since().is_some() {
            self.forget_node(node.id);
            self.missing_nodes.insert(node.id, Arc::new(node));
            return;
        }
        let session = (node.address.clone(), node.session.clone());
        self.sessions.insert(session, node.id);
        self.nodes.insert(node.id, Arc::new(node));
    }

    fn forget_node(&mut self, id: DataNodeId) {
        self.missing_nodes.remove(&id);
        if let Some(node) = self.nodes.remove(&id) {
            self.sessions
                .remove(&(node.address.clone(), node.session.clone()));
        }
    }

    fn forget_annotation(&mut self, name: &str) {
        if let Some(old) = self.annotations.remove(name) {
            self.annotation_bytes -= old.key.len() + old.value.len();
        }
    }

    fn put_collection(&mut self, row: pb::CollectionRow) {
        let id = CollectionId(row.id);
        if let Some(before) = self.collections.get(&id)
            && self.names.get(&before.name) == Some(&id)
        {
            self.names.remove(&before.name);
        }
        if row.dropped_at == 0 {
            self.names.insert(row.name.clone(), id);
        }
        self.collections.insert(id, Arc::new(row));
    }

    fn forget_collection(&mut self, id: CollectionId) {
        if let Some(row) = self.collections.remove(&id)
            && self.names.get(&row.name) == Some(&id)
        {
            self.names.remove(&row.name);
        }
    }
}
