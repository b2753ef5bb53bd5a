//! The destination of `quorate snapshot save`: a file or stdout.

use std::io::{self, IsTerminal};

use bytes::Bytes;
use futures::Stream;
use quorate_backup::{Encryption, SnapshotFile, send_snapshot};

use super::access::Access;
use crate::error::CliError;

/// The name of stdout.
const STDOUT: &str = "-";

pub(super) enum Target {
    File(SnapshotFile),
    Stdout(Encryption),
}

impl Target {
    /// The target that `place` names.
    ///
    /// # Errors
    /// It is no file that can be written, or a terminal.
    pub(super) async fn at(place: &str, access: Access) -> Result<Self, CliError> {
        if place != STDOUT {
            return Ok(Self::File(access.file(place, true).await?));
        }
        if io::stdout().is_terminal() {
            return Err(CliError::usage(
                "cannot write a binary snapshot to a terminal: redirect stdout to a file or a pipe",
            ));
        }
        Ok(Self::Stdout(access.keys))
    }

    /// Writes a snapshot and gives its size; see [`SnapshotFile::write`]. After an error, stdout may have got a part of
    /// it.
    pub(super) async fn write(
        &self,
        bytes_estimate: u64,
        frames: impl Stream<Item = io::Result<Bytes>> + Unpin,
        check: impl FnMut(Option<&Bytes>) -> io::Result<()>,
    ) -> Result<u64, CliError> {
        match self {
            Self::File(file) => Ok(file.write(bytes_estimate, frames, check).await?),
            Self::Stdout(keys) => {
                Ok(send_snapshot(tokio::io::stdout(), self.place(), keys, frames, check).await?)
            }
        }
    }

    /// Its name, for people.
    pub(super) fn place(&self) -> &str {
        match self {
            Self::File(file) => file.display_name(),
            Self::Stdout(_) => "stdout",
        }
    }
}
