//! Serves this replica's health. Every kind of probe gets the same [`HealthReport`] in its own format.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use quorate_rpc::health::{ProbeReport, Probed};
use quorate_rpc::proto::milvus::common::{KeyValuePair, StateCode};
use quorate_rpc::proto::milvus::data::data_coord_server::DataCoordServer;
use quorate_rpc::proto::milvus::milvus::{ComponentInfo, ComponentStates};
use quorate_rpc::status;
use tonic::server::NamedService;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::grpc::Services;
use crate::monitor::scrape;
use crate::monitor::{Condition, HealthReport};
use crate::replica::host::Host;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_millis(100);

impl Probed for Host {
    /// Ready is a replica through which callers are served. One without room on its disk is ready all the same: it
    /// serves reads.
    fn probe(&self) -> ProbeReport {
        self.health().probe()
    }

    fn metrics(self: Arc<Self>) -> BoxFuture<'static, Option<String>> {
        Box::pin(async {
            let text = scrape::all_metrics(self).await;
            text.inspect_err(|error| tracing::error!(%error, "failed to collect metrics"))
                .ok()
        })
    }

    fn routes(self: Arc<Self>) -> axum::Router {
        crate::etcd::liveness_routes().with_state(self)
    }
}

/// Logs each change of this replica's condition.
pub(crate) async fn log_readiness(host: &Host) -> Infallible {
    let mut logged = None;
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let health = host.health();
        match health.condition {
            same if logged == Some(same) => {}
            Condition::Ready => tracing::info!("ready"),
            other => tracing::info!("not ready: {}: {}", other.name(), health.reason),
        }
        logged = Some(health.condition);
    }
}

/// The gRPC health service. Each response shows the current condition.
pub(crate) struct GrpcHealth(pub(crate) Arc<Host>);

fn serving_status(host: &Host) -> HealthCheckResponse {
    let status = match host.health().is_ready() {
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    };
    HealthCheckResponse {
        status: status.into(),
    }
}

fn check_service(request: &Request<HealthCheckRequest>) -> Result<(), Status> {
    match request.get_ref().service.as_str() {
        "" | DataCoordServer::<Services>::NAME => Ok(()),
        _ => Err(Status::not_found("service not registered")),
    }
}

#[tonic::async_trait]
impl Health for GrpcHealth {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        check_service(&request)?;
        Ok(Response::new(serving_status(&self.0)))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        check_service(&request)?;
        let changes = stream::unfold((self.0.clone(), None), async |(host, sent)| {
            loop {
                let now = serving_status(&host);
                if sent != Some(now) {
                    return Some((Ok(now), (host, Some(now))));
                }
                tokio::time::sleep(INTERVAL).await;
            }
        });
        Ok(Response::new(changes.boxed()))
    }
}

/// GetComponentStates, as Milvus's components ask each other.
pub(crate) fn component_states(
    health: &HealthReport,
    node_id: u64,
    leads: bool,
) -> ComponentStates {
    let state_code = match health.condition {
        // A follower forwards, so a client that knows one address may use any.
        Condition::Ready => StateCode::Healthy,
        Condition::WaitingForInit | Condition::Starting | Condition::CatchingUp => {
            StateCode::Initializing
        }
        Condition::Stopping => StateCode::Stopping,
        Condition::NoQuorum
        | Condition::NoLeader
        | Condition::LeaderUnreachable
        | Condition::Stalled => StateCode::Abnormal,
    };
    let role = if leads { "leader" } else { "follower" };
    let mut extra = vec![
        ("health", health.condition.name().to_owned()),
        ("raft_role", role.to_owned()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
    ];
    if !health.reason.is_empty() {
        extra.push(("reason", health.reason.clone()));
    }
    if !health.alarms.is_empty() {
        extra.push(("alarms", health.alarm_lines().join("\n")));
    }
    let extra_info = extra.into_iter().map(|(key, value)| KeyValuePair {
        key: key.to_owned(),
        value,
    });
    ComponentStates {
        state: Some(ComponentInfo {
            node_id: i64::try_from(node_id).unwrap_or(i64::MAX),
            role: "datacoord".to_owned(),
            state_code: state_code.into(),
            extra_info: extra_info.collect(),
        }),
        subcomponent_states: Vec::new(),
        status: Some(status::ok()),
    }
}
