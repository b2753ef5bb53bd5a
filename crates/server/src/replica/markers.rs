//! Marks a data directory as permanently out of service, because its member was removed or its data cannot be trusted.

use std::fs::File;
use std::io::{self, Write};

use quorate_raft_store::DataDir;

use crate::ServerError;

/// A file whose presence takes a data directory out of service. The file contains the reason.
pub(crate) struct Marker {
    file: &'static str,
    error: fn(String) -> ServerError,
}

/// The cluster has removed this member.
pub(crate) const REMOVED: Marker = Marker {
    file: "REMOVED",
    error: ServerError::Removed,
};
/// This member's data is corrupt, or differs from that of the other members.
pub(crate) const OUT_OF_SERVICE: Marker = Marker {
    file: "OUT_OF_SERVICE",
    error: ServerError::OutOfService,
};
/// This member's data is intact, but its cluster has continued without it. A new cluster can be recovered from it.
pub(crate) const DIVERGED: Marker = Marker {
    file: "DIVERGED",
    error: ServerError::OutOfService,
};

impl Marker {
    /// Creates the marker file, unless the directory has been emptied or replaced. A failure is only logged.
    pub(crate) fn write_reason(&self, data_dir: &DataDir, reason: &str) {
        if data_dir.lost_file().is_some() {
            return;
        }
        let write = || {
            let mut file = File::create(data_dir.path().join(self.file))?;
            file.write_all(format!("{reason}\n").as_bytes())?;
            file.sync_all()?;
            File::open(data_dir.path())?.sync_all()
        };
        if let Err(error) = write() {
            let file = self.file;
            tracing::error!(%error, "failed to write {file} to the data directory");
        }
    }

    /// Whether the directory has this marker.
    pub(crate) fn is_set(&self, data_dir: &DataDir) -> bool {
        data_dir.path().join(self.file).exists()
    }

    /// Fails if the directory has this marker.
    pub(crate) fn refuse(&self, data_dir: &DataDir) -> Result<(), ServerError> {
        let path = data_dir.path().join(self.file);
        match std::fs::read_to_string(&path) {
            Ok(reason) => Err((self.error)(reason.trim_end().to_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err((self.error)(format!(
                "cannot read {}: {error}",
                path.display()
            ))),
        }
    }
}
