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

/// Headers that browsers send by themselves, and other programs hardly ever.
const OF_BROWSERS: [HeaderName; 3] = [header::ORIGIN, header::REFERER, header::ACCEPT_LANGUAGE];
/// Everybody may read these. Monitors do, and some look like browsers.
const HEALTH: [&str; 4] = ["/healthz", "/readyz", "/health", "/livez"];

/// Whether a path is one of gRPC's: `/package.Service/Method`.
fn is_method(path: &str) -> bool {
    let parts = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    parts.is_some_and(|(service, method)| service.contains('.') && !method.contains('/'))
}

/// Whether a browser has sent this.
///
/// `Sec-Fetch-*` alone would do, but over plain HTTP browsers send it to their own machine only. They send no `Origin`
/// either when a page reads from its own host, as after DNS rebinding. They still send the other headers then. A page
/// can change some of these, so this is no substitute for roles.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    let is_mark =
        |name: &HeaderName| name.as_str().starts_with("sec-") || OF_BROWSERS.contains(name);
    let agent = headers.get(header::USER_AGENT);
    headers.keys().any(is_mark)
        || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Whether only the cluster's own network can have a page of this host. Strangers can make their own names resolve to
/// this replica, but no address and no name without a dot.
fn is_ours(host: &str, is_own: impl Fn(&str) -> bool) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    let local = !host.contains('.') || host.ends_with(".localhost");
    local || address.parse::<IpAddr>().is_ok() || is_own(host)
}

/// Where the request was sent to, as its sender names it.
fn target(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    let named = || Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok();
    uri.authority().cloned().or_else(named)
}

/// Why a page of this origin may not change anything here; `None`: it may.
fn refusal_of(origin: &[u8], target: Option<&Authority>) -> Option<String> {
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

/// Why a request is refused; `None`: it is not. `is_own` says whether a name is one of this replica's, `is_console`
/// whether the console of another replica sends the request.
fn refusal(
    (method, uri, headers): (&Method, &Uri, &HeaderMap),
    is_own: impl Fn(&str) -> bool,
    is_console: bool,
) -> Option<(StatusCode, String)> {
    let path = uri.path();
    if is_method(path) && !is_grpc(headers) {
        // As for every other path that HTTP does not have.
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
    let is_of_page = origins.peek().is_some() && !reads;
    if is_of_page
        && !is_console
        && let Some(problem) =
            origins.find_map(|origin| refusal_of(origin.as_bytes(), target.as_ref()))
    {
        return Some((StatusCode::FORBIDDEN, problem));
    }
    // Text that is no host and port can still be a name that was made to resolve to this replica.
    let named = headers
        .get(header::HOST)
        .map_or(&[][..], HeaderValue::as_bytes);
    let named = String::from_utf8_lossy(named);
    let host = target.as_ref().map_or(&*named, Authority::host);
    if !is_ours(host, is_own) {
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
    (is_of_page && !is_json && !is_method(path)).then(|| {
        (
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "requests from a web page must have the content type application/json".to_owned(),
        )
    })
}

/// Whether a host name is one of this replica's, by its settings or by what the members know of it.
fn is_own_name(host: &Host, name: &str) -> bool {
    let listed = host.replica().and_then(|own| own.listed_address());
    let listed = listed.map(|member| [member.client_addr, member.peer_addr]);
    let told = [host.config().client_addr(), host.config().peer_addr()];
    let addresses = told.into_iter().chain(listed.into_iter().flatten());
    let hosts = addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()));
    let mut names = hosts.chain(host.config().access.hosts.iter().cloned());
    names.any(|own| own.eq_ignore_ascii_case(name))
}

/// The layer. It goes around all others.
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
        if let Some((code, problem)) = refusal((method, uri, headers), is_own, console.is_some()) {
            return respond(over_http(code, &problem));
        }
        // It was checked here. The leader would take it for another host's.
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

    /// The code of the refusal, 0 when there is none.
    fn code(method: &str, path: &str, headers: &[(&'static str, &str)]) -> u16 {
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(()).unwrap();
        let parts = (request.method(), request.uri(), request.headers());
        let is_own = |name: &str| name.eq_ignore_ascii_case("quorate.example.org");
        refusal(parts, is_own, false).map_or(0, |(code, _)| code.as_u16())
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
        // A browser sends no Origin there, and over plain HTTP no Sec-Fetch-Site. The page can change the others.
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
