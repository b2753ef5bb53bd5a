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

/// The maximum number of concurrent snapshot downloads from one replica.
pub const SNAPSHOTS_MAX: usize = 2;
/// The number of frames that are buffered for a client.
const BUFFERED_FRAMES: usize = 1;
/// How long a client may take to receive one frame.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Forwards `messages`, and aborts the stream if the client stops reading.
pub fn with_stall_timeout<T: Send + 'static>(
    mut messages: BoxStream<'static, std::result::Result<T, Status>>,
) -> BoxStream<'static, std::result::Result<T, Status>> {
    let (sender, receiver) = mpsc::channel(BUFFERED_FRAMES);
    tokio::spawn(quorate_runtime::tasks::run_once(
        "snapshot-read",
        async move {
            loop {
                let message = tokio::select! {
                    message = messages.next() => message,
                    // The client has disconnected.
                    () = sender.closed() => None,
                };
                let Some(message) = message else {
                    return;
                };
                match tokio::time::timeout(STALL_TIMEOUT, sender.send(message)).await {
                    Ok(Ok(())) => {}
                    // The client has disconnected.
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
    // Yield between messages, so that a download does not monopolize a thread that also serves writes.
    let one_by_one = |message| async {
        tokio::task::yield_now().await;
        message
    };
    ReceiverStream::new(receiver).then(one_by_one).boxed()
}
