//! Computes a stamped command's outcome and state delta. This step only reads the state, so a rejected command has no
//! effect, and the leader can run it as a dry run before proposing.
//!
//! There is one file per command family.

mod access;
mod analysis;
mod annotation;
mod backup;
mod channel;
mod collection;
mod compaction;
mod compaction_result;
mod epoch;
mod etcd;
mod events;
mod expiry;
mod expiry_events;
mod gc;
mod index;
mod job_attempts;
mod late_deletes;
mod members;
mod milvus_move;
mod milvus_sync;
mod node;
mod replicas;
mod restorable;
mod restore;
mod save;
mod segment;
mod store;
mod time;

#[cfg(test)]
mod tests;

use quorate_planted::planted;

use crate::command::{Command, CommandOutcome};
use crate::feature::{CHECKED_FACTS, SEEN_NAMES};
use crate::id::DataNodeId;
use crate::pb;
use crate::state::{Delta, State, StateChange};
use crate::time::Ts;
use crate::validation;

/// Where a command stands in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPos {
    /// Term of the entry.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
    /// Which command of the entry, from 0.
    pub ordinal: u32,
    /// The wall-clock time at which the entry was proposed, in Unix milliseconds; 0 if it is unknown.
    pub wall_ms: u64,
}

impl LogPos {
    /// A number that grows with every command of the log: an entry holds at most 256.
    pub fn revision(self) -> u64 {
        (self.index << 8) | u64::from(self.ordinal & 0xff)
    }
}

/// Why a command was refused. The numbers are stored in answers; they are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u32)]
pub enum RejectReason {
    /// Proposed by a leader of another term than the entry's.
    Fenced = 1,
    /// A segment's files or a collection's properties have changed since the proposer read them: it must read them again.
    FilesChanged = 2,
    /// Some of the rows are stored already.
    RowsStored = 3,
    /// The name is taken by something else.
    Exists = 4,
    /// The object is not in a state that allows this.
    IllegalState = 5,
    /// Over a limit.
    OverLimit = 6,
    /// No such collection.
    CollectionNotFound = 100,
    /// No such partition.
    PartitionNotFound = 200,
    /// No such channel, or it belongs to somebody else.
    ChannelNotFound = 500,
    /// No such segment.
    SegmentNotFound = 600,
    /// No such data node.
    NodeNotFound = 901,
    /// The command makes no sense.
    Invalid = 1100,
}

impl RejectReason {
    /// From the stored number.
    pub fn from_u32(number: u32) -> Option<Self> {
        use RejectReason::*;
        [
            Fenced,
            FilesChanged,
            RowsStored,
            Exists,
            IllegalState,
            OverLimit,
            CollectionNotFound,
            PartitionNotFound,
            ChannelNotFound,
            SegmentNotFound,
            NodeNotFound,
            Invalid,
        ]
        .into_iter()
        .find(|reason| *reason as u32 == number)
    }
}

/// The context of a decision, besides the state and the command.
#[derive(Clone, Copy, Debug)]
struct Ctx {
    pos: LogPos,
    /// The later of the state's time and the command's timestamp.
    now: Ts,
    /// This is a dry run of the leader, before it proposes the command.
    is_ahead: bool,
}

impl Ctx {
    /// Whether to make a check that a feature level introduced. A dry run makes every check: what it refuses never
    /// reaches a replica that would accept it.
    fn checks_since(self, state: &State, level: u32) -> bool {
        self.is_ahead || state.feature_level() >= level
    }
}

fn reject(reason: RejectReason, detail: impl Into<String>) -> CommandOutcome {
    CommandOutcome::Rejected(reason, detail.into())
}

/// `Done` if the delta changes something, else `Already`.
fn changed(out: &Delta) -> CommandOutcome {
    if out.is_empty() {
        CommandOutcome::already()
    } else {
        CommandOutcome::done()
    }
}

impl State {
    /// Decides a command as if it stood at `pos` in the log. Changes nothing.
    ///
    /// A refused command has an empty delta, but for the state's time, which moves with every
    /// command (`state.now = max(state.now, command.at)`).
    pub fn decide(&self, pos: LogPos, stamped: &pb::Stamped) -> (CommandOutcome, Delta) {
        self.judge(pos, stamped, false)
    }

    /// The outcome that a command would have at `pos`, before the leader proposes it. Impossible values are refused
    /// whatever the feature level, so that they never get into the log.
    pub fn dry_run(&self, pos: LogPos, stamped: &pb::Stamped) -> CommandOutcome {
        self.judge(pos, stamped, true).0
    }

    fn judge(&self, pos: LogPos, stamped: &pb::Stamped, is_ahead: bool) -> (CommandOutcome, Delta) {
        let now = self.now().max(Ts(stamped.at));
        let ctx = Ctx { pos, now, is_ahead };
        let mut delta = Delta::default();
        let mut is_late = stamped.fence != 0 && stamped.fence != pos.term;
        if planted("no-term-check") {
            is_late = false;
        }
        let outcome = match &stamped.command {
            None => reject(RejectReason::Invalid, "no command"),
            Some(_) if is_late => reject(
                RejectReason::Fenced,
                format!(
                    "proposed in term {}, but the entry is from term {}",
                    stamped.fence, pos.term
                ),
            ),
            Some(command) => {
                let refusal = self.refuse_impossible(ctx, command);
                let refusal = refusal.or_else(|| milvus_move::refuse_meanwhile(self, command));
                refusal.unwrap_or_else(|| {
                    let outcome = self.dispatch(ctx, command, &mut delta);
                    if !is_ahead && !matches!(outcome, CommandOutcome::Rejected(..)) {
                        events::tell(self, ctx, command, &mut delta);
                    }
                    outcome
                })
            }
        };
        if matches!(outcome, CommandOutcome::Rejected(..)) {
            delta = Delta::default();
        }
        self.move_time(now, &mut delta);
        (outcome, delta)
    }

    /// Refuses impossible values, which a leader of an earlier release may have proposed.
    fn refuse_impossible(&self, ctx: Ctx, command: &Command) -> Option<CommandOutcome> {
        if !ctx.checks_since(self, CHECKED_FACTS) {
            return None;
        }
        let mut told = validation::check_command(command, ctx.now);
        if ctx.checks_since(self, SEEN_NAMES) {
            told = told.and_then(|()| validation::check_names(command));
        }
        let problem = told.err()?;
        Some(reject(RejectReason::Invalid, problem.to_string()))
    }

    fn dispatch(&self, ctx: Ctx, command: &Command, out: &mut Delta) -> CommandOutcome {
        match command {
            Command::BeginEpoch(cmd) => epoch::begin(self, ctx, cmd, out),
            Command::AdvanceClock(cmd) => epoch::advance_clock(self, ctx, cmd, out),
            Command::ReserveIds(cmd) => epoch::reserve_ids(self, cmd, out),
            Command::MarkCheck(cmd) => epoch::mark_check(cmd, out),
            Command::RestoreCluster(cmd) => restore::restore_cluster(self, cmd, out),
            Command::RaiseFeatureLevel(cmd) => epoch::raise_feature_level(self, ctx, cmd, out),
            Command::SetStore(cmd) => store::set(self, cmd, out),
            Command::JumpTime(cmd) => time::jump(self, ctx, cmd, out),
            Command::CountTime(cmd) => time::count(self, cmd, out),
            Command::HoldTime(_) => time::hold(self, out),
            Command::TakeTimeBack(cmd) => time::take_back(self, ctx, cmd, out),
            Command::ExpireTokens(_) => annotation::expire_tokens(self, ctx, out),
            Command::CreateCollection(cmd) => collection::create(self, ctx, cmd, out),
            Command::AlterCollection(cmd) => collection::alter(self, ctx, cmd, out),
            Command::DropExpired(cmd) => expiry::drop_expired(self, ctx, cmd, out),
            Command::DropCollection(cmd) => collection::drop_collection(self, ctx, cmd, out),
            Command::CreatePartition(cmd) => collection::create_partition(self, ctx, cmd, out),
            Command::DropPartition(cmd) => collection::drop_partition(self, ctx, cmd, out),
            Command::RestoreCollection(cmd) => restorable::restore_collection(self, cmd, out),
            Command::RestorePartition(cmd) => restorable::restore_partition(self, cmd, out),
            Command::RestoreIndex(cmd) => restorable::restore_index(self, cmd, out),
            Command::EndRestorable(cmd) => restorable::end(self, cmd, out),
            Command::OpenSegment(cmd) => segment::open(self, ctx, cmd, out),
            Command::SealSegments(cmd) => segment::seal(self, ctx, cmd, out),
            Command::SaveBinlogs(cmd) => save::save_binlogs(self, ctx, cmd, out),
            Command::FinishFlush(cmd) => segment::finish_flush(self, cmd, out),
            Command::RewriteDropped(cmd) => segment::rewrite_dropped(self, cmd, out),
            Command::EndImport(cmd) => segment::end_import(self, cmd, out),
            Command::GiveImport(cmd) => segment::give_import(self, cmd, out),
            Command::WatchChannels(cmd) => channel::watch(self, ctx, cmd, out),
            Command::AssignChannels(cmd) => channel::assign(self, cmd, out),
            Command::StepChannel(cmd) => channel::step(self, cmd, out),
            Command::ReleaseChannel(cmd) => channel::release(self, cmd, out),
            Command::RemoveChannel(cmd) => channel::remove(self, cmd, out),
            Command::UpdateCheckpoints(cmd) => channel::update_checkpoints(self, ctx, cmd, out),
            Command::DropVirtualChannel(cmd) => channel::drop_virtual(self, ctx, cmd, out),
            Command::RegisterNode(cmd) => node::register(self, ctx, cmd, out),
            Command::ExpireNode(cmd) => node::expire(self, ctx, cmd, out),
            Command::DrainNode(cmd) => {
                node::drain(self, DataNodeId(cmd.node_id), Some(ctx.now), out)
            }
            Command::UndrainNode(cmd) => node::drain(self, DataNodeId(cmd.node_id), None, out),
            Command::ExcuseNode(cmd) => node::excuse(self, cmd, out),
            Command::StartCompaction(cmd) => compaction::start(self, ctx, cmd, out),
            Command::AssignCompaction(cmd) => compaction::assign(self, ctx, cmd, out),
            Command::FinishCompaction(cmd) => compaction_result::finish(self, ctx, cmd, out),
            Command::FailCompaction(cmd) => compaction::fail(self, ctx, cmd, out),
            Command::ForgetCompactions(cmd) => compaction::forget(self, cmd, out),
            Command::AssignAnalysis(cmd) => analysis::assign(self, ctx, cmd, out),
            Command::FinishAnalysis(cmd) => analysis::finish(self, ctx, cmd, out),
            Command::CreateIndex(cmd) => index::create(self, ctx, cmd, out),
            Command::DropIndex(cmd) => index::drop_index(self, ctx, cmd, out),
            Command::OpenIndexBuilds(cmd) => index::open_builds(self, ctx, cmd, out),
            Command::AssignIndexBuild(cmd) => index::assign_build(self, ctx, cmd, out),
            Command::FinishIndexBuild(cmd) => index::finish_build(self, ctx, cmd, out),
            Command::ForgetIndexes(cmd) => index::forget(self, cmd, out),
            Command::CondemnSegments(cmd) => gc::condemn(self, ctx, cmd, out),
            Command::ForgetSegments(cmd) => gc::forget_segments(self, cmd, out),
            Command::ForgetCollections(cmd) => gc::forget_collections(self, cmd, out),
            Command::PauseGc(cmd) => gc::pause(self, ctx, cmd, out),
            Command::ResumeGc(cmd) => gc::resume(self, cmd, out),
            Command::PutAnnotation(cmd) => annotation::put(self, ctx, cmd, out),
            Command::CompareAndSetAnnotation(cmd) => {
                annotation::compare_and_set(self, ctx, cmd, out)
            }
            Command::CreateAccessToken(cmd) => access::create_token(self, ctx, cmd, out),
            Command::RevokeAccessToken(cmd) => access::revoke_token(self, cmd, out),
            Command::RevokeCertificate(cmd) => access::revoke_certificate(self, ctx, cmd, out),
            Command::RecordAction(cmd) => access::record_action(self, ctx, cmd, out),
            Command::EndAction(cmd) => access::end_action(self, ctx, cmd, out),
            Command::Etcd(_) => etcd::admit(self),
            Command::StepMilvusMove(cmd) => milvus_move::step(self, ctx, cmd, out),
            Command::TakeCollection(cmd) => milvus_move::take_collection(self, ctx, cmd, out),
            Command::TakeIndexes(cmd) => milvus_move::take_indexes(self, cmd, out),
            Command::TakeSegments(cmd) => milvus_move::take_segments(self, ctx, cmd, out),
            Command::LinkSegments(cmd) => milvus_move::link(self, cmd, out),
            Command::SyncCollection(cmd) => milvus_sync::sync(self, ctx, cmd, out),
            Command::SetMilvusProperties(cmd) => milvus_sync::set_properties(self, ctx, cmd, out),
            Command::ForgetMilvus(cmd) => milvus_move::forget(self, cmd, out),
            Command::PublishMembers(cmd) => members::publish(self, cmd, out),
            Command::UpdateBackup(cmd) => backup::update(self, ctx, cmd, out),
            Command::NoteReplicas(cmd) => replicas::note(self, ctx, cmd, out),
        }
    }

    /// Adds the new time to a delta: to its singleton when it has one, else as a row of its own.
    fn move_time(&self, now: Ts, delta: &mut Delta) {
        if now == self.now() {
            return;
        }
        for change in &mut delta.changes {
            if let StateChange::Singleton(row) = change {
                row.now = now.0;
                return;
            }
        }
        let mut row = self.singleton;
        row.now = now.0;
        delta.changes.push(StateChange::Singleton(row));
    }
}

/// Limits that callers check before they propose.
pub mod limits {
    pub use super::access::{
        ACCESS_TOKENS_MAX, ACTION_TEXT_BYTES_MAX, ACTIONS_MAX, KEY_PREFIX_BYTES_MAX,
        KEY_PREFIXES_MAX, REVOKED_MAX, TOKEN_NAME_BYTES_MAX,
    };
    pub use super::annotation::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
    pub use super::collection::{CHANNELS_MAX, PARTITIONS_MAX};
    pub use super::compaction::COMPACTION_SEGMENTS_MAX;
    pub use super::events::{EVENT_AGE_MS_MAX, EVENT_TEXT_BYTES_MAX, EVENTS_MAX};
    pub use super::gc::PAUSES_MAX;
    pub use super::node::NODES_MAX;
}
