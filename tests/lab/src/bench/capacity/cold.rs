//! Brings a new cluster up: data nodes register, channels are assigned to them, and segments are made.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use quorate_local_cluster::Cluster;
use quorate_rpc::proto::quorate::collection::Collection;
use quorate_rpc::proto::quorate::oracle::AllocIdRequest;
use quorate_rpc::proto::quorate::oracle::oracle_client::OracleClient;
use quorate_rpc::{Client, ClientOptions, Retry};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::collection;
use super::super::segments::{self, BenchChannel, share, timestamp};
use super::apart::Apart;
use super::fleet::Fleet;
use super::stand_in::StandIn;

/// Calls in flight.
const PARALLEL: usize = 64;
/// Dimension of the vectors.
const DIM: u32 = 64;
/// Files that one data node may have open here: its port, its own calls to the leader and to a follower, and the
/// leader's to it.
const FILES_PER_NODE: usize = 5;
/// Files for everything else.
const FILES_KEPT: usize = 300;
/// How long it may take until data nodes have all channels.
const WATCH_TIMEOUT: Duration = Duration::from_secs(600);
/// Channels whose assignment the coordinator may not have completed yet when their data nodes have them.
const LAST: usize = 1024;
/// How often the timestamp is renewed that time ticks are taken from.
const CLOCK_INTERVAL: Duration = Duration::from_millis(20);

/// Collections as RootCoord would make them. The coordinator does not know them yet.
pub(super) async fn collections(
    client: &Client,
    collections: usize,
    channels: usize,
) -> Result<Vec<Arc<Collection>>> {
    let count = u32::try_from(2 * collections)?;
    let ids = client
        .call(Retry::Idempotent, |leader| async move {
            OracleClient::new(leader)
                .alloc_id(AllocIdRequest { count })
                .await
        })
        .await?;
    let numbers = (0..collections).zip((ids.first..).step_by(2));
    let made = numbers.map(|(number, id)| {
        let schema = collection::schema(&format!("collection_{number}"), DIM, 0);
        let own = (number..channels).step_by(collections);
        let own = own.map(|channel| format!("dml_{channel}_{id}v{}", channel / collections));
        collection::of_root_coord(id, schema, own.collect())
    });
    Ok(made.collect())
}

/// Starts the data nodes, whose servers run on `ports`, and registers them; they go on to send heartbeats.
pub(super) async fn data_nodes(
    cluster: &Cluster,
    fleet: &Arc<Fleet>,
    count: usize,
    ports: &Apart,
    tasks: &mut JoinSet<()>,
) -> Result<Vec<Arc<StandIn>>> {
    let (files, needed) = (
        quorate_rpc::files::raise_limit(),
        count * FILES_PER_NODE + FILES_KEPT,
    );
    ensure!(
        files >= needed,
        "{count} data nodes need {needed} open files, but the limit is {files}: raise it (ulimit -n) or reduce \
             --nodes"
    );
    // Clients ask the first endpoint first: this is the leader.
    let (leader, _) = cluster.wait_for_leader().await?;
    let mut endpoints = cluster.endpoints();
    endpoints.rotate_left(leader);
    let mut listening = Vec::with_capacity(count);
    for _ in 0..count {
        let client = Client::new(endpoints.clone(), ClientOptions::default())?;
        let node = Arc::new(StandIn::new(fleet.clone(), client));
        let binding = TcpListener::bind((cluster.address().to_owned(), 0));
        let listener = ports.handle().spawn(binding).await??;
        let address = listener.local_addr()?.to_string();
        tasks.spawn_on(node.clone().serve(listener), ports.handle());
        listening.push((node, address));
    }
    let mut registering = stream::iter(listening.into_iter().enumerate())
        .map(|(number, (node, address))| async move {
            let registered = node.register(&address).await?;
            Ok::<_, anyhow::Error>((number, node, address, registered))
        })
        .buffer_unordered(PARALLEL);
    let mut nodes = Vec::with_capacity(count);
    while let Some((number, node, address, registered)) = registering.try_next().await? {
        let phase = Duration::from_secs(1) * u32::try_from(number)? / u32::try_from(count)?;
        tasks.spawn(node.clone().live(address, registered, phase));
        nodes.push(node);
    }
    Ok(nodes)
}

/// Announces all channels. Returns how long it took until each was watched by a data node.
pub(super) async fn assign(client: &Client, fleet: &Fleet) -> Result<Duration> {
    let mut collections: Vec<Arc<Collection>> = Vec::new();
    for channel in &fleet.channels {
        if collections
            .last()
            .is_none_or(|last| last.id != channel.collection.id)
        {
            collections.push(channel.collection.clone());
        }
    }
    let started = Instant::now();
    let announcing = stream::iter(collections)
        .map(|collection| collection::announce(client, collection))
        .buffer_unordered(PARALLEL)
        .try_collect::<()>();
    let (_, last) = tokio::try_join!(announcing, fleet.all_watched(WATCH_TIMEOUT, LAST))?;
    stream::iter(last)
        .map(|number| collection::watched(client, &fleet.channels[number].name))
        .buffer_unordered(PARALLEL)
        .try_collect::<()>()
        .await?;
    Ok(started.elapsed())
}

/// Makes `count` flushed segments, spread over all channels, and opens one more on each.
pub(super) async fn fill(nodes: &[Arc<StandIn>], fleet: &Fleet, count: usize) -> Result<()> {
    let owned: Vec<(Arc<StandIn>, usize)> = nodes
        .iter()
        .flat_map(|node| {
            let numbers = node.channels().into_iter();
            numbers.map(move |number| (node.clone(), number))
        })
        .collect();
    let channels = fleet.channels.len();
    let groups: Vec<(BenchChannel, usize)> = owned
        .iter()
        .map(|(node, number)| (node.place(*number), share(count, channels, *number)))
        .filter(|(_, count)| *count > 0)
        .collect();
    segments::fill(groups).await?;
    stream::iter(owned)
        .map(|(node, number)| async move { node.open(number).await })
        .buffer_unordered(PARALLEL)
        .try_collect()
        .await
}

/// Keeps the fleet's timestamp fresh, as a message queue would that all data nodes read.
pub(super) async fn keep_time(client: Client, fleet: Arc<Fleet>) {
    loop {
        match timestamp(&client).await {
            Ok(now) => fleet.keep_time(now),
            Err(error) => tracing::warn!(%error, "failed to allocate a timestamp"),
        }
        tokio::time::sleep(CLOCK_INTERVAL).await;
    }
}
