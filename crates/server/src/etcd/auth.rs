//! The etcd Auth service. The gate has checked that the client may call each method.
//!
//! An access token's name and secret also work as a user name and password. The client then gets the secret itself as
//! its auth token.

use std::sync::Arc;
use std::time::Duration;

use quorate_etcd::auth::{AuthStore, has_role};
use quorate_etcd::log::auth_change::Change;
use quorate_etcd::{EtcdRefusal, api};
use quorate_etcd_server::{EtcdError, EtcdResult, permission_denied};
use quorate_rpc::proto::etcd::auth_server::Auth;
use quorate_rpc::tls::{Caller, OpenPort};
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use super::{EtcdServices, GrpcResult};
use crate::access::Credentials;

/// How long the response to a wrong password is delayed. This limits the load from repeated attempts. The delay is
/// short because some clients try every endpoint within one dial timeout of 2 s.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(250);

fn status(refusal: EtcdRefusal) -> Status {
    EtcdError::from(refusal).to_grpc()
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// Implements the service. Each line of the list is a method that changes users or roles and returns only a header.
macro_rules! auth_service {
    ($($method:ident($request:ident) -> $response:ident = |$etcd:ident, $message:pat_param| $change:expr;)*) => {
        #[quorate_macros::grpc_service]
        impl Auth for EtcdServices {
            $(async fn $method(&self, request: Request<api::$request>) -> GrpcResult<api::$response> {
                let ($etcd, $message) = (self.host.member()?.etcd(), request.into_inner());
                let header = self.changed($change.await)?;
                Ok(Response::new(api::$response { header }))
            })*

            async fn authenticate(
                &self,
                request: Request<api::AuthenticateRequest>,
            ) -> GrpcResult<api::AuthenticateResponse> {
                self.log_in(request).await.map(Response::new)
            }

            async fn auth_status(&self, request: Request<api::AuthStatusRequest>) -> GrpcResult<api::AuthStatusResponse> {
                self.read_status(request).await.map(Response::new)
            }

            async fn user_get(&self, request: Request<api::AuthUserGetRequest>) -> GrpcResult<api::AuthUserGetResponse> {
                self.read_user(request).await.map(Response::new)
            }

            async fn role_get(&self, request: Request<api::AuthRoleGetRequest>) -> GrpcResult<api::AuthRoleGetResponse> {
                self.read_role(request).await.map(Response::new)
            }

            async fn user_list(&self, _: Request<api::AuthUserListRequest>) -> GrpcResult<api::AuthUserListResponse> {
                let users = self.current_auth().await?.record().users.iter().map(|it| text(&it.name)).collect();
                Ok(Response::new(api::AuthUserListResponse { header: Some(self.header()?), users }))
            }

            async fn role_list(&self, _: Request<api::AuthRoleListRequest>) -> GrpcResult<api::AuthRoleListResponse> {
                let roles = self.current_auth().await?.record().roles.iter().map(|it| text(&it.name)).collect();
                Ok(Response::new(api::AuthRoleListResponse { header: Some(self.header()?), roles }))
            }
        }
    };
}

auth_service! {
    auth_enable(AuthEnableRequest) -> AuthEnableResponse = |etcd, _| etcd.enable_auth();
    auth_disable(AuthDisableRequest) -> AuthDisableResponse = |etcd, it| etcd.change_auth(Change::Disable(it));
    user_add(AuthUserAddRequest) -> AuthUserAddResponse = |etcd, it| etcd.add_user(it);
    user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse = |etcd, it| etcd.change_auth(Change::DeleteUser(it));
    user_change_password(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse =
        |etcd, it| etcd.change_password(it);
    user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse =
        |etcd, it| etcd.change_auth(Change::GrantRole(it));
    user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse =
        |etcd, it| etcd.change_auth(Change::RevokeRole(it));
    role_add(AuthRoleAddRequest) -> AuthRoleAddResponse = |etcd, it| etcd.change_auth(Change::AddRole(it));
    role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse = |etcd, it| etcd.change_auth(Change::DeleteRole(it));
    role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse =
        |etcd, it| etcd.change_auth(Change::GrantPermission(it));
    role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse =
        |etcd, it| etcd.change_auth(Change::RevokePermission(it));
}

impl EtcdServices {
    fn changed(&self, result: EtcdResult<()>) -> Result<Option<api::ResponseHeader>, Status> {
        result.map_err(|error| error.to_grpc())?;
        self.header().map(Some)
    }

    /// The users and roles, with every change that was acknowledged before now.
    async fn current_auth(&self) -> Result<Arc<AuthStore>, Status> {
        let replica = self.host.member()?;
        replica.catch_up().await?;
        Ok(replica.etcd().auth().clone())
    }

    async fn log_in(
        &self,
        request: Request<api::AuthenticateRequest>,
    ) -> Result<api::AuthenticateResponse, Status> {
        let (has_roles, presented) = (self.has_roles(&request), request.presented());
        let client = request
            .extensions()
            .get::<Caller>()
            .and_then(|caller| Some(caller.address?.ip()));
        let api::AuthenticateRequest { name, password } = request.into_inner();
        let is_access_token = || self.gate.is_valid_password(&name, &password);
        // An access token that is known here works without a leader.
        if !is_access_token() {
            self.current_auth().await?;
        }
        let token = match is_access_token() {
            true => Ok(password),
            false => {
                self.host
                    .member()?
                    .etcd()
                    .log_in(&name, password, client)
                    .await
            }
        };
        let error = match token {
            Ok(token) => {
                return Ok(api::AuthenticateResponse {
                    header: Some(self.header()?),
                    token,
                });
            }
            // After this error, client libraries continue without a token.
            Err(EtcdError::Refused(refusal @ EtcdRefusal::AuthNotEnabled)) if !has_roles => {
                return Err(status(refusal));
            }
            Err(EtcdError::Refused(EtcdRefusal::AuthNotEnabled)) => EtcdRefusal::AuthFailed.into(),
            Err(error) => error,
        };
        let error = error.to_grpc();
        // Any other name may be a password that was typed into the wrong field.
        let reason = match self.host.member()?.etcd().auth().user(&name) {
            Some(_) => format!("user {name}: {}", error.message()),
            None => error.message().to_owned(),
        };
        self.gate.note_rejection(
            "/etcdserverpb.Auth/Authenticate",
            &presented,
            error.code(),
            &reason,
        );
        sleep(WRONG_PASSWORD_DELAY).await;
        Err(error)
    }

    async fn read_status(
        &self,
        request: Request<api::AuthStatusRequest>,
    ) -> Result<api::AuthStatusResponse, Status> {
        let auth = self.current_auth().await?;
        if self.gate.restricted_user(&request)?.is_some() {
            return Err(permission_denied());
        }
        Ok(api::AuthStatusResponse {
            header: Some(self.header()?),
            enabled: auth.is_enabled() || self.has_roles(&request),
            auth_revision: auth.record().revision,
        })
    }

    /// Users other than root may read only themselves.
    async fn read_user(
        &self,
        request: Request<api::AuthUserGetRequest>,
    ) -> Result<api::AuthUserGetResponse, Status> {
        let auth = self.current_auth().await?;
        let (own, name) = (
            self.gate.restricted_user(&request)?,
            &request.get_ref().name,
        );
        if own.is_some_and(|own| own != *name) {
            return Err(permission_denied());
        }
        let user = auth
            .user(name)
            .ok_or_else(|| status(EtcdRefusal::UserNotFound))?;
        Ok(api::AuthUserGetResponse {
            header: Some(self.header()?),
            roles: user.roles.clone(),
        })
    }

    /// Users other than root may read only their own roles.
    async fn read_role(
        &self,
        request: Request<api::AuthRoleGetRequest>,
    ) -> Result<api::AuthRoleGetResponse, Status> {
        let auth = self.current_auth().await?;
        let (own, name) = (
            self.gate.restricted_user(&request)?,
            &request.get_ref().role,
        );
        if own.is_some_and(|own| !auth.user(&own).is_some_and(|user| has_role(user, name))) {
            return Err(permission_denied());
        }
        let role = auth
            .role(name)
            .ok_or_else(|| status(EtcdRefusal::RoleNotFound))?;
        Ok(api::AuthRoleGetResponse {
            header: Some(self.header()?),
            perm: role.key_permission.clone(),
        })
    }

    /// Whether roles apply on the port at which a request arrived.
    fn has_roles<T>(&self, request: &Request<T>) -> bool {
        let caller = request.extensions().get::<Caller>();
        self.host.config().access.enabled
            && caller.is_none_or(|caller| OpenPort::of_client(&caller.name).is_none())
    }
}
