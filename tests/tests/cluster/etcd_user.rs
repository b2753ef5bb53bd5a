//! A client of etcd's API with a token.

use quorate_rpc::Role;
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::admin::{CreateTokenRequest, RevokeTokenRequest};
use quorate_tests::cluster::{Cluster, Options, until};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use api::auth_client::AuthClient;
use api::kv_client::KvClient;
use api::lease_client::LeaseClient;
use api::lock::LockRequest;
use api::lock::lock_client::LockClient;
use api::maintenance_client::MaintenanceClient;
use api::request_op::Request as Operation;
use api::watch_client::WatchClient;
use api::watch_request::RequestUnion;

use super::access::{by, switch_on, token};

/// Starts a cluster with roles on or off. Returns it with an operator's token.
pub async fn start(options: Options, has_roles: bool) -> (Cluster, String) {
    let mut cluster = Cluster::start(options.patient()).await;
    let operator = token(&cluster, Role::Operator).await;
    if has_roles {
        switch_on(&mut cluster).await;
    }
    for replica in 0..cluster.endpoints().len() {
        let user = User::new(&cluster, replica, &operator);
        until("the replica takes writes", async || {
            user.delete("none", "").await.ok()
        })
        .await;
    }
    (cluster, operator)
}

/// Creates a writer's token.
pub async fn create_writer(cluster: &Cluster, operator: &str, name: &str) -> String {
    let request = CreateTokenRequest {
        name: name.to_owned(),
        role: "writer".to_owned(),
        expires_seconds: 3600,
        ..Default::default()
    };
    let created = AdminClient::new(cluster.plain(0).await)
        .create_token(by(operator, request))
        .await;
    created.unwrap().into_inner().secret
}

pub async fn revoke_token(cluster: &Cluster, operator: &str, name: &str) {
    let request = RevokeTokenRequest {
        name: name.to_owned(),
        id: 0,
    };
    AdminClient::new(cluster.plain(0).await)
        .revoke_token(by(operator, request))
        .await
        .unwrap();
}

/// A client of one replica, which sends its token as etcd's client libraries do.
pub struct User {
    pub channel: Channel,
    pub token: String,
}

impl User {
    pub fn new(cluster: &Cluster, replica: usize, token: &str) -> Self {
        let address = &cluster.etcd_endpoints()[replica];
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        Self {
            channel: endpoint.connect_lazy(),
            token: token.to_owned(),
        }
    }

    pub fn by<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let token = self.token.parse().unwrap();
        request.metadata_mut().insert("token", token);
        request
    }

    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }

    pub fn leases(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel.clone())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    pub async fn status(&self) -> api::StatusResponse {
        self.maintenance()
            .status(self.by(api::StatusRequest {}))
            .await
            .unwrap()
            .into_inner()
    }

    /// The index of the replica that leads.
    pub async fn leader(&self) -> usize {
        usize::try_from(self.status().await.leader).unwrap() - 1
    }

    /// Returns the key of the lock, once it is held.
    pub async fn lock(&self, name: &'static str, lease: i64) -> Result<bytes::Bytes, Status> {
        let request = self.by(LockRequest {
            name: name.into(),
            lease,
        });
        Ok(LockClient::new(self.channel.clone())
            .lock(request)
            .await?
            .into_inner()
            .key)
    }

    /// Puts random bytes, and returns the revision.
    pub async fn put_bytes(&self, key: &str, bytes: usize) -> Result<i64, Status> {
        let mut value = vec![0; bytes];
        rand::fill(&mut value[..]);
        let request = api::PutRequest {
            value: value.into(),
            ..put_of(key, 0)
        };
        Ok(self
            .kv()
            .put(self.by(request))
            .await?
            .into_inner()
            .header
            .unwrap()
            .revision)
    }

    pub async fn log_in(&self, name: &str, password: &str) -> Result<String, Status> {
        let request = api::AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        };
        let mut client = AuthClient::new(self.channel.clone());
        let answer = client.authenticate(request).await?;
        Ok(answer.into_inner().token)
    }

    /// Whether callers need a role.
    pub async fn needs_role(&self) -> Result<bool, Status> {
        let mut client = AuthClient::new(self.channel.clone());
        let answer = client.auth_status(self.by(api::AuthStatusRequest {}));
        Ok(answer.await?.into_inner().enabled)
    }

    pub async fn put(&self, key: &str, lease: i64) -> Result<(), Status> {
        let request = put_of(key, lease);
        self.kv().put(self.by(request)).await.map(drop)
    }

    pub async fn delete(&self, key: &str, range_end: &str) -> Result<i64, Status> {
        let request = api::DeleteRangeRequest {
            key: key.to_owned().into(),
            range_end: range_end.to_owned().into(),
            prev_kv: false,
        };
        let answer = self.kv().delete_range(self.by(request)).await?;
        Ok(answer.into_inner().deleted)
    }

    pub async fn count(&self, key: &str, range_end: &str) -> Result<i64, Status> {
        let request = range_of(key, range_end);
        let answer = self.kv().range(self.by(request)).await?;
        Ok(answer.into_inner().count)
    }

    pub async fn txn(&self, request: api::TxnRequest) -> Result<(), Status> {
        self.kv().txn(self.by(request)).await.map(drop)
    }

    pub async fn grant(&self, id: i64) -> Result<(), Status> {
        let request = api::LeaseGrantRequest { ttl: 600, id };
        self.leases().lease_grant(self.by(request)).await.map(drop)
    }

    pub async fn revoke(&self, id: i64) -> Result<(), Status> {
        let request = api::LeaseRevokeRequest { id };
        self.leases().lease_revoke(self.by(request)).await.map(drop)
    }

    /// The number of keys that a lease has.
    pub async fn keys_of(&self, id: i64) -> Result<usize, Status> {
        let request = api::LeaseTimeToLiveRequest { id, keys: true };
        let answer = self.leases().lease_time_to_live(self.by(request)).await?;
        Ok(answer.into_inner().keys.len())
    }

    pub async fn keep_alive(&self, id: i64) -> Result<i64, Status> {
        let requests = tokio_stream::iter([api::LeaseKeepAliveRequest { id }]);
        let answers = self.leases().lease_keep_alive(self.by(requests)).await?;
        let answer = answers.into_inner().message().await?;
        Ok(answer.unwrap().ttl)
    }

    /// The first answer to a request for a watch.
    pub async fn watch(&self, key: &str, range_end: &str) -> api::WatchResponse {
        let mut responses = self.open_watch(key, range_end, &[]).await.unwrap();
        responses.message().await.unwrap().unwrap()
    }

    /// A stream with one watch, opened with more headers.
    pub async fn open_watch(
        &self,
        key: &str,
        range_end: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<tonic::Streaming<api::WatchResponse>, Status> {
        let create = api::WatchCreateRequest {
            key: key.to_owned().into(),
            range_end: range_end.to_owned().into(),
            ..Default::default()
        };
        let request = api::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let mut client = WatchClient::new(self.channel.clone());
        let mut requests = self.by(tokio_stream::iter([request]));
        for (name, value) in headers {
            requests
                .metadata_mut()
                .insert(*name, value.parse().unwrap());
        }
        Ok(client.watch(requests).await?.into_inner())
    }
}

pub fn put_of(key: &str, lease: i64) -> api::PutRequest {
    api::PutRequest {
        key: key.to_owned().into(),
        lease,
        ..Default::default()
    }
}

pub fn range_of(key: &str, range_end: &str) -> api::RangeRequest {
    api::RangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    }
}

/// A transaction that does this when none of its compares fails.
pub fn txn_of(operation: Operation) -> api::TxnRequest {
    let operation = api::RequestOp {
        request: Some(operation),
    };
    api::TxnRequest {
        success: vec![operation],
        ..Default::default()
    }
}

/// Asserts that etcd's clients are told that they may not.
#[track_caller]
pub fn is_denied<T>(answer: Result<T, Status>, what: &str) {
    let refusal = answer.err().unwrap_or_else(|| panic!("{what} is allowed"));
    let denied = (Code::PermissionDenied, "etcdserver: permission denied");
    assert_eq!(told(&refusal), denied, "{what}");
}

pub fn told(refusal: &Status) -> (Code, &str) {
    (refusal.code(), refusal.message())
}
