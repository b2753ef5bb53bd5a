//! Lets the etcd port serve the client port's API as well (`quorate.etcd.clientApi`).

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::Either;
use http::{Request, Response};
use quorate_rpc::{Call, headers};
use tonic::body::Body;
use tower::util::Oneshot;
use tower::{Service, ServiceExt};

use super::probes::is_probe;
use crate::ports::context::ClientService;

/// Sends etcd's requests to `etcd`, and all others to `client_api`, if there is one.
#[derive(Clone)]
pub(super) struct SharedPort<S> {
    pub(super) etcd: S,
    pub(super) client_api: Option<ClientService>,
    /// Logins go to `client_api` too, because `etcd` is closed.
    pub(super) takes_logins: bool,
}

fn is_etcd_request(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let is_etcd =
        Call::is_etcd_path(path) || path.starts_with("/v3") || path == "/version" || is_probe(path);
    // A forwarded request goes to the client API: the follower expects Quorate's errors, and translates them itself.
    is_etcd && !request.headers().contains_key(headers::FORWARDED)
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
        let is_login = self.takes_logins && request.uri().path().ends_with(".Auth/Authenticate");
        match &self.client_api {
            Some(client_api) if is_login || !is_etcd_request(&request) => {
                Either::Right(client_api.clone().oneshot(request))
            }
            _ => Either::Left(self.etcd.call(request)),
        }
    }
}
