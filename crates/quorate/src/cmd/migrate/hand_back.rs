//! `quorate migrate etcd --hand-back`: converts a stopped replica's data directory for etcd.

use std::path::{Path, PathBuf};

use quorate_server::hand_back::{HandedBack, hand_back};
use serde::Serialize;

use crate::answer::CommandOutput;
use crate::error::CliError;

#[derive(Debug, Serialize)]
struct HandBackView {
    keys: u64,
    leases: u64,
    revision: i64,
    auth_enabled: bool,
    old_files: PathBuf,
}

pub(super) async fn run(directory: &Path, is_forced: bool) -> Result<CommandOutput, CliError> {
    let HandedBack {
        keys,
        leases,
        revision,
        has_auth,
        old_files,
        has_wal_dir,
    } = hand_back(directory, is_forced)
        .await
        .map_err(CliError::failed)?;
    let access = match has_auth {
        true => "authentication is enabled",
        false => "authentication is disabled, and Quorate's tokens do not apply to etcd",
    };
    let with = if has_wal_dir { "with its" } else { "without" };
    let text = format!(
        "{} now has etcd's data: {keys} keys and {leases} leases at revision {revision}; \
         {access}\nstart etcd on it as a single member, {with} --wal-dir. The old files are in {}",
        directory.display(),
        old_files.display()
    );
    CommandOutput::new(
        &HandBackView {
            keys,
            leases,
            revision,
            auth_enabled: has_auth,
            old_files,
        },
        text,
    )
}
