//! The object store configuration that is sent to Milvus's nodes.

use quorate_objects::open::Provider;
use quorate_objects::{BinlogError, ObjectStoreConfig};
use quorate_rpc::proto::milvus::index::StorageConfig;

use super::BucketAccess;

/// Milvus's storage type for a directory.
const LOCAL: &str = "local";

/// The object store as index nodes need it. `variable` reads this replica's environment.
pub(crate) fn to_storage_config(
    store: &ObjectStoreConfig,
    bucket: &BucketAccess,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<StorageConfig, BinlogError> {
    let store = ObjectStoreConfig {
        virtual_host: bucket.has_virtual_host(),
        ..store.clone()
    };
    let Some(place) = store.locate(variable)? else {
        return Ok(StorageConfig {
            root_path: store.root(),
            storage_type: LOCAL.into(),
            ..Default::default()
        });
    };
    let (access, endpoint) = (&place.access, &place.address.endpoint);
    let use_iam = bucket.use_iam.unwrap_or(access.secret_key.is_empty());
    let unless_iam = |key: &str| match use_iam {
        true => String::new(),
        false => key.to_owned(),
    };
    let (scheme, address) = endpoint.split_once("://").unwrap_or_default();
    let mut config = StorageConfig {
        address: address.to_owned(),
        use_ssl: scheme == "https",
        use_iam,
        iam_endpoint: bucket.iam_endpoint.clone(),
        access_key_id: unless_iam(&access.access_key),
        secret_access_key: unless_iam(access.secret_key.reveal()),
        bucket_name: place.bucket,
        root_path: place.prefix,
        storage_type: match bucket.storage_type.as_str() {
            // The store's URL says where the files are.
            "" | LOCAL => "minio".into(),
            other => other.into(),
        },
        use_virtual_host: place.address.virtual_host,
        region: place.address.region,
        cloud_provider: bucket.cloud_provider.clone(),
        request_timeout_ms: i64::try_from(access.timeout.as_millis()).unwrap_or(i64::MAX),
        ..Default::default()
    };
    match place.provider {
        Provider::S3 => {}
        Provider::Google => (config.storage_type, config.cloud_provider) = remote("gcp"),
        Provider::Azure => {
            (config.storage_type, config.cloud_provider) = remote("azure");
            // Milvus builds the URL from the account and this suffix, also with workload identity.
            let suffix = address.split_once(".blob.").map_or(address, |it| it.1);
            config.address = suffix.to_owned();
            config.access_key_id.clone_from(&access.access_key);
        }
    }
    Ok(config)
}

/// Only this storage type chooses its client by the provider.
fn remote(provider: &str) -> (String, String) {
    ("remote".to_owned(), provider.to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use quorate_objects::open::Secret;

    use super::*;
    use crate::milvus::MilvusConfig;

    fn config(store: &ObjectStoreConfig, variables: &[(&str, &str)]) -> StorageConfig {
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        to_storage_config(store, &MilvusConfig::default().bucket, variable).unwrap()
    }

    #[test]
    fn index_nodes_reach_the_same_store() {
        let folder = config(&ObjectStoreConfig::from_url("/var/lib/milvus/data"), &[]);
        assert_eq!(folder.storage_type, "local");
        assert_eq!(folder.root_path, "/var/lib/milvus/data");
        let store = ObjectStoreConfig {
            endpoint: "http://minio:9000".into(),
            access_key: "key".into(),
            secret_key: Secret::new("secret"),
            allow_http: true,
            ..ObjectStoreConfig::from_url("s3://a-bucket/files")
        };
        let bucket = config(&store, &[]);
        assert_eq!(bucket.address, "minio:9000");
        assert!(!bucket.use_ssl && !bucket.use_iam);
        assert_eq!(bucket.secret_access_key, "secret");
        assert_eq!(
            (&*bucket.bucket_name, &*bucket.root_path),
            ("a-bucket", "files")
        );
    }

    #[test]
    fn without_an_endpoint_the_address_follows_from_the_region() {
        let store = ObjectStoreConfig::from_url("s3://a-bucket/files");
        for (region, address) in [
            ("", "s3.us-east-1.amazonaws.com"),
            ("eu-west-1", "s3.eu-west-1.amazonaws.com"),
            ("cn-north-1", "s3.cn-north-1.amazonaws.com.cn"),
        ] {
            let amazon = config(
                &store,
                &[("AWS_REGION", region), ("AWS_ALLOW_HTTP", "true")],
            );
            assert_eq!((&*amazon.address, amazon.use_ssl), (address, true));
        }
    }

    #[test]
    fn azure_and_google_are_named_as_milvus_expects() {
        let account = [("AZURE_STORAGE_ACCOUNT_NAME", "mine")];
        let azure = config(&ObjectStoreConfig::from_url("az://c/files"), &account);
        assert_eq!(
            [azure.cloud_provider, azure.address, azure.access_key_id],
            ["azure", "core.windows.net", "mine"]
        );
        let google = config(&ObjectStoreConfig::from_url("gs://b/files"), &[]);
        assert_eq!(
            [google.cloud_provider, google.address, google.storage_type],
            ["gcp", "storage.googleapis.com", "remote"]
        );
        assert!(azure.use_iam && google.use_iam && google.use_ssl);
    }

    #[test]
    fn permanent_keys_from_variables_are_passed_on_unless_iam_is_asked_for() {
        let store = ObjectStoreConfig::from_url("s3://a-bucket/files");
        let keys = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ];
        let permanent = config(&store, &keys);
        assert_eq!(
            (&*permanent.access_key_id, permanent.use_iam),
            ("id", false)
        );
        let temporary = config(&store, &[keys[0], keys[1], ("AWS_SESSION_TOKEN", "t")]);
        assert_eq!((&*temporary.access_key_id, temporary.use_iam), ("", true));
        let bucket = BucketAccess {
            use_iam: Some(true),
            cloud_provider: "aliyun".into(),
            ..MilvusConfig::default().bucket
        };
        let iam = to_storage_config(&store, &bucket, |_| Some("set".into())).unwrap();
        assert!(iam.use_iam && iam.use_virtual_host && iam.secret_access_key.is_empty());
        assert_eq!(iam.cloud_provider, "aliyun");
    }
}
