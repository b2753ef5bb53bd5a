//! Tracks outages: periods without an active leader. Nothing can be written during an outage, so each replica remembers
//! the last gap in service that it saw, and the next leader records the overlap of these gaps.

use std::time::Duration;

use quorate_admin::leader_began_ms;
use quorate_meta::Ts;
use quorate_meta::pb::Outage;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::peer::ServiceGap;
use quorate_runtime::millis;

use super::Replica;

/// The shortest gap that counts as an outage. Shorter gaps are ordinary elections.
const GAP_MIN: Duration = Duration::from_secs(3);
/// The shortest outage whose start is inferred from the log. An idle leader writes a timestamp only every 30 s.
const GAP_FROM_LOG_MIN_MS: u64 = 40_000;
/// An observed start takes precedence over one from the log that is less than this much later. A replica polls the
/// leader's state, so the last write before an outage can be newer than its last observation of the leader.
const SAME_START_MS: u64 = 1_000;
/// How long after an election a replica may notice that it has a leader.
const POLL_DELAY_MS: u64 = 2_000;
/// The maximum difference between the times at which replicas see the same gap end.
const SAME_END_MS: u64 = 5_000;
/// The window after the end of an outage in which it is recorded. The delay lets the other replicas report their gaps.
const REPORTED_MS: std::ops::Range<u64> = 2_000..60_000;

/// Updates this replica's last gap. Must be called every second.
pub(super) fn observe(replica: &Replica) {
    let node = replica.node();
    let (now_ms, served_ago) = (node.clocks_ms(), replica.served_ago());
    let mut gap = replica
        .health()
        .last_gap
        .lock()
        .clone()
        .unwrap_or_else(|| ServiceGap {
            from_ms: node.last_time_before_start().map_or(0, Ts::ms),
            is_from_log: true,
            ..ServiceGap::default()
        });
    match served_ago {
        Some(ago) if ago < GAP_MIN && gap.until_ms == 0 => gap.until_ms = now_ms,
        Some(ago) if ago >= GAP_MIN && gap.until_ms != 0 => {
            let ago_ms = millis(ago);
            gap = ServiceGap {
                from_ms: now_ms.saturating_sub(ago_ms),
                ..ServiceGap::default()
            };
        }
        _ => {}
    }
    if gap.until_ms == 0 {
        gap.missing
            .extend(replica.health().silent.lock().iter().map(|id| id.0));
        gap.missing.sort_unstable();
        gap.missing.dedup();
    }
    *replica.health().last_gap.lock() = Some(gap);
}

/// Opens a gap for a time in which this process did not run, and so could not observe that it had no leader.
pub(super) fn note_pause(replica: &Replica, pause: Duration) {
    let mut last = replica.health().last_gap.lock();
    if pause >= GAP_MIN && last.as_ref().is_some_and(|gap| gap.until_ms != 0) {
        *last = Some(ServiceGap {
            from_ms: replica.node().clocks_ms().saturating_sub(millis(pause)),
            ..ServiceGap::default()
        });
    }
}

/// The outage that has just ended, if there is one.
pub(super) fn just_ended(replica: &Replica) -> Option<Outage> {
    let own = replica.health().last_gap.lock().clone()?;
    let now_ms = replica.node().clocks_ms();
    if !REPORTED_MS.contains(&now_ms.saturating_sub(own.until_ms)) {
        return None;
    }
    let others = replica.health().peer_reports().into_values();
    let mut gaps: Vec<ServiceGap> = others
        .filter_map(|(_, report)| report.last_gap.clone())
        .collect();
    let until_ms = own.until_ms;
    gaps.push(own);
    let common = common_gap(&gaps, until_ms)?;
    let members = replica.consensus().members();
    let is_missing = |id: &MemberId| common.is_from_log || common.missing.contains(&id.0);
    let missing = members.iter().filter(|(id, _)| is_missing(id));
    let missing = missing.map(|(id, member)| format!("replica {id} at {}", member.client_addr));
    // Replicas notice the end at their next poll. The timeline must not show the new leader during the outage.
    let is_end = |ms: &u64| *ms > common.from_ms && until_ms.abs_diff(*ms) <= POLL_DELAY_MS;
    let elected_ms = leader_began_ms(&replica.node().state()).filter(is_end);
    Some(Outage {
        from_ms: common.from_ms,
        until_ms: elected_ms.unwrap_or(until_ms),
        missing: missing.collect::<Vec<_>>().join(" and "),
    })
}

/// The gap that began last, if it is an outage that ended at `until_ms`.
fn common_gap(gaps: &[ServiceGap], until_ms: u64) -> Option<&ServiceGap> {
    // If a replica's gap ended earlier, the cluster had a leader, and the other replicas were just down or partitioned.
    let was_served = |gap: &ServiceGap| gap.until_ms != 0 && gap.until_ms + SAME_END_MS < until_ms;
    let margin_ms = |gap: &ServiceGap| if gap.is_from_log { 0 } else { SAME_START_MS };
    let last = gaps.iter().max_by_key(|gap| gap.from_ms + margin_ms(gap))?;
    let length_ms = until_ms.saturating_sub(last.from_ms);
    let is_long = match last.is_from_log {
        true => last.from_ms > 0 && length_ms >= GAP_FROM_LOG_MIN_MS,
        false => u128::from(length_ms) >= GAP_MIN.as_millis(),
    };
    (is_long && !gaps.iter().any(was_served)).then_some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(from: u64, until: u64, is_from_log: bool) -> ServiceGap {
        ServiceGap {
            from_ms: from * 1000,
            until_ms: until * 1000,
            is_from_log,
            missing: Vec::new(),
        }
    }

    #[test]
    fn only_a_gap_that_all_replicas_saw_is_an_outage() {
        for (name, gaps, from) in [
            (
                "two were down",
                [gap(80, 100, false), gap(10, 99, true)],
                Some(80),
            ),
            (
                "two were down, right after a write",
                [
                    gap(80, 100, false),
                    ServiceGap {
                        from_ms: 80_020,
                        ..gap(80, 99, true)
                    },
                ],
                Some(80),
            ),
            (
                "all were down",
                [gap(20, 100, true), gap(10, 0, true)],
                Some(20),
            ),
            (
                "an idle cluster restarts",
                [gap(70, 100, true), gap(10, 100, true)],
                None,
            ),
            (
                "one was cut off",
                [gap(80, 100, false), gap(1, 2, true)],
                None,
            ),
            (
                "a new cluster",
                [gap(0, 100, true), gap(0, 100, true)],
                None,
            ),
        ] {
            let found = common_gap(&gaps, 100_000).map(|gap| gap.from_ms / 1000);
            assert_eq!(found, from, "{name}");
        }
    }
}
