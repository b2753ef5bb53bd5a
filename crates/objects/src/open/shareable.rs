//! What a replica tells others about its object store.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use super::ObjectStoreConfig;

impl ObjectStoreConfig {
    /// Returns what others need to find the same store: the whole path of a folder, settings filled in from
    /// variables, and no keys. `None` if there is no store, or if its address might hold a password.
    pub fn without_credentials(&self) -> Option<Self> {
        if let Some(folder) = self.folder() {
            let folder = std::path::absolute(&folder).unwrap_or(folder);
            return Some(Self::from_url(folder.display().to_string()));
        }
        let filled = self.filled(|name| std::env::var(name).ok());
        let known = AmazonS3Builder::from_env();
        let or_known = |own: String, key| match own.as_str() {
            "" => known.get_config_value(&key).unwrap_or_default(),
            _ => own,
        };
        let public = Self {
            url: filled.url,
            endpoint: or_known(filled.endpoint, AmazonS3ConfigKey::Endpoint),
            region: or_known(filled.region, AmazonS3ConfigKey::Region),
            allow_http: filled.allow_http,
            ..Self::default()
        };
        let has_login = public.url.contains('@') || public.endpoint.contains('@');
        (!public.url.is_empty() && !has_login).then_some(public)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::Secret;
    use super::*;

    #[test]
    fn others_are_told_where_the_store_is_and_no_keys() {
        let public = ObjectStoreConfig {
            endpoint: "http://127.0.0.1:9".into(),
            access_key: "key".into(),
            secret_key: Secret::new("hunter2"),
            allow_http: true,
            ..ObjectStoreConfig::from_url("s3://bucket/some/prefix")
        }
        .without_credentials()
        .unwrap();
        assert_eq!(public.url, "s3://bucket/some/prefix");
        assert_eq!(public.endpoint, "http://127.0.0.1:9");
        assert!(public.access_key.is_empty() && public.secret_key.is_empty());
        let folder = ObjectStoreConfig::from_url("data/objects")
            .without_credentials()
            .unwrap();
        assert!(std::path::Path::new(&folder.url).is_absolute());
        for untold in ["", "s3://key:hunter2@bucket/x"] {
            assert_eq!(
                ObjectStoreConfig::from_url(untold).without_credentials(),
                None
            );
        }
    }
}
