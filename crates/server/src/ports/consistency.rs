//! Stale reads from the local state. If the state may be out of date, a layer marks responses with its age. A stale
//! read never reports "not found": the object may be new, and clients would discard what they know about it.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, Either, FutureExt};
use quorate_coord::CoordError;
use quorate_leadership::own_state::{caught_up, from_memory, staleness};
use quorate_rpc::forward::CaughtUp;
use quorate_rpc::stale::FromMemory;
use tonic::body::Body;
use tower::{Layer, Service};

use crate::metrics;
use crate::replica::host::Host;

/// The error that a caller gets. Only the leader can say that something does not exist.
pub(crate) fn stale_read_error(error: CoordError) -> CoordError {
    match staleness() {
        Some(stale) if error.is_not_found() => CoordError::NotReady(format!("{error} {stale}")),
        _ => error,
    }
}

/// The layer. It comes after the one that forwards, which chooses the calls.
#[derive(Clone)]
pub(crate) struct StaleLayer(pub(crate) Arc<Host>);

impl<S> Layer<S> for StaleLayer {
    type Service = StaleReads<S>;

    fn layer(&self, inner: S) -> StaleReads<S> {
        StaleReads {
            inner,
            host: self.0.clone(),
        }
    }
}

/// The service of [`StaleLayer`].
#[derive(Clone)]
pub(crate) struct StaleReads<S> {
    inner: S,
    host: Arc<Host>,
}

impl<S> Service<http::Request<Body>> for StaleReads<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Self::Response, Self::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.extensions().get::<CaughtUp>().is_some() {
            return Either::Right(caught_up(self.inner.call(request)).boxed());
        }
        let chosen = request.extensions().get::<FromMemory>();
        // Taken before the state is read, so that the answer is never older than its mark.
        let stale = chosen.and_then(|_| self.host.staleness());
        let answering = self.inner.call(request);
        let Some(stale) = stale else {
            return Either::Left(answering);
        };
        metrics::STALE_ANSWERS.increment(1);
        let answering = from_memory(stale, answering);
        let marked = answering.map(move |answer| answer.map(|answer| stale.mark_answer(answer)));
        Either::Right(marked.boxed())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_meta::RejectReason;
    use quorate_rpc::Staleness;

    use super::*;

    #[tokio::test]
    async fn an_answer_from_memory_says_of_nothing_that_it_is_not_there() {
        let stale = Staleness {
            index: 7,
            age: Duration::from_secs(1),
        };
        let missing = [
            CoordError::Rejected(RejectReason::SegmentNotFound, "segment not found".into()),
            CoordError::IndexNotFound("vectors".into()),
        ];
        for error in missing {
            assert_eq!(stale_read_error(error.clone()), error);
            let from_memory = from_memory(stale, async { stale_read_error(error) }).await;
            assert!(from_memory.is_transport(), "{from_memory}");
        }
        let others = [
            CoordError::Invalid("no segment is named".into()),
            // A collection without indexes.
            CoordError::IndexNotFound(String::new()),
        ];
        for other in others {
            let from_memory = from_memory(stale, async { stale_read_error(other.clone()) }).await;
            assert_eq!(from_memory, other);
        }
    }
}
