//! Applies a compaction result: atomically replaces inputs with outputs, or adds deletes to their target segments. A
//! data node may report wrong, late or duplicate results, so everything is validated against the task.

use std::collections::{BTreeMap, BTreeSet};

use quorate_planted::planted;

use super::compaction::{files_changed, no_task, refuse_dropped};
use super::expiry;
use super::segment::{dropped, no_segment};
use super::{Ctx, RejectReason, reject};
use crate::command::CommandOutcome;
use crate::feature::{CHECKED_FACTS, COUNTED_DELETES, ROW_BYTES, SOUND_STARTS};
use crate::id::SegmentId;
use crate::model::compaction::{CompactionAttempt, state_name};
use crate::model::{Compaction, CompactionStage, Level, Segment, SegmentState};
use crate::pb::{self, CompactionKind, LogKind};
use crate::state::{Delta, State, StateChange, StateEvent};
use crate::time::Ts;
use crate::validation::path;

pub(super) fn finish(
    state: &State,
    ctx: Ctx,
    cmd: &pb::FinishCompaction,
    out: &mut Delta,
) -> CommandOutcome {
    let Some(task) = state.compaction(cmd.plan_id) else {
        return no_task(cmd.plan_id);
    };
    let is_latest = task.attempt == cmd.attempt;
    if is_latest && matches!(task.stage, CompactionStage::Completed { .. }) {
        return CommandOutcome::already();
    }
    let Some(current) = task.current_attempt().filter(|_| is_latest) else {
        return reject(
            RejectReason::IllegalState,
            format!(
                "compaction plan {} is {} at attempt {}; the result of attempt {} is stale: {}",
                cmd.plan_id,
                state_name(task.state()),
                task.attempt,
                cmd.attempt,
                "discard it"
            ),
        );
    };
    let refusal =
        refuse_dropped(state, &task.plan).or_else(|| refuse_released(state, task, current));
    if let Some(refusal) = refusal {
        return refusal;
    }
    let result = Result {
        state,
        ctx,
        task,
        current,
        plan: &task.plan,
        cmd,
    };
    match result.decide(out) {
        Ok(()) => CommandOutcome::done(),
        Err(refusal) => refusal,
    }
}

/// Refuses the result of a Milvus's data node that does not have the channel any more. The next one was told of the
/// inputs, and would never hear of the output.
fn refuse_released(
    state: &State,
    task: &Compaction,
    current: &CompactionAttempt,
) -> Option<CommandOutcome> {
    let (node, channel) = (current.holder.node, &task.plan.channel);
    let has_channel = state
        .channel(channel)
        .is_some_and(|row| row.node() == Some(node));
    (current.is_of_milvus() && !has_channel).then(|| {
        reject(
            RejectReason::IllegalState,
            format!("data node {node} no longer owns channel {channel}"),
        )
    })
}

struct Result<'a> {
    state: &'a State,
    ctx: Ctx,
    task: &'a Compaction,
    current: &'a CompactionAttempt,
    plan: &'a pb::StartCompaction,
    cmd: &'a pb::FinishCompaction,
}

type Checked<T> = std::result::Result<T, CommandOutcome>;

impl Result<'_> {
    fn decide(&self, out: &mut Delta) -> Checked<()> {
        let inputs = self.inputs()?;
        let outputs = match self.plan.kind() {
            CompactionKind::Level0 => {
                self.hand_out_deletes(out)?;
                Vec::new()
            }
            _ => self.outputs(&inputs, out)?,
        };
        if planted("compaction-in-two") && !outputs.is_empty() {
            // The second command, which drops the inputs, gets lost.
            outputs.into_iter().for_each(|one| out.put_segment(one));
            return Ok(());
        }
        let removed = expiry::removed(self.plan, self.cmd, &inputs, &outputs);
        expiry::count(self.state, self.plan.collection_id, removed, out);
        for input in inputs {
            let mut gone = dropped(input, self.ctx.now);
            gone.compacted = true;
            // Delete logs that pass to the outputs no longer count for the input.
            self.let_carried_go(&mut gone, &outputs);
            out.put_segment(gone);
        }
        out.put_compaction(Compaction {
            stage: CompactionStage::Completed {
                holder: self.current.holder,
                ended_at: self.ctx.now,
                outputs: outputs.iter().map(|segment| segment.id).collect(),
            },
            ..self.task.clone()
        });
        out.events.push(StateEvent::Gc);
        for segment in outputs {
            out.events.push(StateEvent::Flushed(segment.id));
            out.put_segment(segment);
        }
        Ok(())
    }

    fn invalid<T>(&self, problem: impl std::fmt::Display) -> Checked<T> {
        Err(reject(
            RejectReason::Invalid,
            format!("result of compaction plan {}: {problem}", self.cmd.plan_id),
        ))
    }

    /// The plan's inputs: all of them, healthy, held, and with the files the proposer read.
    fn inputs(&self) -> Checked<Vec<&Segment>> {
        let read: BTreeMap<i64, u64> = self
            .cmd
            .inputs
            .iter()
            .map(|input| (input.segment_id, input.files_rev))
            .collect();
        if read.len() != self.plan.inputs.len() {
            return self.invalid("it does not list the plan's inputs");
        }
        let mut inputs = Vec::with_capacity(read.len());
        for input in &self.plan.inputs {
            let Some(&files_rev) = read.get(&input.segment_id) else {
                return self.invalid("it does not list the plan's inputs");
            };
            let Some(segment) = self.state.healthy_segment(SegmentId(input.segment_id)) else {
                return Err(no_segment(input.segment_id));
            };
            if self.state.compaction_holding(segment.id) != Some(self.plan.plan_id) {
                return Err(reject(
                    RejectReason::IllegalState,
                    format!(
                        "segment {} is not held by compaction plan {}",
                        segment.id, self.plan.plan_id
                    ),
                ));
            }
            if u64::from(segment.files_rev) != files_rev {
                return Err(files_changed(segment, files_rev));
            }
            inputs.push(segment);
        }
        Ok(inputs)
    }

    /// Checks and makes the outputs of a merge, mix or sort. One without rows is left out.
    fn outputs(&self, inputs: &[&Segment], out: &mut Delta) -> Checked<Vec<Segment>> {
        if !self.cmd.deltas.is_empty() {
            return self.invalid("only L0 compactions add deletes to targets");
        }
        let mut outputs: Vec<Segment> = Vec::new();
        let mut seen = BTreeSet::new();
        let mut logs = BTreeSet::new();
        for output in &self.cmd.outputs {
            let id = output.segment_id;
            if !self.current.makes_segment(SegmentId(id)) {
                return self.invalid(format_args!("output {id} was never allocated to it"));
            }
            if !seen.insert(id) || self.state.segment(SegmentId(id)).is_some() {
                return self.invalid(format_args!("output {id} already exists"));
            }
            self.check_rows(output, &mut logs)?;
            let segment = self.new_segment(inputs, output);
            self.check_paths(&segment, &output.refs)?;
            if output.rows > 0 {
                outputs.push(segment);
            }
        }
        let is_sort = self.plan.kind() == CompactionKind::Sort;
        if is_sort && (outputs.len() > 1 || outputs.iter().any(|output| !output.is_sorted)) {
            return self.invalid("a sort must produce one segment ordered by primary key");
        }
        self.check_totals(inputs, &outputs)?;
        let filled = self.cmd.outputs.iter().filter(|output| output.rows > 0);
        for (segment, output) in outputs.iter().zip(filled) {
            out.put_files(segment, &output.refs);
        }
        let parents: Vec<SegmentId> = inputs.iter().map(|input| input.id).collect();
        for output in &outputs {
            out.changes.push(StateChange::Lineage {
                child: output.id,
                parents: parents.clone(),
            });
        }
        self.carry(inputs, &mut outputs, out)?;
        Ok(outputs)
    }

    /// Every field of an output has the rows it claims, in files with ids of this try.
    fn check_rows(
        &self,
        output: &pb::CompactionOutput,
        logs: &mut BTreeSet<(i32, i64, i64)>,
    ) -> Checked<()> {
        let id = output.segment_id;
        let mut fields: BTreeMap<i64, i64> = BTreeMap::new();
        for file in &output.refs {
            self.check_log(id, file)?;
            if !logs.insert((file.kind, file.field_id, file.log_id)) {
                return self.invalid(format_args!("log {} is listed twice", file.log_id));
            }
            match file.kind() {
                LogKind::Insert => {
                    let rows = fields.entry(file.field_id).or_default();
                    *rows = rows.saturating_add(file.rows);
                }
                LogKind::Unspecified => {
                    return self.invalid(format_args!("log {} has no kind", file.log_id));
                }
                LogKind::Stats | LogKind::Delta | LogKind::Bm25 => {}
            }
        }
        if output.rows < 0 || (output.rows > 0 && fields.is_empty()) {
            return self.invalid(format_args!(
                "output {id} has {} rows but no insert logs",
                output.rows
            ));
        }
        match fields.into_iter().find(|(_, rows)| *rows != output.rows) {
            Some((field, rows)) => self.invalid(format_args!(
                "output {id} has {} rows, but field {field} has {rows}",
                output.rows
            )),
            None => Ok(()),
        }
    }

    fn check_paths(&self, segment: &Segment, files: &[pb::BinlogRef]) -> Checked<()> {
        if self.state.feature_level() < CHECKED_FACTS {
            return Ok(());
        }
        match files
            .iter()
            .find_map(|file| path::check_segment_path(segment, file).err())
        {
            Some(problem) => self.invalid(problem),
            None => Ok(()),
        }
    }

    fn check_log(&self, segment: i64, file: &pb::BinlogRef) -> Checked<()> {
        if file.rows < 0 {
            return self.invalid(format_args!("log {} has a negative row count", file.log_id));
        }
        if !self.current.writes_log(file.log_id) {
            return self.invalid(format_args!(
                "log {} of segment {segment} was never allocated to it",
                file.log_id
            ));
        }
        Ok(())
    }

    /// Checks that rows disappear only by deletes or expiry.
    fn check_totals(&self, inputs: &[&Segment], outputs: &[Segment]) -> Checked<()> {
        let sum = |rows: &mut dyn Iterator<Item = i64>| rows.map(i128::from).sum::<i128>();
        let before = sum(&mut inputs.iter().map(|input| input.rows));
        let deletes = sum(&mut inputs.iter().map(|input| input.delta_rows));
        let after = sum(&mut outputs.iter().map(|output| output.rows));
        if after > before {
            return self.invalid(format_args!("{after} rows out of {before}"));
        }
        let expired = expiry::reported_expired_rows(self.plan, self.cmd, inputs)
            .or_else(|why| self.invalid(why))?;
        let may_expire = self.plan.expired_before != 0;
        if after < before && deletes == 0 && !may_expire {
            return self.invalid(format_args!(
                "{after} rows out of {before}, but none are deleted"
            ));
        }
        let counted = self.cmd.deleted_rows.map(i128::from);
        match counted.filter(|_| self.state.feature_level() >= COUNTED_DELETES) {
            Some(deleted) if before - after != deleted + expired => self.invalid(format_args!(
                "{after} rows out of {before}, but {deleted} are deleted and {expired} have expired"
            )),
            Some(_) => Ok(()),
            // One delete may hit many rows, and the data node did not count them. Those of a Milvus never do.
            None if after == 0
                && deletes < before
                && !may_expire
                && !self.current.is_of_milvus() =>
            {
                self.invalid(format_args!(
                    "no rows out of {before}, but only {deletes} deletes"
                ))
            }
            None => Ok(()),
        }
    }

    fn new_segment(&self, inputs: &[&Segment], output: &pb::CompactionOutput) -> Segment {
        let is_sound = self.state.feature_level() >= SOUND_STARTS;
        let begun = inputs.iter().filter(|input| !input.start.is_zero());
        let starts = begun.map(|input| match is_sound {
            true => input.oldest_row(),
            false => input.start,
        });
        let dml = inputs.iter().map(|input| input.dml).max();
        let last_expire = inputs.iter().map(|input| input.last_expire).max();
        let fields: BTreeSet<i64> = output
            .refs
            .iter()
            .filter(|file| file.kind() == LogKind::Insert)
            .map(|file| file.field_id)
            .collect();
        let clustered_at = self.clustered_at(inputs);
        let mut segment = Segment {
            state: SegmentState::Flushed,
            level: match clustered_at.is_zero() {
                true => Level::L1,
                false => Level::L2,
            },
            clustered_at,
            rows: output.rows,
            row_bytes: self.row_bytes(inputs, output.rows),
            // A merge may exceed the usual capacity of a segment a little.
            max_rows: self.plan.max_rows.max(output.rows),
            seal_rows: self.plan.max_rows.max(output.rows),
            max_size_bytes: self.plan.max_size_bytes,
            last_expire: last_expire.unwrap_or_default(),
            sealed_at: self.ctx.now,
            files_rev: 1,
            start: starts.min().unwrap_or_default(),
            dml: dml.unwrap_or_default(),
            compacted_from: true,
            is_sorted: output.is_sorted && self.keeps_order(inputs),
            ..Segment::new(
                SegmentId(output.segment_id),
                inputs[0].collection,
                inputs[0].partition,
                inputs[0].channel.clone(),
                self.ctx.now,
            )
        };
        let insert_logs = output
            .refs
            .iter()
            .filter(|file| file.kind() == LogKind::Insert)
            .count();
        // Files of one field.
        segment.insert_files = u32::try_from(insert_logs / fields.len().max(1)).unwrap_or(u32::MAX);
        for file in &output.refs {
            segment.count_file(file);
        }
        segment
    }

    /// Milvus reports an output's compressed size, so its size in memory is its share of the inputs'.
    fn row_bytes(&self, inputs: &[&Segment], rows: i64) -> u64 {
        if self.state.feature_level() < ROW_BYTES || !self.current.is_of_milvus() {
            return 0;
        }
        let wide = |rows: i64| u128::try_from(rows).unwrap_or(0);
        let bytes: u128 = inputs.iter().map(|it| u128::from(it.merge_bytes())).sum();
        let all: u128 = inputs.iter().map(|it| wide(it.rows)).sum();
        u64::try_from(bytes.saturating_mul(wide(rows)) / all.max(1)).unwrap_or(u64::MAX)
    }

    /// When the outputs' rows were distributed by the clustering key: now, or, for a rewrite of one segment, when its
    /// rows were. Zero: they are not clustered, or mixed with others.
    fn clustered_at(&self, inputs: &[&Segment]) -> Ts {
        match (self.plan.kind(), inputs) {
            (CompactionKind::Clustering, _) => self.ctx.now.max(Ts(1)),
            (_, [input]) => input.clustered_at,
            _ => Ts::ZERO,
        }
    }

    /// Whether the outputs can be sorted: the task sorts rows, or keeps the order of sorted inputs.
    fn keeps_order(&self, inputs: &[&Segment]) -> bool {
        match self.plan.kind() {
            CompactionKind::Sort => true,
            CompactionKind::Mix => inputs.iter().all(|input| input.is_sorted),
            _ => false,
        }
    }

    /// Passes delete logs that reached an input after the plan was made to every output. Their objects stay where they
    /// are.
    fn carry(&self, inputs: &[&Segment], outputs: &mut [Segment], out: &mut Delta) -> Checked<()> {
        let mut seen = BTreeSet::new();
        for carried in &self.cmd.carried {
            let input = SegmentId(carried.segment_id);
            if !inputs.iter().any(|segment| segment.id == input) {
                return self.invalid(format_args!("{input} carries deletes but is not an input"));
            }
            for file in &carried.refs {
                if file.kind() != LogKind::Delta || file.path.is_empty() || file.rows < 0 {
                    return self.invalid(format_args!(
                        "log {} cannot be carried over: it is not a deltalog with a path",
                        file.log_id
                    ));
                }
                if !seen.insert(file.log_id) {
                    return self.invalid(format_args!("log {} is carried twice", file.log_id));
                }
                if outputs.is_empty() {
                    continue;
                }
                out.changes
                    .push(StateChange::ForgetDeltaLog(input, file.clone()));
                let mut holders: BTreeSet<i64> = self
                    .state
                    .carried(file.log_id)
                    .map(|row| row.holders.iter().copied().collect())
                    .unwrap_or_default();
                holders.remove(&input.0);
                for output in outputs.iter_mut() {
                    holders.insert(output.id.0);
                    output.count_file(file);
                    out.put_files(output, std::slice::from_ref(file));
                }
                let row = pb::CarriedRow {
                    file: Some(file.clone()),
                    holders: holders.into_iter().collect(),
                };
                out.changes.push(StateChange::Carried(file.log_id, row));
            }
        }
        Ok(())
    }

    fn let_carried_go(&self, input: &mut Segment, outputs: &[Segment]) {
        if outputs.is_empty() {
            return;
        }
        for carried in &self.cmd.carried {
            if carried.segment_id != input.id.0 || carried.refs.is_empty() {
                continue;
            }
            for file in &carried.refs {
                input.uncount_delta(file);
            }
            input.files_rev += 1;
        }
    }

    /// Adds the deletes of level-zero segments to their targets. A target that was dropped for good
    /// meanwhile has no rows to delete.
    fn hand_out_deletes(&self, out: &mut Delta) -> Checked<()> {
        if !self.cmd.outputs.is_empty() || !self.cmd.carried.is_empty() {
            return self.invalid("an L0 compaction cannot produce segments");
        }
        let mut seen = BTreeSet::new();
        let mut logs = BTreeSet::new();
        for deltas in &self.cmd.deltas {
            let id = deltas.segment_id;
            if !self.plan.targets.contains(&id) || !seen.insert(id) {
                return self.invalid(format_args!(
                    "segment {id} is not a target, or is listed twice"
                ));
            }
            for file in &deltas.refs {
                self.check_log(id, file)?;
                if file.kind() != LogKind::Delta || !logs.insert(file.log_id) {
                    return self.invalid(format_args!(
                        "log {} is not a deltalog, or is listed twice",
                        file.log_id
                    ));
                }
            }
            let target = self.state.kept_segment(SegmentId(id));
            let Some(target) = target.filter(|segment| segment.state.is_flush_state()) else {
                continue;
            };
            self.check_paths(target, &deltas.refs)?;
            if planted("lost-deletes") {
                continue;
            }
            if deltas.refs.is_empty() {
                continue;
            }
            let mut target = target.clone();
            target.files_rev += 1;
            for file in &deltas.refs {
                target.count_file(file);
            }
            out.put_files(&target, &deltas.refs);
            out.events.push(StateEvent::Flushed(target.id));
            out.put_segment(target);
        }
        Ok(())
    }
}
