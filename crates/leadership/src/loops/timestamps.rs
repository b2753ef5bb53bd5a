//! Extends the window of timestamps while there are some left. Otherwise every call that needs one would wait for the
//! log whenever a window ends, which is twice a second.

use std::sync::Arc;
use std::time::Duration;

use crate::epoch::Epoch;
use crate::node::Node;

/// Pause after a refused proposal. A call that finds no timestamp left extends the window itself.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(_: Arc<Node>, epoch: Arc<Epoch>) {
    loop {
        let extended = tokio::select! {
            biased;
            () = epoch.cancel.cancelled() => return,
            extended = epoch.clock.extend_in_time() => extended,
        };
        if let Err(error) = extended {
            tracing::debug!(%error, "the window of timestamps is not extended yet");
            tokio::time::sleep(PAUSE).await;
        }
    }
}
