//! The object store, as Milvus's nodes are told of it.

use quorate_objects::ObjectStoreConfig;
use quorate_rpc::proto::milvus::index::StorageConfig;

/// What Milvus's paths begin with: the folder, or the prefix in the bucket.
pub(crate) fn store_root(store: &ObjectStoreConfig) -> String {
    match store.on_s3() {
        Some(place) => place.prefix,
        None => store
            .folder()
            .map_or_else(String::new, |folder| folder.display().to_string()),
    }
}

/// The object store as index nodes need it.
pub(crate) fn to_storage_config(store: &ObjectStoreConfig) -> StorageConfig {
    let root_path = store_root(store);
    let Some(place) = store.on_s3() else {
        return StorageConfig {
            root_path,
            storage_type: "local".into(),
            ..Default::default()
        };
    };
    let access = place.access;
    let (scheme, address) = access
        .endpoint
        .split_once("://")
        .unwrap_or(("", &access.endpoint));
    StorageConfig {
        address: address.trim_end_matches('/').to_owned(),
        use_ssl: scheme == "https" || (scheme.is_empty() && !access.allow_http),
        use_iam: access.access_key.is_empty(),
        access_key_id: access.access_key.clone(),
        secret_access_key: access.secret_key.reveal().to_owned(),
        bucket_name: place.bucket,
        root_path,
        storage_type: "minio".into(),
        region: access.region.clone(),
        cloud_provider: "aws".into(),
        request_timeout_ms: i64::try_from(access.timeout.as_millis()).unwrap_or(i64::MAX),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use quorate_objects::open::Secret;

    use super::*;

    #[test]
    fn index_nodes_reach_the_same_store() {
        let folder = to_storage_config(&ObjectStoreConfig::from_url("/var/lib/milvus/data"));
        assert_eq!(folder.storage_type, "local");
        assert_eq!(folder.root_path, "/var/lib/milvus/data");
        let bucket = to_storage_config(&ObjectStoreConfig {
            endpoint: "http://minio:9000".into(),
            access_key: "key".into(),
            secret_key: Secret::new("secret"),
            ..ObjectStoreConfig::from_url("s3://a-bucket/files")
        });
        assert_eq!(bucket.address, "minio:9000");
        assert!(!bucket.use_ssl && !bucket.use_iam);
        assert_eq!(bucket.secret_access_key, "secret");
        assert_eq!(
            (&*bucket.bucket_name, &*bucket.root_path),
            ("a-bucket", "files")
        );
    }
}
