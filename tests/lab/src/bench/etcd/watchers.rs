//! One writer with many watchers. A write counts as complete when all watchers have received its event, so that no
//! server builds up a backlog of events.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::StreamExt;
use futures::stream;
use quorate_rpc::proto::etcd::watch_client::WatchClient;
use quorate_rpc::proto::etcd::watch_request::RequestUnion;
use quorate_rpc::proto::etcd::{WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Streaming;

use super::super::callers::{self, Called, Caller};
use super::load::Target;
use super::member::Member;

/// What is watched.
const KEY: &str = "bench-watched";
/// How long a watch may take to begin, or to deliver an event.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// Writes a key and waits for the watchers.
struct Writer {
    members: Vec<Member>,
    /// One permit for each event that a watcher has received.
    told: Arc<Semaphore>,
    watchers: u32,
}

impl Caller for Writer {
    async fn call(&mut self, turn: usize) -> Result<()> {
        let at = turn % self.members.len();
        self.members[at].put(KEY.to_owned()).await?;
        let all = timeout(PATIENCE, self.told.acquire_many(self.watchers)).await;
        all.context("a watcher did not receive an event")??.forget();
        Ok(())
    }
}

/// Measures the writes of one client with this many watchers, which are spread over the members.
pub(super) async fn measure(target: &Target, watchers: usize, time: Duration) -> Result<Called> {
    let (writer, mut watching) = begin(target, watchers).await?;
    let called = callers::measure([writer], &target.pids, time).await?;
    check(&mut watching)?;
    Ok(called)
}

/// Lets one client write so often with this many watchers. Returns the time on a CPU that the servers took for each
/// event that a watcher got, in microseconds.
pub(super) async fn cost(target: &Target, watchers: usize, writes: usize) -> Result<f64> {
    let (writer, mut watching) = begin(target, watchers).await?;
    let of_write = callers::cost([writer], &target.pids, writes).await?;
    check(&mut watching)?;
    Ok(of_write / watchers.max(1) as f64)
}

/// Fails if a watch has ended.
fn check(watching: &mut JoinSet<Result<()>>) -> Result<()> {
    match watching.try_join_next() {
        Some(ended) => ended?,
        None => Ok(()),
    }
}

/// Begins the watches. Returns who writes for them, and their tasks.
async fn begin(target: &Target, watchers: usize) -> Result<(Writer, JoinSet<Result<()>>)> {
    let told = Arc::new(Semaphore::new(0));
    let mut watching = JoinSet::new();
    let request = WatchCreateRequest {
        key: KEY.into(),
        ..WatchCreateRequest::default()
    };
    let connected = target.connect_clients(watchers.div_ceil(target.endpoints.len().max(1)));
    for mut member in connected.await?.into_iter().flatten().take(watchers) {
        watching.spawn(count(member.watch(request.clone()).await?, told.clone()));
    }
    let writer = Writer {
        members: target.connect().await?,
        told,
        watchers: u32::try_from(watchers)?,
    };
    Ok((writer, watching))
}

/// Adds a permit for each event, until it is dropped.
pub(super) async fn count(mut watch: Watch, events: Arc<Semaphore>) -> Result<()> {
    loop {
        events.add_permits(watch.next().await?);
    }
}

/// A watch on a stream of its own.
pub(super) struct Watch(Streaming<WatchResponse>);

impl Member {
    /// Creates a watch, and waits until the member has confirmed it.
    pub(super) async fn watch(&mut self, request: WatchCreateRequest) -> Result<Watch> {
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(request)),
        };
        let requests = stream::iter([create]).chain(stream::pending());
        let mut client = WatchClient::new(self.channel()).max_decoding_message_size(usize::MAX);
        let creating = async {
            let mut watch = Watch(client.watch(requests).await?.into_inner());
            watch.next().await.map(|_| watch)
        };
        let created = timeout(PATIENCE, creating).await;
        created.context("a watch was not created")?
    }
}

impl Watch {
    /// The number of events in the next response.
    pub(super) async fn next(&mut self) -> Result<usize> {
        match self.0.message().await? {
            Some(response) if response.canceled => {
                bail!("a watch was canceled: {}", response.cancel_reason)
            }
            Some(response) => Ok(response.events.len()),
            None => bail!("a watch stream closed unexpectedly"),
        }
    }
}
