//! Checks that a file for `--from-file` has every write that etcd has acknowledged.

use std::path::Path;

use quorate_etcd_server::files::{MemberError, StoppedMember};

use crate::cmd::source::input::wal_of;
use crate::error::CliError;

/// Checks a member's database against its lock, its WAL and its cluster. A snapshot has none of these, and passes.
pub(super) fn check(path: &Path, is_forced: bool) -> Result<Option<StoppedMember>, CliError> {
    let failed = |error| CliError::failed(error).context(path.display().to_string());
    let wal = wal_of(path);
    let member = match StoppedMember::open(path, &wal) {
        // Reading the file reports what is wrong with it.
        Err(MemberError::Io(_)) if !StoppedMember::has_wal(&wal) => return Ok(None),
        member => member.map_err(failed)?,
    };
    match member.check_wal() {
        Err(MemberError::NoWal) => return Ok(Some(member)),
        checked => checked.map_err(failed)?,
    }
    if let Err(error) = member.check_cluster()
        && !is_forced
    {
        return Err(failed(error).hint("to import this member's data anyway, add --force"));
    }
    if wal
        .parent()
        .and_then(Path::parent)
        .is_some_and(|directory| directory.join("identity.json").exists())
        && !is_forced
    {
        let problem = anyhow::anyhow!(
            "{} is outdated: Quorate has its own data in that directory",
            path.display()
        );
        return Err(CliError::failed(problem).hint("to import etcd's old data anyway, add --force"));
    }
    Ok(Some(member))
}
