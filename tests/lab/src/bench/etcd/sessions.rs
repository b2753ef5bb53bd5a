//! Clients with a lease each, as Milvus's components have: they renew it, or pass a lock among them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::stream;
use quorate_rpc::proto::etcd::lease_client::LeaseClient;
use quorate_rpc::proto::etcd::range_request::{SortOrder, SortTarget};
use quorate_rpc::proto::etcd::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest,
    WatchCreateRequest,
};
use tokio::time::timeout;

use super::super::callers::{self, Called, Caller};
use super::load::{Call, Target};
use super::member::Member;
use super::watchers::PATIENCE;

/// Longer than the benchmark, so that no lease expires during a measurement.
const TTL_SECONDS: i64 = 86_400;

/// Measures [`Call::KeepAlive`] or [`Call::Lock`].
pub(super) async fn measure(
    target: &Target,
    call: Call,
    clients: usize,
    time: Duration,
) -> Result<Called> {
    let mut sessions = Vec::new();
    for members in target.connect_clients(clients).await? {
        let member = members.first().context("the cluster has no members")?;
        let grant = LeaseGrantRequest {
            ttl: TTL_SECONDS,
            id: 0,
        };
        let granted = LeaseClient::new(member.channel()).lease_grant(grant).await;
        let lease = granted?.into_inner().id;
        sessions.push(Session {
            members,
            call,
            lease,
        });
    }
    callers::measure(sessions, &target.pids, time).await
}

struct Session {
    members: Vec<Member>,
    call: Call,
    lease: i64,
}

impl Caller for Session {
    async fn call(&mut self, turn: usize) -> Result<()> {
        let member = self.members[turn % self.members.len()].clone();
        match self.call {
            Call::Lock => timeout(PATIENCE, lock_and_unlock(member, self.lease)).await?,
            _ => keep_alive(&member, self.lease).await,
        }
    }
}

/// Renews a lease on a stream of its own, like `KeepAliveOnce` of etcd's Go client.
async fn keep_alive(member: &Member, id: i64) -> Result<()> {
    let requests = stream::iter([LeaseKeepAliveRequest { id }]);
    let mut client = LeaseClient::new(member.channel());
    let mut responses = client.lease_keep_alive(requests).await?.into_inner();
    let response = responses.message().await?;
    ensure!(response.is_some_and(|it| it.ttl > 0), "a lease has expired");
    Ok(())
}

/// Queues with a key, waits until all older keys are deleted, and deletes its own.
async fn lock_and_unlock(mut member: Member, lease: i64) -> Result<()> {
    let key = format!("lock/{lease:x}");
    let put = PutRequest {
        key: key.clone().into(),
        lease,
        ..PutRequest::default()
    };
    let header = member.kv().put(put).await?.into_inner().header;
    let predecessor = RangeRequest {
        key: "lock/".into(),
        range_end: "lock0".into(),
        max_create_revision: header.context("a response has no header")?.revision - 1,
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Descend.into(),
        limit: 1,
        ..RangeRequest::default()
    };
    loop {
        let found = member.range(predecessor.clone()).await?;
        let (Some(kv), Some(header)) = (found.kvs.first(), found.header) else {
            break;
        };
        let deletion = WatchCreateRequest {
            key: kv.key.clone(),
            start_revision: header.revision + 1,
            ..WatchCreateRequest::default()
        };
        let mut watch = member.watch(deletion).await?;
        while watch.next().await? == 0 {}
    }
    let delete = DeleteRangeRequest {
        key: key.into(),
        ..DeleteRangeRequest::default()
    };
    member.kv().delete_range(delete).await?;
    Ok(())
}
