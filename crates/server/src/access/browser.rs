//! Protection against requests from foreign web pages, which can make a browser contact any port it can reach.
//!
//! - A page from another origin cannot read responses, and the browser sends `Origin` with every request that may
//!   change state.
//! - A page can make its own host name resolve to this replica (DNS rebinding) and then read everything as same-origin.
//!   Browsers must therefore use one of this replica's addresses or known host names.
//! - A page cannot send the gRPC content type without a preflight request, so gRPC paths accept no other type.
//! - The console of another replica may send requests here (`console/cors.rs`).
//!
//! Scripts and client libraries are exempt. The replica that receives a request checks it before forwarding.

use std::net::IpAddr;
use std::sync::Arc;

use futures::TryFutureExt;
use http::uri::{Authority, Uri};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use quorate_rpc::middleware::{Handling, HttpService, Middleware, defer, pass, respond};
use quorate_rpc::refusal::{is_grpc, over_http};
use tonic::body::Body;

use crate::console::cors;
use crate::replica::host::Host;

/// Headers that browsers send automatically and other programs rarely send.
const BROWSER_HEADERS: [HeaderName; 3] = [header::ORIGIN, header::REFERER, header::ACCEPT_LANGUAGE];
/// Paths that any client may read, because some monitoring tools look like browsers.
const HEALTH: [&str; 4] = ["/healthz", "/readyz", "/health", "/livez"];

/// Whether a path has the form of a gRPC method: `/package.Service/Method`.
fn is_method(path: &str) -> bool {
    let parts = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    parts.is_some_and(|(service, method)| service.contains('.') && !method.contains('/'))
}

/// Whether a browser sent the request.
///
/// `Sec-Fetch-*` is not enough: over plain HTTP, browsers send it only to localhost. They also omit `Origin` from
/// same-origin reads, as after DNS rebinding. A page can change some of the remaining headers, so this check is no
/// substitute for roles.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    let is_mark =
        |name: &HeaderName| name.as_str().starts_with("sec-") || BROWSER_HEADERS.contains(name);
    let agent = headers.get(header::USER_AGENT);
    headers.keys().any(is_mark)
        || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Whether a host is safe from DNS rebinding. An attacker can make a public name resolve to this replica, but controls
/// neither an IP address nor a name without a dot.
fn is_trusted_host(host: &str, is_own: impl Fn(&str) -> bool) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    let local = !host.contains('.') || host.ends_with(".localhost");
    local || address.parse::<IpAddr>().is_ok() || is_own(host)
}

/// The host and port to which the client addressed the request.
fn target(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    let named = || Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok();
    uri.authority().cloned().or_else(named)
}

/// Returns an error message if `origin` does not match the request's `target`.
fn origin_error(origin: &[u8], target: Option<&Authority>) -> Option<String> {
    let told = String::from_utf8_lossy(origin);
    let page = Uri::try_from(origin)
        .ok()
        .filter(|page| page.scheme().is_some());
    let page = page.as_ref().and_then(Uri::authority);
    (page.is_none() || page != target).then(|| {
        format!(
            "cross-origin request rejected: the Origin header {told:?} does not match the Host header {:?}. A \
             reverse proxy must pass on the browser's Host header with its port; scripts must not send Origin",
            target.map_or("", Authority::as_str)
        )
    })
}

/// Returns the status and message if the request must be rejected. `is_own` recognizes this replica's host names.
/// `is_console` is true if another replica's console sent the request.
fn rejection(
    (method, uri, headers): (&Method, &Uri, &HeaderMap),
    is_own: impl Fn(&str) -> bool,
    is_console: bool,
) -> Option<(StatusCode, String)> {
    let path = uri.path();
    if is_method(path) && !is_grpc(headers) {
        // A plain HTTP client gets 404, as for any other unknown path.
        return Some((
            StatusCode::NOT_FOUND,
            format!("{path} is a gRPC method and requires the content type application/grpc"),
        ));
    }
    if is_method(path) && method != Method::POST {
        let problem = format!("{path} requires POST");
        return Some((StatusCode::METHOD_NOT_ALLOWED, problem));
    }
    let reads = matches!(*method, Method::GET | Method::HEAD);
    if !is_browser(headers) || reads && HEALTH.contains(&path) {
        return None;
    }
    let target = target(uri, headers);
    let mut origins = headers.get_all(header::ORIGIN).iter().peekable();
    let is_page_write = origins.peek().is_some() && !reads;
    if is_page_write
        && !is_console
        && let Some(problem) =
            origins.find_map(|origin| origin_error(origin.as_bytes(), target.as_ref()))
    {
        return Some((StatusCode::FORBIDDEN, problem));
    }
    // A Host header that cannot be parsed may still be a name used for DNS rebinding, so it is checked too.
    let named = headers
        .get(header::HOST)
        .map_or(&[][..], HeaderValue::as_bytes);
    let named = String::from_utf8_lossy(named);
    let host = target.as_ref().map_or(&*named, Authority::host);
    if !is_trusted_host(host, is_own) {
        return Some((
            StatusCode::FORBIDDEN,
            format!(
                "host {host:?} is not allowed: a browser must use this replica's address or one of its known host \
                 names; to allow this name, add it to quorate.access.hosts"
            ),
        ));
    }
    let kind = headers.get(header::CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    (is_page_write && !is_json && !is_method(path)).then(|| {
        (
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "requests from a web page must have the content type application/json".to_owned(),
        )
    })
}

/// Whether a host name is this replica's, according to its settings or the member list.
fn is_own_name(host: &Host, name: &str) -> bool {
    let listed = host.replica().and_then(|own| own.listed_address());
    let listed = listed.map(|member| [member.client_addr, member.peer_addr]);
    let advertised = [host.config().client_addr(), host.config().peer_addr()];
    let addresses = advertised.into_iter().chain(listed.into_iter().flatten());
    let hosts = addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()));
    let mut names = hosts.chain(host.config().access.hosts.iter().cloned());
    names.any(|own| own.eq_ignore_ascii_case(name))
}

/// Rejects requests from foreign web pages. It must precede the layers that translate or forward a request.
#[derive(Clone)]
pub(crate) struct BrowserLayer(pub(crate) Arc<Host>);

quorate_rpc::impl_layer!(BrowserLayer);

impl Middleware for BrowserLayer {
    fn call<S: HttpService>(&self, inner: &mut S, mut request: http::Request<Body>) -> Handling<S> {
        let (method, uri, headers) = (request.method(), request.uri(), request.headers());
        let console = cors::console_elsewhere(uri, headers, self.0.has_client_tls(), || {
            self.0.client_addresses()
        });
        let is_own = |name: &str| is_own_name(&self.0, name);
        if let Some(origin) = &console
            && *method == Method::OPTIONS
        {
            return respond(cors::preflight(origin.clone()));
        }
        let parts = (method, uri, headers);
        if let Some((code, problem)) = rejection(parts, is_own, console.is_some()) {
            return respond(over_http(code, &problem));
        }
        // The origin has been checked. If the request is forwarded, the leader would reject it as cross-origin.
        request.headers_mut().remove(header::ORIGIN);
        let Some(origin) = console else {
            return pass(inner, request);
        };
        defer(
            inner
                .call(request)
                .map_ok(|response| cors::readable(response, origin)),
        )
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const COMPACTION: &str = "/api/v1/compaction";
    const DROP: &str = "/quorate.collection.v1.Collections/DropCollection";
    const HOST: (&str, &str) = ("host", "10.1.2.3:13333");

    /// The status code with which the request is rejected, or 0 if it is accepted.
    fn code(method: &str, path: &str, headers: &[(&'static str, &str)]) -> u16 {
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(()).unwrap();
        let parts = (request.method(), request.uri(), request.headers());
        let is_own = |name: &str| name.eq_ignore_ascii_case("quorate.example.org");
        rejection(parts, is_own, false).map_or(0, |(code, _)| code.as_u16())
    }

    #[test]
    fn scripts_send_what_they_like() {
        for kind in [
            "application/json",
            "application/x-www-form-urlencoded",
            "text/plain",
        ] {
            let headers = [("host", "any.example.net:13333"), ("content-type", kind)];
            assert_eq!(code("POST", COMPACTION, &headers), 0, "{kind}");
            assert_eq!(code("GET", "/api/v1/audit", &headers), 0, "{kind}");
        }
        assert_eq!(code("POST", COMPACTION, &[HOST]), 0);
    }

    #[test]
    fn pages_from_elsewhere_change_nothing() {
        for origin in [
            "http://evil.example.net",
            "http://10.1.2.3",
            "http://10.1.2.3:8080",
            "null",
            "10.1.2.3:13333",
            "",
        ] {
            let headers = [
                HOST,
                ("origin", origin),
                ("content-type", "application/json"),
            ];
            assert_eq!(code("POST", COMPACTION, &headers), 403, "{origin}");
            assert_eq!(code("OPTIONS", COMPACTION, &headers), 403, "{origin}");
            assert_eq!(code("GET", COMPACTION, &headers), 0, "{origin}");
            let headers = [
                HOST,
                ("origin", origin),
                ("content-type", "application/grpc"),
            ];
            assert_eq!(code("POST", DROP, &headers), 403, "{origin}");
        }
        let two = [
            HOST,
            ("origin", "http://10.1.2.3:13333"),
            ("origin", "http://evil.example.net"),
            ("content-type", "application/json"),
        ];
        assert_eq!(code("POST", COMPACTION, &two), 403);
    }

    #[test]
    fn pages_from_here_send_json() {
        let origin = ("origin", "http://10.1.2.3:13333");
        let post = |kind| code("POST", COMPACTION, &[HOST, origin, ("content-type", kind)]);
        assert_eq!(post("application/json; charset=utf-8"), 0);
        assert_eq!(post("text/plain"), 415);
        assert_eq!(post("application/x-www-form-urlencoded"), 415);
    }

    #[test]
    fn a_name_that_was_made_to_lead_here_is_not_ours() {
        for (host, expected) in [
            ("evil.example.net:13333", 403),
            ("quorate.example.org:13333", 0),
            ("QUORATE.example.org:13333", 0),
            ("datacoord:13333", 0),
            ("localhost:13333", 0),
            ("[::1]:13333", 0),
        ] {
            let origin = format!("http://{host}");
            let headers = [
                ("host", host),
                ("origin", &*origin),
                ("content-type", "application/json"),
            ];
            assert_eq!(code("POST", COMPACTION, &headers), expected, "{host}");
        }
    }

    #[test]
    fn a_page_whose_name_was_made_to_lead_here_reads_nothing() {
        // After DNS rebinding, a browser sends no Origin, and over plain HTTP no Sec-Fetch-Site. The page can change
        // the other headers, so each one must be enough.
        for mark in [
            ("sec-fetch-site", "same-origin"),
            ("referer", "http://evil.example.net:13333/"),
            ("accept-language", ""),
            (
                "user-agent",
                "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101",
            ),
        ] {
            let read = |host, path| code("GET", path, &[("host", host), mark]);
            for path in ["/api/v1/audit", "/openapi.json"] {
                assert_eq!(read("evil.example.net:13333", path), 403, "{mark:?}");
                assert_eq!(read("ev{il.example.net:13333", path), 403, "{mark:?}");
                assert_eq!(read("quorate.example.org:13333", path), 0, "{mark:?}");
                assert_eq!(read("datacoord:13333", path), 0, "{mark:?}");
            }
            assert_eq!(read("evil.example.net:13333", "/readyz"), 0, "{mark:?}");
        }
    }

    #[test]
    fn methods_take_grpc_alone() {
        let call = |method, kind| code(method, DROP, &[HOST, ("content-type", kind)]);
        assert_eq!(call("POST", "application/grpc"), 0);
        assert_eq!(call("POST", "application/grpc+proto"), 0);
        assert_eq!(call("GET", "application/grpc"), 405);
        for kind in [
            "application/grpc-web",
            "application/grpc+json",
            "text/plain",
        ] {
            assert_eq!(call("POST", kind), 404, "{kind}");
        }
        assert_eq!(code("POST", DROP, &[HOST]), 404);
    }
}
