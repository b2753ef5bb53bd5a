//! Keeps an empty replica from forming a new cluster if a backup exists, which suggests that it has lost its disk.

use std::convert::Infallible;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_backup::Target;

use crate::config::Config;
use crate::replica::host::Host;

const INTERVAL: Duration = Duration::from_secs(10);
/// Shorter than the timeout of the `Hello` request that waits for this check.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Explains why no new cluster may be formed and what to do. `None` if the target has no backup or is not checked.
pub(crate) async fn obstacle(config: &Config) -> Option<String> {
    let settings = config.backup();
    settings
        .snapshot
        .interval()
        .filter(|_| !config.initial_cluster.ignores_backup)?;
    let listing = async {
        match Target::open(&settings.store).await? {
            Some(target) => target.any_cluster().await,
            None => Ok(None),
        }
    };
    let target = settings.store.redacted_url();
    let problem = match tokio::time::timeout(TIMEOUT, listing).await {
        Ok(Ok(found)) => {
            return Some(format!(
                "{target} contains a backup of cluster {}. If that cluster's replicas are lost, restore them with \
                 `quorate snapshot restore {target}`; if it is still running, use `quorate member add`. A new cluster \
                 needs a different quorate.snapshot.target",
                found?
            ));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("cannot list {target}: no response within {TIMEOUT:?}"),
    };
    Some(format!(
        "waiting for the backup target, which may hold this cluster's data: {problem}. To form an empty cluster anyway, \
         set quorate.cluster.ignoreBackup=true"
    ))
}

pub(crate) async fn watch(host: &Host) -> Infallible {
    loop {
        host.alarms()
            .set(Alarm::BackupFound, obstacle(host.config()).await);
        tokio::time::sleep(INTERVAL).await;
    }
}
