//! Attaches a [`Consistency`] to each read that a follower serves, and marks a stale response with its age. On the
//! leader, gives a handler the [`Confirmation`] that came with its request.

use std::sync::Arc;

use futures::TryFutureExt;
use http::Request;
use quorate_leadership::Consistency;
use quorate_rpc::Staleness;
use quorate_rpc::forward::{CaughtUp, Confirmation};
use quorate_rpc::middleware::{Handling, HttpService, Middleware, defer, pass};
use quorate_rpc::stale::FromMemory;
use tonic::body::Body;

use crate::metrics;
use crate::replica::host::Host;

/// This layer must be inside the forwarding layer, which decides whether this replica serves a request.
#[derive(Clone)]
pub(super) struct ConsistencyLayer(pub(super) Arc<Host>);

quorate_rpc::impl_layer!(ConsistencyLayer);

impl Middleware for ConsistencyLayer {
    fn call<S: HttpService>(&self, inner: &mut S, mut request: Request<Body>) -> Handling<S> {
        let confirmation = Confirmation::of_request(request.extensions(), request.headers());
        let extensions = request.extensions_mut();
        if extensions.get::<CaughtUp>().is_some() {
            extensions.insert(Consistency::CaughtUp);
            return pass(inner, request);
        }
        let Some(replica) = extensions.get::<FromMemory>().and(self.0.replica()) else {
            if let Some(confirmation) = confirmation {
                extensions.insert(Consistency::Forwarded(confirmation));
            }
            return pass(inner, request);
        };
        // Measured before the state is read, so that the response is never staler than it claims.
        let stale = Staleness {
            index: replica.node().applied_index(),
            age: replica.unserved_for(),
        };
        extensions.insert(Consistency::Stale(stale));
        metrics::STALE_RESPONSES.increment(1);
        defer(
            inner
                .call(request)
                .map_ok(move |response| stale.mark_answer(response)),
        )
    }
}
