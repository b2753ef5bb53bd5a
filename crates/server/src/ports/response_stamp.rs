//! Stamps responses with the applied log index and the leader's epoch, so that clients and checkers can tell which
//! leader responded. Responses that a follower serves locally have no stamp.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::HeaderValue;
use quorate_rpc::forward::CaughtUp;
use quorate_rpc::headers;
use tower::{Layer, Service};

use crate::replica::host::Host;

/// The layer.
#[derive(Clone)]
pub(crate) struct StampLayer(pub(crate) Arc<Host>);

impl<S> Layer<S> for StampLayer {
    type Service = Stamp<S>;

    fn layer(&self, inner: S) -> Stamp<S> {
        Stamp {
            inner,
            host: self.0.clone(),
        }
    }
}

/// The service of [`StampLayer`].
#[derive(Clone)]
pub(crate) struct Stamp<S> {
    inner: S,
    host: Arc<Host>,
}

impl<S, B, R> Service<http::Request<B>> for Stamp<S>
where
    S: Service<http::Request<B>, Response = http::Response<R>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future =
        Pin<Box<dyn Future<Output = Result<http::Response<R>, S::Error>> + Send + 'static>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let host = self.host.clone();
        let is_forwarded = request.headers().contains_key(headers::FORWARDED);
        let answering = self.inner.call(request);
        Box::pin(async move {
            let mut response = answering.await?;
            // A replica that has just been replaced may still have its epoch.
            if response.extensions().get::<CaughtUp>().is_none()
                && let Some(replica) = host.replica()
            {
                let epoch = replica.coordinator().node().serving_term();
                let machine = replica.coordinator().consensus().store().machine();
                let map = response.headers_mut();
                // The follower needs it to read its own writes, even if the epoch has ended since.
                if epoch.is_some() || is_forwarded {
                    map.insert(headers::APPLIED, HeaderValue::from(machine.applied_index()));
                }
                if let Some(epoch) = epoch {
                    map.insert(headers::EPOCH, HeaderValue::from(epoch));
                }
            }
            Ok(response)
        })
    }
}
