//! Limits shared by all snapshot downloads from a replica, in any format.
//!
//! Invariants: writes continue during a download. Only a few downloads run concurrently. A download whose client
//! disconnects or stalls is aborted, so that its files do not stay on disk.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Snapshots read at a time on one replica.
pub const SNAPSHOTS_MAX: usize = 2;
/// Frames buffered for a reader.
const AHEAD: usize = 1;
/// How long a reader may take for one frame.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Passes messages on, until the reader takes too long for one of them.
pub fn with_stall_timeout<T: Send + 'static>(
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
                            "the client stopped reading its snapshot; aborting the transfer"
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
