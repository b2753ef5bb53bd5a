//! The directory or bucket that holds a cluster's snapshots, and their retention.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use quorate_objects::ObjectStoreConfig;

use super::local::delete_unfinished;
use super::{BackupError, SnapshotFile, in_time};

/// Suffix of the files that are listed.
const SUFFIX: &str = ".snapshot";
const PREFIX: &str = "quorate-";

/// The name of a snapshot that a cluster has saved by schedule. Names of one cluster sort by time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    /// The cluster that saved it.
    pub cluster_id: String,
    /// When it was taken, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Log index up to which it holds the state.
    pub index: u64,
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cluster, at, index) = (&self.cluster_id, self.created_ms, self.index);
        write!(f, "{PREFIX}{cluster}-{at:015}-{index:020}{SUFFIX}")
    }
}

impl SnapshotName {
    /// Parses a name; `None` if no cluster has given it.
    pub fn parse(name: &str) -> Option<Self> {
        let rest = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
        let (rest, index) = rest.rsplit_once('-')?;
        let (cluster_id, created_ms) = rest.rsplit_once('-')?;
        let parsed = Self {
            cluster_id: cluster_id.to_owned(),
            created_ms: created_ms.parse().ok()?,
            index: index.parse().ok()?,
        };
        // A name that is written a little differently was given by somebody else.
        (parsed.to_string() == name).then_some(parsed)
    }
}

/// A snapshot file in a folder or bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptSnapshot {
    /// Its name in the folder.
    pub name: String,
    /// Its size in bytes.
    pub bytes: u64,
    /// The parts of its name, if a cluster has given it.
    pub of: Option<SnapshotName>,
}

/// A local folder, or a prefix in a bucket.
#[derive(Clone, Debug)]
pub struct SnapshotFolder {
    pub(super) store: Arc<dyn ObjectStore>,
    root: Path,
    /// Its path, if it is a local folder.
    pub(super) local: Option<PathBuf>,
    place: String,
}

impl SnapshotFolder {
    /// The folder at the URL of `config`: a path, `file:///path` or `s3://bucket/prefix`.
    ///
    /// # Errors
    /// The URL is invalid, the folder cannot be made, or settings for S3 are missing.
    pub fn from_config(config: &ObjectStoreConfig) -> Result<Self, BackupError> {
        let (store, root) = config.open()?;
        Ok(Self {
            store,
            root,
            local: config.folder(),
            place: config.redacted_url().trim_end_matches('/').to_owned(),
        })
    }

    /// The root of an object store, which messages call `place`.
    pub fn in_store(store: Arc<dyn ObjectStore>, place: &str) -> Self {
        Self {
            store,
            root: Path::default(),
            local: None,
            place: place.to_owned(),
        }
    }

    /// Its name in messages.
    pub fn display_name(&self) -> &str {
        &self.place
    }

    pub(super) fn path(&self, name: &str) -> Path {
        self.root.parts().chain(Path::from(name).parts()).collect()
    }

    /// The file with this name in the folder.
    pub fn file(&self, name: &str) -> SnapshotFile {
        let place = format!("{}/{name}", self.place);
        let local = self.local.as_ref().map(|folder| folder.join(name));
        SnapshotFile::new(self.store.clone(), self.path(name), local, place)
    }

    /// Lists the snapshot files in it, sorted by name. Folders below it are not searched.
    ///
    /// # Errors
    /// The folder cannot be read, or the store fails.
    pub async fn list(&self) -> Result<Vec<KeptSnapshot>, BackupError> {
        let root = (!self.root.as_ref().is_empty()).then_some(&self.root);
        let listing = self.store.list_with_delimiter(root);
        let found = in_time("list", &self.place, listing).await?;
        let named = found.objects.into_iter().filter_map(|object| {
            let name = object.location.filename()?.to_owned();
            name.ends_with(SUFFIX).then(|| KeptSnapshot {
                of: SnapshotName::parse(&name),
                bytes: object.size,
                name,
            })
        });
        let mut kept: Vec<KeptSnapshot> = named.collect();
        kept.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(kept)
    }

    /// Deletes a file. It is no error if the file is gone already.
    ///
    /// # Errors
    /// The store fails.
    pub async fn delete(&self, name: &str) -> Result<(), BackupError> {
        let path = self.path(name);
        let deleting = async {
            match self.store.delete(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                other => other,
            }
        };
        in_time("delete", &format!("{}/{name}", self.place), deleting).await
    }

    /// Deletes unfinished files whose writers died, of a cluster's snapshots that were taken before `before_ms`, in
    /// milliseconds since the Unix epoch. Only a local folder shows such files.
    ///
    /// # Errors
    /// The folder cannot be read, or a file in it cannot be deleted.
    pub async fn delete_unfinished(
        &self,
        cluster_id: &str,
        before_ms: u64,
    ) -> Result<(), BackupError> {
        let Some(folder) = self.local.clone() else {
            return Ok(());
        };
        let cluster_id = cluster_id.to_owned();
        let is_meant = move |name: &str| {
            SnapshotName::parse(name)
                .is_some_and(|of| of.cluster_id == cluster_id && of.created_ms < before_ms)
        };
        let deleting = delete_unfinished(folder, is_meant);
        in_time("delete pieces in", &self.place, deleting).await
    }
}

/// A cluster's own snapshots beyond the newest `keep`. The log index says which ones are newest, because a clock may
/// have been wrong. Other clusters' snapshots are never among them.
pub fn outdated<'a>(kept: &'a [KeptSnapshot], cluster_id: &str, keep: usize) -> Vec<&'a str> {
    let mut own: Vec<(u64, u64, &str)> = kept
        .iter()
        .filter_map(|file| {
            let of = file.of.as_ref().filter(|of| of.cluster_id == cluster_id)?;
            Some((of.index, of.created_ms, file.name.as_str()))
        })
        .collect();
    own.sort_unstable();
    own.truncate(own.len().saturating_sub(keep));
    own.into_iter().map(|(_, _, name)| name).collect()
}

/// When the newest snapshot of a cluster was taken, in milliseconds since the Unix epoch.
pub fn newest_ms(kept: &[KeptSnapshot], cluster_id: &str) -> Option<u64> {
    kept.iter()
        .filter_map(|file| file.of.as_ref())
        .filter(|of| of.cluster_id == cluster_id)
        .map(|of| of.created_ms)
        .max()
}

/// How long until the next snapshot of a cluster is due, in milliseconds.
pub fn due_in_ms(kept: &[KeptSnapshot], cluster_id: &str, interval_ms: u64, now_ms: u64) -> u64 {
    match newest_ms(kept, cluster_id) {
        None => 0,
        // A clock that was ahead when it was taken delays the next one by one interval at most.
        Some(at) => at
            .saturating_add(interval_ms)
            .saturating_sub(now_ms)
            .min(interval_ms),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn kept(cluster_id: &str, created_ms: u64, index: u64) -> KeptSnapshot {
        let of = SnapshotName {
            cluster_id: cluster_id.into(),
            created_ms,
            index,
        };
        KeptSnapshot {
            name: of.to_string(),
            bytes: 1,
            of: SnapshotName::parse(&of.to_string()),
        }
    }

    #[test]
    fn a_name_says_whose_when_and_where() {
        let file = kept("a-b", 1_700_000_000_000, 42);
        let of = file.of.unwrap();
        assert_eq!(
            (of.cluster_id.as_str(), of.created_ms, of.index),
            ("a-b", 1_700_000_000_000, 42)
        );
        for other in [
            "backup.snapshot",
            "quorate-a-1-2.snapshot",
            "quorate-a-000000000000001-00000000000000000002.snapshot.old",
        ] {
            assert_eq!(SnapshotName::parse(other), None, "{other}");
        }
    }

    #[test]
    fn only_the_clusters_own_oldest_are_outdated() {
        let mut files = vec![
            kept("other", 1, 1),
            kept("own", 30, 8),
            kept("own", 10, 7),
            // Taken when the clock was far ahead.
            kept("own", 9000, 6),
            KeptSnapshot {
                name: "by-hand.snapshot".into(),
                bytes: 1,
                of: None,
            },
        ];
        assert_eq!(
            outdated(&files, "own", 2),
            [kept("own", 9000, 6).name.as_str()]
        );
        assert_eq!(outdated(&files, "own", 3), [""; 0]);
        files.remove(0);
        assert_eq!(outdated(&files, "other", 0), [""; 0]);
    }

    #[test]
    fn the_next_one_is_due_an_interval_after_the_newest_whoever_took_it() {
        let files = [kept("own", 1000, 1), kept("other", 5000, 1)];
        assert_eq!(due_in_ms(&files, "own", 600, 1200), 400);
        assert_eq!(due_in_ms(&files, "own", 600, 9000), 0);
        assert_eq!(due_in_ms(&files, "new", 600, 9000), 0);
        // Taken by a clock far ahead.
        assert_eq!(due_in_ms(&files, "own", 600, 0), 600);
    }
}
