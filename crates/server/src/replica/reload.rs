//! Reloads the settings when their file changes, on SIGHUP, or at an operator's request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_rpc::proto::quorate::admin::{ChangedSetting, ReloadConfigResponse};
use tokio::sync::Notify;

use super::host::Host;
use crate::config::Changed;

/// Time between two checks of the file. A changed file is read at the next check, if it is the same then.
const LOOK: Duration = Duration::from_secs(2);

impl Host {
    /// Reloads the settings. With an error in them nothing changes, and an alarm is on until they are read without one.
    pub(crate) fn reload(&self) -> ReloadConfigResponse {
        let mut told = ReloadConfigResponse::default();
        match self.settings().reload() {
            Ok(changed) => {
                self.alarms().set(Alarm::Settings, None);
                if changed.iter().any(|one| !one.needs_restart) {
                    self.apply_settings();
                }
                for one in &changed {
                    tell(one);
                }
                told.changed = changed.into_iter().map(changed_setting).collect();
            }
            Err(problems) => {
                told.problems = problems.iter().map(ToString::to_string).collect();
                let text = format!(
                    "failed to reload the settings; keeping the previous ones: {}",
                    told.problems.join("; ")
                );
                self.alarms().set(Alarm::Settings, Some(text));
            }
        }
        told
    }

    /// Raises the same alarm if the replica was started with wrong settings.
    fn tell_tolerated(&self) {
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

fn tell(changed: &Changed) {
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

/// Reloads the settings when the file changes and at each notice of `hangups`, passed on to `certificates`. Never ends.
pub(crate) async fn watch(host: &Arc<Host>, hangups: &Notify, certificates: &Notify) -> Infallible {
    host.tell_tolerated();
    let mut tick = tokio::time::interval(LOOK);
    loop {
        let asked = tokio::select! {
            _ = tick.tick() => false,
            () = hangups.notified() => {
                certificates.notify_one();
                true
            }
        };
        let host = host.clone();
        let look = move || {
            if asked || host.settings().is_outdated() {
                host.reload();
            }
        };
        // If the task panics or the runtime ends, the old settings stay in force.
        let _ = tokio::task::spawn_blocking(look).await;
    }
}
