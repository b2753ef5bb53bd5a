//! Identifies and authorizes clients, with the tokens in this replica's state.

use std::sync::Arc;

use http::{Extensions, HeaderMap};
use quorate_etcd::KeyBounds;
use quorate_etcd_server::permission_denied;
use quorate_replica::machine::tokens::KnownTokens;
use quorate_rpc::proto::quorate::admin::WhoAmIResponse;
use quorate_rpc::{Role, call_origin};
use tonic::{Request, Status};

use super::{Access, AccessError, Authorized, Credentials, is_valid_password, open_ports};
use crate::replica::host::Host;

/// The path of the method that forms a cluster.
const INIT: &str = "/quorate.admin.v1.Admin/Init";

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
        let has_roles = self.host.config().access.enabled;
        if !has_roles && !self.host.config().has_open_port() {
            return Ok(Authorized::Unchecked);
        }
        let admitted = request.with_credentials(|extensions, headers| {
            let keys = match open_ports::of_request(extensions, headers) {
                Some(port) => {
                    open_ports::authorize(port, path, self.host.settings().serves_milvus())
                }
                None if has_roles => self
                    .with_tokens(|tokens| self.access.authorize(tokens, path, extensions, headers)),
                None => return Ok(Authorized::Unchecked),
            };
            keys.map(Authorized::Checked)
        });
        match admitted {
            // `Init` is exempt: before the cluster exists, there is no other replica that the client could try.
            Err(AccessError::UnknownToken) if path != INIT && !self.host.is_caught_up() => {
                Err(AccessError::Behind)
            }
            admitted => admitted,
        }
    }

    /// Whether this replica knows an unexpired token with this name and secret.
    pub(crate) fn is_valid_password(&self, name: &str, secret: &str) -> bool {
        self.with_tokens(|tokens| is_valid_password(tokens, name, secret))
    }

    fn caller_name(&self, extensions: &Extensions, headers: &HeaderMap) -> String {
        let known = |tokens: &KnownTokens| self.access.identify(tokens, extensions, headers);
        match self.with_tokens(known) {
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
        if !self.host.config().access.enabled {
            return Some((Role::Operator, KeyBounds::all(), "roles off"));
        }
        self.with_tokens(|tokens| {
            self.access
                .identify(tokens, extensions, headers)
                .ok()?
                .held()
        })
    }

    fn with_tokens<T>(&self, f: impl FnOnce(&KnownTokens) -> T) -> T {
        match self.host.replica() {
            Some(replica) => f(&replica.consensus().store().machine().tokens()),
            None => f(&KnownTokens::default()),
        }
    }

    /// The etcd keys that the client may use, which the authorization layer has attached to the request.
    ///
    /// Fails if none are attached, which means that the method table lacks `keeps_bounds` for this method.
    pub(crate) fn key_bounds<R>(&self, request: &Request<R>) -> Result<KeyBounds, Status> {
        if !self.host.config().access.enabled {
            return Ok(KeyBounds::all());
        }
        let attached = request.extensions().get::<KeyBounds>();
        attached.cloned().ok_or_else(permission_denied)
    }

    /// The client's name in the audit trail, in events and in `quorate keys`.
    pub(crate) fn client_name(&self, request: &impl Credentials) -> String {
        request.with_credentials(|extensions, headers| self.caller_name(extensions, headers))
    }

    /// Whether the client is an operator. Without roles, every client is.
    pub(crate) fn is_operator(&self, request: &impl Credentials) -> bool {
        let held = request.with_credentials(|extensions, headers| self.held(extensions, headers));
        matches!(held, Some((Role::Operator, ..)))
    }
}
