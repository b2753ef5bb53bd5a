//! The trait that each kind of job implements.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_meta::command::Command;
use quorate_meta::model::{DataNode, Holder};
use quorate_meta::{DataNodeId, State, Ts};

use crate::error::ApiError;
use crate::leader::NodeOrder;
use crate::outbound::NodeError;

/// The fields that the rows of all kinds of jobs have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JobRow {
    /// Unique among all jobs.
    pub id: i64,
    /// The data node that has it; `None`: it waits for one.
    pub holder: Option<Holder>,
    /// The number of its latest try; 0 = there was none.
    pub attempt: u32,
}

/// Limits for the jobs of one kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JobLimits {
    /// Jobs on one data node at a time.
    pub per_node: u32,
    /// Tries after which a job fails.
    pub tries: u32,
    /// How long a job that ended is remembered.
    pub keep_ended: Duration,
    /// The setting that [`JobKind::time_max`] follows from, as messages name it.
    pub time_setting: &'static str,
}

/// The state of a job on its data node.
#[derive(Debug)]
pub(crate) enum JobStanding<M> {
    /// It is queued there, or runs.
    Runs,
    /// It is done, with this result.
    Done(M),
    /// The data node gave up; another one would, too.
    Failed(String),
    /// The data node does not know it, or has made something else: it needs another try.
    Lost(String),
}

/// Why a job is not given to a data node, or its result not taken.
#[derive(Debug)]
pub(crate) enum JobRefusal {
    /// Not now: the next round tries again.
    Later(String),
    /// Not now: it is tried again after a backoff.
    Again(String),
    /// Never: the job fails.
    Never(String),
}

impl From<ApiError> for JobRefusal {
    fn from(error: ApiError) -> Self {
        Self::Later(error.to_string())
    }
}

/// A kind of job. Its jobs are rows of the state, which commands change, and data nodes carry them out.
#[async_trait]
pub(crate) trait JobKind: Send + Sync {
    /// The name of the kind, in logs and in [`NodeOrder::Job`].
    const NAME: &'static str;
    /// A job's row in the state.
    type Row: Send + Sync + 'static;
    /// What a data node is sent.
    type Task: Send + 'static;
    /// What this leader remembers of a try until it is over.
    type Note: Send + Sync + 'static;
    /// The result that a data node reports.
    type Made: Send + Sync + 'static;

    /// The order under which a job's problems and backoff are recorded.
    fn order(id: i64) -> NodeOrder {
        NodeOrder::Job(Self::NAME, id)
    }

    /// Limits from the settings.
    fn limits(&self) -> JobLimits;

    /// How long a data node may have a job without a result.
    fn time_max(&self, row: &Self::Row) -> Duration;

    /// The setting that this follows from, as messages name it.
    fn time_setting(&self, _row: &Self::Row) -> &'static str {
        self.limits().time_setting
    }

    /// Whether a data node can do such jobs.
    fn suits(node: &DataNode) -> bool {
        !node.is_of_milvus()
    }

    /// Whether this data node may have a job, of those that [suit](Self::suits). It is asked for each waiting job and
    /// each data node while the state is locked, so it must be cheap.
    fn may_have(_state: &State, _row: &Self::Row, _node: &DataNode) -> bool {
        true
    }

    /// The fields of a row that all kinds have.
    fn job(row: &Self::Row) -> JobRow;

    /// Jobs that have not ended.
    fn open(state: &State) -> impl Iterator<Item = &Arc<Self::Row>>;

    /// Those of them that wait for a data node, in the order in which they get one.
    fn waiting(state: &State, _now: Ts) -> impl Iterator<Item = &Arc<Self::Row>> {
        Self::open(state).filter(|row| Self::job(row).holder.is_none())
    }

    /// Creates the jobs that are due and missing.
    async fn plan(&mut self);

    /// Begins a try: its number and node are on the log when this returns. Returns the task for the node; none if
    /// the job is gone, or was done without a node.
    ///
    /// # Errors
    /// Why it is not given to this node.
    async fn assign(
        &self,
        row: &Self::Row,
        node: DataNodeId,
    ) -> Result<Option<(Self::Task, Self::Note)>, JobRefusal>;

    /// Hands a job over; the node queues it. Repeats are harmless.
    ///
    /// # Errors
    /// The node refused it, or perhaps has it all the same.
    async fn send(&self, address: &str, task: Self::Task) -> Result<(), NodeError>;

    /// Asks a data node for the state of its jobs. Returns one answer for each, in the same order.
    async fn ask(
        &self,
        address: &str,
        rows: &[Arc<Self::Row>],
    ) -> Vec<Result<JobStanding<Self::Made>, NodeError>>;

    /// Makes a data node stop and forget jobs.
    ///
    /// # Errors
    /// The node does not answer.
    async fn drop_on_node(&self, address: &str, ids: Vec<i64>) -> Result<(), NodeError>;

    /// The command that puts a result into the state. `note` is set if this leader began the try. The node's
    /// report must be checked.
    ///
    /// # Errors
    /// Why the result is not taken.
    fn finish(
        &self,
        row: &Self::Row,
        made: &Self::Made,
        note: Option<&Self::Note>,
    ) -> Result<Command, JobRefusal>;

    /// Called before that command is proposed.
    ///
    /// # Errors
    /// `Invalid` fails the job. After any other error, it waits for the next round.
    async fn prepare(&self, _row: &Self::Row, _finish: &Command) -> Result<(), ApiError> {
        Ok(())
    }

    /// Called when a result is in the state.
    fn finished(&self, _row: &Self::Row) {}

    /// Called after data nodes were asked: ends there what earlier leaders have left.
    async fn settle(&mut self) {}

    /// The command that takes a job back from its node, so that it waits again.
    fn take_back(row: &Self::Row) -> Command;

    /// The command that ends a job without a result.
    fn fail(row: &Self::Row, reason: String) -> Command;

    /// The command that forgets some old jobs; `is_old` takes the time at which a job ended. None if there are
    /// no old jobs, or if the rows of this kind stay.
    fn forget(_state: &State, _is_old: &dyn Fn(Ts) -> bool) -> Option<Command> {
        None
    }
}
