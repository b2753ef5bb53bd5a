//! Alerts the operator when a replica without a cluster finds a cluster's backup, which suggests a lost disk.

use std::convert::Infallible;
use std::time::Duration;

use quorate_backup::SnapshotFolder;
use quorate_coord::alarm::Alarm;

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
        listed.inspect_err(|error| tracing::warn!(%error, "cannot list the backup target"));
    let (cluster, target) = (listed.ok()??, target.redacted_url());
    Some(format!(
        "{target} contains a backup of cluster {cluster}. If that cluster's replicas are lost, restore them with \
         `quorate snapshot restore {target}`; if it is still running, use `quorate member add`. A new cluster needs \
         a different quorate.snapshot.target"
    ))
}

pub(super) async fn watch(host: &Host) -> Infallible {
    loop {
        host.alarms()
            .set(Alarm::BackupFound, found_backup(host.config()).await);
        tokio::time::sleep(INTERVAL).await;
    }
}
