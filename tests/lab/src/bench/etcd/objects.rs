//! What a Kubernetes API server does with its objects: it lists, counts and updates them, and reads their history.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};
use prost::bytes::Bytes;
use quorate_local_cluster::usage;
use quorate_rpc::proto::etcd::{RangeRequest, WatchCreateRequest};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::super::callers::{self, Called, Caller};
use super::load::{Call, Target};
use super::member::Member;
use super::puts::random_value;
use super::watchers::{self, PATIENCE};

const OBJECTS: usize = 50_000;
pub(super) const OBJECT_BYTES: usize = 3000;
const PREFIX: &str = "/registry/pods/";
const PREFIX_END: &str = "/registry/pods0";
/// Events that one watch reads from the history.
const HISTORY_EVENTS: usize = 10_000;
/// Coprime to [`OBJECTS`], so that consecutive numbers visit every object, far apart.
const STRIDE: usize = 7919;

fn key(number: usize) -> String {
    let object = number * STRIDE % OBJECTS;
    format!("{PREFIX}namespace-{:03}/pod-{object:06}", object % 200)
}

fn all() -> RangeRequest {
    RangeRequest {
        key: PREFIX.into(),
        range_end: PREFIX_END.into(),
        ..RangeRequest::default()
    }
}

fn changes_from(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: PREFIX.into(),
        range_end: PREFIX_END.into(),
        start_revision,
        prev_kv: true,
        ..WatchCreateRequest::default()
    }
}

/// Writes every object twice, so that each has a previous version.
pub(super) async fn fill(target: &Target) -> Result<()> {
    let members = target.connect().await?;
    let put = |(number, mut member): (usize, Member)| async move {
        let value = random_value(number, OBJECT_BYTES);
        member.put_value(key(number), value).await
    };
    let puts = (0..2 * OBJECTS).zip(members.into_iter().cycle()).map(put);
    let puts = stream::iter(puts).buffer_unordered(100);
    puts.try_collect::<()>().await?;
    usage::rest(&target.pids).await
}

/// Measures a load on the objects that [`fill`] has written.
pub(super) async fn measure(
    target: &Target,
    call: Call,
    clients: usize,
    time: Duration,
) -> Result<Called> {
    let (events, written) = (Arc::new(Semaphore::new(0)), Arc::<AtomicUsize>::default());
    let mut watching = JoinSet::new();
    if call == Call::Update {
        for mut member in target.connect().await? {
            let watch = member.watch(changes_from(0)).await?;
            watching.spawn(watchers::count(watch, events.clone()));
        }
    }
    let connected = target.connect_clients(clients).await?.into_iter();
    let clients = connected.map(|members| Client {
        members,
        call,
        written: written.clone(),
        next_page: None,
    });
    let called = callers::measure(clients, &target.pids, time).await?;
    let due = u32::try_from(watching.len() * written.load(Ordering::Relaxed))?;
    let received = timeout(PATIENCE, events.acquire_many(due)).await;
    received.context("a watch lacks events")??.forget();
    Ok(called)
}

struct Client {
    members: Vec<Member>,
    call: Call,
    /// Shared by all clients.
    written: Arc<AtomicUsize>,
    /// Where a listing continues: its key, its revision, and the number of keys before.
    next_page: Option<(Bytes, i64, usize)>,
}

impl Caller for Client {
    async fn call(&mut self, turn: usize) -> Result<()> {
        let mut member = self.members[turn % self.members.len()].clone();
        match self.call {
            Call::List500 => self.read_page(member, 500, false).await,
            Call::List10000 => self.read_page(member, 10_000, false).await,
            Call::ListKeys => self.read_page(member, 0, true).await,
            Call::CatchUp => catch_up(member).await,
            Call::Count => {
                // The write makes any cached count invalid.
                let value = random_value(turn, OBJECT_BYTES);
                member.put_value(key(turn), value).await?;
                let request = RangeRequest {
                    count_only: true,
                    ..all()
                };
                let count = member.range(request).await?.count;
                ensure!(count == OBJECTS as i64, "{count} objects were counted");
                Ok(())
            }
            _ => {
                let number = self.written.fetch_add(1, Ordering::Relaxed);
                let value = random_value(number, OBJECT_BYTES);
                Ok(member.replace(key(number), value).await?)
            }
        }
    }
}

impl Client {
    async fn read_page(&mut self, mut member: Member, limit: i64, keys_only: bool) -> Result<()> {
        let (key, revision, before) = self.next_page.take().unwrap_or((PREFIX.into(), 0, 0));
        let request = RangeRequest {
            key,
            revision,
            limit,
            keys_only,
            ..all()
        };
        let page = member.range(request).await?;
        let listed = before + page.kvs.len();
        let revision = match revision {
            0 => page.header.context("a response has no header")?.revision,
            revision => revision,
        };
        match page.kvs.last().filter(|_| page.more) {
            Some(last) => {
                let after = [&last.key[..], &[0]].concat();
                self.next_page = Some((after.into(), revision, listed));
            }
            None => ensure!(listed == OBJECTS, "{listed} objects were listed"),
        }
        Ok(())
    }
}

async fn catch_up(mut member: Member) -> Result<()> {
    let from = member.revision().await? - HISTORY_EVENTS as i64 + 1;
    let mut watch = member.watch(changes_from(from)).await?;
    let mut events = 0;
    while events < HISTORY_EVENTS {
        let next = timeout(PATIENCE, watch.next()).await;
        events += next.context("a watch lacks events")??;
    }
    Ok(())
}
