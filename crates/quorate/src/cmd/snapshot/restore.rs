//! `quorate snapshot restore`: creates one member of a new cluster from a backup, offline. With [`into`], it restores
//! all members while they run.

mod into;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use quorate_backup::{
    BackupRestoreError, Catalog, Destination, InitialMember, Newest, Position, RestorePlan,
    RestorePoint, RestoreSource, RestoreStep, RestoredState, Target, Until, restore_file,
};
use quorate_runtime::stderr::tell;
use quorate_server::recovery;
use serde::Serialize;

use super::access::{self, Access};
use super::choices::with_commands;
use super::{final_steps, format_steps, members, until};
use crate::answer::{CommandOutput, format_pairs};
use crate::cmd::progress::Progress;
use crate::context::Context;
use crate::error::CliError;

const ROLLED_BACK: &str = "Everything after that state is rolled back:
  - later rows, collections, keys and tokens are lost
  - deleted rows and keys, dropped collections and revoked tokens come back";
const ADOPT_TARGET: &str = "The target has other clusters' backups. If the new cluster uses it and replaces them, run \
    `quorate snapshot adopt`.";
/// Numbers from here on are more likely Unix times than log indexes.
const UNIX_TIME_MIN: u64 = 1_500_000_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A backup target or a snapshot file (a path, or s3://, az:// or gs://bucket/key), or a stopped replica's data
    /// directory. Default: the replica's quorate.snapshot.target
    #[arg(value_name = "TARGET|FILE|DIR")]
    file: Option<String>,
    /// Restore these running replicas, which must have no data: the host of each, or PEER=CLIENT. They read their own
    /// target, or receive FILE from this machine
    #[arg(long, value_name = "HOST,…", conflicts_with_all = ["data_dir", "name", "initial_cluster", "token"])]
    pub(crate) into: Vec<String>,
    /// With --into: restore into a temporary directory on each replica, and delete it. The cluster may be serving
    #[arg(long, requires = "into", conflicts_with_all = ["data_dir", "name", "initial_cluster", "token"])]
    dry_run: bool,
    /// Restore to this log index, or to a time such as 2026-05-01T14:30:00Z. Default: the latest state
    #[arg(long, value_name = "TIME|INDEX", value_parser = until::parse)]
    until: Option<Until>,
    /// Cluster to restore. Default: the one that has replaced all others at the target
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Data directory for the replica; must be empty or not exist. Default: the replica's quorate.dataDir
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Name of this replica in --initial-cluster. Default: the member with the replica's peer address
    #[arg(long, requires = "initial_cluster")]
    name: Option<String>,
    /// Host of every replica of the new cluster, or PEER=CLIENT, NAME=PEER=CLIENT, or etcd's NAME=URL. Use the same list
    /// for every replica. Default: the replica's quorate.cluster.initial
    #[arg(long, value_name = "HOST,…")]
    initial_cluster: Vec<String>,
    /// Any string, the same for every replica. It distinguishes clusters restored from the same state to the same
    /// addresses
    #[arg(long, default_value = "", hide_default_value = true)]
    token: String,
    /// Test the restore while the old cluster keeps running: the new cluster does not modify the object store. Set it
    /// for every replica
    #[arg(long)]
    drill: bool,
    #[command(flatten)]
    access: access::Args,
}

impl Args {
    /// The error for a state that cannot be restored.
    fn explain(&self, error: BackupRestoreError) -> CliError {
        match self.until {
            Some(Until::Index(number)) if number >= UNIX_TIME_MIN => {
                with_commands(error).hint(format!("for a Unix time, write --until @{number}"))
            }
            _ => with_commands(error),
        }
    }
}

#[derive(Debug, Serialize)]
struct Restored {
    cluster_id: String,
    node_id: u64,
    data_dir: String,
    members: usize,
    drill: bool,
    /// The log index and the cluster of the snapshot.
    snapshot_index: u64,
    snapshot_cluster_id: String,
    snapshot_created_ms: u64,
    /// The restored state: the snapshot's, unless the log was replayed.
    index: u64,
    time_ms: u64,
    warnings: Vec<String>,
}

/// What was restored, and from where.
struct Outcome {
    plan: RestorePlan,
    source: RestoreSource,
    state: RestoredState,
    from: Kind,
}

/// The kind of source.
enum Kind {
    File,
    Target {
        snapshot: Position,
        latest: Position,
        /// The target has clusters that the new one does not replace.
        has_rivals: bool,
    },
    Directory(Box<Newest>),
}

/// A restore with all defaults filled in.
struct Job<'a> {
    args: &'a Args,
    access: Access,
    url: String,
    data_dir: PathBuf,
    members: Vec<InitialMember>,
    name: String,
}

/// Shows the progress of a restore from a target.
pub(super) fn progress_by_step() -> impl FnMut(RestoreStep, u64, u64) {
    let mut shown: Option<(RestoreStep, Progress)> = None;
    move |step, done, total| {
        shown.take_if(|(before, _)| *before != step);
        let begin = || match step {
            RestoreStep::Snapshot => (step, Progress::new("restoring", "bytes")),
            RestoreStep::Replay => (step, Progress::new("replaying", "entries")),
            RestoreStep::Read => (step, Progress::new("reading", "records")),
        };
        shown.get_or_insert_with(begin).1.at(done, total);
    }
}

impl Job<'_> {
    /// Plans the member. `listed` is the catalog of the target that it is restored from.
    async fn plan(
        &self,
        source: &RestoreSource,
        listed: Option<&Catalog>,
    ) -> Result<RestorePlan, CliError> {
        let plan = quorate_backup::plan(
            source,
            &self.members,
            &self.name,
            &self.args.token,
            self.args.drill,
        );
        let plan = plan.map_err(|error| CliError::usage(error.to_string()))?;
        let id = &plan.cluster_id;
        let own_target = self.own_target().await;
        if listed
            .into_iter()
            .chain(&own_target)
            .any(|catalog| catalog.cluster(id).is_some())
        {
            let problem = anyhow::anyhow!(
                "this state has already been restored to these addresses, as cluster {id}, which has made backups; \
                 nothing was restored"
            );
            return Err(CliError::failed(problem).hint(
                "to restore it again, pass a new --token for every member. If that cluster is running, replace this \
                 replica with `quorate member remove` and `member add`",
            ));
        }
        Ok(plan)
    }

    /// The catalog of the new cluster's target, if that is known and is not the source.
    async fn own_target(&self) -> Option<Catalog> {
        let store = self.access.config.backup().store;
        if store.url.is_empty() || store.url == self.url || self.args.drill {
            return None;
        }
        let listing = async {
            match Target::open(&store).await? {
                Some(target) => Catalog::read(&target).await.map(Some),
                None => Ok(None),
            }
        };
        let warn =
            |error: &_| tell!("warning: cannot check that the new cluster ID is unused: {error}");
        listing.await.inspect_err(warn).ok().flatten()
    }

    async fn run(&self) -> Result<Outcome, CliError> {
        let store = self.access.config.store_at(&self.url);
        let has_choice = self.args.until.is_some() || self.args.cluster.is_some();
        let path = store.folder();
        let is_replica = path
            .as_ref()
            .is_some_and(|it| it.join("identity.json").exists());
        match &path {
            Some(path) if has_choice && (is_replica || path.is_file()) => {
                return Err(CliError::usage(
                    "--until and --cluster require the backup target, not a snapshot file or a data directory",
                ));
            }
            Some(path) if is_replica => return self.restore_directory(path).await,
            Some(path) if !path.is_dir() => return self.restore_file().await,
            _ => {}
        }
        let is_target = has_choice
            || path.is_some()
            || store.is_whole_bucket()
            || self.url.ends_with('/')
            || self.args.file.is_none();
        let target = self.access.target(&self.url).await?;
        match Catalog::read(&target).await {
            Ok(catalog) if is_target || catalog.clusters().next().is_some() => {
                self.restore_target(&target, &catalog).await
            }
            Err(error) if is_target => Err(error.into()),
            // A key in a bucket may be readable by a user who may not list.
            _ => self.restore_file().await,
        }
    }

    async fn restore_target(
        &self,
        target: &Target,
        catalog: &Catalog,
    ) -> Result<Outcome, CliError> {
        let found = RestorePoint::find(
            target,
            catalog,
            self.args.cluster.as_deref(),
            self.args.until,
        )
        .await;
        let point = found.map_err(|error| self.args.explain(error))?;
        let plan = self.plan(&point.source, Some(catalog)).await?;
        let replayed = point.restore(
            &plan,
            Destination::Directory(&self.data_dir),
            progress_by_step(),
        );
        let replayed = replayed.await.map_err(with_commands)?;
        for problem in &replayed.skipped {
            tell!("warning: used an older snapshot instead of {problem}");
        }
        let from = Kind::Target {
            snapshot: (&replayed.snapshot).into(),
            latest: point.latest,
            has_rivals: !catalog
                .latest_cluster()
                .is_ok_and(|it| it.id == point.source.cluster_id),
        };
        Ok(Outcome {
            plan,
            source: point.source,
            state: replayed.state,
            from,
        })
    }

    async fn restore_file(&self) -> Result<Outcome, CliError> {
        let file = self.access.file(&self.url, false).await?;
        let mut progress = Progress::new("verifying", "bytes");
        let (summary, last) = file.verify(|done, total| progress.at(done, total)).await?;
        drop(progress);
        let source = RestoreSource::from(&summary);
        let plan = self.plan(&source, None).await?;
        let mut progress = Progress::new("restoring", "bytes");
        let restored = restore_file(&file, &last, &plan, &self.data_dir, |done, total| {
            progress.at(done, total)
        });
        Ok(Outcome {
            state: restored.await.map_err(CliError::failed)?,
            plan,
            source,
            from: Kind::File,
        })
    }

    async fn restore_directory(&self, path: &Path) -> Result<Outcome, CliError> {
        if path.canonicalize().ok() == self.data_dir.canonicalize().ok() {
            return Err(CliError::usage(
                "to restore a data directory in place, use `quorate recover`",
            ));
        }
        let (_locked, survivor) = recovery::open_survivor(path).map_err(CliError::failed)?;
        let newest =
            recovery::find_newest(&self.access.config, self.access.keys.clone(), &survivor);
        let newest = newest.await.map_err(CliError::failed)?;
        let plan = self.plan(&newest.source, None).await?;
        let restored = survivor.restore(&newest, &plan, Destination::Directory(&self.data_dir));
        Ok(Outcome {
            state: restored.await.map_err(CliError::failed)?,
            plan,
            source: newest.source.clone(),
            from: Kind::Directory(Box::new(newest)),
        })
    }

    /// A warning if members of the old cluster respond. It is not an error, because they may be stopped afterwards.
    async fn running_original(&self, outcome: &Outcome) -> Option<String> {
        if self.args.drill {
            return None;
        }
        let (config, old) = (&self.access.config, &outcome.source.cluster_id);
        let running = recovery::running_members(config, old, &outcome.state.old_peers).await;
        (!running.is_empty()).then(|| {
            format!(
                "the old cluster is still running: {}. Stop it before you start the new one, or restore with --drill",
                running.join(", ")
            )
        })
    }

    fn steps(&self, outcome: &Outcome) -> Vec<String> {
        let RestoreSource {
            cluster_id: old,
            position,
            ..
        } = &outcome.source;
        let mut steps = Vec::new();
        if self.members.len() > 1 {
            let same_state = match outcome.from {
                Kind::Target { .. } => {
                    format!(", with `--cluster {old} --until {}`", position.index)
                }
                _ => String::new(),
            };
            steps.push(format!(
                "Restore the other members{same_state}. All must show the same cluster ID."
            ));
        }
        steps.push(match self.members.len() {
            1 => "Start the replica with this directory. Do not run `quorate init`.".to_owned(),
            _ => "Start the replicas with these directories. Do not run `quorate init`.".to_owned(),
        });
        if self.args.drill {
            steps.push(
                "This is a drill, which makes no backups. When you are done, delete the directory."
                    .to_owned(),
            );
            return steps;
        }
        if matches!(
            outcome.from,
            Kind::Target {
                has_rivals: true,
                ..
            }
        ) {
            steps.push(ADOPT_TARGET.to_owned());
        }
        steps.extend(final_steps(outcome.state.uses_object_store, old));
        steps
    }
}

pub(super) async fn run(
    context: &Context,
    args: Args,
    options: &BTreeSet<OsString>,
) -> Result<CommandOutput, CliError> {
    if !args.into.is_empty() {
        return Box::pin(into::run(context, &args, options)).await;
    }
    let access = args.access.load(options)?;
    let config = &access.config;
    if args.drill && (args.data_dir.is_none() || args.initial_cluster.is_empty()) {
        return Err(CliError::usage(
            "a drill needs its own --data-dir and --initial-cluster",
        ));
    }
    let configured = Some(&config.data_dir).filter(|it| !it.as_os_str().is_empty());
    let data_dir = args.data_dir.as_ref().or(configured).cloned();
    let data_dir = data_dir
        .ok_or_else(|| CliError::usage("list the running replicas with --into; for a stopped one, specify --data-dir, or pass settings that have it"))?;
    let (name, is_own) = (args.name.as_deref(), configured == Some(&data_dir));
    let (members, name) = members::resolve(&args.initial_cluster, name, config, is_own)?;
    let job = Job {
        url: access.url_or_target(args.file.as_deref())?,
        args: &args,
        access,
        data_dir,
        members,
        name,
    };
    let outcome = job.run().await?;
    quorate_server::block_etcd(&job.data_dir);
    let state = outcome.source.position;
    let snapshot = match outcome.from {
        Kind::Target { snapshot, .. } => snapshot,
        _ => state,
    };
    let mut warnings = Vec::from_iter(
        job.running_original(&outcome)
            .await
            .inspect(|it| tell!("warning: {it}")),
    );
    if let Kind::Directory(newest) = &outcome.from {
        warnings.extend_from_slice(&newest.warnings);
    }
    let view = Restored {
        cluster_id: outcome.plan.cluster_id.clone(),
        node_id: outcome.plan.node_id.0,
        data_dir: job.data_dir.display().to_string(),
        members: job.members.len(),
        drill: args.drill,
        snapshot_index: snapshot.index,
        snapshot_created_ms: snapshot.ms,
        snapshot_cluster_id: outcome.source.cluster_id.clone(),
        index: state.index,
        time_ms: state.ms,
        warnings,
    };
    let mut facts = vec![
        ("cluster", view.cluster_id.clone()),
        ("replica", format!("{} of {}", view.node_id, view.members)),
        ("directory", view.data_dir.clone()),
        ("from cluster", view.snapshot_cluster_id.clone()),
    ];
    let mut lost = ROLLED_BACK.to_owned();
    match &outcome.from {
        Kind::File => facts.push(("snapshot taken", snapshot.to_string())),
        Kind::Target { latest, .. } => {
            facts.extend([
                ("snapshot taken", snapshot.to_string()),
                ("replayed until", state.to_string()),
            ]);
            if latest.index > state.index {
                facts.push((
                    "not replayed",
                    format!("{} log entries, until {latest}", latest.index - state.index),
                ));
            }
        }
        Kind::Directory(newest) => lost = recovery::describe(newest),
    }
    let text = format!(
        "{}\n\n{lost}\n\n{}",
        format_pairs(facts),
        format_steps(&job.steps(&outcome))
    );
    CommandOutput::new(&view, text)
}
