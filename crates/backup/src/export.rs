//! Exports this replica's state as a snapshot for backup.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use quorate_leadership::snapshots::with_stall_timeout;
use quorate_leadership::{ApiError, Result};
use quorate_raft_store::{SnapshotExport, SnapshotOrigin};
use quorate_rpc::proto::quorate::admin::{SaveSnapshotRequest, SaveSnapshotResponse};
use tonic::Status;

use crate::subsystem::Backup;

/// How long a replica that is behind may take to apply the requested log index.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The frames of a snapshot, as responses to a client.
pub type SnapshotStream = BoxStream<'static, std::result::Result<SaveSnapshotResponse, Status>>;

impl Backup {
    /// Exports this replica's state, and returns it with its time in Unix milliseconds. That is the current time if
    /// `is_current`, and otherwise the time of the state's last command.
    pub(crate) async fn read_snapshot(&self, is_current: bool) -> Result<(u64, SnapshotExport)> {
        let permit = self.node.snapshot_permit()?;
        let failed = |error: std::io::Error| ApiError::Internal(format!("snapshot: {error}"));
        let now_ms = self.node.clocks_ms();
        let created_ms = match is_current {
            true => now_ms,
            false => self.node.state().now().ms().clamp(1, now_ms.max(1)),
        };
        let origin = SnapshotOrigin {
            cluster_id: self.node.consensus().cluster_id(),
            created_ms,
            release: env!("CARGO_PKG_VERSION").into(),
        };
        let store = self.node.consensus().store();
        let mut read = match self.node.stopping().is_cancelled() {
            // The replica may have stopped because its directory is gone.
            true => store.export_at_rest(origin),
            false => store.export(origin).await.map_err(failed)?,
        };
        // The permit is released after the last frame.
        let holding = move |_: &_| {
            let _held = &permit;
        };
        read.frames = read.frames.inspect(holding).boxed();
        Ok((created_ms, read))
    }

    /// Streams a snapshot at `request.min_index` or later to a client. `is_current` means that this replica has caught
    /// up with the leader since the request arrived.
    ///
    /// # Errors
    /// This replica does not reach the index in time, too many downloads are running, or the disk failed.
    pub async fn save_snapshot(
        &self,
        request: SaveSnapshotRequest,
        is_current: bool,
    ) -> Result<SnapshotStream> {
        let index = request.min_index;
        self.node
            .consensus()
            .wait_applied(index, CATCH_UP_TIMEOUT)
            .await?;
        let (created_ms, read) = self.read_snapshot(is_current).await?;
        let first = SaveSnapshotResponse {
            bytes_estimate: read.bytes,
            stale_as_of_ms: if is_current { 0 } else { created_ms },
            has_backup_key: self.settings().snapshot.encryption_key_file.is_some(),
            ..Default::default()
        };
        let frames = read.frames.map(|frame| match frame {
            Ok(frame) => Ok(SaveSnapshotResponse {
                frame,
                ..Default::default()
            }),
            Err(error) => Err(Status::data_loss(format!("snapshot: {error}"))),
        });
        let messages = stream::once(std::future::ready(Ok(first))).chain(frames);
        Ok(with_stall_timeout(messages.boxed()))
    }
}
