//! Configures and opens an object store: a local directory, S3, Azure Blob Storage or Google Cloud Storage.

mod login;
mod url_typo;
mod variables;

pub use login::without_login;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use percent_encoding::percent_decode_str;

use crate::address::BucketAddress;
use crate::client::{KEYS_IN_ADDRESS, Variables};
use crate::error::BinlogError;
use crate::{azure, google, s3};

/// The default timeout of a request to a bucket.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A value that is never printed, not even by `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Hides a value.
    pub fn new(value: impl Into<String>) -> Self {
        Self(value.into())
    }

    /// The value itself, for those who must send it.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_empty() { "(none)" } else { "***" })
    }
}

/// The API of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// `s3://`: Amazon S3, and compatible servers.
    S3,
    /// `az://`: Azure Blob Storage.
    Azure,
    /// `gs://`: Google Cloud Storage.
    Google,
}

impl Provider {
    fn of_scheme(scheme: &str) -> Option<Self> {
        match scheme {
            "s3" => Some(Self::S3),
            "az" => Some(Self::Azure),
            "gs" => Some(Self::Google),
            _ => None,
        }
    }
}

/// An object store and how to reach it. Everything but the URL is for buckets. Empty fields are taken from the
/// provider's variables (`docs/object-store.md`).
#[derive(Clone, PartialEq, Eq)]
pub struct ObjectStoreConfig {
    /// A path, `file:///path`, or `s3://`, `az://` or `gs://bucket/prefix`; empty = no object store.
    pub url: String,
    /// The server, if not the provider's default: `http://127.0.0.1:9000`. Without a scheme it is
    /// https, or http where that is allowed.
    pub endpoint: String,
    /// Region, as far as the server cares.
    pub region: String,
    /// Access key ID, or the storage account on Azure.
    pub access_key: String,
    /// Secret access key.
    pub secret_key: Secret,
    /// Whether requests may go unencrypted.
    pub allow_http: bool,
    /// Whether S3 requests name the bucket in the host name, also where the endpoint does not call for it.
    pub virtual_host: bool,
    /// Deadline of one request.
    pub timeout: Duration,
}

impl fmt::Debug for ObjectStoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectStoreConfig")
            .field("url", &self.redacted_url())
            .field("endpoint", &without_login(&self.endpoint))
            .field("region", &self.region)
            .field("access_key", &self.access_key)
            .field("secret_key", &self.secret_key)
            .field("allow_http", &self.allow_http)
            .field("virtual_host", &self.virtual_host)
            .field("timeout", &self.timeout)
            .finish()
    }
}

impl Default for ObjectStoreConfig {
    fn default() -> Self {
        Self {
            url: String::new(),
            endpoint: String::new(),
            region: String::new(),
            access_key: String::new(),
            secret_key: Secret::default(),
            allow_http: false,
            virtual_host: false,
            timeout: REQUEST_TIMEOUT,
        }
    }
}

/// A place in a bucket, and how it is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketLocation {
    /// Its API.
    pub provider: Provider,
    /// The name of the bucket.
    pub bucket: String,
    /// What the names of all objects begin with; it can be empty.
    pub prefix: String,
    /// Where the bucket is.
    pub address: BucketAddress,
    /// The settings, with what the variables add. Temporary keys are left out.
    pub access: ObjectStoreConfig,
}

impl ObjectStoreConfig {
    /// The object store at a URL; how it is reached is left to the environment.
    pub fn from_url(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            ..Self::default()
        }
    }

    /// Opens the object store and answers it with the root prefix below which files lie. A missing
    /// local folder is created; what is written there is synced to disk before it counts as
    /// written, and folders below it go with the last file in them. No request is sent to a bucket yet.
    ///
    /// # Errors
    /// The URL makes no sense, the folder cannot be made, or settings for the bucket are missing.
    pub fn open(&self) -> Result<(Arc<dyn ObjectStore>, Path), BinlogError> {
        match self.place()? {
            Place::Folder(folder) => {
                std::fs::create_dir_all(&folder)
                    .map_err(|error| self.wrong(format!("cannot create the directory: {error}")))?;
                let store = LocalFileSystem::new_with_prefix(&folder)
                    .map_err(|error| self.wrong(error.to_string()))?
                    .with_fsync(true)
                    .with_automatic_cleanup(true);
                Ok((Arc::new(store), Path::default()))
            }
            Place::Bucket(provider, bucket, prefix) => {
                let variables = Variables(&|name| std::env::var(name).ok());
                let place = self.location(provider, bucket, &prefix, variables)?;
                let store = match provider {
                    Provider::S3 => s3::client(&self.filled(variables), &place, variables),
                    Provider::Azure => azure::client(&place, variables),
                    Provider::Google => google::client(&place, variables),
                };
                Ok((store.map_err(|reason| self.wrong(reason))?, prefix))
            }
        }
    }

    /// The configuration for another URL. It keeps the endpoint and the keys, unless they are another provider's.
    pub fn at(&self, url: &str) -> Self {
        let other = Self {
            timeout: self.timeout,
            ..Self::from_url(url)
        };
        match self.provider() {
            Some(own) if Some(own) != other.provider() => other,
            _ => Self {
                url: other.url,
                ..self.clone()
            },
        }
    }

    fn provider(&self) -> Option<Provider> {
        Provider::of_scheme(self.url.split_once("://")?.0)
    }

    /// The local folder the files lie in, if they do.
    pub fn folder(&self) -> Option<std::path::PathBuf> {
        match self.place() {
            Ok(Place::Folder(folder)) => Some(folder),
            _ => None,
        }
    }

    /// The bucket and how to reach it; `None` for a directory. `variable` reads the environment.
    ///
    /// # Errors
    /// The URL or the endpoint is invalid.
    pub fn locate(
        &self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<BucketLocation>, BinlogError> {
        let Place::Bucket(provider, bucket, prefix) = self.place()? else {
            return Ok(None);
        };
        let place = self.location(provider, bucket, &prefix, Variables(&variable));
        place.map(Some)
    }

    fn location(
        &self,
        provider: Provider,
        bucket: &str,
        prefix: &Path,
        variables: Variables<'_>,
    ) -> Result<BucketLocation, BinlogError> {
        let access = self.resolved(variables);
        let address = BucketAddress::of(provider, &access, bucket, variables);
        Ok(BucketLocation {
            provider,
            bucket: bucket.to_owned(),
            prefix: prefix.to_string(),
            address: address.map_err(|reason| self.wrong(reason))?,
            access,
        })
    }

    /// The directory, or the prefix in the bucket. It is empty if the URL is invalid.
    pub fn root(&self) -> String {
        match self.place() {
            Ok(Place::Folder(folder)) => folder.display().to_string(),
            Ok(Place::Bucket(.., prefix)) => prefix.to_string(),
            Err(_) => String::new(),
        }
    }

    /// Whether it is a bucket as a whole: no object or prefix in it is named.
    pub fn is_whole_bucket(&self) -> bool {
        matches!(self.place(), Ok(Place::Bucket(.., prefix)) if prefix.as_ref().is_empty())
    }

    /// Whether the address makes sense, without a look at what is there.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self) -> Result<(), BinlogError> {
        self.place().map(drop)
    }

    /// Whether it could be opened here: the address makes sense, and for a bucket there are an endpoint and credentials
    /// that can be used. Nothing is made, and no server is spoken to.
    ///
    /// # Errors
    /// What is wrong or missing.
    pub fn check_access(&self) -> Result<(), BinlogError> {
        match self.place()? {
            Place::Folder(_) => Ok(()),
            Place::Bucket(..) => self.open().map(drop),
        }
    }

    fn place(&self) -> Result<Place<'_>, BinlogError> {
        if let Some(slip) = url_typo::url_typo(&self.url) {
            return Err(self.wrong(slip));
        }
        let folder = match self.url.split_once("://") {
            None => PathBuf::from(&self.url),
            Some(("file", path)) if path.starts_with('/') => decoded(path),
            Some(("file", _)) => {
                return Err(
                    self.wrong("a file URL needs three slashes and an absolute path".into())
                );
            }
            Some((scheme, rest)) if let Some(provider) = self.provider() => {
                if login::has_login(rest) {
                    return Err(self.wrong(KEYS_IN_ADDRESS.into()));
                }
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                if bucket.is_empty() {
                    return Err(self.wrong(format!(
                        "the URL has no bucket; use {scheme}://bucket/prefix"
                    )));
                }
                if let Some(problem) = url_typo::wrong_bucket(bucket) {
                    return Err(self.wrong(problem));
                }
                let prefix = Path::parse(prefix).map_err(|error| self.wrong(error.to_string()))?;
                return Ok(Place::Bucket(provider, bucket, prefix));
            }
            Some((scheme, _)) => {
                return Err(self.wrong(format!(
                    "scheme {scheme:?} is not supported; use a path, file:///path, s3://bucket/prefix, \
                     az://container/prefix or gs://bucket/prefix"
                )));
            }
        };
        if folder.as_os_str().is_empty() {
            return Err(self.wrong("the path is empty".into()));
        }
        Ok(Place::Folder(folder))
    }

    /// The address for messages and logs, without keys that somebody wrote into it.
    pub fn redacted_url(&self) -> String {
        without_login(&self.url)
    }

    fn wrong(&self, reason: String) -> BinlogError {
        BinlogError::Open {
            url: self.redacted_url(),
            reason,
        }
    }
}

/// The path of a file URL. If a folder with the encoded name exists, that one is meant.
fn decoded(path: &str) -> PathBuf {
    let literal = PathBuf::from(path);
    match percent_decode_str(path).decode_utf8() {
        Ok(decoded) if !literal.exists() => PathBuf::from(decoded.as_ref()),
        _ => literal,
    }
}

enum Place<'a> {
    Folder(PathBuf),
    /// With the bucket's name, and the prefix.
    Bucket(Provider, &'a str, Path),
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn on_s3() -> ObjectStoreConfig {
        ObjectStoreConfig {
            endpoint: "http://127.0.0.1:9".into(),
            access_key: "key".into(),
            secret_key: Secret::new("hunter2"),
            allow_http: true,
            ..ObjectStoreConfig::from_url("s3://bucket/some/prefix")
        }
    }

    #[test]
    fn odd_addresses_are_refused_with_a_hint() {
        for (url, hint) in [
            ("", "the path is empty"),
            ("file://x", "three slashes"),
            ("s3:///x", "has no bucket"),
            ("s3://KEY:hunter2@bucket", "must not contain credentials"),
            ("gopher://x", "scheme \"gopher\" is not supported"),
            ("/dev/null/x", "cannot create the directory"),
        ] {
            let error = ObjectStoreConfig::from_url(url)
                .open()
                .unwrap_err()
                .to_string();
            assert!(error.contains(hint), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    /// As they are typed, and as tools pass them on: nothing is made anywhere.
    #[test]
    fn addresses_that_do_not_mean_what_they_say_are_refused() {
        for (address, hint) in [
            ("\"s3://bucket/prefix\"", "quotes"),
            ("'/mnt/objects'", "quotes"),
            ("s3://bucket/prefix'", "quotes"),
            ("“/mnt/objects”", "quotes"),
            ("s3://bucket/prefix\n", "line break"),
            ("/mnt/objects\n", "line break"),
            ("/mnt/objects\r", "line break"),
            (" /mnt/objects", "space"),
            ("s3://bucket ", "space"),
            ("s3:/bucket", "s3://bucket/prefix"),
            ("s3:bucket", "s3://bucket/prefix"),
            ("S3:/bucket", "s3://bucket/prefix"),
            ("s3//bucket/prefix", "s3://bucket/prefix"),
            ("file:/mnt/objects", "./file:/mnt/objects"),
            ("minio:9000/bucket", "s3://bucket/prefix"),
            ("http:/minio/bucket", "s3://bucket/prefix"),
            ("~/objects", "full path"),
            ("$HOME/objects", "$HOME"),
            ("${STORE}", "${STORE}"),
            ("s3://${BUCKET}/prefix", "${BUCKET}"),
            ("/mnt/$(hostname)", "$(hostname)"),
            ("s3://<bucket>/prefix", "not a valid bucket name"),
            ("s3://my bucket", "not a valid bucket name"),
            ("s3://bucket/a//b", "empty"),
            ("S3://bucket", "not supported"),
            ("az:container", "az://container/prefix"),
            ("gs//bucket", "gs://bucket/prefix"),
        ] {
            let config = ObjectStoreConfig::from_url(address);
            let error = config.open().unwrap_err().to_string();
            assert!(error.contains(hint), "{address:?}: {error}");
            assert_eq!(config.folder(), None, "{address:?}");
        }
    }

    #[test]
    fn folders_of_unusual_names_are_taken() {
        for path in [
            "objects",
            "data/objects",
            "./s3:/bucket",
            "../objects",
            "/mnt/a b/objects",
            "/mnt/s3:/bucket",
            "2026-12-22T23:45.snapshot",
            "2026-12-22T23:45/one.snapshot",
            "a'b",
            "~backup/x",
            "/mnt/price $/x",
            "/mnt/$1",
        ] {
            let config = ObjectStoreConfig::from_url(path);
            assert_eq!(config.folder().as_deref(), Some(std::path::Path::new(path)));
        }
    }

    #[test]
    fn a_bucket_opens_at_its_prefix_without_being_asked() {
        let (_, root) = on_s3().open().unwrap();
        assert_eq!(root.to_string(), "some/prefix");
        assert_eq!(on_s3().folder(), None);
        assert_eq!(
            ObjectStoreConfig::from_url("file:///x/y").folder().unwrap(),
            std::path::Path::new("/x/y")
        );
    }

    #[test]
    fn a_file_url_is_decoded_unless_the_folder_is_there_as_written() {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}/my%20folder", folder.path().display());
        let at = || ObjectStoreConfig::from_url(&url).folder().unwrap();
        assert_eq!(at(), folder.path().join("my folder"));
        std::fs::create_dir(folder.path().join("my%20folder")).unwrap();
        assert_eq!(at(), folder.path().join("my%20folder"));
    }

    #[test]
    fn variables_fill_what_is_not_set() {
        let variables = |name: &str| match name {
            "QUORATE_S3_ENDPOINT" => Some("http://elsewhere".to_owned()),
            "QUORATE_S3_REGION" => Some("mars-1".to_owned()),
            "QUORATE_S3_ALLOW_HTTP" => Some("true".to_owned()),
            _ => None,
        };
        let filled = ObjectStoreConfig {
            allow_http: false,
            ..on_s3()
        }
        .filled(Variables(&variables));
        assert_eq!(filled.endpoint, "http://127.0.0.1:9");
        assert_eq!(filled.region, "mars-1");
        assert!(filled.allow_http);
    }

    #[test]
    fn keys_never_go_to_another_provider() {
        assert_eq!(on_s3().at("s3://backups").access_key, "key");
        for url in ["az://backups", "gs://backups"] {
            assert_eq!(on_s3().at(url), ObjectStoreConfig::from_url(url));
        }
    }

    #[test]
    fn the_secret_is_shown_nowhere() {
        let shown = format!("{:?}", on_s3());
        assert!(
            !shown.contains("hunter2") && shown.contains("***"),
            "{shown}"
        );
    }
}
