//! The listing with which a Milvus 2.6 coordinator starts.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};
use quorate_rpc::proto::etcd::RangeRequest;
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::range_request::SortOrder;
use serde::Serialize;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::super::load::Target;
use super::super::member::open;
use super::{layout, peak_memory_during, retried};

/// Milvus's `metastore.paginationSize`.
const PAGE_KEYS: i64 = 100_000;
/// Milvus's `metastore.readConcurrency`.
const CONCURRENCY: usize = 32;

/// The listing on one side.
#[derive(Debug, Serialize)]
pub struct Listing {
    /// Its duration.
    pub seconds: f64,
    /// The duration of its slowest page.
    pub page_seconds: f64,
    /// Peak resident memory of the largest member meanwhile.
    pub memory_mb: f64,
}

/// Lists the keys of all segments. The prefixes are spread over the members, as by etcd's Go client.
pub(super) async fn measure(target: &Target, segments: u32) -> Result<Listing> {
    let mut members = Vec::new();
    for endpoint in &target.endpoints {
        members.push(KvClient::new(open(endpoint).await?).max_decoding_message_size(usize::MAX));
    }
    let began = Instant::now();
    let prefixes = layout::listed_prefixes()
        .into_iter()
        .zip(members.into_iter().cycle());
    let listing = stream::iter(prefixes)
        .map(|(prefix, member)| async move { tokio::spawn(list(member, prefix)).await? })
        .buffer_unordered(CONCURRENCY)
        .try_collect::<Vec<_>>();
    let (peak, listed) = peak_memory_during(&target.pids, listing).await;
    let listed = listed?;
    let (keys, expected) = (
        listed.iter().map(|(keys, _)| keys).sum::<u64>(),
        u64::from(segments) * layout::KEYS,
    );
    ensure!(keys == expected, "listed {keys} of {expected} keys");
    let slowest = listed.iter().map(|(_, slowest)| *slowest).max();
    Ok(Listing {
        seconds: began.elapsed().as_secs_f64(),
        page_seconds: slowest.unwrap_or_default().as_secs_f64(),
        memory_mb: peak as f64 / 1e6,
    })
}

/// Returns the number of keys under a prefix that ends with a slash, and the duration of the slowest page.
async fn list(member: KvClient<Channel>, prefix: String) -> Result<(u64, Duration)> {
    let mut request = RangeRequest {
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        key: prefix.into(),
        limit: PAGE_KEYS,
        sort_order: SortOrder::Ascend.into(),
        ..RangeRequest::default()
    };
    let (mut keys, mut slowest) = (0, Duration::ZERO);
    loop {
        let began = Instant::now();
        let page = retried(|| async { member.clone().range(request.clone()).await })
            .await?
            .into_inner();
        slowest = slowest.max(began.elapsed());
        keys += page.kvs.len() as u64;
        match page.kvs.last() {
            Some(last) if page.more => request.key = [&last.key[..], &[0]].concat().into(),
            _ => return Ok((keys, slowest)),
        }
    }
}
