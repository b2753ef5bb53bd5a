//! What the client port and the etcd port share.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_etcd_server::{client_status, no_leader};
use quorate_rpc::etcd::ErrorMapper;
use quorate_rpc::{CallBudget, ConnectionSlots, ForwardLayer};

use tonic::body::Body;
use tower::util::BoxCloneService;

use super::forwarding::LeaderLinks;
use crate::access::audit::AuditTrail;
use crate::access::gate::Gate;
use crate::etcd::EtcdServices;
use crate::etcd::fast_path::EtcdFastPath;
use crate::monitor::Monitor;
use crate::process::watchdog::Watchdog;
use crate::replica::host::Host;

/// The services of the client port, behind their layers.
pub(super) type ClientService =
    BoxCloneService<http::Request<Body>, http::Response<Body>, Infallible>;

/// Converts Quorate's errors to the ones that etcd clients expect.
pub(super) const ERROR_MAPPER: ErrorMapper = ErrorMapper {
    no_leader,
    to_etcd_status: client_status,
};

/// The components that serve a client's request, on any port.
#[derive(Clone)]
pub(super) struct PortContext {
    pub(super) host: Arc<Host>,
    pub(super) gate: Arc<Gate>,
    pub(super) monitor: Arc<Monitor>,
    pub(super) trail: AuditTrail,
    pub(super) etcd: EtcdServices,
    pub(super) fast_path: Arc<EtcdFastPath>,
    pub(super) slots: ConnectionSlots,
    pub(super) budget: CallBudget,
    pub(super) forward: ForwardLayer,
    /// `None` if the etcd port is disabled, or the watchdog failed to start.
    pub(super) watchdog: Option<Arc<Watchdog>>,
}

impl PortContext {
    pub(super) fn new(monitor: Arc<Monitor>, watchdog: Option<Arc<Watchdog>>) -> Self {
        let host = monitor.host.clone();
        let gate = Gate::new(host.clone());
        let trail = AuditTrail {
            host: host.clone(),
            gate: gate.clone(),
        };
        let calls = &host.config().calls;
        let memory = calls.memory_within(quorate_runtime::memory::limit_bytes());
        if memory < calls.memory {
            tracing::info!(
                "quorate.calls.memory is {} MiB, because of the container's memory limit",
                memory >> 20
            );
        }
        let memory = usize::try_from(memory).unwrap_or(usize::MAX);
        let budget = CallBudget::new(memory, "quorate.calls.memory", calls.stall_timeout);
        let links = Arc::new(LeaderLinks::new(host.clone()));
        let auditor = Arc::new(trail.clone());
        let forward = ForwardLayer::audited(host.clone(), links, calls.stale_reads, Some(auditor));
        let etcd = EtcdServices::new(host.clone(), gate.clone(), monitor.clone());
        Self {
            fast_path: EtcdFastPath::new(
                etcd.clone(),
                forward.clone(),
                budget.clone(),
                ERROR_MAPPER,
            ),
            slots: host.files().connection_slots(),
            host,
            gate,
            monitor,
            trail,
            etcd,
            budget,
            forward,
            watchdog,
        }
    }

    /// Records the log index of each forwarded write, so that later reads on this replica see the write.
    pub(super) fn note_own_writes(
        &self,
    ) -> impl Fn(http::Response<Body>) -> http::Response<Body> + Clone + use<> {
        let own_writes = self.etcd.own_writes.clone();
        move |response| {
            own_writes.note_index(&response);
            response
        }
    }
}
