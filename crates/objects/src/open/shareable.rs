//! The parts of a replica's object store configuration that it shares with other processes.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use super::{ObjectStoreConfig, Secret};
use crate::credentials::CredentialsFile;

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
            endpoint: or_known(
                or_known(filled.endpoint, AmazonS3ConfigKey::S3Endpoint),
                AmazonS3ConfigKey::Endpoint,
            ),
            region: or_known(filled.region, AmazonS3ConfigKey::Region),
            allow_http: filled.allow_http,
            ..Self::default()
        };
        let has_login = public.url.contains('@') || public.endpoint.contains('@');
        (!public.url.is_empty() && !has_login).then_some(public)
    }

    /// Returns the settings as another S3 client needs them, with what this process takes from the AWS tools' variables
    /// and credentials file. Keys with a session token are left out: they expire, and do not work without it.
    pub fn resolved(&self, variable: impl Fn(&str) -> Option<String>) -> Self {
        let first = |names: &[&str]| {
            names
                .iter()
                .find_map(|name| variable(name).filter(|it| !it.is_empty()))
        };
        let mut all = self.filled(&variable);
        for (field, names) in [
            (
                &mut all.endpoint,
                &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"][..],
            ),
            (&mut all.region, &["AWS_REGION", "AWS_DEFAULT_REGION"]),
        ] {
            if field.is_empty() {
                *field = first(names).unwrap_or_default();
            }
        }
        all.allow_http |= first(&["AWS_ALLOW_HTTP"]).as_deref() == Some("true");
        if !all.access_key.is_empty() {
            return all;
        }
        let keys = match first(&["AWS_ACCESS_KEY_ID"]).zip(first(&["AWS_SECRET_ACCESS_KEY"])) {
            Some(keys) => first(&["AWS_SESSION_TOKEN"]).is_none().then_some(keys),
            None => {
                let file = CredentialsFile::from_env(&variable).and_then(|file| file.read().ok());
                file.filter(|it| it.token.is_none())
                    .map(|it| (it.key_id, it.secret_key))
            }
        };
        if let Some((id, secret)) = keys {
            (all.access_key, all.secret_key) = (id, Secret::new(secret));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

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
