//! Normalizes the header in which etcd clients send their auth token.
//!
//! Client libraries send `token`; scripts send `authorization` without `Bearer`. Both are rewritten to the header that
//! Quorate's own clients use, so the token is checked, forwarded and kept out of logs in the same way.

use http::{HeaderMap, HeaderValue, Request, header};
use tonic::body::Body;

/// The header that etcd's client libraries use.
const TOKEN: &str = "token";

/// Applies [`move_token`] to a request.
pub(crate) fn with_bearer_token(mut request: Request<Body>) -> Request<Body> {
    move_token(request.headers_mut());
    request
}

/// Rewrites the token as `authorization: Bearer TOKEN`. As in etcd, `token` takes precedence over `authorization`.
pub(crate) fn move_token(headers: &mut HeaderMap) {
    let own = headers.remove(TOKEN).filter(|token| !token.is_empty());
    let bare = |value: &&HeaderValue| !value.is_empty() && !value.as_bytes().contains(&b' ');
    let given = own.or_else(|| headers.get(header::AUTHORIZATION).filter(bare).cloned());
    let Some(token) = given else {
        return;
    };
    let bearer = [&b"Bearer "[..], token.as_bytes()].concat();
    if let Ok(mut bearer) = HeaderValue::from_bytes(&bearer) {
        bearer.set_sensitive(true);
        headers.insert(header::AUTHORIZATION, bearer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_found_wherever_clients_put_it() {
        for (given, found) in [
            (vec![("token", "a")], Some("Bearer a")),
            (vec![("authorization", "a")], Some("Bearer a")),
            (vec![("authorization", "Bearer a")], Some("Bearer a")),
            (vec![("authorization", "Basic YTpi")], Some("Basic YTpi")),
            (
                vec![("authorization", "Bearer a"), ("token", "b")],
                Some("Bearer b"),
            ),
            (
                vec![("authorization", "Bearer a"), ("token", "")],
                Some("Bearer a"),
            ),
            (vec![("token", "")], None),
            (vec![], None),
        ] {
            let mut headers = HeaderMap::new();
            for &(name, value) in &given {
                headers.append(name, HeaderValue::from_static(value));
            }
            move_token(&mut headers);
            let authorization = headers.get(header::AUTHORIZATION);
            let authorization = authorization.and_then(|value| value.to_str().ok());
            assert_eq!(authorization, found, "{given:?}");
            assert!(!headers.contains_key(TOKEN));
        }
    }
}
