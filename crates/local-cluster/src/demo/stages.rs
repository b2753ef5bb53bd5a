//! The demo's stages, in order. Each adds a line to the report and records any problems.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use quorate_ingest::{
    IngestError, IngestOptions, IngestProgress, IngestReport, Key, VerifyOptions, VerifyReport,
};
use quorate_rpc::Client;
use quorate_rpc::proto::quorate::admin::StatusResponse;
use quorate_runtime::millis;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{COMMAND_TIMEOUT_S, Report, Stage};
use crate::cluster::{Cluster, Process};
use crate::commands::Commands;
use crate::inventory::{self, Inventory};

/// The collection of the demo.
pub(super) const COLLECTION: &str = "demo";
/// Percentage of acknowledged rows at which the leader is killed.
const KILL_LEADER_AT: u64 = 40;
/// Percentage of acknowledged rows from which killing the leader would prove little.
const KILL_LEADER_BEFORE: u64 = 70;
/// Percentage of acknowledged rows at which a data node is killed.
const KILL_NODE_AT: u64 = 80;

pub(super) struct Demo {
    cluster: Cluster,
    commands: Commands,
    pub(super) file: PathBuf,
    rate: u32,
    stages: Vec<Stage>,
    /// Share of the file's rows that was deleted.
    pub(super) deleted: f64,
    /// Rows of other files.
    pub(super) others: u64,
    pub(super) problems: Vec<String>,
}

impl Demo {
    pub(super) fn new(cluster: Cluster, file: PathBuf, rate: u32, startup: Duration) -> Self {
        let what = format!(
            "{} replicas and {} data nodes are up",
            cluster.replicas().count(),
            cluster.data_nodes().count()
        );
        let mut demo = Self {
            commands: cluster
                .commands()
                .with("QUORATE_TIMEOUT", COMMAND_TIMEOUT_S),
            cluster,
            file,
            rate,
            stages: Vec::new(),
            deleted: 0.0,
            others: 0,
            problems: Vec::new(),
        };
        demo.note("start", what, None, None, startup);
        demo
    }

    pub(super) fn client(&self) -> &Client {
        self.cluster.client()
    }

    pub(super) fn commands(&self) -> &Commands {
        &self.commands
    }

    /// The folder with the objects.
    pub(super) fn object_store(&self) -> String {
        self.cluster.store_url()
    }

    pub(super) async fn stop(self) {
        self.cluster.stop().await;
    }

    pub(super) fn note(
        &mut self,
        stage: &str,
        what: impl Into<String>,
        rows: Option<u64>,
        bytes: Option<u64>,
        took: Duration,
    ) {
        let stage = Stage {
            stage: stage.to_owned(),
            what: what.into(),
            rows,
            bytes,
            took_ms: millis(took),
        };
        quorate_runtime::stderr::tell!("{:>6} ms  {}: {}", stage.took_ms, stage.stage, stage.what);
        self.stages.push(stage);
    }

    /// Plays all stages, and compares the stored rows with those that should be there.
    pub(super) async fn play(&mut self) -> Result<Report> {
        let (first, old) = self.cluster.wait_for_leader().await?;
        let (sender, mut progress) = watch::channel(IngestProgress::default());
        let started = Instant::now();
        let client = self.client().clone();
        let options = IngestOptions {
            channels: 2,
            create: true,
            rate_rows_per_s: Some(self.rate),
            batch_rows: 50,
            ..IngestOptions::new(&self.file, COLLECTION)
        };
        let ingest = tokio::spawn(async move {
            quorate_ingest::ingest(&client, options, sender, CancellationToken::new()).await
        });

        let Some(done) = reach(&mut progress, KILL_LEADER_AT).await else {
            return Err(ended_early(ingest, KILL_LEADER_AT).await);
        };
        let total = progress.borrow().rows_total;
        if done * 100 > total * KILL_LEADER_BEFORE {
            bail!(
                "{done} of {total} rows were acknowledged before the leader could be killed; use a lower --rate"
            );
        }
        let killed = Instant::now();
        self.cluster.kill_replica(first).await?;
        let (_, new) = self.cluster.wait_for_leader().await?;
        self.note(
            "leader killed",
            format!(
                "SIGKILL of replica {} (term {}) at {} % of the rows; replica {} leads in term {}",
                old.node_id,
                old.term,
                done * 100 / total.max(1),
                new.node_id,
                new.term
            ),
            Some(done),
            None,
            killed.elapsed(),
        );

        let Some(done) = reach(&mut progress, KILL_NODE_AT).await else {
            return Err(ended_early(ingest, KILL_NODE_AT).await);
        };
        let killed = Instant::now();
        self.cluster.kill_data_node(0).await?;
        self.note(
            "data node killed",
            format!(
                "SIGKILL of {} at {} % of the rows",
                self.first_data_node(),
                done * 100 / total.max(1)
            ),
            Some(done),
            None,
            killed.elapsed(),
        );

        let ingested = ingest.await??;
        let seen = ingested.progress.clone();
        self.note(
            "ingest",
            format!(
                "all rows stored; {} resent, {} channel moves, longest gap {} ms",
                seen.rows_sent_again,
                seen.owner_changes,
                seen.longest_gap.as_millis()
            ),
            Some(seen.rows_durable),
            Some(seen.bytes_sent),
            started.elapsed(),
        );
        self.bring_back(first, old.node_id).await?;
        self.flush().await?;
        self.verify().await?;
        let recall = self.live_on().await?;
        let verified = self.verify().await?;
        self.check().await?;
        let inventory = self.inventory().await?;
        Ok(self.report(&old, &new, &ingested, &verified, recall, &inventory))
    }

    fn first_data_node(&self) -> String {
        let first = self.cluster.data_nodes().next();
        first.map_or("", Process::name).to_owned()
    }

    /// Starts the killed processes again, so that the replicas can be compared in the end.
    async fn bring_back(&mut self, replica: usize, node_id: u64) -> Result<()> {
        let started = Instant::now();
        self.cluster.start_replica(replica)?;
        self.cluster.start_data_node(0)?;
        self.note(
            "restart",
            format!("replica {node_id} and {} again", self.first_data_node()),
            None,
            None,
            started.elapsed(),
        );
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        let started = Instant::now();
        let flush = ["flush", "--collection", COLLECTION, "--wait"];
        let flush = [&flush[..], &["--wait-timeout", "60"]].concat();
        let answer = self.commands.ask(&flush).await?;
        let sealed = answer.json[0]["sealed_segments"]
            .as_array()
            .map_or(0, Vec::len);
        let before = answer.json[0]["flushed_segments"]
            .as_array()
            .map_or(0, Vec::len);
        if !answer.well {
            bail!("the flush did not complete in time");
        }
        self.note(
            "flush",
            format!("{sealed} segments flushed, {before} already flushed"),
            None,
            None,
            started.elapsed(),
        );
        Ok(())
    }

    /// Reads every row back from the objects and compares it with the file.
    pub(super) async fn verify(&mut self) -> Result<VerifyReport> {
        let started = Instant::now();
        let report = self.compare().await?;
        self.problems.extend(problems_of(&report));
        if report.extra != self.others {
            self.problems.push(format!(
                "{} rows are stored in addition to those of the file, expected {}",
                report.extra, self.others
            ));
        }
        self.note(
            "verify",
            format!(
                "{} objects of {} segments read; {} missing, {} duplicated, {} wrong, {} not deleted",
                report.objects,
                report.segments,
                report.missing.count,
                report.doubled.count,
                report.wrong.count,
                report.not_deleted.count
            ),
            Some(report.rows_found),
            Some(report.bytes),
            started.elapsed(),
        );
        Ok(report)
    }

    /// The comparison alone.
    pub(super) async fn compare(&self) -> Result<VerifyReport> {
        let options = VerifyOptions {
            file: self.file.clone(),
            collection: COLLECTION.to_owned(),
            partition: None,
            object_store: inventory::store_of(self.client()).await?,
            primary_key: None,
            skip_columns: Vec::new(),
            deleted_fraction: Some(self.deleted),
        };
        let (sender, _) = watch::channel(quorate_ingest::VerifyProgress::default());
        Ok(quorate_ingest::verify(self.client(), options, sender).await?)
    }

    /// Compares the replicas, the one that was killed included.
    async fn check(&mut self) -> Result<()> {
        let started = Instant::now();
        let check = ["check", "--full"];
        let answer = self.commands.ask(&check).await?;
        let equal = answer.well;
        let what = format!(
            "state of all replicas at log index {}: {}",
            answer.json["index"],
            if equal { "equal" } else { "not equal" }
        );
        self.note("check", what, None, None, started.elapsed());
        if !equal {
            self.problems.push(self.commands.text(&check).await?);
        }
        Ok(())
    }

    fn report(
        &self,
        old: &StatusResponse,
        new: &StatusResponse,
        ingested: &IngestReport,
        verified: &VerifyReport,
        recall: f64,
        inventory: &Inventory,
    ) -> Report {
        let gap = ingested.progress.longest_gap.as_millis();
        Report {
            stages: self.stages.clone(),
            old_leader: old.node_id,
            old_term: old.term,
            new_leader: new.node_id,
            new_term: new.term,
            rows_in: ingested.progress.rows_total,
            rows_deleted: ingested.progress.rows_total - verified.rows_expected,
            rows_out: verified.rows_found,
            rows_sent_again: ingested.progress.rows_sent_again,
            longest_gap_ms: u64::try_from(gap).unwrap_or(u64::MAX),
            recall,
            objects: inventory.objects,
            orphans: inventory.orphans.len(),
            missing_objects: inventory.missing.len(),
            ok: self.problems.is_empty() && new.term > old.term,
            problems: self.problems.clone(),
        }
    }
}

/// What is wrong, in words; empty = nothing.
pub(super) fn problems_of(report: &VerifyReport) -> Vec<String> {
    let mut problems = Vec::new();
    for (what, found) in [
        ("missing", &report.missing),
        ("duplicated", &report.doubled),
    ] {
        if found.count > 0 {
            let keys: Vec<_> = found.first.iter().map(key_text).collect();
            problems.push(format!("{} rows {what}: {}", found.count, keys.join(", ")));
        }
    }
    if report.not_deleted.count > 0 {
        let count = report.not_deleted.count;
        problems.push(format!("{count} deleted rows are still present"));
    }
    for wrong in &report.wrong.first {
        problems.push(format!(
            "row {}: field {} is {}, not {}",
            key_text(&wrong.key),
            wrong.field,
            wrong.found,
            wrong.expected
        ));
    }
    problems.extend(report.problems.first.iter().map(ToString::to_string));
    let found = report.rows_found.saturating_sub(report.extra);
    if found != report.rows_expected && problems.is_empty() {
        problems.push(format!(
            "{} rows in, {} rows out",
            report.rows_expected, found
        ));
    }
    problems
}

fn key_text(key: &Key) -> String {
    match key {
        Key::Int64(id) => id.to_string(),
        Key::VarChar(text) => text.clone(),
    }
}

/// Waits until `percent` of the rows are acknowledged. Returns how many they are; none when the ingest ends before.
async fn reach(progress: &mut watch::Receiver<IngestProgress>, percent: u64) -> Option<u64> {
    let reached = |progress: &IngestProgress| {
        progress.rows_total > 0 && progress.rows_done() * 100 >= progress.rows_total * percent
    };
    let seen = progress.wait_for(reached).await.ok()?;
    Some(seen.rows_done())
}

/// Why the ingest ended before `percent` of the rows were acknowledged.
async fn ended_early(
    ingest: JoinHandle<Result<IngestReport, IngestError>>,
    percent: u64,
) -> anyhow::Error {
    let early = format!("the ingest exited before {percent} % of the rows");
    match ingest.await {
        Ok(Ok(_)) => anyhow!(early),
        Ok(Err(error)) => anyhow::Error::new(error).context(early),
        Err(error) => anyhow::Error::new(error).context(early),
    }
}
