//! The Watch service. The replica that receives a watch serves it, and sends each event once and in order.
//!
//! When a stream is woken, it resumes reading where it stopped, from memory or from disk. So a slow stream does not
//! block others.

mod outgoing;
mod stream;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream as streams};
use quorate_etcd::log::Head;
use quorate_etcd::{
    CompactedError, Event, KeyBounds, Rows, WatchAnswer, WatchedKeys, api, watched_events_after,
};
use quorate_rpc::WatchShare;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::EtcdError;
use crate::server::EtcdServer;
use quorate_leadership::ApiError;

use outgoing::{WatchSender, cancelled_status};
use stream::WatchStream;

pub use stream::STREAM_WATCHES_MAX;

/// The answers of a stream of watches.
pub type WatchAnswers = BoxStream<'static, Result<WatchAnswer, Status>>;

/// The keys that a client may watch. They change with its user's permissions.
pub struct WatchBounds {
    /// Returns the current bounds if they may differ from those that it returned last. An error ends the stream.
    pub refresh: Box<dyn FnMut() -> Result<Option<KeyBounds>, Status> + Send + Sync>,
    /// Called for each watch that is rejected because of the bounds.
    pub on_denied: Box<dyn Fn() + Send + Sync>,
    /// Signals that `refresh` has news.
    pub changes: Option<watch::Receiver<()>>,
}

impl From<KeyBounds> for WatchBounds {
    /// Bounds that never change.
    fn from(bounds: KeyBounds) -> Self {
        let mut bounds = Some(bounds);
        Self {
            refresh: Box::new(move || Ok(bounds.take())),
            on_denied: Box::new(|| ()),
            changes: None,
        }
    }
}

/// Reads past changes from the rows.
trait EventSource: Send + Sync {
    /// The store's revisions as a read finds them here. For a moment they are ahead of the `EventHub`.
    fn head(&self) -> Result<Head, Status>;

    /// Events of the wanted keys after a revision.
    fn after(
        &self,
        revision: i64,
        bytes_max: usize,
        wanted: &WatchedKeys<'_>,
    ) -> impl Future<Output = Result<Past, Status>> + Send;
}

/// What a read of history returns.
enum Past {
    /// Events, and the revision up to which they are complete.
    Events(Vec<Event>, i64),
    /// The history that was asked for is forgotten: it begins with this revision.
    Compacted(i64),
    /// Too many reads are in progress.
    Busy,
}

impl EventSource for Arc<EtcdServer> {
    fn head(&self) -> Result<Head, Status> {
        EtcdServer::head(self).map_err(|error| error.to_grpc())
    }

    async fn after(
        &self,
        revision: i64,
        bytes_max: usize,
        wanted: &WatchedKeys<'_>,
    ) -> Result<Past, Status> {
        let look = |rows: &dyn Rows| watched_events_after(rows, revision, bytes_max, wanted);
        match self.search(look).await {
            Ok(Ok((events, upto))) => Ok(Past::Events(events, upto)),
            Ok(Err(CompactedError(revision))) => Ok(Past::Compacted(revision)),
            Err(EtcdError::Failed(ApiError::Overloaded(_))) => Ok(Past::Busy),
            Err(error) => Err(error.to_grpc()),
        }
    }
}

impl EtcdServer {
    /// Serves one stream of watches. `caught_up` is awaited before each watch "from now", so that it begins after all
    /// changes that were acknowledged before. `header` makes the header of an answer at a revision. Watches of keys
    /// beyond the `bounds` are refused; the others count towards `share`, and are listed under the name `client`.
    ///
    /// The stream ends with a status on which clients resume at another replica: when this replica stops, when
    /// `caught_up` fails, and when the caller does not read. It does not end when the caller closes its side.
    pub fn watch(
        self: &Arc<Self>,
        requests: impl Stream<Item = Result<api::WatchRequest, Status>> + Send + 'static,
        caught_up: impl Fn() -> BoxFuture<'static, Result<(), Status>> + Send + Sync + 'static,
        header: impl Fn(i64) -> api::ResponseHeader + Send + Sync + 'static,
        bounds: impl Into<WatchBounds>,
        share: WatchShare,
        client: String,
    ) -> WatchAnswers {
        let events = self.node.consensus().store().machine().events().clone();
        let (sender, answers) = mpsc::channel(1);
        // A token of its own, or all streams would take the lock of one with every event.
        let stopping = self.node.stopping().child_token();
        let status = self.activity().streams.lock().add(client);
        let outgoing = WatchSender::new(sender, stopping, status);
        let stream = WatchStream::new(self.clone(), events, share, caught_up, header, outgoing);
        let stream = stream.within(bounds);
        let progress_interval = self.settings().progress_interval;
        answered(answers, stream.run(requests, progress_interval))
    }
}

/// Starts the task that serves a stream. Returns its answers, followed by the status with which it ended.
fn answered(
    answers: mpsc::Receiver<Vec<WatchAnswer>>,
    serve: impl Future<Output = Status> + Send + 'static,
) -> WatchAnswers {
    let (end, ended) = oneshot::channel();
    tokio::spawn(quorate_runtime::tasks::run_once("etcd-watch", async move {
        // The caller may have gone.
        let _ = end.send(serve.await);
    }));
    let last = async { Err(ended.await.unwrap_or_else(|_| cancelled_status())) };
    ReceiverStream::new(answers)
        .flat_map(|some| streams::iter(some.into_iter().map(Ok)))
        .chain(streams::once(last))
        .boxed()
}
