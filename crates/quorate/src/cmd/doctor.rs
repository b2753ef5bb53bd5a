//! `quorate doctor`: checks the cluster, and the metadata of each Milvus deployment in it, in an etcd cluster
//! or in a snapshot. It also compares etcd's data with Quorate's limits.

mod leader;
mod limits;
mod text;

use std::sync::Arc;

use quorate_etcd_server::EtcdError;
use quorate_leadership::ApiError;
use quorate_membership::verdict::{REPLICAS_CHECK, State};
use quorate_milvus::KeySource;
use quorate_milvus::doctor::{DoctorError, Patient, examine, find_roots};
use quorate_objects::ObjectStoreConfig;
use quorate_objects::store::{Objects, StoredObjects};
use quorate_rpc::Retry;
use quorate_rpc::proto::quorate::doctor::doctor_client::DoctorClient;
use quorate_rpc::proto::quorate::doctor::{
    CollectionStorage, ExamineRequest, Finding, MilvusReport,
};
use quorate_server::{NO_BACKUP_CHECK, UNCHECKED_FILES};
use serde::Serialize;
use tonic::Code;

use super::etcd_store::EtcdStore;
use super::source::Source;
use super::{objects, survey};
use crate::answer::CommandOutput;
use crate::context::Context;
use crate::error::{CliError, Exit};
use limits::{LimitsReport, MeasuredSource};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Milvus's etcd.rootPath. Default: every deployment that is found
    #[arg(long, value_name = "PATH")]
    root_path: Option<String>,
    /// Check the files when Milvus runs its own DataCoord: s3://, az:// or gs://BUCKET/ROOT (its minio.rootPath), or a
    /// directory
    #[arg(long, value_name = "URL")]
    object_store: Option<String>,
    /// Skip the check of files, which sends about one request for each
    #[arg(long, conflicts_with = "object_store")]
    no_files: bool,
    #[command(flatten, next_help_heading = "Without a Quorate cluster")]
    source: Source,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    /// No check failed, and nothing was found except possibly a missing backup.
    ok: bool,
    /// A check failed, so the absence of findings proves nothing.
    incomplete: bool,
    /// None with `--from` and `--from-file`.
    cluster: Option<ClusterReport>,
    /// Only for an etcd cluster or file.
    limits: Option<LimitsReport>,
    milvus: Vec<MilvusReport>,
    /// Apart from what the parts list themselves.
    not_checked: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
struct ClusterReport {
    serving: bool,
    #[serde(skip)]
    incomplete: bool,
    findings: Vec<Finding>,
    not_checked: Vec<String>,
    /// Of the collections whose DataCoord the cluster is.
    storage: Vec<CollectionStorage>,
}

impl Report {
    fn findings(&self) -> impl Iterator<Item = &Finding> {
        let cluster = self.cluster.iter().flat_map(|it| &it.findings);
        let limits = self.limits.iter().flat_map(|it| &it.findings);
        cluster
            .chain(limits)
            .chain(self.milvus.iter().flat_map(|it| &it.findings))
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let objects = args.object_store.as_deref().map(open_objects).transpose()?;
    let mut report = Report::default();
    let opened = args.source.open(context).await?;
    let (own, context) = (&mut None, &mut context.clone());
    let measured = opened.as_ref().map(MeasuredSource::new);
    let source = match &measured {
        Some(measured) => Some(measured as &dyn KeySource),
        None => {
            let cluster;
            (cluster, *own) = examine_cluster(context, &args).await?;
            report.cluster = Some(cluster);
            own.as_ref().map(|store| store as &dyn KeySource)
        }
    };
    match source {
        Some(source) => examine_milvus(context, source, &args, objects, &mut report).await?,
        None => report
            .not_checked
            .push("Milvus's metadata: no leader was found".to_owned()),
    }
    if let Some((opened, measured)) = opened.as_ref().zip(measured) {
        if !opened.is_quorate_file() {
            report.limits = Some(limits::examine(measured, &report.milvus).await?);
        }
        // A store without keys is probably the wrong one.
        let has_keys = report.limits.as_ref().is_some_and(|it| it.keys > Some(0));
        if report.milvus.is_empty() && !has_keys {
            return Err(no_milvus());
        }
        let text = "the store itself (members, disks, alarms, backup): only its data is read";
        report.not_checked.push(text.to_owned());
    }
    let is_serving = report.cluster.as_ref().is_none_or(|it| it.serving);
    report.incomplete = !is_serving || report.cluster.as_ref().is_some_and(|it| it.incomplete);
    // A backup may be made in ways that the cluster cannot see, so its absence must not fail a script.
    let is_well = report.findings().all(|it| it.check == NO_BACKUP_CHECK);
    report.ok = is_well && !report.incomplete;
    let output = CommandOutput::new(&report, text::of(&report))?;
    Ok(output
        .exit_unless(!report.incomplete, Exit::Failed)
        .exit_unless(is_well, Exit::Attention)
        .exit_unless(is_serving, Exit::Unavailable))
}

fn open_objects(url: &str) -> Result<Arc<dyn Objects>, CliError> {
    let config = ObjectStoreConfig::from_url(url);
    // Opening would create it.
    if let Some(directory) = config.folder().filter(|it| !it.is_dir()) {
        return Err(CliError::usage(format!(
            "--object-store: {} is not a directory",
            directory.display()
        )));
    }
    let opened = StoredObjects::open(&config).map_err(CliError::failed)?;
    Ok(Arc::new(opened))
}

/// The cluster's own findings, and its keyspace if it can be read. Directs `context` to the replicas that serve.
async fn examine_cluster(
    context: &mut Context,
    args: &Args,
) -> Result<(ClusterReport, Option<EtcdStore>), CliError> {
    let client = context.client()?;
    let mut verdict = survey::verdict(&client).await?;
    if verdict.leader.is_some() {
        *context = context.with_endpoints(verdict.endpoints());
    }
    let viewer = context.viewer()?;
    let examined = viewer.call(Retry::Idempotent, |leader| async move {
        DoctorClient::new(leader).examine(ExamineRequest {}).await
    });
    let mut report = ClusterReport::default();
    match examined.await {
        Ok(found) => {
            (report.findings, report.not_checked) = (found.findings, found.not_checked);
            report.incomplete = found.is_incomplete;
        }
        Err(error) if error.refusal() == Some(Code::Unimplemented) => {
            report.incomplete = true;
            report.not_checked.push(
                "the replicas: the leader runs an earlier release; use `quorate status`".to_owned(),
            );
        }
        Err(error) => {
            let error = CliError::from(error)
                .context("cannot check the cluster (for a plain etcd, use --from)");
            return Err(match error.exit() {
                Exit::Unavailable => error.details(Vec::from_iter(verdict.reason)),
                _ => error,
            });
        }
    }
    // An election may have ended meanwhile, or a member may have reconnected.
    if verdict.state != State::Serving || !verdict.broken_links().is_empty() {
        verdict = survey::verdict(&client).await?;
    }
    // This command may reach replicas that the one it has asked does not.
    report.findings.retain(|it| it.check != REPLICAS_CHECK);
    report.findings.splice(0..0, verdict.finding());
    report.findings.sort_by_key(|it| it.severity != "critical");
    if !verdict.is_serving {
        return Ok((report, None));
    }
    report.serving = true;
    let leader = &verdict.cluster;
    if leader.segments > 0 {
        examine_files(context, args, leader.object_store.is_some(), &mut report).await?;
    }
    let store = EtcdStore::new(
        context.with_endpoints(verdict.endpoints()).client()?,
        context.timeout(),
    );
    Ok((report, Some(store)))
}

/// Checks the files of the cluster's own segments, and replaces what the leader has reported about them.
async fn examine_files(
    context: &Context,
    args: &Args,
    has_object_store: bool,
    report: &mut ClusterReport,
) -> Result<(), CliError> {
    let last_check = report
        .not_checked
        .extract_if(.., |it| it.starts_with(UNCHECKED_FILES))
        .last();
    if !has_object_store {
        report
            .not_checked
            .push("files: quorate.objectStore.url is not set".to_owned());
    } else if args.no_files {
        report
            .not_checked
            .push(last_check.unwrap_or_else(|| "files: --no-files was given".to_owned()));
    } else {
        let files = objects::report(context).await;
        let files = files
            .map_err(|error| error.context("cannot check the files (--no-files skips them)"))?;
        let (finding, storage) = files.into_findings();
        report
            .findings
            .retain(|it| it.check != "alarm-files-missing");
        report.findings.splice(0..0, finding);
        report.storage = storage;
        report
            .not_checked
            .push("the contents of files: only their presence and size are checked".to_owned());
    }
    Ok(())
}

async fn examine_milvus(
    context: &Context,
    source: &dyn KeySource,
    args: &Args,
    objects: Option<Arc<dyn Objects>>,
    report: &mut Report,
) -> Result<(), CliError> {
    let root_paths = match &args.root_path {
        Some(path) => vec![path.clone()],
        None => {
            let roots = find_roots(source)
                .await
                .map_err(|error| failure(error.into()))?;
            report.not_checked.extend(roots.not_checked());
            roots.paths
        }
    };
    if root_paths.is_empty() && objects.is_some() {
        return Err(no_milvus());
    }
    if root_paths.len() > 1 && objects.is_some() {
        let problem = format!(
            "there are several Milvus deployments: {}",
            root_paths.join(", ")
        );
        return Err(
            CliError::usage(problem).hint("choose the owner of the object store with --root-path")
        );
    }
    for root_path in &root_paths {
        let patient = Patient {
            source,
            root_path,
            objects: objects.clone(),
            is_live: !args.source.is_file(),
        };
        let mut examined = examine(&patient).await.map_err(failure)?;
        if examined.has_quorate_datacoord && report.cluster.is_some() {
            examined = leader::report(context, examined).await?;
        }
        report.milvus.push(examined);
    }
    Ok(())
}

fn no_milvus() -> CliError {
    let problem = anyhow::anyhow!("no Milvus metadata was found");
    CliError::failed(problem).hint("name its etcd.rootPath with --root-path")
}

fn failure(error: DoctorError) -> CliError {
    match error {
        DoctorError::Keys(EtcdError::Failed(ApiError::NotReady(problem))) => {
            CliError::unavailable(anyhow::anyhow!("cannot read Milvus's keys from {problem}"))
        }
        DoctorError::Keys(EtcdError::Refused(_)) => CliError::failed(error)
            .hint("the store compacts its history faster than it can be read; use --from-file with a snapshot"),
        DoctorError::NoMilvus(_) => CliError::failed(error).hint("--root-path is the etcd.rootPath of milvus.yaml"),
        _ => CliError::failed(error),
    }
}
