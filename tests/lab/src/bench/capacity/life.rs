//! The background work of a stub data node: it registers, and sends heartbeats and time ticks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use quorate_rpc::proto::milvus::common::{MsgBase, MsgType};
use quorate_rpc::proto::milvus::data::ReportDataNodeTtMsgsRequest;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::quorate::node::nodes_client::NodesClient;
use quorate_rpc::proto::quorate::node::{HeartbeatRequest, RegisterRequest};
use quorate_rpc::status::reply_to_result;
use quorate_rpc::{ClientError, Retry};
use tokio::time::{Instant, MissedTickBehavior};

use super::stand_in::StandIn;

/// From one time tick of a channel to the next.
const TICK: Duration = Duration::from_secs(1);

/// A data node that is registered.
pub(super) struct Registered {
    session: String,
    heartbeat: Duration,
}

impl StandIn {
    /// Registers it, as a process that has just begun.
    pub(super) async fn register(&self, address: &str) -> Result<Registered, ClientError> {
        let session = format!("{:032x}", rand::random::<u128>());
        let request = RegisterRequest {
            address: address.to_owned(),
            session: session.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let told = self
            .client
            .call(Retry::Idempotent, |leader| {
                let request = request.clone();
                async move { NodesClient::new(leader).register(request).await }
            })
            .await?;
        self.id.store(told.node_id, Ordering::Relaxed);
        Ok(Registered {
            session,
            heartbeat: Duration::from_millis(told.heartbeat_interval_ms.max(1)),
        })
    }

    /// Sends heartbeats and time ticks. `phase` spreads the data nodes over a second.
    pub(super) async fn live(
        self: Arc<Self>,
        address: String,
        registered: Registered,
        phase: Duration,
    ) {
        tokio::time::sleep(phase).await;
        tokio::join!(self.beat(&address, registered), self.report());
    }

    async fn beat(&self, address: &str, mut registered: Registered) {
        loop {
            tokio::time::sleep(registered.heartbeat).await;
            let request = HeartbeatRequest {
                node_id: self.id.load(Ordering::Relaxed),
                session: registered.session.clone(),
                ..Default::default()
            };
            let beat = self.client.call(Retry::Idempotent, |leader| {
                let request = request.clone();
                async move { NodesClient::new(leader).heartbeat(request).await }
            });
            let Err(mut error) = beat.await else { continue };
            if error.refusal() == Some(tonic::Code::NotFound) {
                // It was expired, and other nodes have its channels.
                self.forget();
                match self.register(address).await {
                    Ok(again) => registered = again,
                    Err(failed) => error = failed,
                }
            }
            self.failed(&error, "heartbeat");
        }
    }

    async fn report(&self) {
        let mut interval = tokio::time::interval(TICK);
        // The stubs share a thread. When it is late, they must not all end up in one phase.
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        for round in 0.. {
            interval.tick().await;
            if self.fleet.ticks.load(Ordering::Relaxed)
                && let Err(error) = self.tick(round).await
            {
                self.failed(&error, "time tick");
            }
        }
    }

    /// One call with the time ticks of all its channels.
    async fn tick(&self, round: usize) -> Result<(), ClientError> {
        let sent = Instant::now();
        let channels = self.channels();
        if channels.is_empty() {
            return Ok(());
        }
        let ticks = channels.iter();
        let request = ReportDataNodeTtMsgsRequest {
            base: Some(MsgBase {
                msg_type: MsgType::DataNodeTt.into(),
                source_id: self.id.load(Ordering::Relaxed),
                ..Default::default()
            }),
            msgs: ticks
                .map(|number| self.fleet.tick(*number, round, sent))
                .collect(),
        };
        self.client
            .call(Retry::Idempotent, |leader| {
                let request = request.clone();
                async move {
                    let reply = DataCoordClient::new(leader)
                        .report_data_node_tt_msgs(request)
                        .await?;
                    reply_to_result(reply)
                }
            })
            .await?;
        let count = channels.len() as u64;
        self.fleet.counts.ticks.fetch_add(count, Ordering::Relaxed);
        Ok(())
    }

    fn failed(&self, error: &ClientError, what: &str) {
        tracing::warn!(%error, "a {what} failed");
        self.fleet.counts.failed.fetch_add(1, Ordering::Relaxed);
    }
}
