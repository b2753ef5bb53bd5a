//! What this replica reports to `quorate sidecar`.

use std::sync::Arc;

use quorate_membership::Url;
use quorate_rpc::sidecar::{ReplicaStatus, SidecarTarget};
use tokio::runtime::Handle;

use crate::monitor::Condition;
use crate::monitor::status::health_without_alarms;
use crate::replica::host::Host;

/// The client port or the etcd port, as a sidecar sees it.
pub(crate) struct SidecarPort {
    pub(crate) host: Arc<Host>,
    pub(crate) is_etcd_port: bool,
}

impl SidecarTarget for SidecarPort {
    fn sidecar_status(&self) -> ReplicaStatus {
        let host = &*self.host;
        let condition = health_without_alarms(host).condition;
        let mut status = ReplicaStatus {
            // While disks are stalled, reads and lease renewals continue, and no other replica could do more.
            is_serving: matches!(condition, Condition::Ready | Condition::Stalled)
                && host.are_ports_open(),
            is_etcd_port: self.is_etcd_port,
            health: condition.name().to_owned(),
            ..ReplicaStatus::default()
        };
        let Some(replica) = host.replica() else {
            return status;
        };
        let identity = replica.identity();
        status.cluster_id.clone_from(&identity.cluster_id);
        status.node_id = identity.node_id.0;
        status.is_leader = replica.node().is_leading();
        for entry in replica.membership().roster().entries {
            // One address for each member, because the sidecar counts them.
            let url = Url::reachable(&entry.etcd_urls).map(|it| it.address.clone());
            status.etcd_addresses.extend(url);
            if entry.id == identity.node_id && host.settings().serves_milvus() {
                status.datacoord_address = replica
                    .coordinator()
                    .settings()
                    .datacoord_address(&entry.member.client_addr);
            }
        }
        status
    }

    fn probe_runtime(&self) -> &Handle {
        &self.host.threads().probes
    }
}
