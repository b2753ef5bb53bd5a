//! Serves this replica's health. Every kind of probe gets the same health report in its own format.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use quorate_rpc::ServerTls;
use quorate_rpc::health::{ProbeReport, Probed};
use quorate_rpc::proto::milvus::data::data_coord_server::DataCoordServer;
use quorate_rpc::socket::Listener;
use tokio_util::sync::CancellationToken;
use tonic::server::NamedService;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::grpc::Services;
use crate::monitor::Condition;
use crate::monitor::Monitor;
use crate::monitor::scrape;
use crate::monitor::status::health;
use crate::process::systemd;
use crate::replica::host::Host;

/// Time between two checks of this replica's condition.
const INTERVAL: Duration = Duration::from_millis(100);

/// How long `systemctl start` waits for a replica to serve.
const STARTUP_MAX: Duration = Duration::from_secs(10);

impl Probed for Monitor {
    /// A replica is ready if it can serve clients. One with a full disk is still ready, because it serves reads.
    fn probe(&self) -> ProbeReport {
        health(&self.host).probe()
    }

    fn metrics(self: Arc<Self>) -> BoxFuture<'static, Option<String>> {
        Box::pin(async {
            let text = scrape::all_metrics(self).await;
            text.inspect_err(|error| tracing::error!(%error, "failed to collect metrics"))
                .ok()
        })
    }

    fn routes(self: Arc<Self>) -> axum::Router {
        crate::etcd::liveness_routes().with_state(self.host.clone())
    }
}

/// Serves the health port until `closed` is canceled. Returns why it stopped.
pub(super) async fn serve(
    monitor: Arc<Monitor>,
    listeners: Vec<(Listener, Option<ServerTls>)>,
    closed: CancellationToken,
) -> String {
    let options = monitor.host.options();
    match quorate_rpc::health::serve_all(monitor.clone(), listeners, options, closed).await {
        Ok(()) => "the health port stopped serving".to_owned(),
        Err(error) => format!("the health port stopped serving: {error}"),
    }
}

/// Logs each change of this replica's condition, and reports the end of its startup to systemd.
pub(crate) async fn log_readiness(host: &Host) -> Infallible {
    let mut logged = None;
    let (started, mut is_notified, mut has_served) = (Instant::now(), false, false);
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let health = health(host);
        match health.condition {
            same if logged == Some(same) => {}
            Condition::Ready => tracing::info!("ready"),
            other => tracing::info!("not ready: {}: {}", other.name(), health.reason),
        }
        logged = Some(health.condition);
        let is_ready = health.condition == Condition::Ready;
        if is_ready && !std::mem::replace(&mut has_served, true) && host.config().has_etcd_port() {
            // Scripts wait for this line of etcd's.
            tracing::info!("ready to serve client requests");
        }
        // etcd's deployers expect a member that serves. Quorate's own unit must also start before `quorate init`, and
        // without a quorum.
        let may_wait = !host.config().etcd_client_api
            && (health.condition == Condition::WaitingForInit || started.elapsed() > STARTUP_MAX);
        if (is_ready || may_wait) && !std::mem::replace(&mut is_notified, true) {
            systemd::notify_ready();
        }
    }
}

/// The gRPC health service. Each response shows the current condition.
pub(crate) struct GrpcHealth(pub(crate) Arc<Host>);

fn serving_status(host: &Host) -> HealthCheckResponse {
    let status = match health(host).is_ready() {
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

#[quorate_macros::grpc_service]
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
