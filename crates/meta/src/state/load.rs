//! Loads stored rows into memory: they are decoded one by one, and then merged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_planted::planted;

use super::IdMap;
use super::segments::Group;
use super::{State, StateChange, key};
use crate::id::SegmentId;
use crate::model::{Analysis, Channel, Compaction, DataNode, EventKind, IndexBuild, Segment};
use crate::pb;
use crate::ranges::RangeSet;

/// A row that can't be read: written by a newer release, or damaged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("state row {key:02x?} of table {table} cannot be read: {problem}")]
pub struct LoadError {
    /// First key byte.
    pub table: u8,
    /// The whole key.
    pub key: Vec<u8>,
    /// What is wrong with it.
    pub problem: String,
}

/// Channel names, shared by every segment of the channel. Its content depends on the history of this process, so it is
/// ignored when states are compared.
#[derive(Clone, Debug, Default)]
pub(super) struct Interner(BTreeSet<Arc<str>>);

impl PartialEq for Interner {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Interner {
    fn get(&mut self, name: &str) -> Arc<str> {
        if let Some(shared) = self.0.get(name) {
            return shared.clone();
        }
        let shared: Arc<str> = Arc::from(name);
        self.0.insert(shared.clone());
        shared
    }
}

/// Decodes stored rows without a state, so that several threads can do it at a time.
#[derive(Debug, Default)]
pub struct RowReader(Interner);

impl RowReader {
    /// The decoded row; `None` for a cold table.
    ///
    /// # Errors
    /// The row was written by a newer release or is damaged.
    pub fn read(&mut self, key: &[u8], value: &[u8]) -> Result<Option<StateChange>, LoadError> {
        read_row(&mut self.0, key, value)
    }
}

/// Builds a state from all its rows. Segments, of which there are most, are added to its sets in one step.
#[derive(Debug, Default)]
pub struct Loader {
    state: State,
    segments: IdMap<Segment>,

    groups: BTreeMap<Group, Vec<SegmentId>>,
}

impl Loader {
    /// Takes rows that a [`RowReader`] read, in the order of their keys.
    pub fn load(&mut self, rows: Vec<StateChange>) {
        for row in rows {
            let StateChange::Segment(mut segment) = row else {
                self.state.merge_change(row);
                continue;
            };
            segment.channel = self.state.intern(&segment.channel);
            let group = self.groups.entry(Group::of(&segment)).or_default();
            group.push(segment.id);
            self.segments.insert(segment);
        }
    }

    /// The state, after all rows were loaded.
    pub fn finish(mut self) -> State {
        self.state.put_all_segments(self.segments, self.groups);
        self.state
    }
}

impl State {
    /// Puts one stored row into memory. Rows of cold tables are skipped.
    ///
    /// # Errors
    /// The row was written by a newer release or is damaged.
    pub fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        if let Some(change) = read_row(&mut self.interned, key, value)? {
            self.merge_change(change);
        }
        Ok(())
    }

    /// The shared copy of a channel's name.
    pub(crate) fn intern(&mut self, name: &str) -> Arc<str> {
        self.interned.get(name)
    }

    /// The shared copy of a channel's name where there is one, else a new one.
    pub(crate) fn shared_name(&self, name: &str) -> Arc<str> {
        let shared = self.interned.0.get(name).cloned();
        shared.unwrap_or_else(|| Arc::from(name))
    }
}

fn read_row(
    names: &mut Interner,
    key: &[u8],
    value: &[u8],
) -> Result<Option<StateChange>, LoadError> {
    let fail = |problem: String| LoadError {
        table: key.first().copied().unwrap_or_default(),
        key: key.to_vec(),
        problem,
    };
    let Some((&table, rest)) = key.split_first() else {
        return Err(fail("empty key".into()));
    };
    macro_rules! decode {
        ($row:ty) => {
            <$row>::decode(value).map_err(|error| fail(error.to_string()))?
        };
    }
    let id = || key::parse_id(rest).ok_or_else(|| fail("malformed key".into()));
    Ok(Some(match table {
        key::table::SINGLETON => StateChange::Singleton(decode!(pb::Singleton)),
        key::table::TIME => StateChange::Time(decode!(pb::TimeRow)),
        key::table::COLLECTION => StateChange::Collection(decode!(pb::CollectionRow)),
        key::table::SEGMENT => {
            let row = decode!(pb::SegmentRow);
            let segment = Segment::from_row(&row, |name| names.get(name));
            StateChange::Segment(
                segment.ok_or_else(|| fail("unknown segment state or level".into()))?,
            )
        }
        key::table::BINLOG => return Ok(None),
        key::table::ACTION => match key::parse_action(key) {
            Some((number, false)) => StateChange::Action(number, decode!(pb::ActionRow)),
            _ => return Ok(None),
        },
        key::table::REVOKED => StateChange::Revoked(decode!(pb::RevokedCertificates)),
        table if key::table::ETCD.contains(&table) => return Ok(None),
        key::table::TOKEN if planted("forgotten-tokens") => return Ok(None),
        key::table::CHANNEL => {
            let channel = Channel::from_row(decode!(pb::ChannelRow), |name| names.get(name));
            StateChange::Channel(channel.map_err(fail)?)
        }
        key::table::COVERAGE => {
            let row = decode!(pb::CoverageRow);
            let (channel, stream) =
                key::parse_coverage(rest).ok_or_else(|| fail("malformed key".into()))?;
            StateChange::Coverage {
                channel: channel.to_owned(),
                stream: Bytes::copy_from_slice(stream),
                stored: RangeSet::from_bounds(&row.bounds),
            }
        }
        key::table::NODE => {
            StateChange::Node(DataNode::from_row(decode!(pb::NodeRow)).map_err(fail)?)
        }
        key::table::ANNOTATION => StateChange::Annotation(decode!(pb::Annotation)),
        key::table::TOKEN => {
            StateChange::Token(Bytes::copy_from_slice(rest), decode!(pb::TokenRow))
        }
        key::table::COMPACTION => {
            let task = Compaction::from_row(decode!(pb::CompactionRow));
            StateChange::Compaction(Arc::new(task.map_err(fail)?))
        }
        key::table::ANALYSIS => {
            let analysis = Analysis::from_row(&decode!(pb::AnalysisRow));
            StateChange::Analysis(Arc::new(analysis.map_err(fail)?))
        }
        key::table::INDEX => StateChange::Index(Arc::new(decode!(pb::IndexRow))),
        key::table::BUILD => {
            let build = IndexBuild::from_row(decode!(pb::BuildRow));
            StateChange::Build(Arc::new(build.map_err(fail)?))
        }
        key::table::LINEAGE => {
            let row = decode!(pb::LineageRow);
            StateChange::Lineage {
                child: SegmentId(id()?),
                parents: row.parents.into_iter().map(SegmentId).collect(),
            }
        }
        key::table::CARRIED => StateChange::Carried(id()?, decode!(pb::CarriedRow)),
        key::table::GC_PAUSE => StateChange::GcPause(decode!(pb::GcPauseRow)),
        key::table::ACCESS_TOKEN => StateChange::AccessToken(decode!(pb::AccessTokenRow)),
        key::table::EVENT => {
            let number = key::parse_event(rest).ok_or_else(|| fail("malformed key".into()))?;
            let row = decode!(pb::EventRow);
            if EventKind::of(&row).is_none() {
                return Err(fail("unknown event; written by a newer release?".into()));
            }
            StateChange::Event(number, Arc::new(row))
        }
        key::table::REPLICAS => StateChange::Replicas(decode!(pb::ReplicasRow)),
        key::table::MEMBERS => StateChange::Members(decode!(pb::MembersRow)),
        key::table::BACKUP => StateChange::Backup(Box::new(decode!(pb::BackupRow))),
        key::table::HISTORY => StateChange::History(decode!(pb::History)),
        _ => return Err(fail("unknown table; written by a newer release?".into())),
    }))
}
