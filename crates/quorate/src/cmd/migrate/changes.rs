//! Streams every change of a store, starting at a given revision.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use quorate_etcd::Event;
use quorate_etcd::api::{WatchCreateRequest, WatchRequest, WatchResponse, watch_request};
use quorate_rpc::MAX_DECODE_BYTES;
use quorate_rpc::proto::etcd::watch_client::WatchClient;
use tonic::{Status, Streaming};

use crate::cmd::etcd_store::{EtcdStore, NO_END};
use crate::cmd::within;

/// After this time the stream is opened again, and continues where it was.
const STREAM_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The revision at which an event happened.
pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

struct Watch {
    store: EtcdStore,
    /// All changes before this revision were returned.
    next: i64,
    answers: Option<Streaming<WatchResponse>>,
    /// Events of a revision that may have more.
    begun: Vec<Event>,
}

/// The changes, whole revisions at a time. When a member is lost, the next one continues. It ends with a refusal when
/// the next change is compacted.
pub(super) fn changes(
    store: &EtcdStore,
    from: i64,
) -> BoxStream<'static, Result<Vec<Event>, Status>> {
    let watch = Watch {
        store: store.clone(),
        next: from,
        answers: None,
        begun: Vec::new(),
    };
    let changes = stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        match watch.next().await {
            Ok(events) => Some((Ok(events), Some(watch))),
            Err(refusal) => Some((Err(refusal), None)),
        }
    });
    changes.boxed()
}

impl Watch {
    async fn next(&mut self) -> Result<Vec<Event>, Status> {
        loop {
            let Ok(answer) = self.answer().await else {
                // This retries for ever. The caller also polls the revision, which fails if no member responds.
                self.answers = None;
                self.begun.clear();
                self.store.pass().await;
                continue;
            };
            if answer.compact_revision > 0 {
                return Err(compacted(answer.compact_revision));
            }
            if answer.canceled {
                // For example because the login has expired, which the caller's other requests repair.
                self.answers = None;
                self.begun.clear();
                self.store.pass().await;
                continue;
            }
            self.begun.extend(answer.events);
            let last = self.begun.last().map_or(0, revision_of);
            let whole = match answer.fragment {
                true => self
                    .begun
                    .partition_point(|event| revision_of(event) < last),
                false => self.begun.len(),
            };
            let events: Vec<Event> = self.begun.drain(..whole).collect();
            if let Some(last) = events.last() {
                self.next = revision_of(last) + 1;
                return Ok(events);
            }
        }
    }

    async fn answer(&mut self) -> Result<WatchResponse, Status> {
        let answers = match &mut self.answers {
            Some(answers) => answers,
            none => none.insert(open(&self.store, self.next).await?),
        };
        let ended = || Status::unavailable("the watch stream closed");
        answers.message().await?.ok_or_else(ended)
    }
}

fn compacted(revision: i64) -> Status {
    Status::out_of_range(format!("revisions before {revision} have been compacted"))
}

async fn open(store: &EtcdStore, from: i64) -> Result<Streaming<WatchResponse>, Status> {
    let create = WatchCreateRequest {
        key: NO_END.into(),
        range_end: NO_END.into(),
        start_revision: from,
        fragment: true,
        ..Default::default()
    };
    let create = WatchRequest {
        request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
    };
    // A watch would end with its requests.
    let requests = stream::iter([create]).chain(stream::pending());
    let member = store.member().await?;
    let mut client = WatchClient::new(member).max_decoding_message_size(MAX_DECODE_BYTES);
    let answers = client.watch(within(requests, STREAM_TIMEOUT)).await?;
    Ok(answers.into_inner())
}
