//! The destination of `quorate snapshot save`: a file or stdout.

use std::io::{self, IsTerminal};

use bytes::Bytes;
use futures::Stream;
use quorate_backup::{SnapshotFile, send_snapshot};
use quorate_objects::ObjectStoreConfig;

use crate::error::CliError;

/// The name of stdout.
const STDOUT: &str = "-";

pub(super) enum Target {
    File(SnapshotFile),
    Stdout,
}

impl Target {
    /// The target that `place` names.
    ///
    /// # Errors
    /// It is no file that can be written, or a terminal.
    pub(super) fn at(place: &str) -> Result<Self, CliError> {
        if place != STDOUT {
            let file = SnapshotFile::from_config(&ObjectStoreConfig::from_url(place), true)?;
            return Ok(Self::File(file));
        }
        if io::stdout().is_terminal() {
            return Err(CliError::usage(
                "cannot write a binary snapshot to a terminal: redirect stdout to a file or a pipe",
            ));
        }
        Ok(Self::Stdout)
    }

    /// Writes a snapshot and gives its size; see [`SnapshotFile::write`]. After an error, stdout may have got a part of
    /// it.
    pub(super) async fn write(
        &self,
        frames: impl Stream<Item = io::Result<Bytes>> + Unpin,
        check: impl FnMut(Option<&Bytes>) -> io::Result<()>,
    ) -> Result<u64, CliError> {
        match self {
            Self::File(file) => Ok(file.write(frames, check).await?),
            Self::Stdout => {
                Ok(send_snapshot(tokio::io::stdout(), self.place(), frames, check).await?)
            }
        }
    }

    /// Its name, for people.
    pub(super) fn place(&self) -> &str {
        match self {
            Self::File(file) => file.display_name(),
            Self::Stdout => "stdout",
        }
    }
}
