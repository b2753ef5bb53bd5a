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

/// The method that forms a cluster.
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

    /// Admits a client's request, or says why not. Every path of a request ends here: the layers of both client ports,
    /// the fast path of small etcd requests, and that of forwarded ones.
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
            // Before there is a cluster there is nobody else to ask.
            Err(AccessError::UnknownToken) if path != INIT && !self.host.is_caught_up() => {
                Err(AccessError::Behind)
            }
            admitted => admitted,
        }
    }

    /// Whether a token with this name and secret counts here.
    pub(crate) fn is_valid_password(&self, name: &str, secret: &str) -> bool {
        self.with_tokens(|tokens| is_valid_password(tokens, name, secret))
    }

    /// Who makes a call, for people.
    fn caller_name(&self, extensions: &Extensions, headers: &HeaderMap) -> String {
        let known = |tokens: &KnownTokens| self.access.identify(tokens, extensions, headers);
        match self.with_tokens(known) {
            Ok(identity) => identity.to_string(),
            // The token is unknown, which does not matter while roles are off.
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

    /// Who makes a call, for the caller itself.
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

    /// The keys that a caller may use, as the layer that checks callers has noted them at the request.
    ///
    /// # Errors
    /// It has noted none, because the call's row in the table does not say that the method keeps to them.
    pub(crate) fn key_bounds<R>(&self, request: &Request<R>) -> Result<KeyBounds, Status> {
        if !self.host.config().access.enabled {
            return Ok(KeyBounds::all());
        }
        let noted = request.extensions().get::<KeyBounds>();
        noted.cloned().ok_or_else(permission_denied)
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
