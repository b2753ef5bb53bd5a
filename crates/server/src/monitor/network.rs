//! Reports the state of the connections to the other members: round trips, and the alarms `peer-unreachable` and
//! `network-slow`.

use std::convert::Infallible;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_rpc::proto::quorate::admin::PeerStatus;

use super::status::health_without_alarms;
use super::{Condition, Host, Replica};

const INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive checks that must find the network too slow. A busy host can delay a few measurements.
const SLOW_CHECKS: u32 = 4;

/// The status of the connection to each other member.
pub(crate) fn peer_statuses(replica: &Replica) -> Vec<PeerStatus> {
    let peers = replica.links().peers().into_iter();
    let statuses = peers.map(|(id, peer)| {
        let contact = peer.contact();
        let round_trip = Some(contact.round_trip.typical).filter(|_| contact.is_connected);
        PeerStatus {
            node_id: id.0,
            round_trip_us: round_trip.map_or(0, |time| time.as_micros() as u64),
            problem: peer
                .problem()
                .map(|problem| problem.text)
                .unwrap_or_default(),
        }
    });
    statuses.collect()
}

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let mut slow_checks = 0u32;
    loop {
        tokio::time::sleep(INTERVAL).await;
        host.alarms()
            .set(Alarm::PeerUnreachable, unreachable(host, replica));
        let slow = too_slow(host, replica);
        slow_checks = if slow.is_some() {
            slow_checks.saturating_add(1)
        } else {
            0
        };
        host.alarms().set(
            Alarm::NetworkSlow,
            slow.filter(|_| slow_checks >= SLOW_CHECKS),
        );
    }
}

/// The message of the `peer-unreachable` alarm. A member that is merely down raises none: `quorate status` shows it.
fn unreachable(host: &Host, replica: &Replica) -> Option<String> {
    let health = health_without_alarms(host);
    if health.condition == Condition::LeaderUnreachable {
        return Some(health.reason);
    }
    let rejections = replica
        .links()
        .peers()
        .into_iter()
        .filter_map(|(id, peer)| {
            let problem = peer.problem().filter(|problem| problem.is_rejection)?;
            Some(format!(
                "replica {id} at {}: {}",
                peer.address(),
                problem.text
            ))
        });
    Some(rejections.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
}

fn too_slow(host: &Host, replica: &Replica) -> Option<String> {
    let voters = replica.consensus().other_voters().into_iter();
    let contacts =
        voters.filter_map(|voter| Some((voter.id, replica.links().peer(voter.id)?.contact())));
    let connected = contacts.filter(|(_, contact)| contact.is_connected);
    let (round_trip, id) = connected
        .map(|(id, contact)| (contact.round_trip.shortest, id))
        .max()?;
    let advice = host.config().raft.too_slow(round_trip)?;
    Some(format!(
        "the round trip to replica {id} is {} ms. Check that neither replica is short of CPU. If the network is the \
         cause, {advice}",
        round_trip.as_millis()
    ))
}
