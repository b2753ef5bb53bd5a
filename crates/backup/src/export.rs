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

/// Frames on their way to a client.
pub type SnapshotStream = BoxStream<'static, std::result::Result<SaveSnapshotResponse, Status>>;

impl Backup {
    /// Reads this replica's state. Also returns its time, in milliseconds since the Unix epoch: now if it `is_current`.
    ///
    /// # Errors
    /// Too many snapshots are being read already, or the disk failed.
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
        let read = self.node.consensus().store().export(origin).await;
        let mut read = read.map_err(failed)?;
        // The permit is released after the last frame.
        let holding = move |_: &_| {
            let _held = &permit;
        };
        read.frames = read.frames.inspect(holding).boxed();
        Ok((created_ms, read))
    }

    /// Reads the state for a client, at or after a log index. `is_current`: this replica has caught up with a leader
    /// since the request arrived.
    ///
    /// # Errors
    /// As above, or this replica does not get as far in time.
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
