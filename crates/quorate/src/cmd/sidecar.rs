//! `quorate sidecar`: runs the TCP proxy for Milvus in this process.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_rpc::ConnectError;
use quorate_rpc::channel::check_address;
use quorate_sidecar::Config;

use crate::answer::CommandOutput;
use crate::cli::duration::milliseconds;
use crate::contact::Need;
use crate::context::Context;
use crate::error::CliError;
use crate::shutdown;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Listen address for etcd clients: Milvus's etcd.endpoints
    #[arg(
        long,
        env = "QUORATE_SIDECAR_ETCD_LISTEN",
        default_value = "127.0.0.1:2379",
        value_name = "IP:PORT"
    )]
    etcd_listen: SocketAddr,
    /// Listen address for the DataCoord's clients: the replicas' quorate.milvus.dataCoordAddress
    #[arg(
        long,
        env = "QUORATE_SIDECAR_DATACOORD_LISTEN",
        default_value = "127.0.0.1:13335",
        value_name = "IP:PORT"
    )]
    datacoord_listen: SocketAddr,
    /// Listen address for /healthz, /readyz and /metrics
    #[arg(
        long,
        env = "QUORATE_SIDECAR_HEALTH_LISTEN",
        default_value = "127.0.0.1:13339",
        value_name = "IP:PORT"
    )]
    health_listen: SocketAddr,
    /// The only cluster to connect to, as `quorate status` shows it. Default: that of a majority of the endpoints
    #[arg(long, env = "QUORATE_SIDECAR_CLUSTER_ID", value_name = "ID", value_parser = cluster_id)]
    cluster_id: Option<String>,
    /// How long a replica may be silent before its connections are reset: milliseconds, or a duration such as 2s
    #[arg(long, env = "QUORATE_SIDECAR_SILENCE_TIMEOUT", default_value = "800ms", value_name = "TIME", value_parser = milliseconds(500..=60_000))]
    silence_timeout: u64,
    /// Maximum number of client connections; further ones are closed
    #[arg(long, env = "QUORATE_SIDECAR_MAX_CONNECTIONS", default_value_t = 4096, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    max_connections: u16,
}

fn cluster_id(text: &str) -> Result<String, &'static str> {
    match text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("expected 32 hexadecimal digits: cluster_id in `quorate status -o json`"),
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let endpoints = context.endpoints().to_vec();
    let checked = match endpoints.is_empty() {
        true => Err(ConnectError::NoAddress),
        false => endpoints
            .iter()
            .try_for_each(|endpoint| check_address(endpoint)),
    };
    checked.map_err(|error| CliError::usage(format!("--endpoints: {error}")))?;
    if endpoints.contains(&args.etcd_listen.to_string()) {
        let problem = format!(
            "{} is both an endpoint and the sidecar's own address",
            args.etcd_listen
        );
        return Err(CliError::usage(problem).hint("choose another address with --etcd-listen"));
    }
    context.diagnose_as(Need::Sidecar, None, None)?;
    let config = Config {
        endpoints,
        cluster_id: args.cluster_id,
        listen_etcd: args.etcd_listen,
        listen_datacoord: args.datacoord_listen,
        listen_health: args.health_listen,
        silence_timeout: Duration::from_millis(args.silence_timeout),
        connections_max: args.max_connections.into(),
    };
    let running = quorate_sidecar::run(config, shutdown::token(false)?);
    running.await.map_err(CliError::failed)?;
    Ok(CommandOutput::silent())
}
