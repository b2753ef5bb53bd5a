//! The credentials that a request presents, before they are checked.

use std::net::IpAddr;
use std::sync::Arc;

use http::{Extensions, HeaderMap, HeaderValue, Uri, header};
use quorate_rpc::json::HttpUri;
use quorate_rpc::tls::{Caller, OpenPort};
use quorate_rpc::{RelayedRequest, call_origin};

use super::AccessError;

/// Everything that authorization depends on, apart from the method.
#[derive(Clone)]
pub(crate) struct Presented {
    pub(super) address: Option<IpAddr>,
    /// The certificate's common name, or the name of an open port's clients.
    pub(super) name: String,
    /// The key ID of the connection's certificate.
    pub(super) key_id: Option<Arc<str>>,
    pub(super) is_forwarded: bool,
    pub(super) http_uri: Option<Uri>,
    authorization: Option<HeaderValue>,
}

impl Presented {
    /// The open port at which the request arrived, here or at the replica that forwarded it.
    pub(super) fn open_port(&self) -> Option<OpenPort> {
        OpenPort::of_client(&self.name)
    }

    /// The bearer token in the `authorization` header, if any.
    pub(super) fn bearer(&self) -> Result<Option<&str>, AccessError> {
        let Some(value) = &self.authorization else {
            return Ok(None);
        };
        let token = value.to_str().ok().and_then(|text| {
            let (scheme, token) = text.trim().split_once(' ')?;
            let token = token.trim();
            (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
        });
        let malformed = || {
            let text =
                "the authorization header contains no token; send `authorization: Bearer TOKEN`";
            AccessError::Unauthenticated(text.to_owned())
        };
        token.map(Some).ok_or_else(malformed)
    }
}

/// A request in any of the forms in which it reaches the [`Gate`](super::gate::Gate).
pub(crate) trait Credentials {
    fn presented(&self) -> Presented;
}

impl Credentials for (&Extensions, &HeaderMap) {
    fn presented(&self) -> Presented {
        let (extensions, headers) = *self;
        let origin = call_origin::origin(extensions, headers);
        Presented {
            address: origin.as_ref().and_then(|it| Some(it.address?.ip())),
            name: origin.map(|it| it.name).unwrap_or_default(),
            key_id: extensions
                .get::<Caller>()
                .and_then(|it| it.line.key_id().cloned()),
            is_forwarded: call_origin::is_forwarded(extensions, headers),
            http_uri: extensions.get().map(|HttpUri(uri)| uri.clone()),
            authorization: headers.get(header::AUTHORIZATION).cloned(),
        }
    }
}

/// A request on a client's own connection.
impl Credentials for (&Caller, &HeaderMap) {
    fn presented(&self) -> Presented {
        let (caller, headers) = *self;
        Presented {
            address: caller.address.map(|it| it.ip()),
            name: caller.name.clone(),
            key_id: caller.line.key_id().cloned(),
            is_forwarded: false,
            http_uri: None,
            authorization: headers.get(header::AUTHORIZATION).cloned(),
        }
    }
}

impl<T> Credentials for tonic::Request<T> {
    fn presented(&self) -> Presented {
        (self.extensions(), self.metadata().as_ref()).presented()
    }
}

impl Credentials for RelayedRequest<'_> {
    fn presented(&self) -> Presented {
        let (extensions, headers) = self.origin();
        (&extensions, &headers).presented()
    }
}
