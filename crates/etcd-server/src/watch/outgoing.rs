//! Sends responses to the client of one watch stream.

use std::sync::Arc;
use std::time::Duration;

use quorate_etcd::WatchAnswer;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::activity::StreamStatus;

/// Bytes of answers that are sent together.
const TOGETHER_BYTES: usize = 64 << 10;
/// Estimated bytes of an answer without its events.
const ANSWER_BYTES: usize = 256;
/// How long the caller may read nothing before the stream ends.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a step. An error ends the stream, and is the status for the caller.
pub(super) type Step<T> = Result<T, Status>;

/// Hands answers over as fast as the caller takes them.
pub(super) struct WatchSender {
    sender: mpsc::Sender<Vec<WatchAnswer>>,
    stopping: CancellationToken,
    waiting: Vec<WatchAnswer>,
    bytes: usize,
    pub(super) status: Arc<StreamStatus>,
}

impl WatchSender {
    pub(super) fn new(
        sender: mpsc::Sender<Vec<WatchAnswer>>,
        stopping: CancellationToken,
        status: Arc<StreamStatus>,
    ) -> Self {
        Self {
            sender,
            stopping,
            waiting: Vec::new(),
            bytes: 0,
            status,
        }
    }

    /// Queues an answer with so many bytes of events. It leaves with the next [`flush`](Self::flush) at the latest.
    pub(super) async fn push(&mut self, answer: impl Into<WatchAnswer>, bytes: usize) -> Step<()> {
        self.waiting.push(answer.into());
        self.bytes += ANSWER_BYTES + bytes;
        if self.bytes >= TOGETHER_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Step<()> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        // Mostly there is room, and then no timer is needed.
        let waiting = match self.sender.try_send(std::mem::take(&mut self.waiting)) {
            Ok(()) => return Ok(()),
            Err(TrySendError::Full(waiting) | TrySendError::Closed(waiting)) => waiting,
        };
        let header = waiting.iter().find_map(|answer| answer.head.header);
        self.status.set_blocked_at(header.map(|it| it.revision));
        let sent = timeout(STALL_TIMEOUT, self.sender.send(waiting));
        let sent = self.or_closed(sent).await?;
        self.status.set_blocked_at(None);
        match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(cancelled_status()),
            Err(_) => Err(Status::unavailable(
                "the client has not read this watch's responses for a minute; resume after the last event received",
            )),
        }
    }

    /// Waits for a future. Fails if the stream ends before.
    pub(super) async fn or_closed<T>(&self, wait: impl Future<Output = T>) -> Step<T> {
        tokio::select! {
            biased;
            done = wait => Ok(done),
            status = self.wait_closed() => Err(status),
        }
    }

    /// Waits until the caller has gone or this replica stops.
    pub(super) fn wait_closed(&self) -> impl Future<Output = Status> + use<> {
        let (sender, stopping) = (self.sender.clone(), self.stopping.clone());
        async move {
            tokio::select! {
                () = sender.closed() => cancelled_status(),
                () = stopping.cancelled() => {
                    Status::unavailable("this replica is stopping; resume on another replica")
                }
            }
        }
    }
}

/// The status for a caller that has gone, or when the reason is unknown.
pub(super) fn cancelled_status() -> Status {
    Status::unavailable("the watch was interrupted; resume after the last event received")
}
