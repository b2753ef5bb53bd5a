//! Validates a request's header fields and builds the request head (RFC 9113, section 8).
//!
//! Any `:authority` is accepted, because etcd clients send URLs and address lists there. One that is not a host and
//! port becomes the `host` header, where the server's cross-site check finds it.

use http::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, TE};
use http::request::Parts;
use http::uri::{self, Authority, PathAndQuery, Scheme};
use http::{Method, Request, Uri, Version};

use crate::hpack::{Field, Name, Value};

/// Headers that say something of an HTTP/1.1 connection, and that no request by HTTP/2 has.
const OF_HTTP1: [HeaderName; 5] = [
    http::header::CONNECTION,
    http::header::TRANSFER_ENCODING,
    http::header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];
/// Room for the headers of a usual call.
const HEADERS: usize = 8;

/// The fields of one block.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    method: Option<Method>,
    scheme: Option<Scheme>,
    authority: Option<(HeaderValue, Option<Authority>)>,
    path: Option<PathAndQuery>,
    headers: HeaderMap,
    /// What all of them take in memory, as both sides count it.
    bytes: usize,
    bytes_max: usize,
    problem: Option<&'static str>,
}

/// Why a block makes no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoRequest {
    /// It has more than it may. The rest was not kept.
    TooLarge,
    /// It breaks a rule.
    Malformed(&'static str),
}

impl Fields {
    pub(crate) fn within(bytes_max: usize) -> Self {
        Self {
            headers: HeaderMap::with_capacity(HEADERS),
            bytes_max,
            ..Self::default()
        }
    }

    /// Adds the next field. It is not kept if there are too many or if something is wrong with them.
    pub(crate) fn add(&mut self, field: &Field) {
        self.bytes = self.bytes.saturating_add(field.size);
        if self.bytes > self.bytes_max || self.problem.is_some() {
            return;
        }
        if let Err(problem) = self.try_add(field) {
            self.problem = Some(problem);
        }
    }

    fn try_add(&mut self, field: &Field) -> Result<(), &'static str> {
        let is_first = match (&field.name, &field.value) {
            (Name::Header(name), Value::Header(value)) => return self.add_header(name, value),
            (_, Value::Wrong) => return Err("invalid header name or value"),
            _ if !self.headers.is_empty() => return Err("pseudo-header after a regular header"),
            (_, Value::Method(method)) => self.method.replace(method.clone()).is_none(),
            (_, Value::Scheme(scheme)) => self.scheme.replace(scheme.clone()).is_none(),
            (_, Value::Path(path)) => self.path.replace(path.clone()).is_none(),
            (_, Value::Authority(text, parsed)) => {
                let authority = (text.clone(), parsed.clone());
                self.authority.replace(authority).is_none()
            }
            (_, Value::Header(_)) => return Err("invalid header name"),
        };
        is_first.then_some(()).ok_or("duplicate pseudo-header")
    }

    fn add_header(&mut self, name: &HeaderName, value: &HeaderValue) -> Result<(), &'static str> {
        if OF_HTTP1.contains(name) || (name == TE && value != "trailers") {
            return Err("connection-specific header is not allowed");
        }
        let added = self.headers.try_append(name.clone(), value.clone());
        added.map(|_| ()).map_err(|_| "too many headers")
    }

    /// The headers that follow a body.
    ///
    /// # Errors
    /// Why these can't be any.
    pub(crate) fn into_trailers(self) -> Result<HeaderMap, &'static str> {
        let has_others = self.method.is_some()
            || self.scheme.is_some()
            || self.authority.is_some()
            || self.path.is_some();
        match self.problem {
            Some(problem) => Err(problem),
            None if has_others => Err("pseudo-header in trailers"),
            None if self.bytes > self.bytes_max => Err("too many trailers"),
            None => Ok(self.headers),
        }
    }

    /// The head of a request, and how many bytes its body has if it says so.
    ///
    /// # Errors
    /// There are too many fields, or they make no request.
    pub(crate) fn into_request(self) -> Result<(Parts, Option<u64>), NoRequest> {
        if self.bytes > self.bytes_max {
            return Err(NoRequest::TooLarge);
        }
        match self.problem {
            Some(problem) => Err(NoRequest::Malformed(problem)),
            None => self.build().map_err(NoRequest::Malformed),
        }
    }

    fn build(self) -> Result<(Parts, Option<u64>), &'static str> {
        let mut headers = self.headers;
        let method = self.method.ok_or("missing :method")?;
        let mut uri = uri::Parts::default();
        uri.authority = match self.authority {
            None => None,
            Some((_, Some(authority))) => Some(authority),
            // Text that is no host and port, such as several of them, is for whoever wants to know where the request
            // was sent to.
            Some((text, None)) => {
                if !text.is_empty() {
                    headers.insert(HOST, text);
                }
                None
            }
        };
        if method == Method::CONNECT {
            let is_plain = self.scheme.is_none() && self.path.is_none();
            if !is_plain || uri.authority.is_none() {
                return Err("CONNECT must specify only an authority");
            }
        } else {
            let scheme = self.scheme.ok_or("missing :scheme")?;
            // A `Uri` has both or none of them.
            uri.scheme = uri.authority.is_some().then_some(scheme);
            uri.path_and_query = Some(self.path.ok_or("missing :path")?);
        }
        let length = length_in(&headers)?;
        let uri = Uri::from_parts(uri).map_err(|_| "pseudo-headers do not form a valid URI")?;
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = method;
        head.uri = uri;
        head.version = Version::HTTP_2;
        head.headers = headers;
        Ok((head, length))
    }
}

/// How many bytes the body has, if the headers say so.
fn length_in(headers: &HeaderMap) -> Result<Option<u64>, &'static str> {
    let mut found = None;
    for value in headers.get_all(CONTENT_LENGTH) {
        let digits = value.to_str().ok();
        let digits = digits.filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        let length = digits.and_then(|text| text.parse().ok());
        let length: u64 = length.ok_or("content-length is not a number")?;
        if found.is_some_and(|found| found != length) {
            return Err("conflicting content-length headers");
        }
        found = Some(length);
    }
    Ok(found)
}
