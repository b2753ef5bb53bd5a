//! Tells the operator when a replica without a cluster finds a cluster's backup: its disk may have been lost.

use std::convert::Infallible;
use std::time::Duration;

use quorate_coord::alarm::Alarm;
use quorate_coord::backup::SnapshotFolder;

use crate::config::Config;
use crate::host::Host;

const INTERVAL: Duration = Duration::from_secs(10);
/// Longer silence of the target counts as no backup.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Says whose archive is at the backup target, and what to do; `None` if there is none, or the target does not respond.
pub(crate) async fn found_backup(config: &Config) -> Option<String> {
    config.snapshot.interval()?;
    let target = config.snapshot.store(&config.object_store);
    let listing = async {
        SnapshotFolder::from_config(&target)?
            .archived_cluster()
            .await
    };
    let listed = tokio::time::timeout(TIMEOUT, listing).await.ok()?;
    let listed =
        listed.inspect_err(|error| tracing::warn!(%error, "the backup target cannot be listed"));
    let (cluster, target) = (listed.ok()??, target.redacted_url());
    Some(format!(
        "{target} has the backup of cluster {cluster}. If its replicas are lost, restore them with `quorate snapshot restore \
         {target}`; if it still runs, use `quorate member add`. A new cluster needs another quorate.snapshot.target"
    ))
}

pub(super) async fn watch(host: &Host) -> Infallible {
    loop {
        host.alarms()
            .set(Alarm::BackupFound, found_backup(host.config()).await);
        tokio::time::sleep(INTERVAL).await;
    }
}
