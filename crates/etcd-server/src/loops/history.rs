//! Automatic MVCC compaction, so that clients do not need to compact. History that exceeds the limits on age, size or
//! revisions, or that would fill a disk, is compacted, and then deleted in small batches.
//!
//! Both steps free disk space, so they continue while other writes are rejected because disks are nearly full. Both are
//! idempotent, whichever leader proposes them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_etcd::api::CompactionRequest;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::log::{Skip, Trim};
use quorate_etcd::{HistoryRetention, Rows, is_trimmed, outdated};
use quorate_raft_store::runtime::run_blocking;
use quorate_runtime::millis;
use tokio::time::Instant;

use crate::command::{decode_answer, to_command};
use crate::error::EtcdResult;
use crate::server::EtcdServer;
use crate::server::Scope;
use crate::settings::EtcdSettings;
use quorate_leadership::clocks_behind_ms;

/// Time between two checks whether there is too much history.
const ROUND: Duration = Duration::from_secs(10);
/// Changes deleted by one command. That takes some milliseconds, for which other commands wait.
const CHANGES: u32 = 500;
/// After each command, the loop pauses for this many times as long as the command took.
const REST: u32 = 3;
/// The limit on revisions spares changes that are younger than this, so that a watch survives a short interruption.
const REVISION_GRACE: Duration = Duration::from_secs(30);

/// The revisions that this leader has seen, with their times.
#[derive(Default)]
struct SeenRevisions(VecDeque<(Instant, i64)>);

impl SeenRevisions {
    /// Records the current revision, and returns the one of [`REVISION_GRACE`] ago; 0 if it is unknown.
    fn before_grace(&mut self, current: i64) -> i64 {
        if self.0.back().is_none_or(|(at, _)| at.elapsed() >= ROUND) {
            self.0.push_back((Instant::now(), current));
        }
        let is_old = |(at, _): &&(Instant, i64)| at.elapsed() >= REVISION_GRACE;
        while self.0.get(1).filter(is_old).is_some() {
            self.0.pop_front();
        }
        self.0
            .front()
            .filter(is_old)
            .map_or(0, |(_, revision)| *revision)
    }
}

pub(crate) async fn run(server: Arc<EtcdServer>, scope: Arc<Scope>) {
    let mut seen = SeenRevisions::default();
    loop {
        let began = Instant::now();
        let pause = match step(&server, &scope, &mut seen).await {
            Ok(true) => began.elapsed() * REST,
            Ok(false) => ROUND,
            Err(error) => {
                tracing::info!(%error, "failed to compact MVCC history; will retry");
                ROUND
            }
        };
        if !scope
            .epoch
            .next_round(&scope.history.forgotten, pause)
            .await
        {
            return;
        }
    }
}

/// Deletes some history, or forgets what is outdated. Returns whether there may be more to do.
async fn step(server: &EtcdServer, scope: &Scope, seen: &mut SeenRevisions) -> EtcdResult<bool> {
    let head = server.head()?;
    let before_grace = seen.before_grace(head.revision);
    if !is_trimmed(&head) {
        let trim = to_command(Change::Trim(Trim { changes: CHANGES }));
        decode_answer(scope.epoch.propose_unfenced_essential(trim).await?)?;
        scope.history.deleted.send_replace(());
        return Ok(true);
    }
    let fitting = server.history_bytes_fitting.load(Ordering::Relaxed);
    if head.compacted == head.revision && head.past_bytes > fitting && !head.is_closed {
        // The values that the last revision deleted are released only by a compaction at a later one. On a full disk,
        // no client can create that revision.
        let skip = to_command(Change::Skip(Skip { revisions: 1 }));
        decode_answer(scope.epoch.propose_unfenced_essential(skip).await?)?;
        return Ok(true);
    }
    let settings = server.settings();
    let oldest_revision = match settings.history_revisions {
        0 => 0,
        revisions => before_grace.saturating_sub_unsigned(revisions),
    };
    let (due, kept) = {
        // What was changed before the clock jumped may be younger than it looks.
        let (now, jumped_ms) = (
            scope.epoch.clock.stamp(),
            scope.epoch.clock.jumped_ms(settings.history_age),
        );
        let state = server.node.state();
        let judges = clocks_behind_ms(state.time(), now, scope.epoch.clock.wall_clocks()).is_none();
        bounds(&settings, fitting, oldest_revision, |age_ms| match judges {
            true => state.age_cutoff(now, age_ms.saturating_add(jumped_ms)).ms(),
            false => 0,
        })
    };
    let look = |rows: &dyn Rows| match outdated(rows, &due)? {
        Some(_) => outdated(rows, &kept),
        None => Ok(None),
    };
    let Some(revision) = run_blocking(|| server.read(look))? else {
        return Ok(false);
    };
    let compact = CompactionRequest {
        revision,
        physical: false,
    };
    let command = to_command(Change::Compact(compact));
    decode_answer(scope.epoch.propose_unfenced_essential(command).await?)?;
    tracing::debug!(revision, "compacted MVCC history");
    Ok(true)
}

/// The history beyond which some is forgotten, and how much is then kept: a tenth less, so that this does not happen
/// with every write. `aged` converts an age in ms to the time of changes that are so old.
fn bounds(
    settings: &EtcdSettings,
    bytes_fitting: u64,
    oldest_revision: i64,
    aged: impl Fn(u64) -> u64,
) -> (HistoryRetention, HistoryRetention) {
    let age_ms = millis(settings.history_age);
    let bytes_max = settings.history_bytes_max.min(bytes_fitting);
    let keep = |age_ms: u64, bytes_max| HistoryRetention {
        oldest_ms: aged(age_ms),
        bytes_max,
        oldest_revision,
    };
    (
        keep(age_ms.saturating_add(age_ms / 10), bytes_max),
        keep(age_ms, bytes_max - bytes_max / 10),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_kept_for_as_long_and_no_larger_than_asked() {
        let settings = EtcdSettings {
            history_age: Duration::from_secs(100),
            history_bytes_max: 1000,
            ..EtcdSettings::default()
        };
        let told = |keep: HistoryRetention| (keep.oldest_ms, keep.bytes_max);
        let (due, kept) = bounds(&settings, u64::MAX, 0, |age_ms| 1_000_000 - age_ms);
        assert_eq!(told(due), (890_000, 1000));
        assert_eq!(told(kept), (900_000, 900));
        let (due, _) = bounds(&settings, u64::MAX, 0, |age_ms| {
            50_000_u64.saturating_sub(age_ms)
        });
        assert_eq!(told(due), (0, 1000), "the cluster is younger than that");
        let (due, _) = bounds(&settings, 500, 0, |_| 0);
        assert_eq!(told(due), (0, 500), "the disks are smaller than that");
    }

    #[tokio::test(start_paused = true)]
    async fn recent_revisions_are_spared() {
        let mut seen = SeenRevisions::default();
        for (current, before_grace) in [(10, 0), (20, 0), (30, 0), (40, 10), (50, 20)] {
            assert_eq!(seen.before_grace(current), before_grace);
            tokio::time::advance(ROUND).await;
        }
    }
}
