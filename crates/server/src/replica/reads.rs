//! Linearizable reads on a follower, for the etcd API and for the metadata. A reader waits until this replica has
//! applied the leader's read index. One ReadIndex request serves all readers that were queued before it was sent.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_etcd_server::EtcdError;
use quorate_leadership::ApiError;
use quorate_leadership::Consistency::Linearizable;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::Replica;
use super::leader_requests::{ReadIndex, no_response};

/// The length of the queue. When it is full, reads are rejected.
const WAITING_MAX: usize = 16_384;
/// Maximum number of rounds (ReadIndex requests) in flight. With two, a new reader need not wait for the current round.
const ROUNDS_MAX: usize = 2;
/// How long a round waits for the leader's response.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a round waits until the read index is applied. Followers learn of a commit milliseconds after the leader.
const ROUND_APPLY_TIMEOUT: Duration = Duration::from_millis(100);
/// How much longer an etcd read, which cannot be forwarded, waits until the read index is applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

type Reader = oneshot::Sender<Result<Round, Status>>;

/// The result of one ReadIndex request.
#[derive(Clone, Copy)]
struct Round {
    index: u64,
    /// Whether the leader has the same Milvus settings. They affect the paths in a response.
    has_same_settings: bool,
}

/// The readers that wait for the next ReadIndex round.
pub(super) struct ReadQueue {
    queue: mpsc::Sender<Reader>,
    waiting: Mutex<mpsc::Receiver<Reader>>,
    /// The latest read index that was not applied within [`ROUND_APPLY_TIMEOUT`].
    missed: AtomicU64,
}

impl Default for ReadQueue {
    fn default() -> Self {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        Self {
            queue,
            waiting: Mutex::new(waiting),
            missed: AtomicU64::new(0),
        }
    }
}

impl ReadQueue {
    /// Waits for a round that begins after this call.
    async fn next_round(&self) -> Result<Round, Status> {
        let (reader, round) = oneshot::channel();
        let full = |_| etcd_status(ApiError::Overloaded("too many pending reads".into()));
        self.queue.try_send(reader).map_err(full)?;
        let stopping = |_| Err(Status::unavailable("this replica is stopping"));
        round.await.unwrap_or_else(stopping)
    }
}

fn etcd_status(error: ApiError) -> Status {
    EtcdError::from(error).to_grpc()
}

impl Replica {
    /// Waits until this replica has applied every write that was acknowledged before now. etcd reads use it: they are
    /// never forwarded, so they wait through an election.
    ///
    /// Fails if there is no leader for too long, this replica lags too far behind, or the queue is full.
    pub(crate) async fn catch_up(&self) -> Result<(), Status> {
        if self.node().is_leading() && self.node().barrier(Linearizable).await.is_ok() {
            return Ok(());
        }
        let attempt = |until| async move {
            let round = timeout_at(until, self.reads.next_round()).await;
            round.unwrap_or_else(|_| Err(no_response()))
        };
        let Round { index, .. } = self.retry(attempt).await?;
        if self.node().applied_index() >= index {
            return Ok(());
        }
        let applied = self.consensus().wait_applied(index, APPLY_TIMEOUT).await;
        applied.map_err(|error| etcd_status(error.into()))
    }

    /// Like [`catch_up`](Self::catch_up), but only for one round. Metadata reads use it, and are forwarded to the
    /// leader if it returns false.
    pub(crate) async fn try_catch_up(&self) -> bool {
        let has_applied = |index| self.node().applied_index() >= index;
        // While this replica lags, waiting would only delay the request.
        if !has_applied(self.reads.missed.load(Ordering::Relaxed)) {
            return false;
        }
        let round = self.reads.next_round().await;
        round.is_ok_and(|round| round.has_same_settings && has_applied(round.index))
    }

    /// Runs ReadIndex rounds for the queued readers.
    pub(crate) async fn serve_reads(&self) -> Infallible {
        let mut waiting = self.reads.waiting.lock().await;
        let mut rounds = FuturesUnordered::new();
        let mut readers = Vec::new();
        loop {
            tokio::select! {
                _ = waiting.recv_many(&mut readers, WAITING_MAX), if rounds.len() < ROUNDS_MAX => {
                    rounds.push(self.run_round(std::mem::take(&mut readers)));
                }
                Some(()) = rounds.next(), if !rounds.is_empty() => {}
            }
        }
    }

    async fn run_round(&self, readers: Vec<Reader>) {
        let response = self
            .send_once(ReadIndex, Instant::now() + READ_INDEX_TIMEOUT)
            .await;
        let round = response.map(|response| Round {
            index: response.index,
            has_same_settings: response.milvus_paths == self.coordinator().milvus_paths(),
        });
        if let Ok(Round { index, .. }) = round
            && self.node().applied_index() < index
            && self
                .consensus()
                .wait_applied(index, ROUND_APPLY_TIMEOUT)
                .await
                .is_err()
        {
            self.reads.missed.store(index, Ordering::Relaxed);
        }
        for reader in readers {
            // The reader may have given up.
            let _ = reader.send(round.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_rpc::Call;
    use quorate_rpc::calls::AnsweredBy;

    use crate::config::tests::with_rows;

    /// Run with UPDATE_DOCS=1 to regenerate the table.
    #[test]
    fn the_documentation_says_what_every_replica_answers() {
        let path = "../../docs/grpc.md";
        let written = std::fs::read_to_string(path).expect("the page is there");
        let calls = Call::all().iter();
        let own = calls.filter(|call| call.answered_by == AnsweredBy::AnyReplica);
        let mut services: Vec<(&str, Vec<&str>)> = Vec::new();
        for call in own {
            let path = call.path.trim_start_matches('/');
            let (service, method) = path.split_once('/').expect("a method of a service");
            match services.last_mut().filter(|(last, _)| *last == service) {
                Some((_, methods)) => methods.push(method),
                None => services.push((service, vec![method])),
            }
        }
        let rows = services.iter();
        let rows =
            rows.map(|(service, methods)| format!("| `{service}` | {} |\n", methods.join(", ")));
        let text = with_rows(
            &written,
            "| Service | Methods served by any replica |\n",
            rows,
        );
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, &text).expect("the page can be written");
        }
        let written = std::fs::read_to_string(path).expect("the page is there");
        assert_eq!(written, text, "run this test with UPDATE_DOCS=1");
    }
}
