//! Responses that any replica gives to Milvus tools: its state, its settings and the names of message channels.

use quorate_rpc::proto::milvus::common::{KeyValuePair, StateCode};
use quorate_rpc::proto::milvus::internal::ShowConfigurationsResponse;
use quorate_rpc::proto::milvus::milvus::{ComponentInfo, ComponentStates, StringResponse};
use quorate_rpc::status::{self, Code};

use crate::config::Setting;
use crate::monitor::Condition;
use crate::monitor::status::health;
use crate::replica::host::Host;

/// Only DataCoord settings are shown. Quorate's own settings would reveal file paths and host names.
const SHOWN: &str = "datacoord.";

/// Lists the settings whose names contain `pattern`, ignoring case. As in Milvus, names are in lower case. Values are
/// formatted as in a settings file, with their unit.
pub(super) fn configurations(settings: Vec<Setting>, pattern: &str) -> ShowConfigurationsResponse {
    let pattern = pattern.to_lowercase();
    let named = settings.into_iter().map(|setting| KeyValuePair {
        key: setting.key.to_lowercase(),
        value: setting.value,
    });
    let wanted = named.filter(|pair| pair.key.starts_with(SHOWN) && pair.key.contains(&pattern));
    ShowConfigurationsResponse {
        status: Some(status::ok()),
        configuations: wanted.collect(),
    }
}

/// The default name of the channel on which early Milvus releases sent time ticks. Quorate does not use it.
pub(super) fn time_tick_channel() -> StringResponse {
    named("by-dev-datacoord-timetick-channel")
}

/// The default name of the channel on which early Milvus releases announced segments. Quorate does not use it.
pub(super) fn segment_info_channel() -> StringResponse {
    named("by-dev-segment-info-channel")
}

/// Milvus has no statistics channel either, and returns this error.
pub(super) fn statistics_channel() -> StringResponse {
    let reason = "channel not found[channel=no statistics channel]";
    StringResponse {
        status: Some(status::fail(Code::ChannelNotFound, reason)),
        value: String::new(),
    }
}

fn named(channel: &str) -> StringResponse {
    StringResponse {
        status: Some(status::ok()),
        value: channel.to_owned(),
    }
}

/// The response to GetComponentStates, with which Milvus components check each other's health.
pub(super) fn component_states(host: &Host) -> ComponentStates {
    let (health, replica) = (health(host), host.replica());
    let node_id = replica.map_or(0, |own| own.identity().node_id.0);
    let leads = replica.is_some_and(|own| own.node().is_leading());
    let state_code = match health.condition {
        // A follower is healthy too, because it forwards requests to the leader.
        Condition::Ready => StateCode::Healthy,
        Condition::WaitingForInit | Condition::Starting | Condition::CatchingUp => {
            StateCode::Initializing
        }
        Condition::Stopping => StateCode::Stopping,
        Condition::NoQuorum
        | Condition::NoLeader
        | Condition::LeaderUnreachable
        | Condition::DirectoryLost
        | Condition::Stalled => StateCode::Abnormal,
    };
    let role = if leads { "leader" } else { "follower" };
    let mut extra = vec![
        ("health", health.condition.name().to_owned()),
        ("raft_role", role.to_owned()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
    ];
    if !health.reason.is_empty() {
        extra.push(("reason", health.reason.clone()));
    }
    if !health.alarms.is_empty() {
        extra.push(("alarms", health.alarm_lines().join("\n")));
    }
    let extra_info = extra.into_iter().map(|(key, value)| KeyValuePair {
        key: key.to_owned(),
        value,
    });
    ComponentStates {
        state: Some(ComponentInfo {
            node_id: i64::try_from(node_id).unwrap_or(i64::MAX),
            role: "datacoord".to_owned(),
            state_code: state_code.into(),
            extra_info: extra_info.collect(),
        }),
        subcomponent_states: Vec::new(),
        status: Some(status::ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Loaded;

    #[test]
    fn settings_are_found_by_a_part_of_their_name() {
        let shown = |pattern| {
            let settings = Loaded::default().settings().collect();
            configurations(settings, pattern).configuations
        };
        let segment = shown("dataCoord.Segment.max");
        let size = segment
            .iter()
            .find(|pair| pair.key == "datacoord.segment.maxsize");
        assert_eq!(size.map(|pair| &*pair.value), Some("512MB"));
        assert!(segment.iter().all(|pair| pair.key.contains("segment.max")));
        assert!(shown("").len() > segment.len());
        assert!(shown("zzz").is_empty() && shown("quorate").is_empty());
    }
}
