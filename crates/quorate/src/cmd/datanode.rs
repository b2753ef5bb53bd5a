//! `quorate datanode`: runs the reference data node in this process.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use clap::builder::BoolishValueParser;
use futures::future::join_all;
use quorate_datanode::{Config, DataNode};

use crate::answer::CommandOutput;
use crate::contact::Need;
use crate::context::Context;
use crate::error::CliError;
use crate::shutdown;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Listen address. Default: port 21124 on the network interface that routes to the replicas
    #[arg(long, env = "QUORATE_DATANODE_LISTEN", value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// host:port that replicas and writers use to reach this node, if it differs from the listen address
    #[arg(long, env = "QUORATE_DATANODE_ADVERTISE", default_value = "")]
    advertise: String,
    /// Require mTLS: serve with --tls-cert, and accept only client certificates from the same CA
    #[arg(long, env = "QUORATE_DATANODE_TLS", value_parser = BoolishValueParser::new())]
    listen_tls: bool,
    /// Listen address for /healthz, /readyz and /metrics, without TLS. Default: disabled
    #[arg(long, env = "QUORATE_DATANODE_HEALTH_LISTEN", value_name = "IP:PORT")]
    health_listen: Option<SocketAddr>,
    /// Object store for rows and indexes: a path, or s3://, az:// or gs://bucket/prefix. Default: data/objects
    #[arg(long, env = "QUORATE_OBJECT_STORE")]
    object_store: Option<String>,
    /// Maximum size of the row buffer, in MiB; writers block while it is full
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    buffer_mib: u64,
    /// Write a segment's buffered rows to the object store when they reach this size, in MiB
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    segment_sync_mib: u64,
    /// Maximum time before buffered rows are written to the object store: milliseconds, or a duration such as 10s
    #[arg(long, default_value_t = 10_000, value_parser = crate::cli::duration::milliseconds(1..=u64::MAX))]
    sync_interval_ms: u64,
    /// Interval between time ticks, which report each channel's progress: milliseconds, or a duration such as 1s
    #[arg(long, default_value_t = 200, value_parser = crate::cli::duration::milliseconds(1..=u64::MAX))]
    tick_interval_ms: u64,
    /// Time limit for writing buffered rows at shutdown: milliseconds, or a duration such as 10s
    #[arg(long, default_value_t = 10_000, value_parser = crate::cli::duration::milliseconds(0..=u64::MAX))]
    stop_timeout_ms: u64,
    /// Stop when stdin closes, as it does when the parent process exits
    #[arg(long)]
    exit_with_parent: bool,
}

/// The default object store.
const OBJECTS: &str = "data/objects";
/// The default port of a data node.
const PORT: u16 = 21124;
/// Time between two searches for a route to the endpoints, whose names may not be known yet.
const ROUTE_INTERVAL: Duration = Duration::from_secs(1);

/// The address to listen on, and the one to advertise; empty: the same.
async fn addresses(
    listen: Option<SocketAddr>,
    advertise: String,
    endpoints: &[String],
) -> (SocketAddr, String) {
    match listen {
        None => ((own_address(endpoints).await, PORT).into(), advertise),
        // It listens on every address of this machine: one of them must be advertised.
        Some(listen) if listen.ip().is_unspecified() && advertise.is_empty() => {
            let named = SocketAddr::from((own_address(endpoints).await, listen.port()));
            match listen.port() {
                // The port is known only when it is bound.
                0 => (named, advertise),
                _ => (listen, named.to_string()),
            }
        }
        Some(listen) => (listen, advertise),
    }
}

/// The address of this machine from which the endpoints are reached, and at which their machines reach this
/// one. Loopback only when all of them are on it.
async fn own_address(endpoints: &[String]) -> IpAddr {
    let mut told = false;
    loop {
        let routes = join_all(endpoints.iter().map(|endpoint| route_to(endpoint))).await;
        let mut found: Vec<IpAddr> = routes.iter().flatten().copied().collect();
        found.sort_by_key(IpAddr::is_loopback);
        if let Some(address) = found.first() {
            return *address;
        }
        if !told && let Some(Err(error)) = routes.first() {
            told = true;
            tracing::warn!(%error, ?endpoints, "no route to the endpoints yet; retrying");
        }
        tokio::time::sleep(ROUTE_INTERVAL).await;
    }
}

/// Sends nothing: the system says which address it would send from.
async fn route_to(endpoint: &str) -> std::io::Result<IpAddr> {
    let mut last = std::io::Error::other(format!("{endpoint} does not resolve to an address"));
    for target in tokio::net::lookup_host(endpoint).await? {
        let any: IpAddr = match target {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let route = || {
            let socket = UdpSocket::bind((any, 0))?;
            socket.connect(target)?;
            socket.local_addr()
        };
        match route() {
            Ok(local) => return Ok(local.ip()),
            Err(error) => last = error,
        }
    }
    Err(last)
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let stop = shutdown::token(args.exit_with_parent)?;
    let reload = shutdown::hangups()?;
    let (tls, token) = (context.tls()?, context.token()?);
    let listen_tls = match args.listen_tls {
        true => Some(context.node_tls()?),
        false => None,
    };
    context.diagnose_as(Need::DataNode, tls.clone(), token.clone())?;
    let calling = tls.iter().map(|tls| tls.credentials().clone());
    let called = listen_tls.iter().map(|tls| tls.credentials().clone());
    let shown = calling.chain(called).collect();
    tokio::spawn(quorate_rpc::tls::watch(shown, reload, |_, _| {}));
    let (listen, advertise) = tokio::select! {
        found = addresses(args.listen, args.advertise, context.endpoints()) => found,
        () = stop.cancelled() => return Ok(CommandOutput::silent()),
    };
    let config = Config {
        listen,
        advertise,
        coordinators: context.endpoints().to_vec(),
        coordinator_tls: tls,
        coordinator_token: token,
        listen_tls,
        listen_health: args.health_listen,
        object_store: super::store::store_argument(args.object_store.as_deref())
            .unwrap_or_else(|| OBJECTS.to_owned()),
        buffer_max_bytes: args.buffer_mib << 20,
        segment_sync_bytes: args.segment_sync_mib << 20,
        sync_interval: Duration::from_millis(args.sync_interval_ms),
        tick_interval: Duration::from_millis(args.tick_interval_ms),
        stop_timeout: Duration::from_millis(args.stop_timeout_ms),
        ..Config::default()
    };
    // Registering waits for the coordinator as long as it takes; a signal must end that too.
    let node = tokio::select! {
        node = DataNode::start(config) => node.map_err(CliError::failed)?,
        () = stop.cancelled() => return Ok(CommandOutput::silent()),
    };
    let address = node.local_addr();
    let health = node.health_addr().map(|address| address.to_string());
    tracing::info!(node = node.node_id(), %address, health, "data node is up");
    if args.listen_tls {
        tracing::info!(
            "port {address} uses mTLS and accepts commands from replicas and rows from writers"
        );
    } else if !address.ip().is_loopback() {
        tracing::warn!(
            "port {address} has no TLS and accepts commands and rows from any client. Restrict it to trusted \
             machines, or use --listen-tls (QUORATE_DATANODE_TLS)"
        );
    }
    tokio::select! {
        () = node.wait() => {
            return Err(CliError::failed(anyhow::anyhow!("the data node stopped unexpectedly"))
                .hint("see its log for the cause"));
        }
        reason = quorate_runtime::tasks::wait_for_lost_task() => return Err(CliError::failed(anyhow::Error::msg(reason))),
        () = stop.cancelled() => {}
    }
    node.stop().await;
    Ok(CommandOutput::silent())
}

#[cfg(test)]
mod tests {
    async fn addresses(listen: Option<&str>, advertise: &str, endpoint: &str) -> (String, String) {
        let listen = listen.map(|listen| listen.parse().unwrap());
        let endpoints = ["127.0.0.1:1".to_owned(), endpoint.to_owned()];
        let found = super::addresses(listen, advertise.to_owned(), &endpoints).await;
        (found.0.to_string(), found.1)
    }

    #[tokio::test]
    async fn a_node_is_named_as_others_reach_it() {
        let text = |listen: &str, advertise: &str| (listen.to_owned(), advertise.to_owned());
        let here = "127.0.0.1:13333";
        assert_eq!(addresses(None, "", here).await, text("127.0.0.1:21124", ""));
        let any = addresses(Some("0.0.0.0:7"), "", here).await;
        assert_eq!(any, text("0.0.0.0:7", "127.0.0.1:7"));
        let any = addresses(Some("0.0.0.0:0"), "", here).await;
        assert_eq!(any, text("127.0.0.1:0", ""));
        let given = addresses(Some("0.0.0.0:7"), "host-1:7", here).await;
        assert_eq!(given, text("0.0.0.0:7", "host-1:7"));
    }

    #[test]
    fn the_documentation_has_every_option() {
        let command = <super::Args as clap::Args>::augment_args(clap::Command::new("datanode"));
        let documentation = include_str!("../../../../docs/config.md");
        for option in command.get_arguments().filter_map(clap::Arg::get_long) {
            let row = format!("| `--{option}` |");
            assert!(documentation.contains(&row), "docs/config.md: {row}");
        }
    }
}
