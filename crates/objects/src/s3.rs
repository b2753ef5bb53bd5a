//! Builds an S3 client. It supports credentials from several sources, and servers that implement only the basic S3 API.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, Checksum};
use object_store::{ObjectStore, StaticCredentialProvider};

use crate::address::amazon_endpoint;
use crate::bucket::Bucket;
use crate::client::{self, Variables, machine_says};
use crate::credentials::CredentialsFile;
use crate::open::{BucketLocation, ObjectStoreConfig};

/// Opens a client. It sends no request yet. `config` has the keys of Quorate's own settings: those in `place` may come
/// from a file that must be reloaded.
pub(crate) fn client(
    config: &ObjectStoreConfig,
    place: &BucketLocation,
    variables: Variables<'_>,
) -> Result<Arc<dyn ObjectStore>, String> {
    let (address, base) = (&place.address, AmazonS3Builder::from_env());
    let mut builder = with_credentials(base, config, &address.endpoint, variables)?
        .with_bucket_name(&place.bucket)
        // Objects are deleted one by one, and not every server knows the call for many.
        .with_disable_bulk_delete(true)
        .with_client_options(client::options(&place.access, variables)?)
        .with_retry(client::retries(config));
    // The client derives the endpoint of a directory bucket from its name.
    if !(variables.is_true("AWS_S3_EXPRESS") && place.access.endpoint.is_empty()) {
        builder = builder
            .with_config(Key::S3Endpoint, address.endpoint_for(&place.bucket))
            .with_virtual_hosted_style_request(address.virtual_host);
    }
    if !address.region.is_empty() {
        builder = builder.with_region(&address.region);
    }
    if builder.get_config_value(&Key::StsEndpoint).is_none() {
        builder = builder.with_config(Key::StsEndpoint, amazon_endpoint("sts", &address.region));
    }
    let checksummed = builder.clone().with_checksum_algorithm(Checksum::SHA256);
    if address.endpoint.contains(".amazonaws.com") {
        builder = checksummed.clone();
    }
    let store = builder.build().map_err(|error| error.to_string())?;
    let bucket = Bucket::new(store).with_checksums(move || checksummed.clone().build());
    Ok(Arc::new(bucket))
}

/// Credentials by their origin, the nearest first: our settings, the AWS tools' variables, a web
/// identity, a credentials file, the container's or machine's role.
fn with_credentials(
    base: AmazonS3Builder,
    config: &ObjectStoreConfig,
    endpoint: &str,
    variables: Variables<'_>,
) -> Result<AmazonS3Builder, String> {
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
    if let Some(file) = CredentialsFile::from_env(variables) {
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
    if !variables.is_true("AWS_EC2_METADATA_DISABLED") && is_amazons_machine() {
        return Ok(base);
    }
    Err(format!(
        "no credentials were given for {endpoint}: set quorate.objectStore.accessKey and .secretKey, QUORATE_S3_ACCESS_KEY \
         and QUORATE_S3_SECRET_KEY, or the standard AWS variables (AWS_ACCESS_KEY_ID, AWS_SHARED_CREDENTIALS_FILE, \
         AWS_PROFILE); for a public bucket, set AWS_SKIP_SIGNATURE=true"
    ))
}

/// Whether this machine may have an IAM role. On others, nobody answers at the address of the metadata service.
fn is_amazons_machine() -> bool {
    machine_says("/sys/class/dmi/id/sys_vendor", "amazon")
        || machine_says("/sys/hypervisor/uuid", "ec2")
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
            let error =
                with_credentials(base, &config, &config.endpoint, Variables(&off)).unwrap_err();
            assert!(error.contains(hint), "{error}");
        }
    }

    #[test]
    fn container_credentials_need_a_token_file() {
        let base = AmazonS3Builder::new()
            .with_config(Key::ContainerCredentialsFullUri, "http://127.0.0.1:9");
        let error = with_credentials(
            base,
            &ObjectStoreConfig::default(),
            "",
            Variables(&|_| None),
        );
        assert!(error.unwrap_err().contains("TOKEN_FILE"));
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
            let builder = with_credentials(base, &config, "", Variables(&|_| None)).unwrap();
            let credentials = builder.build().unwrap().credentials().clone();
            credentials.get_credential().await.unwrap().token.clone()
        };
        assert_eq!(token_with("ours").await, None);
        assert_eq!(token_with("theirs").await.as_deref(), Some("session"));
        assert_eq!(token_with("ASIAOURS").await.as_deref(), Some("session"));
    }
}
