//! The etcd Auth service, for clients that support only a user name and password: these are an access token's name and
//! secret.
//!
//! The auth token returned to the client is the secret itself. It is therefore valid on every replica, across leader
//! changes, until the access token expires or is revoked.

use std::time::Duration;

use quorate_etcd::api;
use quorate_rpc::proto::etcd::auth_server::Auth;
use quorate_rpc::status::not_applied;
use quorate_rpc::tls::{Caller, OpenPort};
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use super::{EtcdServices, GrpcResult};
use crate::metrics;

/// How long the response to a wrong password is delayed. This limits the load from repeated attempts, and gives a new
/// token time to be applied here; a 256-bit secret cannot be guessed anyway. The delay is short because some clients
/// try every endpoint within one dial timeout of 2 s.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(250);
/// The auth revision of an etcd cluster without users. Quorate has tokens instead of etcd's users.
const AUTH_REVISION: u64 = 1;

#[tonic::async_trait]
impl Auth for EtcdServices {
    async fn authenticate(
        &self,
        request: Request<api::AuthenticateRequest>,
    ) -> GrpcResult<api::AuthenticateResponse> {
        let has_roles = self.has_roles(&request);
        let api::AuthenticateRequest { name, password } = request.into_inner();
        if !self.gate.is_valid_password(&name, &password) {
            if !has_roles {
                // After this error, client libraries continue without a token.
                let text = "etcdserver: authentication is not enabled";
                return Err(Status::failed_precondition(text));
            }
            sleep(WRONG_PASSWORD_DELAY).await;
            if !self.gate.is_valid_password(&name, &password) {
                return Err(self.unknown_user());
            }
        }
        let header = Some(self.header()?);
        let token = password;
        Ok(Response::new(api::AuthenticateResponse { header, token }))
    }

    async fn auth_status(
        &self,
        request: Request<api::AuthStatusRequest>,
    ) -> GrpcResult<api::AuthStatusResponse> {
        Ok(Response::new(api::AuthStatusResponse {
            header: Some(self.header()?),
            enabled: self.has_roles(&request),
            auth_revision: AUTH_REVISION,
        }))
    }
}

impl EtcdServices {
    /// Whether roles apply on the port at which a request arrived.
    fn has_roles<T>(&self, request: &Request<T>) -> bool {
        let caller = request.extensions().get::<Caller>();
        self.host.config().access.enabled
            && caller.is_none_or(|caller| OpenPort::of_client(&caller.name).is_none())
    }

    /// The error for a user name and password that this replica does not know.
    fn unknown_user(&self) -> Status {
        if !self.host.is_caught_up() {
            let text = "this replica is still catching up and may not know the user yet; try another replica";
            return not_applied(Status::unavailable(text));
        }
        metrics::CLIENTS_REJECTED.with(["unknown"]).increment(1);
        let text = "etcdserver: authentication failed, invalid user ID or password";
        Status::invalid_argument(text)
    }
}
