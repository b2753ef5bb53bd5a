//! Reloads the settings when their file changes, on SIGHUP, or at an operator's request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_rpc::proto::quorate::admin::{ChangedSetting, ReloadConfigResponse};
use tokio::sync::Notify;

use super::host::Host;
use crate::config::Changed;

/// Time between two checks of the settings file. A change is loaded once two consecutive checks see the same file.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Host {
    /// Reloads the settings. If they are invalid, nothing changes, and an alarm stays raised until a reload succeeds.
    pub(crate) fn reload(&self) -> ReloadConfigResponse {
        let mut response = ReloadConfigResponse::default();
        match self.settings().reload() {
            Ok(changed) => {
                self.alarms().set(Alarm::Settings, None);
                if changed.iter().any(|one| !one.needs_restart) {
                    self.apply_settings();
                }
                for one in &changed {
                    log_change(one);
                }
                response.changed = changed.into_iter().map(changed_setting).collect();
            }
            Err(problems) => {
                response.problems = problems.iter().map(ToString::to_string).collect();
                let text = format!(
                    "failed to reload the settings; keeping the previous ones: {}",
                    response.problems.join("; ")
                );
                self.alarms().set(Alarm::Settings, Some(text));
            }
        }
        response
    }

    /// Raises the settings alarm if invalid settings were replaced by defaults at startup.
    fn report_tolerated(&self) {
        let wrong = self.settings().tolerated();
        if !wrong.is_empty() {
            let wrong: Vec<String> = wrong.iter().map(ToString::to_string).collect();
            let text = format!(
                "using defaults instead of invalid settings: {}",
                wrong.join("; ")
            );
            self.alarms().set(Alarm::Settings, Some(text));
        }
    }
}

fn log_change(changed: &Changed) {
    let Changed { key, from, to, .. } = changed;
    match changed.needs_restart {
        true => tracing::warn!("{key} will change from {from} to {to} after a restart"),
        false => tracing::info!("{key} changed from {from} to {to}"),
    }
}

fn changed_setting(changed: Changed) -> ChangedSetting {
    ChangedSetting {
        key: changed.key.to_owned(),
        from: changed.from,
        to: changed.to,
        origin: changed.origin.to_string(),
        needs_restart: changed.needs_restart,
    }
}

/// Reloads the settings when the file changes or `hangups` is notified. A hangup also notifies `certificates`.
pub(crate) async fn watch(host: &Arc<Host>, hangups: &Notify, certificates: &Notify) -> Infallible {
    host.report_tolerated();
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    loop {
        let is_hangup = tokio::select! {
            _ = tick.tick() => false,
            () = hangups.notified() => {
                certificates.notify_one();
                true
            }
        };
        let host = host.clone();
        let check = move || {
            if is_hangup || host.settings().is_outdated() {
                host.reload();
            }
        };
        // If the task panics or the runtime shuts down, the old settings stay in effect.
        let _ = tokio::task::spawn_blocking(check).await;
    }
}
