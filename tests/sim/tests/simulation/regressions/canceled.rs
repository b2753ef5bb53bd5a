//! Lease requests that are canceled after their command was proposed.

use std::sync::Arc;
use std::time::Duration;

use quorate_etcd::api::{LeaseGrantRequest, LeaseRevokeRequest};
use quorate_etcd_server::EtcdServer;
use quorate_sim::cancel::CancelPoint;
use quorate_sim::replica::Cluster;
use quorate_sim::{script, upgrade};
use tokio::time::sleep;

const HOUR: i64 = 3600;
/// After the command is applied, and before the handler resumes.
const APPLIED: CancelPoint = CancelPoint::Wakeup(1);

async fn leader(cluster: &Arc<Cluster>) -> Arc<EtcdServer> {
    upgrade::finish(cluster.clone()).await;
    let running = cluster.running(cluster.leader().unwrap()).unwrap();
    running.subsystems.etcd.clone()
}

async fn grant(etcd: &EtcdServer, id: i64, ttl: i64) {
    let request = LeaseGrantRequest { id, ttl };
    etcd.lease_grant(request).await.unwrap();
}

async fn revoke(etcd: &EtcdServer, id: i64) {
    etcd.lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
}

async fn leases(etcd: &EtcdServer) -> Vec<i64> {
    let listed = etcd.lease_leases().await.unwrap().leases;
    listed.iter().map(|lease| lease.id).collect()
}

#[test]
fn leases_expire_on_time_after_canceled_grants_and_revocations() {
    let found = script(1, 3, |cluster| async move {
        let etcd = leader(&cluster).await;
        grant(&etcd, 1, 5).await;
        grant(&etcd, 2, HOUR).await;
        assert_eq!(APPLIED.run(revoke(&etcd, 1)).await, None);
        assert_eq!(APPLIED.run(grant(&etcd, 1, HOUR)).await, None);
        assert_eq!(APPLIED.run(revoke(&etcd, 2)).await, None);
        assert_eq!(APPLIED.run(grant(&etcd, 3, 3)).await, None);
        assert_eq!(leases(&etcd).await, [3, 1]);
        sleep(Duration::from_secs(7)).await;
        assert_eq!(leases(&etcd).await, [1]);
    });
    assert_eq!(found, Ok(Vec::new()));
}

#[test]
fn the_expiry_of_a_lease_spares_its_successor_that_is_being_committed() {
    let found = script(2, 3, |cluster| async move {
        let etcd = leader(&cluster).await;
        // A commit now takes longer than a round of the expiry loop.
        cluster
            .world
            .set_replica_latency(Duration::from_millis(200));
        sleep(Duration::from_secs(3)).await;
        let proposed = CancelPoint::After(Duration::from_millis(50));
        for (id, cancels) in [(1, false), (2, true)] {
            grant(&etcd, id, 2).await;
            sleep(Duration::from_millis(1920)).await;
            let replace = async { tokio::join!(biased; revoke(&etcd, id), grant(&etcd, id, HOUR)) };
            if cancels {
                assert_eq!(proposed.run(replace).await, None);
            } else {
                replace.await;
            }
            sleep(Duration::from_secs(3)).await;
            assert!(leases(&etcd).await.contains(&id), "lease {id} is gone");
        }
        cluster.world.heal();
    });
    assert_eq!(found, Ok(Vec::new()));
}
