//! Cluster membership: registration, heartbeats, and registering again after the lease expires.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_binlog::{BinlogError, StoreOwner};
use quorate_rpc::proto::quorate::node::HeartbeatRequest;
use quorate_rpc::{ClientError, ServerTls};

use crate::node::Node;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Deadline of the last heartbeat, which says that this node ends.
const SIGN_OFF_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// One registration.
#[derive(Clone)]
pub(crate) struct Registration {
    session: String,
    heartbeat_interval: Duration,
    /// The coordinator knows which cluster the object store belongs to.
    is_store_told: bool,
}

/// What this node knows of its object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Found {
    /// The store has answered.
    pub is_read: bool,
    /// The marker that says which cluster it belongs to, if there is one.
    pub marker: Option<StoreOwner>,
}

impl Found {
    async fn look(node: &Node) -> Result<Self, BinlogError> {
        let mut marker = node.store.owner().await?;
        // The cluster updates this time again and again: it must not make two markers differ.
        if let Some(marker) = &mut marker {
            marker.written_ms = 0;
        }
        Ok(Self {
            is_read: true,
            marker,
        })
    }
}

/// Registers under a new session; retries until it works.
pub(crate) async fn register(node: &Arc<Node>, advertise: &str) -> Registration {
    let session = format!("{:032x}", rand::random::<u128>());
    // The coordinator calls back and checks the session.
    node.set_session(session.clone());
    let mut backoff = BACKOFF_FIRST;
    let mut told = None;
    loop {
        // If the store does not answer, it is asked again with each heartbeat.
        let found = Found::look(node).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot determine which cluster owns the object store");
            Found::default()
        });
        let tls = node.config.listen_tls.as_ref();
        let certificate = tls.map_or_else(String::new, ServerTls::common_name);
        let registering =
            node.coordinator
                .register(advertise, &session, &found, certificate.clone());
        match registering.await {
            Ok(answer) if answer.node_id == 0 => {
                let marked = node
                    .store
                    .write_owner(&answer.cluster_id, answer.mark_store)
                    .await;
                match marked {
                    Ok(()) => continue,
                    Err(error) => {
                        tracing::warn!(%error, "cannot write the object store's ownership marker yet")
                    }
                }
            }
            Ok(answer) => {
                node.set_node_id(answer.node_id);
                node.set_object_refresh(answer.object_refresh_ms);
                node.set_access(
                    &answer.certificate_roles,
                    answer.certificate_limits.as_ref(),
                );
                node.set_absence(None);
                tracing::info!(node_id = answer.node_id, address = advertise, "registered");
                let heartbeat_interval = match answer.heartbeat_interval_ms {
                    0 => HEARTBEAT_INTERVAL,
                    ms => Duration::from_millis(ms),
                };
                return Registration {
                    session,
                    heartbeat_interval,
                    is_store_told: found.is_read,
                };
            }
            // The cluster may have marked the store meanwhile: register again with the marker.
            Err(error)
                if error.refusal().is_some()
                    && Found::look(node).await.is_ok_and(|now| now != found) => {}
            Err(error) => {
                node.set_absence(Some(error.to_string()));
                // Log a refusal when it is new, and once that no replica answers.
                let reason = error.refusal().map(|_| error.to_string());
                if told.as_ref() != Some(&reason) {
                    // Newer replicas name the certificate when they cannot reach the port.
                    let named = || error.to_string().contains(&certificate);
                    if error.refusal().is_some() && !certificate.is_empty() && !named() {
                        tracing::warn!(
                            "replicas of earlier releases cannot connect to a data node that serves TLS \
                             (--listen-tls, QUORATE_DATANODE_TLS): upgrade them first"
                        );
                    }
                    tracing::warn!(%error, "failed to register with the coordinator; retrying");
                    told = Some(reason);
                }
            }
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Sends heartbeats until the node ends. `known` keeps the registration if this task is started again.
pub(crate) async fn run_heartbeats(node: &Arc<Node>, advertise: &str, known: &Mutex<Registration>) {
    let stop = node.stop.clone();
    let hold = || known.lock().unwrap_or_else(PoisonError::into_inner);
    let beats = async {
        let mut failing = false;
        let mut member = hold().clone();
        loop {
            tokio::time::sleep(member.heartbeat_interval).await;
            if !member.is_store_told {
                match tell_store(node, advertise, &member).await {
                    Ok(told) => member.is_store_told = told,
                    Err(refusal) => {
                        tracing::warn!(error = %refusal, "the coordinator rejected this object store");
                        node.forfeit_all("its object store is not the cluster's");
                        member = register(node, advertise).await;
                    }
                }
                *hold() = member.clone();
            }
            let (buffered_rows, buffered_bytes) = node.buffered_totals();
            let request = HeartbeatRequest {
                node_id: node.node_id(),
                session: member.session.clone(),
                buffered_rows,
                buffered_bytes,
                signs_off: false,
                problem: node.problem(),
                speeds: Some(node.speeds()),
            };
            match node.coordinator.heartbeat(request).await {
                Ok(Some(answer)) => {
                    failing = false;
                    node.set_absence(None);
                    node.set_access(
                        &answer.certificate_roles,
                        answer.certificate_limits.as_ref(),
                    );
                }
                Ok(None) => {
                    tracing::warn!(
                        node_id = node.node_id(),
                        "the coordinator expired this node; registering again"
                    );
                    node.forfeit_all("the node's lease expired");
                    member = register(node, advertise).await;
                    *hold() = member.clone();
                }
                Err(error) => {
                    node.set_absence(Some(error.to_string()));
                    if !failing {
                        tracing::warn!(%error, "heartbeat failed; retrying");
                    }
                    failing = true;
                }
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = beats => {}
    }
}

/// Reads the marker of an object store that did not answer at registration, and reports it to the coordinator. Returns
/// whether the coordinator has it.
///
/// # Errors
/// The coordinator refuses the node.
async fn tell_store(
    node: &Arc<Node>,
    advertise: &str,
    member: &Registration,
) -> Result<bool, ClientError> {
    // The timeout keeps the next heartbeat on time.
    let looking = tokio::time::timeout(member.heartbeat_interval, Found::look(node));
    let Ok(Ok(found)) = looking.await else {
        return Ok(false);
    };
    let tls = node.config.listen_tls.as_ref();
    let certificate = tls.map_or_else(String::new, ServerTls::common_name);
    let telling = node
        .coordinator
        .register(advertise, &member.session, &found, certificate);
    match telling.await {
        // The next try finds the marker, or writes it again.
        Ok(answer) if answer.node_id == 0 => {
            node.store
                .write_owner(&answer.cluster_id, answer.mark_store)
                .await
                .ok();
            Ok(false)
        }
        Ok(_) => Ok(true),
        Err(error) if error.refusal().is_some() => Err(error),
        Err(_) => Ok(false),
    }
}

/// Tells the coordinator that this node ends on purpose, so that it is not reported as missing. Its channels move once
/// the leader finds its port closed, or when it is back.
pub(crate) async fn sign_off(node: &Node) {
    let (buffered_rows, buffered_bytes) = node.buffered_totals();
    let request = HeartbeatRequest {
        node_id: node.node_id(),
        session: node.session(),
        buffered_rows,
        buffered_bytes,
        signs_off: true,
        problem: String::new(),
        speeds: None,
    };
    let told = tokio::time::timeout(SIGN_OFF_TIMEOUT, node.coordinator.heartbeat(request)).await;
    if !matches!(told, Ok(Ok(_))) {
        tracing::info!(
            "failed to notify the coordinator of the shutdown; this data node will be reported as missing"
        );
    }
}
