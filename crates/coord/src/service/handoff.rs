//! Streams to readers what they should load: an initial listing, then each change as this replica applies it.
//!
//! Invariants: each change after a reader's token is sent once and in order, or the reader starts over. A slow or
//! disconnected reader does not block others.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use quorate_meta::plan::handoff::{self, DroppedScope, LoadableSegment};
use quorate_meta::{CollectionId, SegmentId};
use quorate_replica::machine::handoffs::{HandoffEvent, HandoffPosition};
use quorate_rpc::proto::quorate::handoff::watch_response::Event;
use quorate_rpc::proto::quorate::handoff::{
    Begin, Change, Listed, Listing, Pulse, Segment, WatchRequest, WatchResponse,
};
use quorate_rpc::status::not_applied;
use quorate_runtime::millis;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::answer::SLICE;
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};

/// Most readers that may follow one replica.
pub const WATCHES_MAX: usize = 1000;
/// Changes read at a time.
const CHANGES: usize = 100;
/// Time between two pulses, which show that this replica lives.
const PULSE: Duration = Duration::from_secs(5);
/// How long a reader may take for one message.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a reader may take for the last message of a stopping replica.
const LAST_WORD: Duration = Duration::from_millis(200);

/// The messages for a reader.
pub type HandoffStream = BoxStream<'static, std::result::Result<WatchResponse, Status>>;

/// The reader has gone, or was sent the final status.
struct Ended;

type Step<T> = std::result::Result<T, Ended>;

impl Coordinator {
    /// Sends a reader what to load, until it leaves. `leaderless` says for how long there has been no leader.
    ///
    /// # Errors
    /// The token is malformed, or too many readers follow this replica.
    pub fn watch(
        self: &Arc<Self>,
        request: WatchRequest,
        leaderless: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Result<HandoffStream> {
        let (cursor, reason) = match self.resume(&request.token)? {
            Ok(position) => (Some(position), ""),
            Err(reason) => (None, reason),
        };
        let Ok(permit) = self.watches.clone().try_acquire_owned() else {
            return Err(ApiError::Overloaded(format!(
                "this replica already serves {WATCHES_MAX} readers; use another replica"
            )));
        };
        let (sender, receiver) = mpsc::channel(1);
        let follower = Follower {
            coordinator: self.clone(),
            collection: Some(CollectionId(request.collection_id)).filter(|id| id.0 != 0),
            sender,
            leaderless,
            cursor: cursor.unwrap_or_default(),
            is_listing: false,
        };
        tokio::spawn(quorate_runtime::tasks::run_once(
            "handoff-watch",
            async move {
                let _held = permit;
                let Err(Ended) = follower.follow(cursor.is_none().then_some(reason)).await;
            },
        ));
        Ok(ReceiverStream::new(receiver).boxed())
    }

    /// The position in a token, or why the reader must begin anew.
    fn resume(&self, token: &str) -> Result<std::result::Result<HandoffPosition, &'static str>> {
        if token.is_empty() {
            return Ok(Err(""));
        }
        let parts = token.split_once('/');
        let parsed = parts.and_then(|(cluster, position)| Some((cluster, position.parse().ok()?)));
        let Some((cluster, position)) = parsed else {
            let problem = "the token was not issued by this service; omit it to start over";
            return Err(ApiError::Invalid(problem.into()));
        };
        if cluster != self.consensus().cluster_id() {
            return Ok(Err("the token belongs to another cluster"));
        }
        Ok(Ok(position))
    }
}

/// Serves one reader.
struct Follower<L> {
    coordinator: Arc<Coordinator>,
    /// None: all collections.
    collection: Option<CollectionId>,
    sender: mpsc::Sender<std::result::Result<WatchResponse, Status>>,
    leaderless: L,
    /// Everything up to here was sent.
    cursor: HandoffPosition,
    /// The listing that was sent is not complete yet.
    is_listing: bool,
}

impl<L: Fn() -> Duration + Send + Sync> Follower<L> {
    /// Serves the reader until the end. If `list` has a reason for it, a listing comes first.
    async fn follow(mut self, list: Option<&str>) -> Step<std::convert::Infallible> {
        let mut changes = self.coordinator.handoffs().changes();
        let stopping = self.coordinator.node.stopping().clone();
        let mut pulse = interval_at(Instant::now() + PULSE, PULSE);
        pulse.set_missed_tick_behavior(MissedTickBehavior::Delay);
        if let Some(reason) = list {
            self.list(reason).await?;
        }
        loop {
            changes.borrow_and_update();
            while self.tell_changes().await? {}
            tokio::select! {
                // The sender lives as long as the coordinator.
                _ = changes.changed() => {}
                _ = pulse.tick() => self.pulse().await?,
                () = self.sender.closed() => return Err(Ended),
                () = stopping.cancelled() => {
                    return self.end("this replica is stopping; resume on another replica").await;
                }
            }
        }
    }

    /// The next changes, and the position up to which this replica has applied the log.
    fn look(&self) -> (Option<Vec<Arc<HandoffEvent>>>, HandoffPosition) {
        let _locked = self.coordinator.state();
        let applied = self.coordinator.node.applied_index();
        let told = self
            .coordinator
            .handoffs()
            .after(self.cursor, applied, CHANGES);
        (told, HandoffPosition::behind(applied))
    }

    /// Sends the next changes. Returns whether there may be more already.
    async fn tell_changes(&mut self) -> Step<bool> {
        let (told, applied) = self.look();
        let Some(told) = told else {
            self.list("the changes since this token are no longer retained")
                .await?;
            return Ok(true);
        };
        let are_all = told.len() < CHANGES;
        for told in told {
            self.cursor = told.position;
            let collection = told.handoff.collection;
            if self.collection.is_none_or(|wanted| wanted == collection) {
                self.send(Event::Change(to_change(&told))).await?;
            }
        }
        if are_all {
            self.cursor = self.cursor.max(applied);
            if std::mem::take(&mut self.is_listing) {
                self.send(Event::Listed(Listed {})).await?;
            }
        }
        Ok(!are_all)
    }

    /// Sends a listing, a slice at a time. The slices are of different moments, but all changes since the first one
    /// follow, so that the reader ends up with a consistent view.
    async fn list(&mut self, reason: &str) -> Step<()> {
        self.is_listing = true;
        self.cursor = {
            let _locked = self.coordinator.state();
            let applied = self.coordinator.node.applied_index();
            self.coordinator.handoffs().current_position(applied)
        };
        let reason = reason.to_owned();
        self.send(Event::Begin(Begin { reason })).await?;
        let collections: Vec<CollectionId> = match self.collection {
            Some(id) => vec![id],
            None => {
                let state = self.coordinator.state();
                state
                    .collections()
                    .map(|row| CollectionId(row.id))
                    .collect()
            }
        };
        for collection in collections {
            let mut after = SegmentId(i64::MIN);
            loop {
                let page =
                    handoff::loadable_segments(&self.coordinator.state(), collection, after, SLICE);
                let Some((segments, last)) = page else {
                    break;
                };
                after = last;
                if segments.is_empty() {
                    tokio::task::yield_now().await;
                    continue;
                }
                let listing = Listing {
                    collection_id: collection.0,
                    segments: segments.iter().map(to_segment).collect(),
                };
                self.send(Event::Listing(listing)).await?;
            }
        }
        Ok(())
    }

    async fn pulse(&mut self) -> Step<()> {
        let applied = self.coordinator.node.applied_index();
        if self.cursor > HandoffPosition::behind(applied) {
            let problem = format!(
                "this replica has applied the log up to entry {applied}, but the token is at entry {}; resume on \
                 another replica",
                self.cursor.index
            );
            return self.end(&problem).await.map(|never| match never {});
        }
        let leaderless_ms = millis((self.leaderless)());
        self.send(Event::Pulse(Pulse { leaderless_ms })).await
    }

    async fn send(&self, event: Event) -> Step<()> {
        let token = if self.is_listing {
            String::new()
        } else {
            let cluster = self.coordinator.consensus().cluster_id();
            format!("{cluster}/{}", self.cursor)
        };
        let event = Some(event);
        self.deliver(Ok(WatchResponse { token, event })).await
    }

    async fn end(&self, reason: &str) -> Step<std::convert::Infallible> {
        let status = not_applied(Status::unavailable(reason));
        self.deliver(Err(status)).await?;
        Err(Ended)
    }

    async fn deliver(&self, message: std::result::Result<WatchResponse, Status>) -> Step<()> {
        let stalled = async {
            let stopping = self.coordinator.node.stopping().cancelled();
            if timeout(STALL_TIMEOUT, stopping).await.is_ok() {
                tokio::time::sleep(LAST_WORD).await;
            }
        };
        tokio::select! {
            biased;
            sent = self.sender.send(message) => sent.map_err(|_| Ended),
            () = stalled => {
                tracing::debug!("a reader stopped receiving; it can resume with its token");
                Err(Ended)
            }
        }
    }
}

fn to_segment(segment: &LoadableSegment) -> Segment {
    Segment {
        id: segment.id.0,
        partition_id: segment.partition.0,
        channel: segment.channel.to_string(),
        level: segment.level as i32,
        rows: segment.rows,
    }
}

fn to_change(told: &HandoffEvent) -> Change {
    let handoff = &told.handoff;
    let ids = |ids: &[SegmentId]| ids.iter().map(|id| id.0).collect();
    let mut change = Change {
        collection_id: handoff.collection.0,
        load: handoff.load.iter().map(to_segment).collect(),
        reload: ids(&handoff.reload),
        release: ids(&handoff.release),
        ..Default::default()
    };
    for dropped in &handoff.dropped {
        match dropped {
            DroppedScope::Collection => change.collection_dropped = true,
            DroppedScope::Partition(id) => change.dropped_partition_ids.push(id.0),
            DroppedScope::Channel(name) => change.dropped_channels.push(name.clone()),
        }
    }
    change
}
