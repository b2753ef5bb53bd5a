//! Batches `ReadIndex` requests. Readers wait until this replica has caught up with the leader, and one request to the
//! leader serves all readers that queued before it was sent.

use std::convert::Infallible;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{Mutex, mpsc, oneshot};
use tonic::Status;

/// Maximum of waiting readers; more are refused.
const WAITING_MAX: usize = 16_384;
/// Questions in flight. With a second one, a reader that comes during the first need not wait for its end.
const QUESTIONS_MAX: usize = 2;

type Reader = oneshot::Sender<Result<(), Status>>;

/// The readers that wait.
pub(crate) struct ReadQueue {
    queue: mpsc::Sender<Reader>,
    waiting: Mutex<mpsc::Receiver<Reader>>,
}

impl Default for ReadQueue {
    fn default() -> Self {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        let waiting = Mutex::new(waiting);
        Self { queue, waiting }
    }
}

impl ReadQueue {
    /// Waits for a question that begins after this call, and for this replica to catch up. None: too many readers wait.
    pub(crate) async fn wait(&self) -> Option<Result<(), Status>> {
        let (reader, answer) = oneshot::channel();
        self.queue.try_send(reader).ok()?;
        let stopping = |_| Err(Status::unavailable("this replica is stopping"));
        Some(answer.await.unwrap_or_else(stopping))
    }

    /// Lets the readers go on. `catch_up` asks the leader, and returns when this replica has all that it had. Never ends.
    pub(crate) async fn serve<F>(&self, catch_up: impl Fn() -> F) -> Infallible
    where
        F: Future<Output = Result<(), Status>>,
    {
        let mut waiting = self.waiting.lock().await;
        let mut questions = FuturesUnordered::new();
        let mut readers = Vec::new();
        loop {
            tokio::select! {
                _ = waiting.recv_many(&mut readers, WAITING_MAX), if questions.len() < QUESTIONS_MAX => {
                    questions.push(let_in(catch_up(), std::mem::take(&mut readers)));
                }
                Some(()) = questions.next(), if !questions.is_empty() => {}
            }
        }
    }
}

async fn let_in(catching_up: impl Future<Output = Result<(), Status>>, readers: Vec<Reader>) {
    let caught_up = catching_up.await;
    for reader in readers {
        // The reader may have given up.
        let _ = reader.send(caught_up.clone());
    }
}
