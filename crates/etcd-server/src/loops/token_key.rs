//! Creates the key that signs users' tokens, after an import has enabled authentication without one.

use std::sync::Arc;
use std::time::Duration;

use crate::server::{EtcdServer, Scope};

const RETRY: Duration = Duration::from_secs(1);

pub(crate) async fn run(server: Arc<EtcdServer>, scope: Arc<Scope>) {
    let mut changes = server.auth_changes();
    loop {
        let auth = server.auth().clone();
        let mut has_failed = false;
        if auth.is_enabled() && auth.record().token_key.is_empty() {
            let result = server.enable_auth().await;
            has_failed = result
                .inspect_err(
                    |error| tracing::info!(%error, "failed to create the token key; will retry"),
                )
                .is_err();
        }
        tokio::select! {
            _ = changes.changed() => {}
            () = tokio::time::sleep(RETRY), if has_failed => {}
            () = scope.epoch.cancel.cancelled() => return,
        }
    }
}
