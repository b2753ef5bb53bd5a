//! Marks a data directory as permanently out of service, because its member was removed or its data cannot be trusted.

use std::fs::File;
use std::io::{self, Write};

use quorate_raft_store::DataDir;

use crate::ServerError;

/// A reason not to serve, with the file that holds it; the file is there only in a folder that is out of use.
pub(crate) struct Marker {
    file: &'static str,
    error: fn(String) -> ServerError,
}

/// The cluster has removed this member.
pub(crate) const REMOVED: Marker = Marker {
    file: "REMOVED",
    error: ServerError::Removed,
};
/// Its data differs from the others', or is damaged.
pub(crate) const OUT_OF_SERVICE: Marker = Marker {
    file: "OUT_OF_SERVICE",
    error: ServerError::OutOfService,
};

impl Marker {
    /// Writes the reason into the folder.
    pub(crate) fn write_reason(&self, folder: &DataDir, reason: &str) {
        let write = || {
            let mut file = File::create(folder.path().join(self.file))?;
            file.write_all(format!("{reason}\n").as_bytes())?;
            file.sync_all()?;
            File::open(folder.path())?.sync_all()
        };
        if let Err(error) = write() {
            let file = self.file;
            tracing::error!(%error, "failed to write {file} to the data directory");
        }
    }

    /// Fails if the directory has this marker.
    pub(crate) fn refuse(&self, folder: &DataDir) -> Result<(), ServerError> {
        let path = folder.path().join(self.file);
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

/// Refuses a folder that is out of use.
///
/// # Errors
/// `Removed` or `OutOfService`, with the reason that was noted.
pub(crate) fn check(folder: &DataDir) -> Result<(), ServerError> {
    REMOVED.refuse(folder)?;
    OUT_OF_SERVICE.refuse(folder)
}
