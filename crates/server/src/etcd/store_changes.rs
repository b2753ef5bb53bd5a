//! Key and lease changes that a replica makes on behalf of a waiting client. They take the same path as the client's
//! own requests: the leader executes them and checks permissions again.
//!
//! They are retried until a leader responds, so they must be idempotent.

use std::sync::Arc;

use quorate_etcd::api::{LeaseGrantRequest, LeaseRevokeRequest, TxnRequest, TxnResponse};
use quorate_rpc::forward::Forward;
use quorate_rpc::headers::AUTHORIZATION;
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::kv_server::KvServer;
use quorate_rpc::proto::etcd::lease_client::LeaseClient;
use quorate_rpc::proto::etcd::lease_server::LeaseServer;
use quorate_rpc::tls::Caller;
use quorate_rpc::{ConnectionHandle, ForwardLayer, MAX_REQUEST_BYTES};
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Status};
use tower::Layer;

use super::EtcdServices;
use crate::access::admission::Admission;
use crate::replica::host::Host;
use crate::replica::leader_requests::retryable_status;

/// KV and Lease clients that send their requests to the leader.
#[derive(Clone)]
pub(crate) struct StoreChanges {
    host: Arc<Host>,
    keys: KvClient<Forward<KvServer<EtcdServices>>>,
    leases: LeaseClient<Forward<LeaseServer<EtcdServices>>>,
}

/// Sends writes to the leader with the credentials of one client.
pub(crate) struct CallerChanges {
    all: StoreChanges,
    caller: Option<Caller>,
    token: Option<MetadataValue<Ascii>>,
    /// Needed when this replica leads, because the request then skips the authorization layer.
    admission: Option<Arc<Admission>>,
}

impl StoreChanges {
    /// `forward` sends requests to the leader. If this replica leads, `services` executes them.
    pub(crate) fn new(host: Arc<Host>, services: &EtcdServices, forward: &ForwardLayer) -> Self {
        let keys = KvServer::new(services.clone()).max_decoding_message_size(MAX_REQUEST_BYTES);
        let leases = LeaseServer::new(services.clone());
        Self {
            host,
            keys: KvClient::new(forward.layer(keys)),
            leases: LeaseClient::new(forward.layer(leases)),
        }
    }

    /// Captures the credentials of the client that sent `request`.
    pub(crate) fn of<T>(&self, request: &Request<T>) -> CallerChanges {
        let caller = request.extensions().get::<Caller>();
        CallerChanges {
            all: self.clone(),
            caller: caller.map(|caller| Caller {
                // A real handle would keep the client's connection counted for as long as this value lives.
                line: ConnectionHandle::default(),
                ..caller.clone()
            }),
            // The etcd port has already moved the `token` header to `authorization`.
            token: request.metadata().get(AUTHORIZATION).cloned(),
            admission: request.extensions().get().cloned(),
        }
    }
}

/// Repeats a request until a leader responds.
macro_rules! retried {
    ($self:ident, $client:ident, $method:ident, $message:expr) => {{
        let attempt = |until| {
            let (mut client, request) = ($self.all.$client.clone(), $self.request($message, until));
            async move { client.$method(request).await.map_err(retryable_status) }
        };
        $self.all.host.member()?.retry(attempt).await?.into_inner()
    }};
}

impl CallerChanges {
    fn request<T>(&self, message: T, until: Instant) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(until.saturating_duration_since(Instant::now()));
        if let Some(caller) = &self.caller {
            request.extensions_mut().insert(caller.clone());
        }
        if let Some(admission) = &self.admission {
            request.extensions_mut().insert(admission.clone());
        }
        if let Some(token) = &self.token {
            request.metadata_mut().insert(AUTHORIZATION, token.clone());
        }
        request
    }

    /// Executes a transaction. Fails if the leader rejects it, or if there is no leader for too long.
    pub(crate) async fn txn(&self, txn: &TxnRequest) -> Result<TxnResponse, Status> {
        Ok(retried!(self, keys, txn, txn.clone()))
    }

    /// Grants a lease with a TTL in seconds, and returns its ID.
    pub(crate) async fn grant(&self, ttl: i64) -> Result<i64, Status> {
        let grant = LeaseGrantRequest { ttl, id: 0 };
        Ok(retried!(self, leases, lease_grant, grant).id)
    }

    /// Revokes a lease, which deletes its keys.
    pub(crate) async fn revoke(&self, id: i64) -> Result<(), Status> {
        retried!(self, leases, lease_revoke, LeaseRevokeRequest { id });
        Ok(())
    }
}
