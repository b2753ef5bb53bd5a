//! Object store ownership. A store, or a prefix of one, belongs to one cluster, which is recorded in a small marker
//! object at its root. Clusters that share a store must never delete each other's objects.
//!
//! The owner rewrites the marker periodically to show that it is still running.

use std::fs::{File, TryLockError};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload, UpdateVersion};

use crate::error::BinlogError;

/// Name of the marker, below the root.
pub const MARKER: &str = "quorate_cluster.json";

/// How long a writer of a local marker waits for another one.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// What a marker says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreOwner {
    /// Id of the cluster the objects belong to.
    pub cluster_id: String,
    /// Number of the store, whichever address it is reached by. 0: an earlier release wrote the marker.
    pub store_id: i64,
    /// When it was last written, in milliseconds since the Unix epoch, by the store's clock.
    pub written_ms: u64,
    /// The IDs of the cluster's last leader epochs, newest first; empty below feature level 8.
    pub epochs: Vec<u64>,
    /// The log index that the cluster had applied, if there are `epochs`.
    pub log_index: u64,
}

impl StoreOwner {
    /// A marker that does not name the cluster's history.
    pub fn new(cluster_id: &str, store_id: i64) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            store_id,
            ..Self::default()
        }
    }
}

/// Where the marker of one store is.
#[derive(Clone, Debug)]
pub struct OwnerMarker {
    store: Arc<dyn ObjectStore>,
    location: Path,
    /// A local store's folder: `object_store` has no conditional writes there.
    folder: Option<PathBuf>,
}

/// A marker as it was found.
struct Found {
    marker: StoreOwner,
    text: Bytes,
    version: UpdateVersion,
}

impl OwnerMarker {
    /// The marker of a store below a root; `folder` is where a local store keeps its files.
    pub fn new(store: Arc<dyn ObjectStore>, root: &Path, folder: Option<PathBuf>) -> Self {
        Self {
            store,
            location: root.parts().chain(Path::from(MARKER).parts()).collect(),
            folder,
        }
    }

    /// What the marker says; `None`: there is none.
    ///
    /// # Errors
    /// The store failed, or the marker was not written by this product.
    pub async fn read(&self) -> Result<Option<StoreOwner>, BinlogError> {
        Ok(self.find().await?.map(|found| found.marker))
    }

    async fn find(&self) -> Result<Option<Found>, BinlogError> {
        let object = match self.store.get(&self.location).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(source) => return Err(self.failed("read", source)),
            Ok(object) => object,
        };
        let written_ms = object.meta.last_modified.timestamp_millis();
        let version = UpdateVersion {
            e_tag: object.meta.e_tag.clone(),
            version: object.meta.version.clone(),
        };
        let text = object
            .bytes()
            .await
            .map_err(|source| self.failed("read", source))?;
        let json: serde_json::Value = serde_json::from_slice(&text)
            .map_err(|error| BinlogError::file(&self.location, error))?;
        let cluster_id = json["cluster_id"].as_str().filter(|id| !id.is_empty());
        let Some(cluster_id) = cluster_id else {
            return Err(BinlogError::file(&self.location, "it has no cluster ID"));
        };
        let marker = StoreOwner {
            cluster_id: cluster_id.to_owned(),
            store_id: json["store_id"].as_i64().unwrap_or(0),
            written_ms: u64::try_from(written_ms).unwrap_or(0),
            epochs: json["epochs"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|id| id.as_u64())
                .collect(),
            log_index: json["log_index"].as_u64().unwrap_or(0),
        };
        Ok(Some(Found {
            marker,
            text,
            version,
        }))
    }

    /// Makes the objects a cluster's when they are still those of `instead_of`, and answers what the marker
    /// says then: another cluster may have been faster. Of its own store, a cluster thus renews the marker.
    ///
    /// # Errors
    /// As for [`Self::read`]; the marker may have been written all the same.
    pub async fn claim(
        &self,
        claimant: &StoreOwner,
        instead_of: Option<&str>,
    ) -> Result<Option<StoreOwner>, BinlogError> {
        let found = self.find().await?;
        let owner = found.as_ref().map(|found| found.marker.cluster_id.as_str());
        if owner != instead_of {
            return Ok(found.map(|found| found.marker));
        }
        let mut json =
            serde_json::json!({ "cluster_id": claimant.cluster_id, "store_id": claimant.store_id });
        if !claimant.epochs.is_empty() {
            (json["epochs"], json["log_index"]) =
                (claimant.epochs.clone().into(), claimant.log_index.into());
        }
        let text = format!("{json}\n");
        match &self.folder {
            Some(folder) => {
                let (folder, before) = (folder.clone(), found.map(|found| found.text));
                tokio::task::spawn_blocking(move || write_file(&folder, &text, before.as_deref()))
                    .await
                    .map_err(std::io::Error::other)
                    .and_then(|written| written)
                    .map_err(|error| BinlogError::file(&self.location, error))?;
            }
            None => self.put(text, found.map(|found| found.version)).await?,
        }
        self.read().await
    }

    /// Replaces the marker of the version `before`, or writes the first one. If another cluster was faster, its
    /// marker stays.
    async fn put(&self, text: String, before: Option<UpdateVersion>) -> Result<(), BinlogError> {
        let put = |mode: PutMode| {
            let payload = PutPayload::from(text.clone().into_bytes());
            self.store
                .put_opts(&self.location, payload, PutOptions::from(mode))
        };
        let mode = match before {
            None => PutMode::Create,
            Some(version) if version.e_tag.is_some() => PutMode::Update(version),
            Some(_) => PutMode::Overwrite,
        };
        let written = match put(mode).await {
            Err(
                object_store::Error::AlreadyExists { .. }
                | object_store::Error::Precondition { .. },
            ) => return Ok(()),
            // The server has no conditional writes. The marker was read a moment ago, and was as expected.
            Err(error) if knows_no_conditions(&error) => put(PutMode::Overwrite).await,
            written => written,
        };
        written
            .map(drop)
            .map_err(|source| self.failed("write", source))
    }

    fn failed(&self, action: &'static str, source: object_store::Error) -> BinlogError {
        BinlogError::Store {
            action,
            path: self.location.to_string(),
            attempts: 1,
            source,
        }
    }
}

/// Whether the server says that it does not know conditional writes. After any other error the marker may be
/// another cluster's already.
fn knows_no_conditions(error: &object_store::Error) -> bool {
    match error {
        object_store::Error::NotImplemented { .. } | object_store::Error::NotSupported { .. } => {
            true
        }
        // S3's own code comes as text.
        object_store::Error::Generic { source, .. } => {
            source.to_string().contains("<Code>NotImplemented</Code>")
        }
        _ => false,
    }
}

/// Name of the object that is written and deleted to learn the store's time. A killed writer may leave it.
pub const SCRATCH: &str = "quorate_clock";

/// Writes the marker, which appears whole or not at all, unless it has changed since it was read as `before`.
fn write_file(folder: &std::path::Path, text: &str, before: Option<&[u8]>) -> std::io::Result<()> {
    // Listings skip a name of this form, and the next writer reuses it.
    let (staged, marker) = (folder.join(format!("{MARKER}#0")), folder.join(MARKER));
    let directory = File::open(folder)?;
    // Some network file systems have no locks.
    let started = Instant::now();
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) {
        if started.elapsed() > LOCK_TIMEOUT {
            return Err(std::io::Error::other(
                "another process is writing it; try again",
            ));
        }
        std::thread::sleep(LOCK_TIMEOUT / 100);
    }
    let mut file = File::create(&staged)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    let current = match std::fs::read(&marker) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(read?),
    };
    if current.as_deref() != before {
        return std::fs::remove_file(&staged);
    }
    std::fs::rename(&staged, &marker)?;
    directory.sync_all()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::{Duration, SystemTime};

    use object_store::memory::InMemory;

    use super::*;
    use crate::open::ObjectStoreConfig;

    fn marker(folder: &std::path::Path) -> OwnerMarker {
        let config = ObjectStoreConfig::from_url(folder.display().to_string());
        let (store, root) = config.open().unwrap();
        OwnerMarker::new(store, &root, config.folder())
    }

    async fn claimed(marker: &OwnerMarker, id: &str, instead_of: Option<&str>) -> (String, i64) {
        let store_id = id.len() as i64;
        let now = marker
            .claim(&StoreOwner::new(id, store_id), instead_of)
            .await
            .unwrap();
        let now = now.unwrap();
        (now.cluster_id, now.store_id)
    }

    #[tokio::test]
    async fn the_first_cluster_owns_a_store_until_it_is_taken_over_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let in_memory = OwnerMarker::new(Arc::new(InMemory::new()), &Path::from("some/root"), None);
        for marker in [marker(folder.path()), in_memory] {
            let (a, bb) = (("a".to_owned(), 1), ("bb".to_owned(), 2));
            assert_eq!(marker.read().await.unwrap(), None);
            assert_eq!(claimed(&marker, "a", None).await, a);
            assert_eq!(claimed(&marker, "bb", None).await, a);
            assert_eq!(claimed(&marker, "bb", Some("c")).await, a);
            assert_eq!(claimed(&marker, "bb", Some("a")).await, bb);
            // The one before does not get it back by renewing its marker.
            assert_eq!(claimed(&marker, "a", Some("a")).await, bb);
        }
        let names: Vec<_> = std::fs::read_dir(folder.path()).unwrap().collect();
        assert_eq!(names.len(), 1, "{names:?}");
    }

    #[tokio::test]
    async fn a_cluster_renews_its_marker() {
        let folder = tempfile::tempdir().unwrap();
        let marker = marker(folder.path());
        marker.claim(&StoreOwner::new("a", 7), None).await.unwrap();
        let file = std::fs::File::open(folder.path().join(MARKER)).unwrap();
        let long_ago = SystemTime::now() - Duration::from_secs(86_400);
        file.set_modified(long_ago).unwrap();
        let old = marker.read().await.unwrap().unwrap();
        let new = marker
            .claim(&StoreOwner::new("a", 7), Some("a"))
            .await
            .unwrap()
            .unwrap();
        assert!(
            new.written_ms > old.written_ms + 80_000_000,
            "{old:?} {new:?}"
        );
        // One of an earlier release gets its number.
        std::fs::write(folder.path().join(MARKER), "{\"cluster_id\":\"a\"}\n").unwrap();
        assert_eq!(marker.read().await.unwrap().unwrap().store_id, 0);
        let new = marker
            .claim(&StoreOwner::new("a", 8), Some("a"))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(new.store_id, 8);
    }

    #[tokio::test]
    async fn a_marker_nobody_understands_is_an_error_and_stays() {
        let folder = tempfile::tempdir().unwrap();
        let marker = marker(folder.path());
        for text in ["", "cluster", "{}", "{\"cluster_id\":7}", "[]"] {
            std::fs::write(folder.path().join(MARKER), text).unwrap();
            let error = marker
                .claim(&StoreOwner::new("a", 1), None)
                .await
                .unwrap_err()
                .to_string();
            assert!(error.contains(MARKER), "{text}: {error}");
        }
    }

    /// What else may go wrong says nothing about whose the store is: then nothing is written over.
    #[test]
    fn only_a_server_that_knows_no_conditions_is_written_to_without() {
        let said = |text: &str| object_store::Error::Generic {
            store: "S3",
            source: text.into(),
        };
        assert!(knows_no_conditions(&said(
            "Server returned non-2xx status code: 501 Not Implemented: <Error><Code>NotImplemented</Code></Error>"
        )));
        for other in [
            "operation timed out",
            "Server returned non-2xx status code: 503 Service Unavailable: <Error><Code>SlowDown</Code></Error>",
        ] {
            assert!(!knows_no_conditions(&said(other)), "{other}");
        }
    }
}
