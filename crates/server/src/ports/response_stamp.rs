//! Stamps responses with the applied log index and the leader's epoch, so that clients and checkers can tell which
//! leader responded. Responses that a follower serves locally have no stamp.

use std::sync::Arc;

use http::HeaderValue;
use quorate_rpc::forward::CaughtUp;
use quorate_rpc::headers;
use quorate_rpc::middleware::{Handling, HttpService, Middleware, defer};
use tonic::body::Body;

use crate::replica::host::Host;

#[derive(Clone)]
pub(crate) struct StampLayer(pub(crate) Arc<Host>);

quorate_rpc::impl_layer!(StampLayer);

impl Middleware for StampLayer {
    fn call<S: HttpService>(&self, inner: &mut S, request: http::Request<Body>) -> Handling<S> {
        let host = self.0.clone();
        let is_forwarded = request.headers().contains_key(headers::FORWARDED);
        let responding = inner.call(request);
        defer(async move {
            let mut response = responding.await?;
            // Reads served as a follower are not stamped: a leader that was just replaced may still have its epoch.
            if response.extensions().get::<CaughtUp>().is_none()
                && let Some(replica) = host.replica()
            {
                let epoch = replica.node().serving_term();
                let machine = replica.consensus().store().machine();
                let map = response.headers_mut();
                // A forwarding follower needs the index for read-your-writes, even if the epoch has ended since.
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
