//! Creates the DataCoord, and opens and closes its [`Scope`] as leadership changes.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use quorate_admin::alarm::Alarms;
use quorate_etcd_server::EtcdServer;
use quorate_leadership::{Epoch, Loops, Node, Subsystem};
use quorate_objects::store::Objects;

use tokio::sync::{Semaphore, watch};

use crate::coordinator::{BackupRetention, Coordinator, CoordinatorFields, Runtimes};
use crate::leader::Scope;
use crate::loops;
use crate::milvus::{MilvusNodes, RootCoord};
use crate::outbound::DataNodes;
use crate::service::limits::{BULK_INSERTS_MAX, LONG_ANSWERS_MAX, WATCHES_MAX};
use crate::settings::Settings;

/// The DataCoord's clients for other systems. The simulation replaces them.
pub struct Clients {
    /// The client for data nodes and index nodes.
    pub data_nodes: Arc<dyn DataNodes>,
    /// The client for Milvus's RootCoord.
    pub root_coord: Arc<dyn RootCoord>,
    /// The client for the object store. Without it, garbage collection is disabled.
    pub objects: Option<Arc<dyn Objects>>,
}

impl Coordinator {
    /// Creates the subsystem, which runs once it is passed to [`Node::start`].
    pub fn new(
        settings: Settings,
        node: Arc<Node>,
        etcd: Arc<EtcdServer>,
        retention: Box<dyn Fn() -> BackupRetention + Send + Sync>,
        clients: Clients,
        alarms: Arc<Alarms>,
        runtimes: Runtimes,
    ) -> Arc<Self> {
        Arc::new_cyclic(|own| {
            Self::from(CoordinatorFields {
                settings: watch::Sender::new(Arc::new(settings)),
                node,
                etcd,
                retention,
                data_nodes: Arc::new(MilvusNodes::new(clients.data_nodes, own.clone())),
                root_coord: clients.root_coord,
                objects: clients.objects,
                alarms,
                scope: ArcSwapOption::empty(),
                long_answers: Semaphore::new(LONG_ANSWERS_MAX),
                watches: Arc::new(Semaphore::new(WATCHES_MAX)),
                imports: Arc::new(Semaphore::new(BULK_INSERTS_MAX)),
                runtimes,
            })
        })
    }
}

impl Subsystem for Coordinator {
    fn begin_epoch(self: Arc<Self>, epoch: &Arc<Epoch>, loops: &mut Loops) {
        let consensus = self.consensus().clone();
        let scope = Arc::new(Scope::new(
            epoch.clone(),
            &self.settings().policy,
            consensus,
        ));
        self.scope.store(Some(scope.clone()));
        loops::add_all(&self, &scope, loops);
    }

    fn end_epoch(&self) {
        self.scope.store(None);
    }
}
