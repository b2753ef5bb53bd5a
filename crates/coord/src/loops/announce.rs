//! Announces channels that have open segments but were never announced. Otherwise no data node would flush them.

use std::collections::BTreeMap;

use quorate_meta::command::Command;
use quorate_meta::feature::CHANNELS_APART;
use quorate_meta::model::channel::belongs_to_root_coord;
use quorate_meta::{State, Ts, pb};
use quorate_runtime::millis;

use crate::coordinator::Coordinator;
use crate::leader::Scope;

/// Announces such channels, so that data nodes watch them. RootCoord, where there is one, has the timeout of
/// a watch to do so itself.
pub(super) async fn round(coordinator: &Coordinator, scope: &Scope) {
    let patience = coordinator.settings().policy.channel_watch_timeout;
    let patience_ms = millis(patience);
    let unannounced = unannounced(&coordinator.state(), scope.clock.stamp(), patience_ms);
    // Proposed separately, so that one that is refused does not hold up the others.
    let announcing = unannounced.into_iter().map(|channel| async move {
        let (collection, name) = (channel.collection_id, channel.channels.concat());
        match scope.propose_fenced(Command::WatchChannels(channel)).await {
            Ok(_) => tracing::info!(
                collection,
                name,
                "announced a channel that has open segments"
            ),
            Err(error) => {
                tracing::info!(collection, name, %error, "failed to announce channel; will retry")
            }
        }
    });
    futures::future::join_all(announcing).await;
}

/// The announcement of each such channel, as of the time at which its first segment was opened.
fn unannounced(state: &State, now: Ts, patience_ms: u64) -> Vec<pb::WatchChannels> {
    // Below this level, a channel that is announced would also get a share of the collection's other rows.
    if state.feature_level() < CHANNELS_APART {
        return Vec::new();
    }
    let mut opened: BTreeMap<(i64, &str), Ts> = BTreeMap::new();
    let channels = state.channels_with_unflushed();
    for name in channels.filter(|name| !name.is_empty() && state.channel(name).is_none()) {
        for segment in state.unflushed_on(name) {
            let Some(collection) = state.live_collection(segment.collection) else {
                continue;
            };
            let waits = belongs_to_root_coord(collection)
                && state.age_ms(segment.opened_at, now) < patience_ms;
            if !waits {
                let first = opened
                    .entry((segment.collection.0, &**name))
                    .or_insert(segment.opened_at);
                *first = (*first).min(segment.opened_at);
            }
        }
    }
    let announcement = |((collection, name), opened): ((i64, &str), Ts)| pb::WatchChannels {
        collection_id: collection,
        channels: vec![name.to_owned()],
        create_ts: opened.0,
        ..Default::default()
    };
    opened.into_iter().map(announcement).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn each_channel_is_announced_by_itself() {
        let mut state = State::new();
        let mut run = |command| testing::run(&mut state, command);
        run(Command::ReserveIds(pb::ReserveIds { count: 1000 }));
        run(Command::RaiseFeatureLevel(pb::RaiseFeatureLevel {
            level: CHANNELS_APART,
            epoch_id: 0,
        }));
        run(Command::CreateCollection(pb::CreateCollection {
            id: 1,
            name: "docs".into(),
            channels: vec!["known".into()],
            ..Default::default()
        }));
        for (id, channel) in [(10, "known"), (11, "a"), (12, "b"), (13, "b")] {
            run(Command::OpenSegment(pb::OpenSegment {
                id,
                collection_id: 1,
                channel: channel.into(),
                max_rows: 10,
                ..Default::default()
            }));
        }
        let found = unannounced(&state, Ts::from_ms(1000), 0);
        let names: Vec<_> = found.iter().map(|found| found.channels.concat()).collect();
        assert_eq!(names, ["a", "b"]);
    }
}
