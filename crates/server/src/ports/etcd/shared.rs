//! Lets the etcd port serve the client port's API as well (`quorate.etcd.clientApi`).

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::Either;
use http::{Request, Response};
use quorate_rpc::{Call, headers};
use tonic::body::Body;
use tower::util::Oneshot;
use tower::{Service, ServiceExt};

use crate::ports::context::ClientService;

/// The HTTP paths that etcd serves, beside those of its gateway.
const ETCD_PAGES: [&str; 5] = ["/health", "/livez", "/readyz", "/version", "/metrics"];

/// Sends etcd's requests to `etcd`, and all others to `client_api`, if there is one.
#[derive(Clone)]
pub(super) struct SharedPort<S> {
    pub(super) etcd: S,
    pub(super) client_api: Option<ClientService>,
}

fn is_of_etcd_client(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let is_etcds =
        Call::is_etcd_path(path) || path.starts_with("/v3") || ETCD_PAGES.contains(&path);
    // A follower expects Quorate's errors, which it translates itself.
    is_etcds && !request.headers().contains_key(headers::FORWARDED)
}

impl<S> Service<Request<Body>> for SharedPort<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Oneshot<ClientService, Request<Body>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.etcd.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match &self.client_api {
            Some(client_api) if !is_of_etcd_client(&request) => {
                Either::Right(client_api.clone().oneshot(request))
            }
            _ => Either::Left(self.etcd.call(request)),
        }
    }
}
