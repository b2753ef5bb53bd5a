//! Extends the timestamp window before it runs out. Otherwise every request that needs a timestamp would wait for a
//! commit each time a window ends, which is twice a second.

use std::sync::Arc;
use std::time::Duration;

use crate::epoch::Epoch;
use crate::node::Node;

/// The pause after a failed proposal. Meanwhile, a request that finds the window exhausted extends it itself.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(_: Arc<Node>, epoch: Arc<Epoch>) {
    loop {
        let extended = tokio::select! {
            biased;
            () = epoch.cancel.cancelled() => return,
            extended = epoch.clock.extend_in_time() => extended,
        };
        if let Err(error) = extended {
            tracing::debug!(%error, "failed to extend the timestamp window; will retry");
            tokio::time::sleep(PAUSE).await;
        }
    }
}
