//! Queues and runs the jobs, of any kind, that the coordinator assigns to this node.
//!
//! Each kind has a [`JobReport`], which the coordinator polls, and a function that does the work (see
//! `crates/README.md`). Jobs are held only in memory: if the coordinator polls a job that this node does not have, it
//! assigns the job again.
//!
//! Invariants:
//! - Each id has one job, that of the latest requested attempt. Repeating a request has no effect.
//! - A job that was dropped or replaced, or whose node is stopping, changes no state here. Any object it still writes
//!   is unreferenced, and garbage collection deletes it.
//! - The numbers of running, queued and remembered finished jobs are bounded.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use quorate_rpc::proto::quorate::node::Speed;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics;
use crate::speed::SpeedMeter;

/// Jobs take so long that their speed is that of the last ten minutes, six times this.
const SPEED_SPAN: Duration = Duration::from_secs(100);

/// The state of a job, as it is reported to the coordinator.
pub(crate) trait JobReport: Clone + Send + 'static {
    /// What such a job is called.
    const JOB: &'static str;
    /// Name of the tasks that do such jobs, in metrics.
    const TASK: &'static str;

    /// The report of the same job when it has failed and a retry would fail as well.
    fn failed(self, reason: String) -> Self;
}

/// Why a job is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JobRejected {
    #[error("the data node is stopping")]
    Stopping,
    #[error(
        "too many {job}s: {live} of {limit} are running or queued on this node; try again later"
    )]
    TooMany {
        job: &'static str,
        live: usize,
        limit: usize,
    },
    #[error(
        "{job} {id}: attempt {attempt} is older than attempt {known}, which this node has already received"
    )]
    Outdated {
        job: &'static str,
        id: i64,
        attempt: i64,
        known: i64,
    },
    /// The request makes no sense.
    #[error("{0}")]
    Invalid(String),
}

/// The jobs of one kind.
pub(crate) struct JobTable<R> {
    /// One permit for each job that may run at a time.
    permits: Arc<Semaphore>,
    /// Most jobs that run or wait.
    live_max: usize,
    /// Most jobs that are remembered after their end; beyond it the oldest is forgotten.
    ended_max: usize,
    tasks: TaskTracker,
    stop: CancellationToken,
    speed: Arc<SpeedMeter>,
    table: Mutex<Table<R>>,
}

struct Table<R> {
    by_id: BTreeMap<i64, Job<R>>,
    /// Jobs that have ended, oldest first.
    ended: VecDeque<i64>,
}

struct Job<R> {
    /// Grows with each try.
    attempt: i64,
    report: R,
    has_ended: bool,
    over: CancellationToken,
}

/// What a job gets when it begins.
pub(crate) struct JobTurn {
    permits: Arc<Semaphore>,
    /// Cancelled when nobody waits for the job any more. The job's future is then dropped; a blocking thread that it
    /// has started must check this itself.
    pub over: CancellationToken,
    /// What such a job is called.
    job: &'static str,
    /// When it began to run.
    began: OnceLock<Instant>,
    speed: Arc<SpeedMeter>,
}

impl JobTurn {
    /// Waits until the job may run. It counts as running until the permit is dropped, so a blocking thread that may
    /// outlive the job takes the permit along.
    pub async fn wait(&self) -> OwnedSemaphorePermit {
        let permits = Arc::clone(&self.permits);
        let permit = permits.acquire_owned().await.expect("nobody closes it");
        self.began.get_or_init(Instant::now);
        permit
    }

    /// Notes that the job has succeeded. `bytes` are those that it has read, if its time follows from them: then it
    /// counts for the speed of the node.
    pub fn succeeded(&self, bytes: Option<u64>) {
        let Some(took) = self.began.get().map(Instant::elapsed) else {
            return;
        };
        metrics::JOB_SECONDS
            .with([self.job])
            .record(took.as_secs_f64());
        if let Some(bytes) = bytes {
            self.speed.note(bytes, took);
        }
    }
}

impl<R: JobReport> JobTable<R> {
    /// `at_once` jobs run, `queued` more may wait, and `ended_max` are remembered after their end. All end
    /// with `stop`.
    pub fn new(
        at_once: usize,
        queued: usize,
        ended_max: usize,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Arc<JobTable<R>> {
        Arc::new(JobTable {
            permits: Arc::new(Semaphore::new(at_once)),
            live_max: at_once + queued,
            ended_max,
            tasks,
            stop,
            speed: Arc::new(SpeedMeter::new(SPEED_SPAN)),
            table: Mutex::new(Table {
                by_id: BTreeMap::new(),
                ended: VecDeque::new(),
            }),
        })
    }

    /// Starts a job in the background; `report` is its state until `work` returns another one. A repeated request for
    /// the same try changes nothing, and a later try replaces the one before.
    ///
    /// # Errors
    /// The node is stopping, has too many jobs, or knows a later try.
    pub fn start<W>(
        self: &Arc<Self>,
        (id, attempt): (i64, i64),
        report: R,
        work: impl FnOnce(JobTurn) -> W,
    ) -> Result<(), JobRejected>
    where
        W: Future<Output = R> + Send + 'static,
    {
        if self.stop.is_cancelled() {
            return Err(JobRejected::Stopping);
        }
        let over = self.stop.child_token();
        {
            let mut table = self.lock();
            match table.by_id.get(&id).map(|job| job.attempt) {
                Some(known) if known == attempt => return Ok(()),
                // A delayed request.
                Some(known) if known > attempt => {
                    return Err(JobRejected::Outdated {
                        job: R::JOB,
                        id,
                        attempt,
                        known,
                    });
                }
                _ => {}
            }
            let others = table.by_id.iter().filter(|(other, _)| **other != id);
            let live = others.filter(|(_, job)| !job.has_ended).count();
            if live >= self.live_max {
                return Err(JobRejected::TooMany {
                    job: R::JOB,
                    live,
                    limit: self.live_max,
                });
            }
            table.remove(id);
            let job = Job {
                attempt,
                report: report.clone(),
                has_ended: false,
                over: over.clone(),
            };
            table.by_id.insert(id, job);
        }
        let work = work(JobTurn {
            permits: Arc::clone(&self.permits),
            over: over.clone(),
            job: R::JOB,
            began: OnceLock::new(),
            speed: Arc::clone(&self.speed),
        });
        let jobs = Arc::clone(self);
        self.tasks.spawn(async move {
            tracing::info!(id, attempt, "{} accepted", R::JOB);
            // A job that panics must not be reported as running for ever.
            let work = quorate_runtime::tasks::run_once(R::TASK, work);
            let outcome = tokio::select! {
                biased;
                () = over.cancelled() => {
                    tracing::info!(id, attempt, "{} cancelled", R::JOB);
                    return;
                }
                outcome = work => outcome,
            };
            let panicked = || report.failed(format!("internal: the {} panicked", R::JOB));
            jobs.end(id, &over, outcome.unwrap_or_else(panicked));
        });
        Ok(())
    }

    /// The state of a job; `None` if it is not known.
    pub fn report(&self, id: i64) -> Option<R> {
        self.lock().by_id.get(&id).map(|job| job.report.clone())
    }

    /// The states of all jobs, by id.
    pub fn reports(&self) -> Vec<R> {
        let table = self.lock();
        table.by_id.values().map(|job| job.report.clone()).collect()
    }

    /// How fast such jobs are; `None` while there are too few of them.
    pub fn speed(&self) -> Option<Speed> {
        self.speed.speed()
    }

    /// Forgets a job, and ends it if it runs.
    pub fn forget(&self, id: i64) {
        self.lock().remove(id);
    }

    fn end(&self, id: i64, over: &CancellationToken, report: R) {
        let mut table = self.lock();
        // Jobs are replaced under the lock, so a job that is not cancelled is still the one with this id.
        if over.is_cancelled() {
            return;
        }
        let Some(job) = table.by_id.get_mut(&id) else {
            return;
        };
        (job.report, job.has_ended) = (report, true);
        table.ended.push_back(id);
        if table.ended.len() > self.ended_max
            && let Some(oldest) = table.ended.pop_front()
        {
            table.by_id.remove(&oldest);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table<R>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps jobs from running while it is held.
    #[cfg(test)]
    pub async fn hold(&self) -> OwnedSemaphorePermit {
        let permits = Arc::clone(&self.permits);
        permits.acquire_owned().await.expect("nobody closes it")
    }
}

impl<R> Table<R> {
    fn remove(&mut self, id: i64) {
        if let Some(job) = self.by_id.remove(&id) {
            job.over.cancel();
            self.ended.retain(|ended| *ended != id);
        }
    }
}

#[cfg(test)]
mod tests;
