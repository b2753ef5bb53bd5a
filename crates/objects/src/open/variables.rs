//! Completes a configuration from the environment, for Quorate's clients and for other processes.

use super::{ObjectStoreConfig, Provider, Secret};
use crate::client::Variables;
use crate::credentials::CredentialsFile;

fn fill(field: &mut String, variables: Variables<'_>, names: &[&str]) {
    if field.trim().is_empty() {
        *field = variables.first(names).unwrap_or_default();
    }
}

impl ObjectStoreConfig {
    /// Returns what others need to find the same store: the whole path of a folder, settings filled in from
    /// variables, and no keys. `None` if there is no store, or if its address might hold a password.
    pub fn without_credentials(&self) -> Option<Self> {
        if let Some(folder) = self.folder() {
            let folder = std::path::absolute(&folder).unwrap_or(folder);
            return Some(Self::from_url(folder.display().to_string()));
        }
        let public = Self {
            access_key: String::new(),
            secret_key: Secret::default(),
            ..self.filled(Variables(&|name| std::env::var(name).ok()))
        };
        let has_login = public.url.contains('@') || public.endpoint.contains('@');
        (!public.url.is_empty() && !has_login).then_some(public)
    }

    /// Fills in empty fields from the variables of the URL's provider, except for the AWS tools' keys.
    #[rustfmt::skip]
    pub(super) fn filled(&self, variables: Variables<'_>) -> Self {
        type Names = &'static [&'static str];
        let [endpoint, region, access_key, secret_key, allow_http]: [Names; 5] = match self.provider() {
            Some(Provider::S3) => [
                &["QUORATE_S3_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
                &["QUORATE_S3_REGION", "AWS_REGION", "AWS_DEFAULT_REGION"],
                &["QUORATE_S3_ACCESS_KEY"],
                &["QUORATE_S3_SECRET_KEY"],
                &["QUORATE_S3_ALLOW_HTTP", "AWS_ALLOW_HTTP"],
            ],
            Some(Provider::Azure) => [
                &["AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"],
                &[],
                &["AZURE_STORAGE_ACCOUNT_NAME"],
                &["AZURE_STORAGE_ACCOUNT_KEY"],
                &["AZURE_ALLOW_HTTP"],
            ],
            Some(Provider::Google) => [&["GOOGLE_BASE_URL"], &[], &[], &[], &["GOOGLE_ALLOW_HTTP"]],
            None => [&[]; 5],
        };
        let mut all = self.clone();
        fill(&mut all.endpoint, variables, endpoint);
        fill(&mut all.region, variables, region);
        fill(&mut all.access_key, variables, access_key);
        fill(&mut all.secret_key.0, variables, secret_key);
        all.allow_http |= allow_http.iter().any(|name| variables.is_true(name));
        all
    }

    /// Also takes keys from the AWS tools' variables and credentials file, as another S3 client needs them. Keys with
    /// a session token are left out: they expire, and do not work without it.
    pub(crate) fn resolved(&self, variables: Variables<'_>) -> Self {
        let mut all = self.filled(variables);
        if self.provider() != Some(Provider::S3) || !all.access_key.is_empty() {
            return all;
        }
        let id = variables.first(&["AWS_ACCESS_KEY_ID"]);
        let keys = match id.zip(variables.first(&["AWS_SECRET_ACCESS_KEY"])) {
            Some(keys) => (!variables.is_set("AWS_SESSION_TOKEN")).then_some(keys),
            None => {
                let file = CredentialsFile::from_env(variables).and_then(|file| file.read().ok());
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
