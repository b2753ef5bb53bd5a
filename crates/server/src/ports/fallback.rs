//! Fallback for HTTP requests that match no route on the client and etcd ports. The routes are in `quorate_rpc::json`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate_rpc::refusal::{is_grpc, over_http};

use crate::console::{self, Sender, cors};
use crate::replica::host::Host;

/// Responds with 404 unless the request is gRPC. The gRPC router would return HTTP 200 for any unknown path.
pub(crate) async fn grpc_only(request: Request, next: Next) -> Response {
    if is_grpc(request.headers()) {
        return next.run(request).await;
    }
    // Client libraries match on this text of etcd's gateway.
    if request.uri().path().starts_with("/v3") {
        return (StatusCode::NOT_FOUND, "Not Found\n").into_response();
    }
    let problem = format!("there is nothing at {}", request.uri().path());
    over_http(StatusCode::NOT_FOUND, &problem).map(Body::new)
}

/// Serves the web console's files, and passes other requests to [`grpc_only`].
pub(crate) async fn grpc_or_console(
    State(host): State<Arc<Host>>,
    request: Request,
    next: Next,
) -> Response {
    if !is_grpc(request.headers()) {
        let path = request.uri().path();
        let file = console::answer(Sender::Replica, request.method(), path, request.headers());
        if let Some(mut file) = file {
            let origin_of = |address: String| cors::origin_of(&address, host.has_client_tls());
            let origins: Vec<_> = host
                .client_addresses()
                .into_iter()
                .filter_map(origin_of)
                .collect();
            console::allow_calls(&mut file, &origins);
            return file.map(Body::from);
        }
    }
    grpc_only(request, next).await
}
