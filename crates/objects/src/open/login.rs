//! Handles credentials embedded in a URL. They are never used or displayed.

/// An address as it may be shown: what may be a login in it is left out.
///
/// ```
/// # use quorate_objects::open::without_login;
/// assert_eq!(without_login("s3://KEY:SEC/RET@bucket/x"), "s3://…@bucket/x");
/// assert_eq!(without_login("http://127.0.0.1:9000"), "http://127.0.0.1:9000");
/// ```
pub fn without_login(address: &str) -> String {
    let Some((scheme, rest)) = address.split_once("://") else {
        return address.to_owned();
    };
    match rest.rsplit_once('@') {
        Some((login, place)) if has_login(login) || !login.contains('/') => {
            format!("{scheme}://…@{place}")
        }
        None if super::Provider::of_scheme(scheme).is_some() && has_login(rest) => {
            format!("{scheme}://…")
        }
        _ => address.to_owned(),
    }
}

/// Whether the part before the first slash has what no name of a bucket has.
pub(super) fn has_login(place: &str) -> bool {
    let first = place.split('/').next().unwrap_or_default();
    first.contains([':', '@'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_login_is_shown() {
        for address in [
            "s3://KEY:SECRET@bucket",
            "s3://KEY:SEC/RET@bucket",
            "s3://KEY:SEC@RET@bucket",
            "s3://KEY:SECRET",
            "http://KEY:SECRET@127.0.0.1:9000",
        ] {
            let shown = without_login(address);
            for part in ["KEY", "SEC", "RET"] {
                assert!(!shown.contains(part), "{shown}");
            }
        }
        for address in [
            "/data/a@b",
            "file:///data/a@b",
            "s3://bucket/a@b",
            "s3://bucket",
        ] {
            assert_eq!(without_login(address), address);
        }
    }
}
