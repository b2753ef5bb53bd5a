//! Tests a backup by restoring it into a temporary directory, and reading the result.

use std::ops::ControlFlow;
use std::path::Path;

use quorate_raft_store::{Inspection, RestoreError, StateHash, StateHasher};

use super::{
    BackupRestoreError, Destination, InitialMember, Replayed, RestorePoint, RestoreStep, plan,
};

/// Progress is reported after this many bytes of records.
const REPORT_BYTES: usize = 256 << 10;

/// A successful test restore.
#[derive(Clone, Debug)]
pub struct Verification {
    /// The files that were used.
    pub replayed: Replayed,
    /// The hash of all records in the restored state.
    pub hash: StateHash,
}

/// Test-restores a state into an empty `directory`, which the caller deletes. See [`RestorePoint::restore`] for
/// `on_progress`.
///
/// # Errors
/// The restore fails, or its result cannot be opened and read.
pub async fn verify(
    point: &RestorePoint,
    directory: &Path,
    mut on_progress: impl FnMut(RestoreStep, u64, u64),
) -> Result<Verification, BackupRestoreError> {
    let member = InitialMember {
        name: "verify".to_owned(),
        peer_addr: "verify.invalid:1".to_owned(),
        client_addr: String::new(),
    };
    let plan = plan(&point.source, &[member], "verify", "", true)?;
    let replayed = point
        .restore(&plan, Destination::Scratch(directory), &mut on_progress)
        .await?;
    let restored = Inspection::open(directory).map_err(RestoreError::from)?;
    let mut hasher = StateHasher::default();
    let (mut rows, mut bytes) = (0, 0);
    let read = restored.with_view(|view| {
        view.scan_uncached(&[], &[], &mut |key, value| {
            hasher.row(key, value);
            (rows, bytes) = (rows + 1, bytes + key.len() + value.len());
            if bytes >= REPORT_BYTES {
                on_progress(RestoreStep::Read, rows, 0);
                bytes = 0;
            }
            ControlFlow::Continue(())
        })
    });
    read.map_err(RestoreError::from)?;
    Ok(Verification {
        replayed,
        hash: hasher.finish(),
    })
}
