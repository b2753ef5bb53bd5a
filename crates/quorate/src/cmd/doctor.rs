//! `quorate doctor`: checks the cluster, and the metadata of each Milvus deployment in it, in an etcd cluster or in a snapshot.

mod source;
mod text;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_coord::ApiError;
use quorate_coord::milvus::doctor::{
    DoctorError, EtcdError, KeySource, Patient, examine, find_roots,
};
use quorate_coord::outbound::objects::{Objects, StoredObjects};
use quorate_objects::ObjectStoreConfig;
use quorate_rpc::Retry;
use quorate_rpc::proto::quorate::doctor::doctor_client::DoctorClient;
use quorate_rpc::proto::quorate::doctor::{
    CollectionStorage, ExamineRequest, Finding, MilvusReport,
};
use serde::Serialize;
use tonic::Code;

use super::etcd_file::EtcdFile;
use super::etcd_store::{EtcdAccess, EtcdStore};
use super::{objects, status};
use crate::answer::CommandOutput;
use crate::context::Context;
use crate::error::{CliError, Exit};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Check Milvus on this etcd cluster instead; no Quorate cluster is needed
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,…")]
    from: Vec<String>,
    /// Check Milvus in an etcd snapshot, or in `member/snap/db` of a stopped member, instead
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "etcd_ca", "etcd_user"])]
    from_file: Option<PathBuf>,
    /// Milvus's etcd.rootPath. Default: every deployment that is found
    #[arg(long, value_name = "PATH")]
    root_path: Option<String>,
    /// Check the files when Milvus runs its own DataCoord: s3://BUCKET/ROOT (its minio.rootPath) or a directory
    #[arg(long, value_name = "URL")]
    object_store: Option<String>,
    /// Skip the check of files, which sends about one request for each
    #[arg(long, conflicts_with = "object_store")]
    no_files: bool,
    #[command(flatten)]
    etcd: EtcdAccess,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    /// Nothing was found in what was checked.
    ok: bool,
    /// None with `--from` and `--from-file`.
    cluster: Option<ClusterReport>,
    milvus: Vec<MilvusReport>,
    not_checked: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
struct ClusterReport {
    serving: bool,
    findings: Vec<Finding>,
    not_checked: Vec<String>,
    /// Of the collections whose DataCoord the cluster is.
    storage: Vec<CollectionStorage>,
}

impl Report {
    fn findings(&self) -> impl Iterator<Item = &Finding> {
        let cluster = self.cluster.iter().flat_map(|it| &it.findings);
        cluster.chain(self.milvus.iter().flat_map(|it| &it.findings))
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let objects = args.object_store.as_deref().map(open_objects).transpose()?;
    let mut report = Report::default();
    let source: Option<Box<dyn KeySource>> = if let Some(path) = args.from_file.clone() {
        let name = path.display().to_string();
        let opened = tokio::task::spawn_blocking(move || EtcdFile::open(&path)?.into_indexed());
        let opened = opened.await.map_err(io::Error::other).flatten();
        Some(Box::new(
            opened.map_err(|error| CliError::from(error).context(name))?,
        ))
    } else if !args.from.is_empty() {
        Some(Box::new(args.etcd.connect(&args.from, context.timeout())?))
    } else {
        let (cluster, store) = examine_cluster(context, &args).await?;
        report.cluster = Some(cluster);
        store.map(|store| Box::new(store) as Box<dyn KeySource>)
    };
    match source {
        Some(source) => examine_milvus(&*source, &args, objects, &mut report).await?,
        None => report
            .not_checked
            .push("Milvus's metadata: the cluster has no leader".to_owned()),
    }
    let problems = report.findings().count();
    report.ok = problems == 0;
    let is_serving = report.cluster.as_ref().is_none_or(|it| it.serving);
    let output = CommandOutput::new(&report, text::of(&report))?;
    Ok(output
        .exit_unless(report.ok, Exit::Attention)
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

/// The cluster's own findings, and its keyspace if it can be read.
async fn examine_cluster(
    context: &Context,
    args: &Args,
) -> Result<(ClusterReport, Option<EtcdStore>), CliError> {
    let viewer = context.viewer()?;
    let examined = viewer.call(Retry::Idempotent, |leader| async move {
        DoctorClient::new(leader).examine(ExamineRequest {}).await
    });
    let mut report = ClusterReport::default();
    match examined.await {
        Ok(found) => (report.findings, report.not_checked) = (found.findings, found.not_checked),
        Err(error) if error.refusal() == Some(Code::Unimplemented) => {
            report.not_checked.push(
                "the replicas: the leader runs an earlier release; use `quorate status`".to_owned(),
            );
        }
        Err(error) => {
            let error = CliError::from(error)
                .context("cannot check the cluster (for a plain etcd, use --from)");
            return Err(match error.exit() {
                Exit::Unavailable => error.details(vec![status::UNREACHABLE_HINT.to_owned()]),
                _ => error,
            });
        }
    }
    let statuses = status::ask_all(&context.client()?).await;
    let responding = statuses
        .iter()
        .filter_map(|(address, it)| Some((address, it.as_ref().ok()?)));
    let Some((_, leader)) = responding.clone().find(|(_, status)| status.leading) else {
        return Ok((report, None));
    };
    report.serving = true;
    match (leader.segments, &leader.object_store) {
        (0, _) => {}
        (_, None) => report
            .not_checked
            .push("files: quorate.objectStore.url is not set".to_owned()),
        _ if args.no_files => report
            .not_checked
            .push("files: --no-files was given".to_owned()),
        _ => match objects::report(context).await {
            Ok(files) => {
                let (finding, storage) = files.into_findings();
                report
                    .findings
                    .retain(|it| it.check != "alarm-files-missing");
                report.findings.splice(0..0, finding);
                report.storage = storage;
            }
            Err(error) => {
                return Err(error.context("cannot check the files (--no-files skips them)"));
            }
        },
    }
    // Followers first, to spare the leader.
    let mut ready: Vec<_> = responding
        .filter(|(_, it)| it.leading || it.health == "ready")
        .collect();
    ready.sort_by_key(|(_, status)| status.leading);
    let endpoints = ready
        .into_iter()
        .map(|(address, _)| address.clone())
        .collect();
    let store = EtcdStore::new(
        context.with_endpoints(endpoints).client()?,
        context.timeout(),
    );
    Ok((report, Some(store)))
}

async fn examine_milvus(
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
    if root_paths.is_empty() && (report.cluster.is_none() || objects.is_some()) {
        let problem = anyhow::anyhow!("no Milvus metadata was found");
        return Err(CliError::failed(problem).hint("name its etcd.rootPath with --root-path"));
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
            is_live: args.from_file.is_none(),
        };
        report
            .milvus
            .push(examine(&patient).await.map_err(failure)?);
    }
    Ok(())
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
