//! Compares the settings of the replicas. The leader's settings apply, so a difference changes the cluster's behavior
//! at the next failover.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_meta::text::truncate;
use tokio::time::{Instant, sleep};

use super::{Host, Replica};
use crate::config::{KEYS, Key};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a setting may differ without an alarm: long enough for a reload, or for a rolling restart if it needs one.
const RELOAD_TIME: Duration = Duration::from_secs(10);
const RESTART_TIME: Duration = Duration::from_secs(1800);

/// The settings that differ between the responding replicas, each with a message that lists the values.
pub(crate) fn differing_settings(host: &Host, replica: &Replica) -> Vec<(&'static Key, String)> {
    let (own, reports) = (host.settings().shared(), replica.health().peer_reports());
    let others = reports
        .iter()
        .filter_map(|(id, (_, it))| Some((id.0, &it.settings.as_ref()?.values)));
    let mut replicas: BTreeMap<u64, &HashMap<String, String>> = others.collect();
    replicas.insert(replica.identity().node_id.0, &own);
    let differing = KEYS.iter().filter(|key| {
        let own = own.get(key.name);
        replicas.values().any(|values| values.get(key.name) != own)
    });
    let described = differing.map(|key| {
        let values = replicas.iter().map(|(id, values)| {
            let value = values.get(key.name).cloned();
            format!(
                "{} on replica {id}",
                truncate(&value.unwrap_or_else(|| key.default_text()))
            )
        });
        (
            key,
            format!("{} is {}", key.name, values.collect::<Vec<_>>().join(", ")),
        )
    });
    described.collect()
}

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let mut since: BTreeMap<&str, Instant> = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let differing = differing_settings(host, replica);
        since.retain(|name, _| differing.iter().any(|(key, _)| key.name == *name));
        let lasting = differing.into_iter().filter_map(|(key, text)| {
            let allowed = if key.needs_restart() {
                RESTART_TIME
            } else {
                RELOAD_TIME
            };
            let since = since.entry(key.name).or_insert_with(Instant::now);
            (since.elapsed() >= allowed).then_some(text)
        });
        let lasting: Vec<String> = lasting.collect();
        let is_raised = !lasting.is_empty() && replica.node().is_leading();
        let text = || {
            format!(
                "{}; use the same values on all replicas",
                lasting.join("; ")
            )
        };
        host.alarms()
            .set(Alarm::SettingsDiffer, is_raised.then(text));
    }
}
