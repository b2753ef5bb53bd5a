//! An end-to-end demo on real processes: an ingest during which the leader and a data node are killed, then deletes,
//! compaction, an index build, a drop and garbage collection. Every stored row is verified after each stage, and every
//! object at the end.

mod lifecycle;
mod stages;
mod tamper;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use quorate_binlog::ObjectStoreConfig;
use serde::Serialize;

use crate::cluster::{self, Cluster};
use crate::sample;
use crate::scratch::Scratch;
pub use tamper::Tampered;

/// How long a command of the demo may take with all its attempts, in seconds.
const COMMAND_TIMEOUT_S: u64 = 15;

/// Settings of the replicas: small segments, so that the sample fills several, and garbage
/// collection within seconds.
const SETTINGS: &[(&str, &str)] = &[
    ("dataCoord.segment.maxRows", "400"),
    ("dataCoord.gc.interval", "1s"),
    ("dataCoord.gc.dropTolerance", "2s"),
    ("dataCoord.gc.missingTolerance", "15s"),
    ("quorate.gc.condemnGrace", "2s"),
];

/// What is shown, and where.
#[derive(Clone, Debug)]
pub struct Options {
    /// Parquet file to ingest; none: sample rows with embeddings.
    pub file: Option<PathBuf>,
    /// Rows ingested a second, so that the kills fall into the middle.
    pub rate: u32,
    /// Folder of the cluster; none: a temporary one, which is kept when something goes wrong.
    pub folder: Option<PathBuf>,
    /// URL of the object store; none: a directory beside the replicas.
    pub object_store: Option<String>,
    /// Whether data is damaged at the end, which the demo must notice.
    pub selftest: bool,
}

/// One step of the demo.
#[derive(Clone, Debug, Serialize)]
pub struct Stage {
    /// Its name.
    pub stage: String,
    /// What happened.
    pub what: String,
    /// Rows it was about.
    pub rows: Option<u64>,
    /// Their size, or that of the objects.
    pub bytes: Option<u64>,
    /// How long it took.
    pub took_ms: u64,
}

/// What the demo showed.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The stages, in order.
    pub stages: Vec<Stage>,
    /// Replica that was killed while it led, by its id.
    pub old_leader: u64,
    /// Its term.
    pub old_term: u64,
    /// Replica that took over.
    pub new_leader: u64,
    /// Its term.
    pub new_term: u64,
    /// Rows of the file.
    pub rows_in: u64,
    /// Those of them that were deleted.
    pub rows_deleted: u64,
    /// Rows read back.
    pub rows_out: u64,
    /// Rows sent again because a data node lost them.
    pub rows_sent_again: u64,
    /// The longest time without an answer for the client that ingests.
    pub longest_gap_ms: u64,
    /// Part of the true neighbours that the index files find, from 0 to 1.
    pub recall: f64,
    /// Objects in the end.
    pub objects: u64,
    /// Those of them that the metadata does not name.
    pub orphans: usize,
    /// Objects that the metadata names, but that do not exist.
    pub missing_objects: usize,
    /// Whether nothing is wrong.
    pub ok: bool,
    /// What is wrong.
    pub problems: Vec<String>,
}

/// How the demo ended.
#[derive(Debug)]
pub enum Outcome {
    /// All stages were played.
    Played(Report),
    /// All stages went well, and then data was damaged on purpose.
    Spoilt(Tampered),
}

impl Outcome {
    /// Whether all is as it should be.
    pub fn ok(&self) -> bool {
        match self {
            Self::Played(report) => report.ok,
            Self::Spoilt(tampered) => tampered.all_named(),
        }
    }
}

/// Plays the demo on a cluster of its own. Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// The file cannot be used, the cluster does not start, or a stage does not come to its end.
pub fn run(options: Options) -> LocalBoxFuture<'static, Result<Outcome>> {
    Box::pin(begin(options))
}

async fn begin(options: Options) -> Result<Outcome> {
    let scratch = Scratch::new("quorate-demo-", options.folder.clone())?;
    let file = sample::file_or_sample(options.file.as_deref(), scratch.temporary())?;
    let folder = scratch.folder().to_owned();
    quorate_runtime::stderr::tell!(
        "starting three replicas and two data nodes in {} …",
        folder.display()
    );
    let outcome = play(&options, &folder, file).await;
    scratch.end(outcome.as_ref().is_ok_and(Outcome::ok));
    outcome
}

async fn play(options: &Options, folder: &Path, file: PathBuf) -> Result<Outcome> {
    let started = Instant::now();
    let mut wanted =
        cluster::Options::in_folder(folder).data_node_arg("--sync-interval-ms", "1000");
    for (key, value) in SETTINGS {
        wanted = wanted.set(key, value);
    }
    if let Some(url) = &options.object_store {
        ObjectStoreConfig::from_url(url).check_access()?;
        wanted.object_store = Some(url.clone());
        // The cluster's commands get only these variables of Quorate.
        let own = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        wanted
            .variables
            .extend(own.filter(|(name, _)| name.starts_with("QUORATE_S3_")));
    }
    let cluster = Cluster::start(wanted).await?;
    let mut demo = stages::Demo::new(cluster, file, options.rate, started.elapsed());
    let outcome = match demo.play().await {
        Ok(report) if report.ok && options.selftest => {
            tamper::selftest(&demo).await.map(Outcome::Spoilt)
        }
        played => played.map(Outcome::Played),
    };
    demo.stop().await;
    outcome
}
