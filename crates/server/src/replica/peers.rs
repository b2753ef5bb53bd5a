//! Connects the membership subsystem to the other replicas' peer ports.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_membership::{ChangeError, PeerReport, Peers, Probe, Result};
use quorate_meta::feature;
use quorate_raft_store::{DataDirIdentity, MemberId};
use quorate_replica::links::GrpcLinks;
use quorate_rpc::proto::quorate::peer::{HelloRequest, JoinRequest, MemberAttributes, Route};
use quorate_rpc::{ChannelOptions, causes_of, peer};
use tonic::{Code, Status};

use super::etcd_ids::DerivedIds;
use super::health::ReplicaHealth;
use crate::config::Config;

const RPC_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct GrpcPeers {
    pub config: Config,
    pub own: DataDirIdentity,
    pub options: ChannelOptions,
    pub links: GrpcLinks,
    pub health: Arc<ReplicaHealth>,
    pub derived_ids: DerivedIds,
}

/// Tells a replica that may only be slow from one that is absent or has rejected the request.
fn failure(address: &str, status: &Status) -> ChangeError {
    let mut causes = causes_of(status).filter_map(|it| it.downcast_ref::<io::Error>());
    let is_final = causes.any(|it| it.kind() == io::ErrorKind::ConnectionRefused)
        || quorate_rpc::tls::explain_status(status).is_some();
    let is_late = matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled);
    let cause = quorate_rpc::client::describe(status);
    match is_late || (status.source().is_some() && !is_final) {
        true => ChangeError::Silent(address.to_owned(), cause),
        false => ChangeError::Rejected(format!("the request to {address} failed: {cause}")),
    }
}

#[tonic::async_trait]
impl Peers for GrpcPeers {
    async fn hello(&self, address: &str) -> Result<Probe> {
        let ask = |route| {
            peer::hello_with(
                HelloRequest {
                    route,
                    ..Default::default()
                },
                address,
                &self.options,
                RPC_TIMEOUT,
            )
        };
        let hello = ask(None).await.map_err(|it| failure(address, &it))?;
        let mut is_own = hello.cluster_id == self.own.cluster_id;
        if hello.cluster_id.is_empty() && hello.node_id != 0 {
            // Without a log it names no cluster, but it rejects the route of another one.
            let route = Route {
                cluster_id: self.own.cluster_id.clone(),
                from: self.own.node_id.0,
                to: hello.node_id,
            };
            is_own = match ask(Some(route)).await {
                Ok(_) => true,
                Err(status) if status.code() == Code::PermissionDenied => false,
                Err(_) => return Err(ChangeError::Silent(address.into(), "it is starting".into())),
            };
        }
        let id = is_own.then_some(MemberId(hello.node_id));
        let has_other_token = self
            .config
            .initial_cluster
            .has_other_token(&hello.initial_cluster);
        Ok(Probe {
            hello,
            id,
            has_other_token,
        })
    }

    async fn join(&self, address: &str, request: JoinRequest) -> Result<()> {
        let joined = peer::join(address, request, &self.options, RPC_TIMEOUT).await;
        joined.map_err(|status| match status.code() {
            // An earlier attempt has given it an ID meanwhile, which the next one adopts.
            Code::FailedPrecondition => {
                ChangeError::Silent(address.into(), status.message().into())
            }
            _ => failure(address, &status),
        })
    }

    fn report(&self, member: MemberId) -> PeerReport {
        let is_own = member == self.own.node_id;
        let is_connected = is_own || self.links.connected(member).is_ok();
        let (attributes, level) = match self.links.peer(member).and_then(|it| it.hello()) {
            _ if is_own => (Some(self.config.attributes()), feature::SUPPORTED),
            Some(hello) => (hello.attributes.clone(), hello.feature_level),
            None => (None, 0),
        };
        // Releases below feature level 7 have their attributes only in the health response.
        let from_health = || {
            let health = self.health.last_response(member)?;
            let address = Some(&health.etcd_address).filter(|it| !it.is_empty());
            Some(MemberAttributes {
                name: health.name.clone(),
                client_address: String::new(),
                etcd_url: address.map_or(String::new(), |it| self.config.etcd_url(it)),
            })
        };
        PeerReport {
            is_connected,
            attributes: attributes.or_else(from_health),
            feature_level: if is_connected { level } else { 0 },
            etcd_id: self.derived_ids.derived(member).unwrap_or(0),
        }
    }
}
