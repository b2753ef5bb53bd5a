//! CORS for consoles served by other replicas: when a replica fails, its open pages fail over to the others and keep
//! their token.
//!
//! An origin is allowed only if it is a member's address with the scheme that the replicas use, so serving a page from
//! it requires control of that address. Only `/api/v1/` is exposed, with the usual access control.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};
use tonic::body::Body;

/// The path prefix that cross-origin requests may use.
const API: &str = "/api/v1/";
/// How long a browser may cache a preflight response, in seconds.
const MAX_AGE: &str = "600";

const fn scheme(has_tls: bool) -> (&'static str, u16) {
    if has_tls {
        ("https", 443)
    } else {
        ("http", 80)
    }
}

fn host_and_port(uri: &Uri, default_port: u16) -> Option<(&str, u16)> {
    let host = uri.host()?.trim_start_matches('[').trim_end_matches(']');
    Some((host, uri.port_u16().unwrap_or(default_port)))
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback())
}

/// The origin of the console at `client_address`, or `None` if a Content-Security-Policy cannot express that address.
pub(crate) fn origin_of(client_address: &str, has_tls: bool) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
    let is_valid = !client_address.is_empty() && client_address.chars().all(is_allowed);
    is_valid.then(|| format!("{}://{client_address}", scheme(has_tls).0))
}

/// Whether `origin` matches one of the members' client `addresses`. All loopback hosts are treated as equal.
fn is_origin_of(origin: &HeaderValue, addresses: &[String], has_tls: bool) -> bool {
    let (scheme, default_port) = scheme(has_tls);
    let Ok(page) = Uri::try_from(origin.as_bytes()) else {
        return false;
    };
    let Some((host, port)) = host_and_port(&page, default_port) else {
        return false;
    };
    page.scheme_str() == Some(scheme)
        && addresses.iter().any(|address| {
            let Ok(member) = Uri::try_from(format!("{scheme}://{address}")) else {
                return false;
            };
            host_and_port(&member, default_port).is_some_and(|(own, own_port)| {
                let is_same = own.eq_ignore_ascii_case(host);
                port == own_port && (is_same || is_loopback(own) && is_loopback(host))
            })
        })
}

/// Returns the request's origin if it is an API request from a member's console. `members` returns the client addresses
/// of all members.
pub(crate) fn console_elsewhere(
    uri: &Uri,
    headers: &HeaderMap,
    has_tls: bool,
    members: impl FnOnce() -> Vec<String>,
) -> Option<HeaderValue> {
    let mut origins = headers.get_all(header::ORIGIN).iter();
    let origin = origins.next()?;
    let is_alone = origins.next().is_none() && uri.path().starts_with(API);
    (is_alone && is_origin_of(origin, &members(), has_tls)).then(|| origin.clone())
}

/// The response to a CORS preflight request from an allowed origin.
pub(crate) fn preflight(origin: HeaderValue) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, DELETE"),
        (
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            "authorization, content-type",
        ),
        (header::ACCESS_CONTROL_MAX_AGE, MAX_AGE),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    readable(response, origin)
}

/// Adds the CORS headers that let a page from `origin` read the response.
pub(crate) fn readable(mut response: Response<Body>, origin: HeaderValue) -> Response<Body> {
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::VARY, HeaderValue::from_static("origin"));
    let exposed = HeaderValue::from_static("quorate-stale, quorate-stale-age-ms");
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_let_in(origin: &str, path: &str, has_tls: bool) -> bool {
        let members = ["host1:13333", "127.0.0.1:13343", "[::1]:13353", "host4:443"];
        let headers = HeaderMap::from_iter([(
            header::ORIGIN,
            HeaderValue::from_str(origin).expect("a header"),
        )]);
        let uri = Uri::try_from(path).expect("a path");
        let members = || members.map(str::to_owned).into();
        console_elsewhere(&uri, &headers, has_tls, members).is_some()
    }

    #[test]
    fn only_pages_of_members_are_let_in() {
        let status = "/api/v1/status";
        for origin in [
            "http://host1:13333",
            "http://HOST1:13333",
            "http://localhost:13343",
            "http://127.0.0.1:13353",
        ] {
            assert!(is_let_in(origin, status, false), "{origin}");
        }
        for origin in [
            "http://host1:8080",
            "http://host1",
            "http://host2:13333",
            "http://localhost:13333",
            "https://host1:13333",
            "http://host1.evil.example:13333",
            "null",
            "host1:13333",
        ] {
            assert!(!is_let_in(origin, status, false), "{origin}");
        }
        assert!(is_let_in("https://host1:13333", status, true));
        assert!(is_let_in("https://host4", status, true));
        // Without TLS, an attacker on the network could forge a page from this origin.
        assert!(!is_let_in("http://host1:13333", status, true));
        assert!(!is_let_in("http://host1:13333", "/v3/kv/put", false));
        let drop = "/quorate.collection.v1.Collections/DropCollection";
        assert!(!is_let_in("http://host1:13333", drop, false));
    }

    #[test]
    fn a_policy_names_only_what_is_an_address() {
        assert_eq!(
            origin_of("host1:13333", true).as_deref(),
            Some("https://host1:13333")
        );
        assert_eq!(origin_of("host1:1; script-src *", false), None);
        assert_eq!(origin_of("", false), None);
    }
}
