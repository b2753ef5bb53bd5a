//! What the HTTP clients of all providers have in common: the endpoint's form, timeouts, retries and private CAs.

use std::time::Duration;

use object_store::{BackoffConfig, Certificate, ClientOptions, RetryConfig};

use crate::open::ObjectStoreConfig;

/// Why an address with keys in it is rejected.
pub(crate) const KEYS_IN_ADDRESS: &str = "the URL must not contain credentials; set \
    QUORATE_S3_ACCESS_KEY and QUORATE_S3_SECRET_KEY instead, or the variables of Azure or Google";
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// Reads the environment. An empty variable counts as unset.
#[derive(Clone, Copy)]
pub(crate) struct Variables<'a>(pub &'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    /// The first of these that is set.
    pub fn first(self, names: &[&str]) -> Option<String> {
        let mut values = names.iter().filter_map(|name| self.0(name));
        values.find(|value| !value.is_empty())
    }

    pub fn is_set(self, name: &str) -> bool {
        self.first(&[name]).is_some()
    }

    pub fn is_true(self, name: &str) -> bool {
        let value = self.0(name).unwrap_or_default().trim().to_lowercase();
        matches!(value.as_str(), "1" | "true" | "yes" | "y" | "on")
    }
}

pub(crate) fn options(
    config: &ObjectStoreConfig,
    variables: Variables<'_>,
) -> Result<ClientOptions, String> {
    let options = ClientOptions::new()
        .with_connect_timeout(config.timeout.min(CONNECT_TIMEOUT_MAX))
        .with_timeout(config.timeout)
        .with_allow_http(config.allow_http);
    let authorities = private_cas(variables)?.into_iter();
    Ok(authorities.fold(options, ClientOptions::with_root_certificate))
}

/// The client retries a request for a few seconds, which matters for listings of many pages. After that, the caller
/// retries until its own deadline.
pub(crate) fn retries(config: &ObjectStoreConfig) -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig {
            init_backoff: Duration::from_millis(50),
            max_backoff: Duration::from_secs(1),
            base: 2.0,
        },
        max_retries: 4,
        retry_timeout: config.timeout,
    }
}

/// The certificates in the file that `AWS_CA_BUNDLE` names.
fn private_cas(variables: Variables<'_>) -> Result<Vec<Certificate>, String> {
    let Some(file) = variables.first(&["AWS_CA_BUNDLE"]) else {
        return Ok(Vec::new());
    };
    let pem = std::fs::read(&file)
        .map_err(|error| format!("cannot read AWS_CA_BUNDLE ({file}): {error}"))?;
    let certificates = Certificate::from_pem_bundle(&pem).ok();
    certificates
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| format!("AWS_CA_BUNDLE ({file}) contains no valid PEM certificate"))
}

/// An endpoint with its scheme. Milvus's settings and MinIO's documentation write it without one.
pub(crate) fn whole_endpoint(endpoint: &str, allow_http: bool) -> Result<String, String> {
    let endpoint = endpoint.trim();
    let (scheme, host) = match endpoint.split_once("://") {
        Some(parts) => parts,
        None if allow_http => ("http", endpoint),
        None => ("https", endpoint),
    };
    if host.contains('@') {
        return Err(KEYS_IN_ADDRESS.to_owned());
    }
    let whole = format!("{scheme}://{}", host.trim_end_matches('/'));
    let uri: http::Uri = whole
        .parse()
        .map_err(|error| format!("endpoint {endpoint:?} is not a valid URL: {error}"))?;
    match uri.scheme_str() {
        Some("https") => Ok(whole),
        Some("http") if allow_http => Ok(whole),
        Some("http") => Err(format!(
            "{endpoint} is not encrypted; use https, or allow HTTP with quorate.objectStore.allowHttp, \
             QUORATE_S3_ALLOW_HTTP=true or AZURE_ALLOW_HTTP=true"
        )),
        _ => Err(format!(
            "endpoint {endpoint:?} is not a valid endpoint; use https://HOST:PORT"
        )),
    }
}

/// Whether a file that identifies this machine's vendor begins with `text`. Elsewhere, the address of that vendor's
/// metadata service must not be asked for credentials.
pub(crate) fn machine_says(file: &str, text: &str) -> bool {
    std::fs::read_to_string(file).is_ok_and(|found| found.to_lowercase().starts_with(text))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn endpoints_are_taken_as_people_write_them() {
        for (written, allow_http, whole) in [
            ("minio:9000", true, "http://minio:9000"),
            ("play.example:9000", false, "https://play.example:9000"),
            (" https://s3.example/ ", false, "https://s3.example"),
            ("http://127.0.0.1:9000/", true, "http://127.0.0.1:9000"),
        ] {
            assert_eq!(whole_endpoint(written, allow_http).unwrap(), whole);
        }
        for (written, hint) in [
            ("http://127.0.0.1:9000", "allowHttp"),
            ("ftp://server", "https://HOST:PORT"),
            ("https://", "not a valid"),
            ("two words", "not a valid"),
        ] {
            let error = whole_endpoint(written, false).unwrap_err();
            assert!(error.contains(hint), "{error}");
        }
    }

    #[test]
    fn a_ca_bundle_that_cannot_be_used_is_an_error() {
        for (file, problem) in [
            ("/missing.pem", "cannot read"),
            ("Cargo.toml", "no valid PEM"),
        ] {
            let error = private_cas(Variables(&|_| Some(file.to_owned()))).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }
}
