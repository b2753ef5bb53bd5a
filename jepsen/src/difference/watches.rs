//! A watch stream and the events of its watches.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost_reflect::DynamicMessage;
use quorate_rpc::proto::etcd as api;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::codec::Described;
use super::step::{Step, WATCH, descriptor, with_token};
use super::view::View;
use api::watch_request::RequestUnion;

/// The watch id of answers that are about no watch.
const NO_WATCH: i64 = -1;
/// The id of the [`marker`] watch.
const MARKER: i64 = 1000;
/// Its key.
pub const MARKER_KEY: &str = "marker";
/// etcd ignores a progress request while a watch is catching up, which takes up to 100 ms.
const PROGRESS_RETRY: Duration = Duration::from_millis(150);

/// One event of a watch, or its end because history was compacted or a permission has ended.
#[derive(Clone, Debug)]
pub struct Told {
    /// Its revision; `i64::MAX` for the end of the watch.
    pub revision: i64,
    /// The key that changed.
    pub key: Bytes,
    /// Whether it was deleted.
    pub is_delete: bool,
    /// The event, or the answer that ended the watch.
    pub message: DynamicMessage,
    /// Whether the events of its revision came in two answers that were not marked as fragments.
    pub torn: bool,
    /// Whether its answer was marked as a fragment.
    fragment: bool,
}

impl Told {
    /// A change whose revision came in one answer.
    pub fn new(revision: i64, key: Bytes, is_delete: bool, message: DynamicMessage) -> Self {
        Self {
            revision,
            key,
            is_delete,
            message,
            torn: false,
            fragment: false,
        }
    }
}

impl PartialEq for Told {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message && self.torn == other.torn
    }
}

/// A stream with some watches.
#[derive(Debug)]
pub struct Watches {
    requests: UnboundedSender<DynamicMessage>,
    answers: Streaming<DynamicMessage>,
    told: BTreeMap<i64, Vec<Told>>,
    /// The error with which the stream has ended. tonic returns it only once.
    error: Option<Status>,
}

impl Watches {
    /// Opens a stream with its first messages. A server may not respond without them, and one of them must get an
    /// answer.
    ///
    /// # Errors
    /// The server refuses.
    pub async fn open(
        mut member: Grpc<Channel>,
        path: PathAndQuery,
        token: Option<&str>,
        first: impl IntoIterator<Item = DynamicMessage>,
    ) -> Result<Self, Status> {
        let (requests, sent) = mpsc::unbounded_channel();
        for message in first {
            // This cannot fail, because the receiver exists.
            let _ = requests.send(message);
        }
        let ready = member.ready().await;
        ready.map_err(|error| Status::unavailable(format!("no connection: {error}")))?;
        let codec = Described(descriptor(WATCH).output());
        let request = with_token(UnboundedReceiverStream::new(sent), token)?;
        let answers = member.streaming(request, path, codec).await?.into_inner();
        Ok(Self {
            requests,
            answers,
            told: BTreeMap::new(),
            error: None,
        })
    }

    /// Sends a message.
    ///
    /// # Errors
    /// The stream has ended.
    pub fn send(&self, message: DynamicMessage) -> Result<(), Status> {
        let sent = self.requests.send(message);
        sent.map_err(|_| Status::unavailable("the watch stream has ended"))
    }

    /// The events of a watch since it was created.
    pub fn told(&self, watch: i64) -> &[Told] {
        self.told.get(&watch).map_or(&[], Vec::as_slice)
    }

    /// Sends a message, and returns the responses to it without events. The [`marker`] watch must have been requested.
    /// It is cancelled behind the message, which shows that no other response will come.
    ///
    /// # Errors
    /// The stream ends.
    pub async fn exchange(
        &mut self,
        view: &View,
        step: &Step,
    ) -> Result<Vec<DynamicMessage>, Status> {
        while self.next(view).await?.0.watch_id != MARKER {}
        let mut responses = Vec::new();
        self.send(view.request(&step.request))?;
        while step.is_watch("progress_request") && responses.is_empty() {
            match timeout(PROGRESS_RETRY, self.next(view)).await {
                Ok(next) => responses.extend(
                    Some(next?)
                        .filter(|it| it.0.watch_id == NO_WATCH)
                        .map(|it| it.1),
                ),
                Err(_) => self.send(step.request.clone())?,
            }
        }
        self.send(message(RequestUnion::CancelRequest(
            api::WatchCancelRequest { watch_id: MARKER },
        )))?;
        loop {
            let (response, message) = self.next(view).await?;
            if response.watch_id == MARKER {
                return Ok(responses);
            }
            if response.created || response.canceled && response.compact_revision == 0 {
                responses.push(message);
            }
        }
    }

    /// Reads until a watch has reported this revision or a later one.
    ///
    /// # Errors
    /// The stream ends.
    pub async fn until_told(
        &mut self,
        view: &View,
        watch: i64,
        revision: i64,
    ) -> Result<(), Status> {
        while self
            .told(watch)
            .last()
            .is_none_or(|last| last.revision < revision)
        {
            self.next(view).await?;
        }
        Ok(())
    }

    /// Reads the next answer, translated to that of a new store, and keeps its events.
    async fn next(&mut self, view: &View) -> Result<(api::WatchResponse, DynamicMessage), Status> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let message = self.answers.message().await;
        let message = message.inspect_err(|error| self.error = Some(error.clone()))?;
        let message = message.ok_or_else(|| Status::unavailable("the watch stream has ended"))?;
        let message = view.answer(message);
        let answer: api::WatchResponse = message
            .transcode_to()
            .map_err(|error| Status::internal(error.to_string()))?;
        if answer.created && !answer.canceled {
            // A cancelled watch may have had the same id.
            self.told.insert(answer.watch_id, Vec::new());
        }
        self.note(&answer, &message);
        Ok((answer, message))
    }

    fn note(&mut self, answer: &api::WatchResponse, message: &DynamicMessage) {
        let told = self.told.entry(answer.watch_id).or_default();
        let events = message.get_field_by_name("events");
        let events = events.as_ref().and_then(|events| events.as_list());
        let whole = told.last().filter(|last| !last.fragment);
        let torn_at = whole.map(|last| last.revision);
        for (event, message) in answer.events.iter().zip(events.unwrap_or_default()) {
            let Some((kv, message)) = event.kv.as_ref().zip(message.as_message()) else {
                continue;
            };
            let is_delete = event.r#type != 0;
            told.push(Told {
                torn: torn_at == Some(kv.mod_revision),
                fragment: answer.fragment,
                ..Told::new(kv.mod_revision, kv.key.clone(), is_delete, message.clone())
            });
        }
        if answer.compact_revision != 0 || !answer.created && !answer.cancel_reason.is_empty() {
            told.push(Told::new(i64::MAX, Bytes::new(), false, message.clone()));
        }
    }
}

/// The request for a watch that never gets an event. etcd reports progress only on a stream that has a watch.
pub fn marker() -> DynamicMessage {
    message(RequestUnion::CreateRequest(api::WatchCreateRequest {
        key: MARKER_KEY.into(),
        watch_id: MARKER,
        ..Default::default()
    }))
}

fn message(request: RequestUnion) -> DynamicMessage {
    let request_union = Some(request);
    Step::watch(0, &api::WatchRequest { request_union }).request
}
