//! Replicates the quotas from the leader's settings, so that apply enforces them, and keeps etcd's alarm NOSPACE
//! current.

use std::sync::Arc;
use std::time::Duration;

use quorate_etcd::log::command::Command as Change;
use quorate_etcd::log::{NoSpace, Quota, Quotas};
use quorate_meta::feature;
use tokio::sync::Notify;

use crate::command::{decode_answer, to_command};
use crate::error::EtcdResult;
use crate::quotas::is_nearly_full;
use crate::server::{EtcdServer, Scope};

const ROUND: Duration = Duration::from_secs(1);

pub(crate) async fn run(server: Arc<EtcdServer>, scope: Arc<Scope>) {
    let never = Notify::new();
    loop {
        if let Err(error) = apply_settings(&server, &scope).await {
            tracing::info!(%error, "failed to apply quorate.etcd.quotas; will retry");
        }
        if let Err(error) = update_alarm(&server, &scope).await {
            tracing::debug!(%error, "failed to update NOSPACE; will retry");
        }
        if !scope.epoch.next_round(&never, ROUND).await {
            return;
        }
    }
}

async fn apply_settings(server: &EtcdServer, scope: &Scope) -> EtcdResult<()> {
    let settings = server.settings();
    let counts_history = settings.quota_counts_history
        && server.node.state().feature_level() >= feature::ETCD_ALARMS;
    let wanted = settings.quotas.iter().map(|(prefix, limit_bytes)| Quota {
        prefix: prefix.clone().into(),
        limit_bytes: *limit_bytes,
        used_bytes: 0,
        counts_history: counts_history && prefix.is_empty(),
    });
    let wanted: Vec<Quota> = wanted.collect();
    let mut stored = server.quotas()?;
    stored.iter_mut().for_each(|quota| quota.used_bytes = 0);
    if stored == wanted || server.node.state().feature_level() < feature::ETCD_QUOTAS {
        return Ok(());
    }
    let command = to_command(Change::SetQuotas(Quotas { quotas: wanted }));
    decode_answer(scope.epoch.propose_fenced_essential(command).await?)?;
    tracing::info!(quotas = ?settings.quotas, "key prefix quotas changed");
    Ok(())
}

/// Raises NOSPACE if the quota of all keys is exceeded, and clears it once there is room and writes succeed again.
async fn update_alarm(server: &EtcdServer, scope: &Scope) -> EtcdResult<()> {
    let (head, quotas) = (server.head()?, server.quotas()?);
    let of_all = quotas.iter().find(|quota| quota.prefix.is_empty());
    let rejections = *scope.quota_rejected.lock();
    match head.no_space() {
        NoSpace::None if of_all.is_some_and(|quota| quota.used_bytes > quota.limit_bytes) => {
            server
                .set_no_space(NoSpace::Quota, server.node.consensus().node_id().0)
                .await
        }
        NoSpace::Quota
            if of_all
                .is_none_or(|quota| !is_nearly_full(quota) && !rejections.is_recent(quota)) =>
        {
            server
                .set_no_space(NoSpace::None, head.no_space_member)
                .await
        }
        _ => Ok(()),
    }
}
