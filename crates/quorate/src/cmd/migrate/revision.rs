//! Chooses the revision at which a store continues after an import from a file.

use std::io;

use quorate_backup::revisions_to_skip;
use quorate_replica::clock::{Clocks, SystemClock};

use crate::cmd::etcd_file::EtcdFile;

/// The file's revision plus `bump`, or plus the default for this kind of file.
pub(super) fn first_revision(file: &EtcdFile, bump: Option<i64>) -> io::Result<i64> {
    if let Some(bump) = bump {
        return Ok(file.revision.saturating_add(bump));
    }
    // A member's own database, which has no hash, ends where the member stopped.
    if !file.is_verified {
        return Ok(file.revision);
    }
    // Only Quorate saves snapshots without members. Importing one is a restore, which never repeats a revision.
    if file.database.members()?.is_empty() {
        let skipped = revisions_to_skip(file.revision, SystemClock.now_ms());
        return Ok(file.revision.saturating_add_unsigned(skipped));
    }
    quorate_runtime::stderr::tell!(
        "warning: revisions continue from {}. If etcd took writes after this snapshot was \
         saved, clients have seen later ones, and their watches will miss changes: restart \
         all clients, or import into a new cluster with --bump-revision 1000000000",
        file.revision
    );
    Ok(file.revision)
}
