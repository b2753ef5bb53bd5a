//! Exports this replica's state as a snapshot, to be kept elsewhere.
//!
//! Invariants: writes go on meanwhile. Few snapshots are read at a time. A snapshot whose reader has gone
//! or stalled is given up, so that its files do not stay on the disk.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use quorate_raft_store::{SnapshotExport, SnapshotOrigin};
use quorate_rpc::proto::quorate::admin::{SaveSnapshotRequest, SaveSnapshotResponse};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::coordinator::Coordinator;
use crate::error::{CoordError, Result};

/// Snapshots read at a time on one replica.
pub const SNAPSHOTS_MAX: usize = 2;
/// How long a replica that is behind may take to apply the requested log index.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Frames buffered for a reader.
const AHEAD: usize = 1;
/// How long a reader may take for one frame.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Frames on their way to a client.
pub type SnapshotStream = BoxStream<'static, std::result::Result<SaveSnapshotResponse, Status>>;

impl Coordinator {
    /// Lets the caller read a snapshot until this is dropped.
    ///
    /// # Errors
    /// Too many snapshots are being read already.
    pub(crate) fn snapshot_permit(&self) -> Result<OwnedSemaphorePermit> {
        let permit = self.snapshots().clone().try_acquire_owned();
        permit.map_err(|_| {
            CoordError::Overloaded(format!(
                "{SNAPSHOTS_MAX} snapshots of this replica are being read already"
            ))
        })
    }

    /// Reads the current state. Also returns the time of that, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// Too many snapshots are being read already, or the disk failed.
    pub(crate) async fn read_snapshot(&self) -> Result<(u64, SnapshotExport)> {
        let permit = self.snapshot_permit()?;
        let failed = |error: std::io::Error| CoordError::Internal(format!("snapshot: {error}"));
        let created_ms = self.clocks_ms();
        let origin = SnapshotOrigin {
            cluster_id: self.consensus().cluster_id(),
            created_ms,
            release: env!("CARGO_PKG_VERSION").into(),
        };
        let read = self.consensus().store().export(origin).await;
        let mut read = read.map_err(failed)?;
        // The permit is released after the last frame.
        let holding = move |_: &_| {
            let _held = &permit;
        };
        read.frames = read.frames.inspect(holding).boxed();
        Ok((created_ms, read))
    }

    /// Reads the state for a client, at or after a log index.
    ///
    /// # Errors
    /// As above, or this replica does not get as far in time.
    pub async fn save_snapshot(&self, request: SaveSnapshotRequest) -> Result<SnapshotStream> {
        let index = request.min_index;
        self.consensus()
            .wait_applied(index, CATCH_UP_TIMEOUT)
            .await?;
        let (_, read) = self.read_snapshot().await?;
        let first = SaveSnapshotResponse {
            bytes_estimate: read.bytes,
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
        Ok(in_time(messages.boxed()))
    }
}

/// Passes messages on, until the reader takes too long for one of them.
pub(crate) fn in_time<T: Send + 'static>(
    mut messages: BoxStream<'static, std::result::Result<T, Status>>,
) -> BoxStream<'static, std::result::Result<T, Status>> {
    let (sender, receiver) = mpsc::channel(AHEAD);
    tokio::spawn(quorate_runtime::tasks::run_once(
        "snapshot-read",
        async move {
            loop {
                let message = tokio::select! {
                    message = messages.next() => message,
                    // The reader has gone.
                    () = sender.closed() => None,
                };
                let Some(message) = message else {
                    return;
                };
                match tokio::time::timeout(STALL_TIMEOUT, sender.send(message)).await {
                    Ok(Ok(())) => {}
                    // The reader has gone.
                    Ok(Err(_)) => return,
                    Err(_) => {
                        tracing::warn!(
                            "whoever saves a snapshot takes nothing any more; giving it up"
                        );
                        return;
                    }
                }
            }
        },
    ));
    // Otherwise all that is ready would be sent at once, on a thread that writes need, too.
    let one_by_one = |message| async {
        tokio::task::yield_now().await;
        message
    };
    ReceiverStream::new(receiver).then(one_by_one).boxed()
}
