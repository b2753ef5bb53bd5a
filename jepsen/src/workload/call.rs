//! One request of the workload and its outcome.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_rpc::{Client, ClientError, Effect, LeaderChannel, Retry, headers};
use rand::seq::IndexedRandom;
use tonic::{Response, Status};

use super::Shared;
use crate::history::Outcome;

/// How long a random replica may take for a read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The answer to a call, and the leader's term if the answer has it.
pub(super) struct Answer<T> {
    pub(super) result: Result<T, ClientError>,
    pub(super) term: Option<u64>,
}

impl<T> Answer<T> {
    /// The outcome of a call that failed.
    pub(super) fn outcome(error: &ClientError) -> Outcome {
        match error.effect() {
            Effect::NotApplied => Outcome::Fail,
            Effect::Unknown => Outcome::Info,
        }
    }
}

/// The term of the leader that gave an answer. None: another replica did.
pub(super) fn term<T>(answer: &Response<T>) -> Option<u64> {
    let term = answer.metadata().get(headers::EPOCH)?;
    term.to_str().ok()?.parse().ok()
}

/// Makes a read that every replica answers at a random one, and at the leader if that one does not answer.
pub(super) async fn read<T, F, Fut>(
    shared: &Shared,
    caller: u64,
    deadline: Duration,
    call: F,
) -> Answer<T>
where
    F: Fn(LeaderChannel) -> Fut,
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    let client = shared.client(caller);
    if !shared.reads_directly.load(Ordering::Relaxed) {
        return ask(client, deadline, call).await;
    }
    let endpoints = client.endpoints();
    let chosen = endpoints.choose(&mut rand::rng());
    let reading = async {
        let replica = client.channel_to(chosen?).await.ok()?;
        call(replica).await.ok()
    };
    if let Ok(Some(answer)) = tokio::time::timeout(READ_TIMEOUT, reading).await {
        let term = term(&answer);
        let result = Ok(answer.into_inner());
        return Answer { result, term };
    }
    ask(client, deadline, call).await
}

/// Calls the current leader. Every call of the workload may be retried.
pub(super) async fn ask<T, F, Fut>(client: &Client, deadline: Duration, call: F) -> Answer<T>
where
    F: Fn(LeaderChannel) -> Fut,
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    let epoch = Arc::new(AtomicU64::new(0));
    let result = client
        .call_within(deadline, Retry::Idempotent, |leader| {
            let (epoch, answer) = (epoch.clone(), call(leader));
            async move {
                let answer = answer.await;
                if let Ok(answer) = &answer
                    && let Some(term) = term(answer)
                {
                    epoch.store(term, Ordering::Relaxed);
                }
                answer
            }
        })
        .await;
    let term = Some(epoch.load(Ordering::Relaxed)).filter(|term| *term != 0);
    Answer { result, term }
}
