//! Polls data nodes for the status of their jobs, and handles the responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use quorate_meta::model::node_label;
use quorate_meta::{DataNodeId, RejectReason};

use super::{JobKind, JobLeader, JobRefusal, JobStanding, Jobs, PARALLEL, TIMED_OUT, yielding};
use crate::error::ApiError;
use crate::metrics;
use crate::outbound::{NodeError, registered_endpoint};

/// Most tries to put a result into the state while its inputs keep changing.
const READS_MAX: usize = 5;
/// Answers that are acted on at a time.
const FOLLOWED: usize = 64;

type Rows<K> = Vec<Arc<<K as JobKind>::Row>>;
/// A job, and the answer about it.
type Told<K> = (
    Arc<<K as JobKind>::Row>,
    Result<JobStanding<<K as JobKind>::Made>, NodeError>,
);

impl<L: JobLeader, K: JobKind> Jobs<L, K> {
    /// Asks data nodes for the state of their jobs, and ends or takes back those that should not go on.
    pub(super) async fn poll_data_nodes(&mut self) {
        let jobs = &*self;
        let told: Vec<Vec<Told<K>>> = yielding(jobs.under_way())
            .map(|(address, rows)| jobs.ask_node(address, rows))
            .buffer_unordered(PARALLEL)
            .collect()
            .await;
        // What is proposed together shares log entries.
        yielding(told.into_iter().flatten())
            .for_each_concurrent(FOLLOWED, |(row, told)| async move {
                jobs.follow(&row, told).await;
            })
            .await;
        self.dismiss().await;
    }

    /// Jobs that data nodes have, by the endpoint of their node; none = the node is no longer registered.
    fn under_way(&self) -> BTreeMap<Option<String>, Rows<K>> {
        let state = self.leader.state();
        let mut by_node: BTreeMap<Option<String>, Rows<K>> = BTreeMap::new();
        for row in K::open(&state) {
            if let Some(holder) = K::job(row).holder {
                let address = state
                    .node(holder.node)
                    .map(|node| registered_endpoint(node));
                by_node.entry(address).or_default().push(row.clone());
            }
        }
        by_node
    }

    async fn ask_node(&self, address: Option<String>, rows: Rows<K>) -> Vec<Told<K>> {
        let Some(address) = address else {
            let lost = |row| (row, Ok(JobStanding::Lost("its node is gone".into())));
            return rows.into_iter().map(lost).collect();
        };
        let told = self.kind.ask(&address, &rows).await;
        rows.into_iter().zip(told).collect()
    }

    async fn follow(&self, row: &K::Row, told: Result<JobStanding<K::Made>, NodeError>) {
        let (job, orders) = (K::job(row), self.leader.orders());
        // Only jobs that have a data node are polled.
        let Some(holder) = job.holder else {
            return;
        };
        let node = holder.node;
        let order = K::order(job.id);
        let standing = match told {
            Ok(standing) => {
                orders.note_progress(&order);
                standing
            }
            Err(error) => {
                tracing::debug!(id = job.id, %error, "no response when polling {}", K::NAME);
                // Giving it to another node at once would do the work twice (Milvus #38313).
                match orders.note_silence(order, &error) < self.leader.work().silence_max {
                    true => JobStanding::Runs,
                    false => JobStanding::Lost(error.to_string()),
                }
            }
        };
        match standing {
            // Time without a node does not count, and a job that is done is never too late.
            JobStanding::Runs => {
                let ran_ms = {
                    let state = self.leader.state();
                    state.age_ms(holder.since, self.leader.now())
                };
                let ran = Duration::from_millis(ran_ms);
                let time_max = self.kind.time_max(row);
                if ran > time_max {
                    let seconds = time_max.as_secs();
                    let setting = self.kind.time_setting(row);
                    let label = self.label(node);
                    let why = format!(
                        "{TIMED_OUT}: no result within {seconds} s on {label} (see {setting})"
                    );
                    self.take_back(row, node, &why).await;
                }
            }
            JobStanding::Done(made) => self.finish(row, node, &made).await,
            JobStanding::Failed(reason) => self.fail(row, &reason).await,
            JobStanding::Lost(why) => match self.refusal(job.id, job.attempt) {
                Some(refusal) => {
                    let why = format!("{why}: {refusal}");
                    self.take_back(row, node, &why).await;
                }
                None => self.take_back(row, node, &why).await,
            },
        }
    }

    fn label(&self, node: DataNodeId) -> String {
        let role = self.leader.state().node(node).map(|node| node.role);
        node_label(role.unwrap_or_default(), node)
    }

    /// The error of the data node that got a try, if it did not accept it.
    fn refusal(&self, id: i64, attempt: u32) -> Option<&str> {
        let given = self.given.get(&id)?;
        given
            .refusal
            .as_deref()
            .filter(|_| given.attempt == attempt)
    }

    async fn finish(&self, row: &K::Row, node: DataNodeId, made: &K::Made) {
        let job = K::job(row);
        let id = job.id;
        let given = self.given.get(&id);
        let given = given.filter(|given| given.attempt == job.attempt);
        let note = given.map(|given| &given.note);
        for _ in 0..READS_MAX {
            let command = match self.kind.finish(row, made, note) {
                Ok(command) => command,
                Err(JobRefusal::Later(why)) => {
                    tracing::warn!(id, why, "cannot complete {} yet; will retry", K::NAME);
                    return;
                }
                Err(JobRefusal::Again(why)) => return self.take_back(row, node, &why).await,
                Err(JobRefusal::Never(why)) => {
                    let reason = format!("result of {}: {why}", self.label(node));
                    return self.fail(row, &reason).await;
                }
            };
            if let Err(error) = self.kind.prepare(row, &command).await {
                if let ApiError::Invalid(detail) = &error {
                    return self.fail(row, detail).await;
                }
                tracing::warn!(id, %error, "cannot complete {} yet; will retry", K::NAME);
                self.leader.orders().set_problem(K::order(id), error);
                return;
            }
            match self.leader.propose(command).await {
                Ok(()) => {
                    tracing::info!(id, node = node.0, "{} finished", K::NAME);
                    metrics::JOB_TRIES.with([K::NAME]).record(job.attempt);
                    self.kind.finished(row);
                    return;
                }
                // The inputs have changed meanwhile: read them again.
                Err(ApiError::Rejected(RejectReason::FilesChanged, _)) => {}
                Err(ApiError::Rejected(reason, detail)) if reason != RejectReason::Fenced => {
                    return self.fail(row, &detail).await;
                }
                // It names too many files for a log entry, however often it is proposed.
                Err(ApiError::Invalid(detail)) => return self.fail(row, &detail).await,
                Err(error) => {
                    tracing::info!(id, %error, "cannot complete {} yet; will retry", K::NAME);
                    return;
                }
            }
        }
        let why = "its input keeps changing";
        tracing::info!(id, why, "cannot complete {} yet; will retry", K::NAME);
    }

    /// Takes a job back, for another try after a backoff. What the node still writes for this try has other
    /// paths, and is ignored.
    async fn take_back(&self, row: &K::Row, node: DataNodeId, why: &str) {
        let (job, tries) = (K::job(row), self.kind.limits().tries);
        if job.attempt >= tries {
            let reason = format!("{why}; gave up after {tries} attempts");
            return self.fail(row, &reason).await;
        }
        let id = job.id;
        tracing::info!(id, node = node.0, why, "{} requeued", K::NAME);
        let work = self.leader.work();
        let orders = self.leader.orders();
        orders.note_failure(K::order(id), node, why, &work);
        if let Err(error) = self.leader.propose(K::take_back(row)).await {
            tracing::info!(id, %error, "failed to requeue {}; will retry", K::NAME);
        }
    }

    /// Makes data nodes forget jobs that have ended, were dropped, or are done elsewhere. Each node is called
    /// once, whether or not it answers: nodes forget old jobs by themselves.
    async fn dismiss(&mut self) {
        let over = self.let_go();
        let kind = &self.kind;
        yielding(over)
            .for_each_concurrent(PARALLEL, |(address, ids)| async move {
                if let Err(error) = kind.drop_on_node(&address, ids).await {
                    tracing::debug!(%error, "failed to notify data node of finished {} jobs", K::NAME);
                }
            })
            .await;
    }

    /// Forgets the leader's notes on jobs that are over. Returns those that registered nodes were given, by the
    /// node's endpoint.
    fn let_go(&mut self) -> BTreeMap<String, Vec<i64>> {
        let orders = self.leader.orders();
        let mut gone = orders.jobs(K::NAME);
        let mut held: BTreeMap<i64, DataNodeId> = BTreeMap::new();
        let state = self.leader.state();
        for job in K::open(&state).map(|row| K::job(row)) {
            gone.remove(&job.id);
            if let Some(holder) = job.holder {
                held.insert(job.id, holder.node);
            }
        }
        for id in gone {
            orders.done(&K::order(id));
        }
        let mut over: BTreeMap<String, Vec<i64>> = BTreeMap::new();
        self.given.retain(|id, given| {
            let runs = held.get(id) == Some(&given.node);
            if !runs && state.node(given.node).is_some() {
                over.entry(given.address.clone()).or_default().push(*id);
            }
            runs
        });
        over
    }
}
