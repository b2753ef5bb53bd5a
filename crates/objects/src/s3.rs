//! Builds an S3 client from settings. It supports endpoints without a scheme, credentials from several sources, and
//! servers that implement only the basic S3 API.

mod bucket;

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};
use object_store::{
    BackoffConfig, Certificate, ClientConfigKey, ClientOptions, ObjectStore, RetryConfig,
    StaticCredentialProvider,
};

use self::bucket::Bucket;
use crate::credentials::CredentialsFile;
use crate::open::ObjectStoreConfig;

/// Why an address with keys in it is refused.
pub(crate) const KEYS_IN_ADDRESS: &str = "the URL must not contain credentials; set \
    QUORATE_S3_ACCESS_KEY and QUORATE_S3_SECRET_KEY instead";
/// Most a connection may take to come about.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// Opens a client; the server is not spoken to yet. `variable` reads the environment.
///
/// A request is tried a few times within seconds by the client itself, which matters for listings of
/// many pages; what outlasts that is tried again by the caller until its own deadline.
pub(crate) fn client(
    config: &ObjectStoreConfig,
    bucket: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Arc<dyn ObjectStore>, String> {
    let base = AmazonS3Builder::from_env();
    let told = |key: AmazonS3ConfigKey| base.get_config_value(&key).filter(|told| !told.is_empty());
    let allow_http = config.allow_http
        || told(AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp)).as_deref() == Some("true");
    let endpoint = match config.endpoint.trim() {
        "" => told(AmazonS3ConfigKey::S3Endpoint).or_else(|| told(AmazonS3ConfigKey::Endpoint)),
        own => Some(own.to_owned()),
    };
    let endpoint = endpoint
        .map(|endpoint| whole_endpoint(&endpoint, allow_http))
        .transpose()?;
    let options = ClientOptions::new()
        .with_connect_timeout(config.timeout.min(CONNECT_TIMEOUT_MAX))
        .with_timeout(config.timeout)
        .with_allow_http(allow_http);
    let options = private_cas(&variable)?
        .into_iter()
        .fold(options, ClientOptions::with_root_certificate);
    let is_amazon = endpoint
        .as_ref()
        .is_none_or(|it| it.contains(".amazonaws.com"));
    let mut builder = with_credentials(base, config, endpoint.as_deref(), variable)?
        .with_bucket_name(bucket)
        // Objects are deleted one by one, and not every server knows the call for many.
        .with_disable_bulk_delete(true)
        .with_client_options(options)
        .with_retry(RetryConfig {
            backoff: BackoffConfig {
                init_backoff: Duration::from_millis(50),
                max_backoff: Duration::from_secs(1),
                base: 2.0,
            },
            max_retries: 4,
            retry_timeout: config.timeout,
        });
    if let Some(endpoint) = endpoint {
        // `AWS_ENDPOINT_URL_S3` sets the second key, which the client prefers.
        builder = builder
            .with_endpoint(&endpoint)
            .with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    if !config.region.is_empty() {
        builder = builder.with_region(&config.region);
    }
    let checksummed = builder.clone().with_checksum_algorithm(Checksum::SHA256);
    if is_amazon {
        builder = checksummed.clone();
    }
    let store = builder.build().map_err(|error| error.to_string())?;
    Ok(Arc::new(Bucket::new(store, checksummed)))
}

/// The certificates in the file that `AWS_CA_BUNDLE` names.
fn private_cas(variable: impl Fn(&str) -> Option<String>) -> Result<Vec<Certificate>, String> {
    let Some(file) = variable("AWS_CA_BUNDLE").filter(|file| !file.is_empty()) else {
        return Ok(Vec::new());
    };
    let pem = std::fs::read(&file)
        .map_err(|error| format!("cannot read AWS_CA_BUNDLE ({file}): {error}"))?;
    let certificates = Certificate::from_pem_bundle(&pem).ok();
    certificates
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| format!("AWS_CA_BUNDLE ({file}) contains no valid PEM certificate"))
}

/// An endpoint with its scheme. MinIO's documents write it without one.
fn whole_endpoint(endpoint: &str, allow_http: bool) -> Result<String, String> {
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
            "{endpoint} is not encrypted; use https, or allow HTTP with quorate.objectStore.allowHttp or \
             QUORATE_S3_ALLOW_HTTP=true"
        )),
        _ => Err(format!(
            "endpoint {endpoint:?} is not a valid S3 endpoint; use https://HOST:PORT"
        )),
    }
}

/// Credentials by their origin, the nearest first: our settings, the AWS tools' variables, a web
/// identity, a credentials file, the container's or machine's role.
fn with_credentials(
    base: AmazonS3Builder,
    config: &ObjectStoreConfig,
    endpoint: Option<&str>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<AmazonS3Builder, String> {
    use AmazonS3ConfigKey as Key;
    let told = |key: Key| base.get_config_value(&key).filter(|told| !told.is_empty());
    match (config.access_key.is_empty(), config.secret_key.is_empty()) {
        (true, true) => {}
        (false, false) => {
            // A session token belongs to one key, and is used with no other.
            let is_temporary = config.access_key.starts_with("ASIA")
                || told(Key::AccessKeyId).as_deref() == Some(&config.access_key);
            let credential = AwsCredential {
                key_id: config.access_key.clone(),
                secret_key: config.secret_key.reveal().to_owned(),
                token: told(Key::Token).filter(|_| is_temporary),
            };
            let provider = StaticCredentialProvider::new(credential);
            return Ok(base.with_credentials(Arc::new(provider)));
        }
        _ => return Err("access key and secret key must be set together; one is missing".into()),
    }
    let is_told = |key: Key| told(key).is_some();
    let is_true = |key: Key| told(key).as_deref() == Some("true");
    if is_told(Key::AccessKeyId)
        || is_told(Key::SecretAccessKey)
        || is_told(Key::WebIdentityTokenFile) && is_told(Key::RoleArn)
        || is_true(Key::SkipSignature)
    {
        return Ok(base);
    }
    if let Some(file) = CredentialsFile::from_env(&variable) {
        file.read()?;
        return Ok(base.with_credentials(Arc::new(file)));
    }
    if is_told(Key::ContainerCredentialsRelativeUri) || is_told(Key::MetadataEndpoint) {
        return Ok(base);
    }
    if is_told(Key::ContainerCredentialsFullUri) {
        // Without the file, the client would ask the instance metadata service instead.
        return match is_told(Key::ContainerAuthorizationTokenFile) {
            true => Ok(base),
            false => Err("AWS_CONTAINER_CREDENTIALS_FULL_URI requires AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE".into()),
        };
    }
    let is_off = variable("AWS_EC2_METADATA_DISABLED").is_some_and(|off| off == "true");
    if !is_off && is_amazons_machine() {
        return Ok(base);
    }
    Err(format!(
        "no credentials were given for {}: set quorate.objectStore.accessKey and .secretKey, QUORATE_S3_ACCESS_KEY \
         and QUORATE_S3_SECRET_KEY, or the standard AWS variables (AWS_ACCESS_KEY_ID, AWS_SHARED_CREDENTIALS_FILE, \
         AWS_PROFILE); for a public bucket, set AWS_SKIP_SIGNATURE=true",
        endpoint.unwrap_or("S3")
    ))
}

/// Whether this machine may have an IAM role. On others, nobody answers at the address of the metadata service.
fn is_amazons_machine() -> bool {
    let says = |file: &str, text: &str| {
        std::fs::read_to_string(file).is_ok_and(|told| told.to_lowercase().starts_with(text))
    };
    says("/sys/class/dmi/id/sys_vendor", "amazon") || says("/sys/hypervisor/uuid", "ec2")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::open::Secret;

    fn config() -> ObjectStoreConfig {
        ObjectStoreConfig {
            endpoint: "http://127.0.0.1:9".into(),
            access_key: "key".into(),
            secret_key: Secret::new("hunter2"),
            allow_http: true,
            ..ObjectStoreConfig::from_url("s3://bucket/some/prefix")
        }
    }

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
    fn half_a_key_pair_and_no_credentials_are_refused_before_anybody_is_asked() {
        let half = ObjectStoreConfig {
            access_key: String::new(),
            ..config()
        };
        let none = ObjectStoreConfig {
            secret_key: Secret::default(),
            ..half.clone()
        };
        let off = |name: &str| (name == "AWS_EC2_METADATA_DISABLED").then(|| "true".to_owned());
        for (config, hint) in [
            (half, "must be set together"),
            (none, "no credentials were given for http://127.0.0.1:9"),
        ] {
            let base = AmazonS3Builder::new();
            let error = with_credentials(base, &config, Some(&config.endpoint), off).unwrap_err();
            assert!(error.contains(hint), "{error}");
        }
    }

    #[test]
    fn container_credentials_need_a_token_file() {
        let base = AmazonS3Builder::new().with_config(
            AmazonS3ConfigKey::ContainerCredentialsFullUri,
            "http://127.0.0.1:9",
        );
        let error = with_credentials(base, &ObjectStoreConfig::default(), None, |_| None);
        assert!(error.unwrap_err().contains("TOKEN_FILE"));
    }

    #[test]
    fn a_ca_bundle_that_cannot_be_used_is_an_error() {
        for (file, problem) in [
            ("/missing.pem", "cannot read"),
            ("Cargo.toml", "no valid PEM"),
        ] {
            let error = private_cas(|_| Some(file.to_owned())).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[tokio::test]
    async fn a_session_of_other_keys_is_not_sent_with_ours() {
        let token_with = async |access_key: &str| {
            let config = ObjectStoreConfig {
                access_key: access_key.to_owned(),
                ..config()
            };
            let base = AmazonS3Builder::new()
                .with_bucket_name("bucket")
                .with_access_key_id("theirs")
                .with_token("session");
            let builder = with_credentials(base, &config, None, |_| None).unwrap();
            let credentials = builder.build().unwrap().credentials().clone();
            credentials.get_credential().await.unwrap().token.clone()
        };
        assert_eq!(token_with("ours").await, None);
        assert_eq!(token_with("theirs").await.as_deref(), Some("session"));
        assert_eq!(token_with("ASIAOURS").await.as_deref(), Some("session"));
    }
}
