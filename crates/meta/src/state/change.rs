//! State deltas: typed rows for memory, and their encoded form for disk.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::{files, key};
use crate::id::{CollectionId, DataNodeId, SegmentId};
use crate::model::{Analysis, Channel, Compaction, DataNode, EventKind, IndexBuild, Segment};
use crate::pb;
use crate::ranges::RangeSet;

/// One changed row.
#[derive(Clone, Debug, PartialEq)]
pub enum StateChange {
    /// The singleton.
    Singleton(pb::Singleton),
    /// The row that maps timestamps to agreed time.
    Time(pb::TimeRow),
    /// A collection, new or changed.
    Collection(pb::CollectionRow),
    /// A segment's hot row.
    Segment(Segment),
    /// Log files that a segment gets in one command (cold).
    Files {
        /// The segment.
        segment: SegmentId,
        /// The revision of its list from then on.
        files_rev: u64,
        /// The files.
        files: Vec<pb::BinlogRef>,
    },
    /// A channel.
    Channel(Channel),
    /// A channel is forgotten, with the stored ordinals of all its streams.
    ForgetChannel(String),
    /// The rows of a stream that are stored on a channel.
    Coverage {
        /// Channel name.
        channel: String,
        /// Stream id.
        stream: Bytes,
        /// Stored ordinals.
        stored: RangeSet,
    },
    /// Forgets a stream of a channel.
    ForgetCoverage {
        /// Channel name.
        channel: String,
        /// Stream id.
        stream: Bytes,
    },
    /// A data node.
    Node(DataNode),
    /// A data node is forgotten.
    ForgetNode(DataNodeId),
    /// An annotation.
    Annotation(pb::Annotation),
    /// An annotation is forgotten.
    ForgetAnnotation(String),
    /// A request token and its answer.
    Token(Bytes, pb::TokenRow),
    /// A request token is forgotten.
    ForgetToken(Bytes),
    /// A collection is forgotten.
    ForgetCollection(CollectionId),
    /// A segment is forgotten, with its log files.
    ForgetSegment(SegmentId),
    /// A delete log leaves a segment's list (cold).
    ForgetDeltaLog(SegmentId, pb::BinlogRef),
    /// A compaction task.
    Compaction(Arc<Compaction>),
    /// A compaction task is forgotten.
    ForgetCompaction(i64),
    /// The search for the centroids of a clustering.
    Analysis(Arc<Analysis>),
    /// The search for the centroids of a clustering is forgotten.
    ForgetAnalysis(i64),
    /// An index.
    Index(Arc<pb::IndexRow>),
    /// An index is forgotten.
    ForgetIndex(i64),
    /// The index of one segment.
    Build(Arc<IndexBuild>),
    /// The index of one segment is forgotten.
    ForgetBuild(i64),
    /// The inputs from which a segment was made.
    Lineage {
        /// The output.
        child: SegmentId,
        /// The inputs.
        parents: Vec<SegmentId>,
    },
    /// The inputs of a segment are forgotten.
    ForgetLineage(SegmentId),
    /// A delete log belongs to other segments than the one in its path.
    Carried(i64, pb::CarriedRow),
    /// A carried delete log is forgotten, because no segment holds it.
    ForgetCarried(i64),
    /// A pause of garbage collection.
    GcPause(pb::GcPauseRow),
    /// A pause of garbage collection is over.
    ForgetGcPause {
        /// Its collection; 0 = all.
        collection: i64,
        /// Its ticket.
        ticket: String,
    },
    /// An access token.
    AccessToken(pb::AccessTokenRow),
    /// An access token is forgotten.
    ForgetAccessToken(i64),
    /// An entry of the audit trail, by its number (cold).
    Action(u64, pb::ActionRow),
    /// How the action of an entry ended (cold).
    ActionEnd(u64, pb::ActionEndRow),
    /// An entry of the audit trail is forgotten (cold).
    ForgetAction(u64),
    /// An event, by its number.
    Event(u64, Arc<pb::EventRow>),
    /// An event is forgotten.
    ForgetEvent(EventKind, u64),
    /// What events have told of the replicas.
    Replicas(pb::ReplicasRow),
    /// What the members have published about themselves.
    Members(pb::MembersRow),
    /// The cluster's origin and backup.
    Backup(Box<pb::BackupRow>),
    /// The last leader epochs.
    History(pb::History),
    /// The revoked certificates.
    Revoked(pb::RevokedCertificates),
}

/// A row write as bytes. Keys have the table byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowWrite {
    /// Sets a row.
    Put {
        /// Its key.
        key: Vec<u8>,
        /// Its new value.
        value: Vec<u8>,
    },
    /// Removes a row.
    Delete {
        /// Its key.
        key: Vec<u8>,
    },
    /// Removes every row from `from` up to but not including `to`.
    DeleteRange {
        /// First key.
        from: Vec<u8>,
        /// The key after the last one.
        to: Vec<u8>,
    },
}

impl StateChange {
    /// The rows to write for this change, in order.
    pub fn to_rows(&self) -> Vec<RowWrite> {
        match self {
            StateChange::ForgetSegment(id) => forget_segment(*id),
            StateChange::ForgetAction(number) => {
                vec![
                    delete(key::action(*number)),
                    delete(key::action_end(*number)),
                ]
            }
            StateChange::Files {
                segment,
                files_rev,
                files,
            } => files::rows_of(*segment, *files_rev, files),
            other => other.to_row().into_iter().collect(),
        }
    }

    /// Whether memory holds nothing of this row.
    pub(crate) fn is_cold(&self) -> bool {
        matches!(
            self,
            StateChange::Files { .. }
                | StateChange::ForgetDeltaLog(..)
                | StateChange::ActionEnd(..)
        )
    }

    /// The row of a change that has one.
    fn to_row(&self) -> Option<RowWrite> {
        Some(match self {
            StateChange::ForgetSegment(_)
            | StateChange::Files { .. }
            | StateChange::ForgetAction(_) => {
                return None;
            }
            StateChange::Singleton(row) => put(key::singleton(), row),
            StateChange::Time(row) => put(key::time(), row),
            StateChange::Collection(row) => put(key::collection(row.id), row),
            StateChange::Segment(segment) => put(key::segment(segment.id), &segment.to_row()),
            StateChange::Channel(channel) => put(key::channel(&channel.name), &channel.to_row()),
            StateChange::ForgetChannel(name) => delete(key::channel(name)),
            StateChange::Coverage {
                channel,
                stream,
                stored,
            } => put(
                key::coverage(channel, stream),
                &pb::CoverageRow {
                    bounds: stored.to_bounds(),
                },
            ),
            StateChange::ForgetCoverage { channel, stream } => {
                delete(key::coverage(channel, stream))
            }
            StateChange::Node(node) => put(key::node(node.id), &node.to_row()),
            StateChange::ForgetNode(id) => delete(key::node(*id)),
            StateChange::Annotation(row) => put(key::annotation(&row.key), row),
            StateChange::ForgetAnnotation(name) => delete(key::annotation(name)),
            StateChange::Token(token, row) => put(key::token(token), row),
            StateChange::ForgetToken(token) => delete(key::token(token)),
            StateChange::ForgetCollection(id) => delete(key::collection(id.0)),
            StateChange::ForgetDeltaLog(id, file) => delete(key::delta_log(*id, file)),
            StateChange::Compaction(task) => put(key::compaction(task.id()), &task.to_row()),
            StateChange::ForgetCompaction(id) => delete(key::compaction(*id)),
            StateChange::Analysis(analysis) => {
                put(key::analysis(analysis.plan_id), &analysis.to_row())
            }
            StateChange::ForgetAnalysis(id) => delete(key::analysis(*id)),
            StateChange::Index(row) => put(key::index(index_id(row)), row.as_ref()),
            StateChange::ForgetIndex(id) => delete(key::index(*id)),
            StateChange::Build(build) => put(key::build(build.id), &build.to_row()),
            StateChange::ForgetBuild(id) => delete(key::build(*id)),
            StateChange::Lineage { child, parents } => put(
                key::lineage(*child),
                &pb::LineageRow {
                    parents: parents.iter().map(|parent| parent.0).collect(),
                },
            ),
            StateChange::ForgetLineage(child) => delete(key::lineage(*child)),
            StateChange::Carried(log_id, row) => put(key::carried(*log_id), row),
            StateChange::ForgetCarried(log_id) => delete(key::carried(*log_id)),
            StateChange::GcPause(row) => put(key::gc_pause(row.collection_id, &row.ticket), row),
            StateChange::ForgetGcPause { collection, ticket } => {
                delete(key::gc_pause(*collection, ticket))
            }
            StateChange::AccessToken(row) => put(key::access_token(row.id), row),
            StateChange::ForgetAccessToken(id) => delete(key::access_token(*id)),
            StateChange::Action(number, row) => put(key::action(*number), row),
            StateChange::ActionEnd(number, row) => put(key::action_end(*number), row),
            StateChange::Event(number, row) => put(key::event(*number), row.as_ref()),
            StateChange::ForgetEvent(_, number) => delete(key::event(*number)),
            StateChange::Replicas(row) => put(key::replicas(), row),
            StateChange::Members(row) => put(key::members(), row),
            StateChange::Backup(row) => put(key::backup(), row.as_ref()),
            StateChange::History(row) => put(key::history(), row),
            StateChange::Revoked(row) => put(vec![key::table::REVOKED], row),
        })
    }
}

/// Forgets a segment's row and those of its log files.
fn forget_segment(id: SegmentId) -> Vec<RowWrite> {
    let files = key::files_prefix(id);
    vec![
        delete(key::segment(id)),
        RowWrite::DeleteRange {
            to: key::prefix_end(&files),
            from: files,
        },
    ]
}

pub(super) fn put(key: Vec<u8>, row: &impl Message) -> RowWrite {
    RowWrite::Put {
        key,
        value: row.encode_to_vec(),
    }
}

fn delete(key: Vec<u8>) -> RowWrite {
    RowWrite::Delete { key }
}

/// An index's id; 0 for a row without a definition, which no command writes.
pub(crate) fn index_id(row: &pb::IndexRow) -> i64 {
    row.index.as_ref().map_or(0, |index| index.index_id)
}

/// A hint for the leader's loops. A loop that misses it finds the work at its next sweep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateEvent {
    /// A segment was opened, sealed, saved to, flushed or dropped.
    Segment(SegmentId),
    /// A segment's final save was applied.
    SegmentFlushing(SegmentId),
    /// A channel changed its owner or state.
    Channel(Arc<str>),
    /// A data node came or went.
    Node(DataNodeId),
    /// A collection or a part of it was dropped.
    Dropped(CollectionId),
    /// A segment became Flushed: there may be something to compact or to index.
    Flushed(SegmentId),
    /// A collection's own settings changed: there may be something to compact.
    Altered(CollectionId),
    /// A compaction task changed, or the search for its centroids.
    Compaction(i64),
    /// An index build changed; 0 = an index was created or dropped.
    Build(i64),
    /// There may be something to collect, or collection was paused or resumed.
    Gc,
    /// An access token was added or removed, a certificate was revoked, or agreed time was corrected.
    AccessTokens,
    /// Hash the whole state as it is right after this command.
    CheckMarked {
        /// Hash slowly, so that nothing else is delayed.
        in_background: bool,
    },
}

/// What a command does to the state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delta {
    /// Changed rows, in order.
    pub changes: Vec<StateChange>,
    /// Hints for the leader's loops.
    pub events: Vec<StateEvent>,
}

impl Delta {
    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.events.is_empty()
    }

    /// Adds a segment's new row, with its event.
    pub fn put_segment(&mut self, segment: Segment) {
        self.events.push(StateEvent::Segment(segment.id));
        self.changes.push(StateChange::Segment(segment));
    }

    /// Adds log files that a segment gets. They are revision `files_rev` of its list.
    pub fn put_files(&mut self, segment: &Segment, files: &[pb::BinlogRef]) {
        self.changes.push(StateChange::Files {
            segment: segment.id,
            files_rev: segment.files_rev.into(),
            files: files.to_vec(),
        });
    }

    /// Adds a channel's new row, with its event.
    pub fn put_channel(&mut self, channel: Channel) {
        self.events.push(StateEvent::Channel(channel.name.clone()));
        self.changes.push(StateChange::Channel(channel));
    }

    /// Adds a compaction task's new row, with its event.
    pub fn put_compaction(&mut self, task: Compaction) {
        self.events.push(StateEvent::Compaction(task.id()));
        self.changes.push(StateChange::Compaction(Arc::new(task)));
    }

    /// Adds the new row of a search for centroids, with the event of its clustering.
    pub fn put_analysis(&mut self, analysis: Analysis) {
        self.events.push(StateEvent::Compaction(analysis.plan_id));
        self.changes.push(StateChange::Analysis(Arc::new(analysis)));
    }

    /// Adds an index build's new row, with its event.
    pub fn put_build(&mut self, build: IndexBuild) {
        self.events.push(StateEvent::Build(build.id));
        self.changes.push(StateChange::Build(Arc::new(build)));
    }
}
