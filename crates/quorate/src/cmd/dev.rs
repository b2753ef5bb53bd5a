//! `quorate dev`: a whole cluster on this machine, as child processes.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_local_cluster::Cluster;
use quorate_local_cluster::cluster::{Event, Options};
use serde::Serialize;

use crate::answer::{CommandAnswer, OutputFormat, TableColumn, format_table};
use crate::error::CliError;
use crate::shutdown;

/// Time between two checks of the processes.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait until the cluster has all features of this release.
const FEATURES_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of replicas. Default: 3, or as many as the cluster in the folder has
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    replicas: Option<u8>,
    /// Number of data nodes. Default: 2, or as many as the cluster in the folder has
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=50))]
    data_nodes: Option<u8>,
    /// Folder for data, objects and logs. If it has a cluster from an earlier run, that one is started again
    #[arg(long, default_value = "data")]
    data_dir: PathBuf,
    /// First port to use. Default: 13333, or that of the cluster in the folder
    ///
    /// The first replica takes this port for clients, and the next three for other replicas, health and etcd's
    /// clients. Each further replica begins 10 ports higher. The data nodes begin 100 ports higher, and their health
    /// ports 200.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..=65_000))]
    base_port: Option<u16>,
    /// Settings file for the replicas
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Another quorate binary to run the processes with, for example of another version
    #[arg(long, hide = true, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Restart processes that end
    #[arg(long)]
    restart: bool,
    /// Stop when stdin is closed, which happens when the parent process ends
    #[arg(long)]
    exit_with_parent: bool,
}

#[derive(Debug, Serialize)]
struct MemberView {
    name: String,
    address: String,
    pid: u32,
    log: String,
}

pub(crate) async fn run(args: Args, output: OutputFormat) -> Result<CommandAnswer, CliError> {
    let stop = shutdown::token(args.exit_with_parent)?;
    let defaults = Options::in_folder(&args.data_dir);
    let options = Options {
        replicas: args.replicas.map(usize::from),
        data_nodes: args.data_nodes.map(usize::from),
        address: Some(Ipv4Addr::LOCALHOST),
        base_port: args.base_port,
        binary: args.binary.unwrap_or(defaults.binary),
        config: args.config,
        restart: args.restart,
        ..defaults
    };
    quorate_runtime::stderr::tell!("starting a cluster in {} …", args.data_dir.display());
    let mut cluster = tokio::select! {
        cluster = Cluster::start(options) => cluster?,
        // Dropping a cluster that is starting ends its processes.
        () = stop.cancelled() => {
            quorate_runtime::stderr::tell!("stopped before the cluster was up");
            return Ok(CommandAnswer::silent());
        }
    };
    // Until then, a cluster from an earlier release refuses some calls.
    tokio::select! {
        raised = cluster.wait_for_features(FEATURES_TIMEOUT) => {
            if let Err(problem) = raised {
                quorate_runtime::stderr::tell!("{problem:#}");
            }
        }
        () = stop.cancelled() => {}
    }
    announce(&cluster, output)?;
    while !stop.is_cancelled() {
        for event in cluster.watch() {
            match event {
                Event::Ended { name, status } => {
                    quorate_runtime::stderr::tell!("{name} ended: {status}")
                }
                Event::Restarted { name, pid } => {
                    quorate_runtime::stderr::tell!("{name} runs again as process {pid}")
                }
                Event::Failed { name, error } => {
                    quorate_runtime::stderr::tell!("{name} cannot be started again: {error}");
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
            () = stop.cancelled() => {}
        }
    }
    quorate_runtime::stderr::tell!("stopping …");
    cluster.stop().await;
    quorate_runtime::stderr::tell!("stopped");
    Ok(CommandAnswer::silent())
}

fn announce(cluster: &Cluster, output: OutputFormat) -> Result<(), CliError> {
    let members: Vec<MemberView> = cluster
        .members()
        .map(|(address, process)| MemberView {
            name: process.name().to_owned(),
            address: address.to_string(),
            pid: process.pid().unwrap_or(0),
            log: process.log_path().display().to_string(),
        })
        .collect();
    let columns = [
        TableColumn::Text("process"),
        TableColumn::Text("address"),
        TableColumn::Number("pid"),
        TableColumn::Text("log"),
    ];
    let rows = members.iter().map(|member| {
        vec![
            member.name.clone(),
            member.address.clone(),
            member.pid.to_string(),
            member.log.clone(),
        ]
    });
    let text = format!(
        "{}\n\nthe cluster is up; Ctrl-C stops it\n\n\
         export QUORATE_ENDPOINTS={} QUORATE_OBJECT_STORE={}\n\
         export ETCDCTL_ENDPOINTS={}",
        format_table(&columns, rows),
        cluster.endpoints().join(","),
        cluster.store_url(),
        cluster.etcd_endpoints().join(","),
    );
    let value = serde_json::json!({
        "endpoints": cluster.endpoints(),
        "etcd_endpoints": cluster.etcd_endpoints(),
        "object_store": cluster.store_url(),
        "processes": members,
    });
    CommandAnswer::new(&value, text)?.print(output)?;
    Ok(())
}
