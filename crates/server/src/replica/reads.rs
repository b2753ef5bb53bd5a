//! Follower reads of the metadata. `quorate-rpc` lists the eligible methods (`calls/table.rs`) and forwards a request
//! that this replica cannot serve.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;

use super::host::Host;
use super::leader_requests::ReadIndex;
use super::read_queue::ReadQueue;

/// How long the leader may take to say how far the log is.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call waits for this replica to apply that, before it goes to the leader. Followers learn of a commit some
/// milliseconds after the leader.
const APPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// What these reads share.
#[derive(Default)]
pub(crate) struct OwnReads {
    queue: ReadQueue,
    /// The log index that was not applied here in time; 0 = none. Until it is, no call waits for this replica.
    missed: AtomicU64,
}

impl Host {
    /// See [`has_caught_up`](quorate_rpc::Leadership::has_caught_up).
    pub(crate) async fn catch_up_soon(&self) -> bool {
        let reads = self.own_reads();
        let missed = reads.missed.load(Ordering::Relaxed);
        if missed > 0 {
            let Ok(coordinator) = self.coordinator() else {
                return false;
            };
            if coordinator.applied_index() < missed {
                return false;
            }
            reads.missed.store(0, Ordering::Relaxed);
        }
        matches!(reads.queue.wait().await, Some(Ok(())))
    }
}

/// Lets the calls go on that wait for this replica. Never ends.
pub(crate) async fn serve(host: &Host) -> Infallible {
    host.own_reads().queue.serve(|| follow_leader(host)).await
}

/// Asks only once. Whatever is wrong with the leader, the call finds out when it is forwarded.
async fn follow_leader(host: &Host) -> Result<(), Status> {
    let until = Instant::now() + QUESTION_TIMEOUT;
    let told = host.ask_once(ReadIndex, until).await?;
    let coordinator = host.coordinator()?;
    if told.milvus_paths != coordinator.milvus_paths() {
        let problem = "the leader has different Milvus settings";
        return Err(Status::failed_precondition(problem));
    }
    let consensus = coordinator.consensus();
    let applied = consensus.wait_applied(told.index, APPLY_TIMEOUT).await;
    applied.map_err(|late| {
        host.own_reads().missed.store(told.index, Ordering::Relaxed);
        Status::unavailable(late.to_string())
    })
}

#[cfg(test)]
mod tests {
    use quorate_rpc::Call;
    use quorate_rpc::calls::AnsweredBy;

    use crate::config::tests::with_rows;

    /// UPDATE_DOCS=1 writes the table again.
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
