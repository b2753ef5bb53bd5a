//! The tokens of a store's users, and the test's own user.
//!
//! That user has the role root, and no sequence names it, so the test can always read the store and reset it.

use anyhow::{Context, Result};
use prost_reflect::DynamicMessage;
use quorate_rpc::proto::etcd as api;
use tonic::{Code, Status};

use super::super::releases::Access;
use super::super::step::{Caller, ROOT, Step};
use super::super::watches::MARKER_KEY;
use super::Side;
use crate::wait::until;

/// The name and the password of the test's own user.
const OBSERVER: &str = "observer";
/// The role that may watch the marker's key. A user gets it when it opens a lasting watch stream.
const MARKER_ROLE: &str = "marker";

impl Side {
    /// The token that a caller sends: that of its last login, even if it is no longer valid.
    pub fn token(&self, caller: Caller) -> Option<String> {
        match caller {
            Caller::Observer => self.tokens.get(OBSERVER).cloned(),
            Caller::User(name) => self.tokens.get(name).cloned(),
            Caller::Anonymous => None,
            Caller::BadToken => Some("nonsense".to_owned()),
        }
    }

    /// Whether authentication is enabled.
    pub fn has_auth(&self) -> bool {
        self.tokens.contains_key(OBSERVER)
    }

    /// Whether authentication is enabled, and the revision of the users and roles.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn auth_status(&self) -> Result<(bool, u64)> {
        let request = api::AuthStatusRequest {};
        let status: api::AuthStatusResponse = self.must("Auth/AuthStatus", &request).await?;
        Ok((status.enabled, status.auth_revision))
    }

    /// Creates the test's own user and role in a new store.
    ///
    /// # Errors
    /// A request fails.
    pub async fn add_observer(&self) -> Result<()> {
        let user = api::AuthUserAddRequest {
            name: OBSERVER.into(),
            password: OBSERVER.into(),
            ..Default::default()
        };
        // New replicas take users only after they have agreed on their feature level.
        until(&format!("{} takes users", self.name), async || {
            Ok(self.send("Auth/UserAdd", &user).await.ok())
        })
        .await?;
        self.grant_role(OBSERVER, ROOT).await?;
        let name = MARKER_ROLE.to_owned();
        let role = api::AuthRoleAddRequest { name: name.clone() };
        self.send("Auth/RoleAdd", &role).await?;
        let mut grant = api::AuthRoleGrantPermissionRequest { name, perm: None };
        grant.perm.get_or_insert_default().key = MARKER_KEY.into();
        self.send("Auth/RoleGrantPermission", &grant).await
    }

    /// Disables authentication, and deletes the users and roles of the last sequence.
    pub(super) async fn reset_users(&mut self) -> Result<()> {
        if self.has_auth() {
            let disable = api::AuthDisableRequest {};
            self.send("Auth/AuthDisable", &disable).await?;
        }
        self.tokens.clear();
        let list = api::AuthUserListRequest {};
        let list: api::AuthUserListResponse = self.must("Auth/UserList", &list).await?;
        for name in list.users.into_iter().filter(|name| name != OBSERVER) {
            let delete = api::AuthUserDeleteRequest { name };
            self.send("Auth/UserDelete", &delete).await?;
        }
        let list = api::AuthRoleListRequest {};
        let list: api::AuthRoleListResponse = self.must("Auth/RoleList", &list).await?;
        for role in list.roles.into_iter().filter(|role| role != MARKER_ROLE) {
            let delete = api::AuthRoleDeleteRequest { role };
            self.send("Auth/RoleDelete", &delete).await?;
        }
        self.grant_role(OBSERVER, ROOT).await
    }

    /// Keeps the token of a login, and keeps the test's own user able to do everything.
    pub(super) async fn note_auth(&mut self, step: &Step, answer: &DynamicMessage) -> Result<()> {
        match step.method {
            "Auth/Authenticate" => {
                let request: api::AuthenticateRequest = step.request.transcode_to()?;
                let answer: api::AuthenticateResponse = answer.transcode_to()?;
                self.tokens.insert(request.name, answer.token);
            }
            "Auth/AuthEnable" if !self.has_auth() => {
                let (name, password) = (OBSERVER.into(), OBSERVER.into());
                let request = api::AuthenticateRequest { name, password };
                let login = Step::call("Auth/Authenticate", &request);
                let answer = self.ask(0, login.method, login.request).await;
                let answer = answer.context("the test's own user cannot log in")?;
                let answer: api::AuthenticateResponse = answer.transcode_to()?;
                self.tokens.insert(request.name, answer.token);
            }
            "Auth/AuthDisable" => drop(self.tokens.remove(OBSERVER)),
            "Auth/RoleDelete" => {
                let request: api::AuthRoleDeleteRequest = step.request.transcode_to()?;
                if request.role == ROOT {
                    self.grant_role(OBSERVER, ROOT).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets a user use the marker watch.
    ///
    /// # Errors
    /// The request fails.
    pub async fn permit_marker(&mut self, user: &str) -> Result<()> {
        self.last_write = None;
        self.grant_role(user, MARKER_ROLE).await
    }

    /// The ranges that a role was granted, in their order; none if there is no such role.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn role(&self, role: &str) -> Result<api::AuthRoleGetResponse> {
        let request = api::AuthRoleGetRequest { role: role.into() };
        let step = Step::call("Auth/RoleGet", &request);
        match self.ask(0, step.method, step.request).await {
            Err(status) if status.code() == Code::FailedPrecondition => Ok(Default::default()),
            answer => Ok(answer?.transcode_to()?),
        }
    }

    /// The error with which the store denies an access to the holder of a token, if it does. Nothing is changed.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn denial(&self, token: Option<&str>, access: &Access) -> Result<Option<Status>> {
        use api::request_op::Request::{RequestDeleteRange, RequestRange};
        let write = |key, range_end| {
            RequestDeleteRange(api::DeleteRangeRequest {
                key,
                range_end,
                prev_kv: false,
            })
        };
        let read = |key, range_end| {
            RequestRange(api::RangeRequest {
                key,
                range_end,
                ..Default::default()
            })
        };
        let operations = match access.clone() {
            Access::User => vec![read(MARKER_KEY.into(), Default::default())],
            Access::Read(key, range_end) => vec![read(key, range_end)],
            Access::Write(key, range_end) => vec![write(key, range_end)],
            Access::Lease(id) => {
                let keys = self.lease_keys(id).await?.into_iter();
                keys.map(|key| write(key, Default::default())).collect()
            }
            Access::AllLeases => {
                let all: api::LeaseLeasesResponse = self
                    .must("Lease/LeaseLeases", &api::LeaseLeasesRequest {})
                    .await?;
                let mut reads = Vec::new();
                for lease in all.leases {
                    let keys = self.lease_keys(lease.id).await?.into_iter();
                    reads.extend(keys.map(|key| read(key, Default::default())));
                }
                reads
            }
            Access::Root => Vec::new(),
        };
        // Both branches are checked, but without comparisons this one is not executed.
        let operations = operations.into_iter().map(Some);
        let txn = api::TxnRequest {
            failure: operations
                .map(|request| api::RequestOp { request })
                .collect(),
            ..Default::default()
        };
        let probe = match access {
            Access::Root => Step::call("Auth/UserList", &api::AuthUserListRequest {}),
            _ => Step::call("KV/Txn", &txn),
        };
        match self.ask_with(token, 0, probe.method, probe.request).await {
            Ok(_) => Ok(None),
            Err(status) if status.code() == Code::PermissionDenied => {
                Ok((*access != Access::User).then_some(status))
            }
            Err(status) if is_denial(status.message()) => Ok(Some(status)),
            Err(status) => Err(status).with_context(|| format!("{}: {access:?}", self.name)),
        }
    }

    async fn lease_keys(&self, id: i64) -> Result<Vec<bytes::Bytes>> {
        let request = api::LeaseTimeToLiveRequest { id, keys: true };
        let lease: api::LeaseTimeToLiveResponse =
            self.must("Lease/LeaseTimeToLive", &request).await?;
        Ok(lease.keys)
    }

    async fn grant_role(&self, user: &str, role: &str) -> Result<()> {
        let (user, role) = (user.to_owned(), role.to_owned());
        let request = api::AuthUserGrantRoleRequest { user, role };
        self.send("Auth/UserGrantRole", &request).await
    }

    async fn send(&self, method: &'static str, request: &impl prost::Message) -> Result<()> {
        self.must(method, request).await
    }
}

/// Whether a text has one of etcd's errors for a caller that may not do something.
pub fn is_denial(text: &str) -> bool {
    [
        "permission denied",
        "user name is empty",
        "invalid auth token",
    ]
    .iter()
    .any(|error| text.contains(error))
}
