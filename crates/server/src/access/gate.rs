//! Identifies and authorizes clients, with the tokens and users in this replica's state.

use std::sync::Arc;
use std::time::Duration;

use http::{Extensions, HeaderMap, header};
use quorate_etcd::KeyBounds;
use quorate_etcd_server::{WatchBounds, permission_denied};
use quorate_replica::machine::tokens::KnownTokens;
use quorate_rpc::calls::Users;
use quorate_rpc::proto::quorate::admin::WhoAmIResponse;
use quorate_rpc::tls::{Caller, OpenPort};
use quorate_rpc::{Call, Role, call_origin};
use tonic::{Request, Status};

use super::{
    Access, AccessError, Authorized, Credential, Credentials, Known, is_valid_password, open_ports,
};
use crate::replica::host::Host;

/// The path of the method that forms a cluster.
const INIT: &str = "/quorate.admin.v1.Admin/Init";

/// A method that every client with access to keys may call.
const RANGE: &str = "/etcdserverpb.KV/Range";

/// How long a rejected request waits for this replica to catch up, in case its user or permission is new.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The [generation](quorate_etcd::auth::AuthStore::generation) of the users with which a request was authorized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AuthGeneration(u64);

/// The access control that all ports share.
pub(crate) struct Gate {
    host: Arc<Host>,
    access: Access,
}

impl Gate {
    pub(crate) fn new(host: Arc<Host>) -> Arc<Self> {
        let access = Access::new(&host.config().access);
        Arc::new(Self { host, access })
    }

    /// Admits or rejects a client's request. Both the regular path and the fast path call this, on every port.
    pub(crate) fn authorize(
        &self,
        path: &str,
        request: &impl Credentials,
    ) -> Result<Authorized, AccessError> {
        self.check(path, request, true)
    }

    /// Like [`authorize`](Self::authorize), for a request that was admitted before. As in etcd, it may outlive its
    /// user's token.
    pub(crate) fn authorize_again(
        &self,
        path: &str,
        request: &impl Credentials,
    ) -> Result<Authorized, AccessError> {
        self.check(path, request, false)
    }

    fn check(
        &self,
        path: &str,
        request: &impl Credentials,
        checks_age: bool,
    ) -> Result<Authorized, AccessError> {
        let has_roles = self.host.config().access.enabled;
        if !self.is_enforced() && !self.host.config().has_open_port() {
            return Ok(Authorized::Unchecked);
        }
        let admitted = request.with_credentials(|extensions, headers| {
            self.with_known(checks_age, |known| {
                let has_users = known.users.is_some();
                let at_open_port =
                    |port| open_ports::authorize(port, path, self.host.settings().serves_milvus());
                let by_credentials =
                    || match self.access.authorize(known, path, extensions, headers) {
                        Err(AccessError::NoUser)
                            if !has_roles && Call::to(path).users == Users::Anonymous =>
                        {
                            Ok(None)
                        }
                        // Milvus's components cannot log in to the DataCoord, which returns no etcd keys to them.
                        Err(AccessError::NoUser) if !has_roles => {
                            at_open_port(OpenPort::DataCoord).or(Err(AccessError::NoUser))
                        }
                        admitted => admitted,
                    };
                let keys = match open_ports::of_request(extensions, headers) {
                    Some(port @ OpenPort::Etcd) if has_users => {
                        at_open_port(port).and_then(|_| by_credentials())
                    }
                    Some(port) => at_open_port(port),
                    None if has_roles || has_users => by_credentials(),
                    None => return Ok(Authorized::Unchecked),
                };
                keys.map(Authorized::Checked)
            })
        });
        match admitted {
            // `Init` is exempt: before the cluster exists, there is no other replica that the client could try.
            Err(AccessError::UnknownToken | AccessError::InvalidUserToken)
                if path != INIT && !self.host.is_caught_up() =>
            {
                Err(AccessError::Behind)
            }
            admitted => admitted,
        }
    }

    /// Whether clients need credentials, because roles or etcd's authentication are enabled.
    fn is_enforced(&self) -> bool {
        self.host.config().access.enabled || self.host.has_etcd_auth()
    }

    /// The generation of the users as they are applied here. Read it before authorizing.
    pub(crate) fn generation(&self) -> AuthGeneration {
        AuthGeneration(
            self.host
                .replica()
                .map_or(0, |replica| replica.etcd().auth().generation()),
        )
    }

    /// Waits briefly until this replica has all changes of users that were acknowledged before now.
    pub(super) async fn catch_up(&self) {
        if let Some(replica) = self.host.replica() {
            // Without a leader, the users that are applied here decide.
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, replica.catch_up()).await;
        }
    }

    /// Whether this replica knows an unexpired token with this name and secret.
    pub(crate) fn is_valid_password(&self, name: &str, secret: &str) -> bool {
        self.with_known(false, |known| is_valid_password(known.tokens, name, secret))
    }

    fn caller_name(&self, extensions: &Extensions, headers: &HeaderMap) -> String {
        match self.with_known(false, |known| {
            self.access.identify(known, extensions, headers)
        }) {
            Ok(identity) => identity.to_string(),
            // An invalid token is not an error while roles are disabled, so fall back to the address.
            Err(_) => {
                let origin = call_origin::origin(extensions, headers);
                let address = origin.and_then(|origin| origin.address);
                address.map_or_else(
                    || "an unknown client".into(),
                    |address| address.ip().to_string(),
                )
            }
        }
    }

    /// Describes the client's identity and role, for the WhoAmI response.
    pub(crate) fn who_am_i(&self, request: &impl Credentials) -> WhoAmIResponse {
        let name = self.client_name(request);
        let held = request.with_credentials(|extensions, headers| self.held(extensions, headers));
        match held {
            Some((role, keys, held_by)) => WhoAmIResponse {
                name,
                role: role.name().to_owned(),
                held_by: held_by.to_owned(),
                key_prefixes: keys.prefixes().to_vec(),
                ..Default::default()
            },
            None => WhoAmIResponse {
                name,
                ..Default::default()
            },
        }
    }

    /// The client's role, its key prefixes, and the kind of credential that grants them.
    fn held(
        &self,
        extensions: &Extensions,
        headers: &HeaderMap,
    ) -> Option<(Role, KeyBounds, &'static str)> {
        if !self.is_enforced() {
            let role = match open_ports::of_request(extensions, headers) {
                Some(_) => Role::Writer,
                None => Role::Operator,
            };
            return Some((role, KeyBounds::all(), "roles off"));
        }
        self.with_known(false, |known| {
            self.access
                .identify(known, extensions, headers)
                .ok()?
                .held()
        })
    }

    fn with_known<T>(&self, checks_age: bool, f: impl FnOnce(Known<'_>) -> T) -> T {
        let Some(replica) = self.host.replica() else {
            return f(Known {
                tokens: &KnownTokens::default(),
                users: None,
                is_current: &|_| false,
            });
        };
        let auth = replica.etcd().auth();
        f(Known {
            tokens: &replica.consensus().store().machine().tokens(),
            users: auth.is_enabled().then_some(&auth),
            is_current: &|token| !checks_age || replica.etcd().use_token(token),
        })
    }

    /// The name of the etcd user that sent a request, unless that user is root or the client is no user.
    ///
    /// Fails if the client's credentials have become invalid since the request was admitted.
    pub(crate) fn restricted_user(
        &self,
        request: &impl Credentials,
    ) -> Result<Option<String>, Status> {
        if !self.host.has_etcd_auth() {
            return Ok(None);
        }
        let identity = request.with_credentials(|extensions, headers| {
            self.with_known(false, |known| {
                self.access.identify(known, extensions, headers)
            })
        });
        match identity.map_err(|error| error.to_status(RANGE))?.by {
            Credential::User(name, keys) if !keys.as_ref().is_some_and(KeyBounds::is_all) => {
                Ok(Some(name))
            }
            Credential::Nothing | Credential::Certificate(_, None) => {
                Err(AccessError::NoUser.to_status(RANGE))
            }
            _ => Ok(None),
        }
    }

    /// The etcd keys that the client may use. The authorization layer has attached them to the request, but they are
    /// determined again if users have changed since, as they may while a read waits for this replica to catch up.
    ///
    /// Fails if none are attached, which means that the method table lacks `keeps_bounds` for this method.
    pub(crate) fn key_bounds<R>(&self, request: &Request<R>) -> Result<KeyBounds, Status> {
        if !self.is_enforced() {
            return Ok(KeyBounds::all());
        }
        let extensions = request.extensions();
        let is_outdated = extensions
            .get::<AuthGeneration>()
            .is_some_and(|it| *it != self.generation());
        match extensions.get::<KeyBounds>() {
            Some(keys) if !is_outdated => Ok(keys.clone()),
            None if !self.host.has_etcd_auth() => Err(permission_denied()),
            _ => self
                .current_bounds(request)
                .map_err(|error| error.to_status(RANGE)),
        }
    }

    fn current_bounds(&self, request: &impl Credentials) -> Result<KeyBounds, AccessError> {
        Ok(self
            .authorize_again(RANGE, request)?
            .keys()
            .unwrap_or_else(KeyBounds::all))
    }

    /// The etcd keys that the client of a long-running request may watch, as its permissions change.
    pub(crate) fn watch_bounds<R>(
        self: &Arc<Self>,
        request: &Request<R>,
    ) -> Result<WatchBounds, Status> {
        let changes = Some(self.host.member()?.etcd().auth_changes());
        let (gate, mut generation) = (self.clone(), self.generation());
        let mut first = Some(self.key_bounds(request)?);
        let (mut extensions, mut headers) = (Extensions::new(), HeaderMap::new());
        if let Some(caller) = request.extensions().get::<Caller>() {
            extensions.insert(caller.clone());
        }
        headers.extend(
            request
                .metadata()
                .as_ref()
                .get(header::AUTHORIZATION)
                .map(|token| (header::AUTHORIZATION, token.clone())),
        );
        let refresh = Box::new(move || {
            let (first, now) = (first.take(), gate.generation());
            if std::mem::replace(&mut generation, now) == now {
                return first;
            }
            Some(
                gate.current_bounds(&(&extensions, &headers))
                    .unwrap_or_else(|_| KeyBounds::none()),
            )
        });
        Ok(WatchBounds { refresh, changes })
    }

    /// The client's name in the audit trail, in events and in `quorate keys`.
    pub(crate) fn client_name(&self, request: &impl Credentials) -> String {
        request.with_credentials(|extensions, headers| self.caller_name(extensions, headers))
    }

    /// Whether the client is an operator. Without roles, every client is, except at an open port.
    pub(crate) fn is_operator(&self, request: &impl Credentials) -> bool {
        let held = request.with_credentials(|extensions, headers| self.held(extensions, headers));
        matches!(held, Some((Role::Operator, ..)))
    }
}
