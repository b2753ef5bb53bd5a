//! HTTP GET endpoints of the etcd port, for monitoring and clients. The JSON gateway is in `quorate_rpc::json::etcd`.

use std::sync::Arc;

use axum::routing::get;
use axum::{Json, Router};
use serde::Serialize;

use super::{CLUSTER_VERSION, health};
use crate::config::etcd::VERSION;
use crate::replica::host::Host;

/// `/version` and the health checks.
pub(crate) fn routes(host: Arc<Host>) -> Router {
    let routes = health::routes().route("/version", get(version));
    routes.with_state(host)
}

#[derive(Serialize)]
struct Version {
    etcdserver: &'static str,
    etcdcluster: &'static str,
}

async fn version() -> Json<Version> {
    Json(Version {
        etcdserver: VERSION,
        etcdcluster: CLUSTER_VERSION,
    })
}
