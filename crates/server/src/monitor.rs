//! Monitoring: this replica's health, alarms, metrics history and doctor, and the tasks that watch its disk, data,
//! peers and backup.
//!
//! `steering`, `report` and `state_verdict` only make decisions: which replica may lead, whether writes are accepted,
//! how healthy this replica is, and which state has diverged. The other modules measure, query peers and act on the
//! decisions. `tasks` starts them.

pub(crate) mod backup;
mod data;
mod disk_space;
mod disturbances;
pub(crate) mod doctor;
pub(crate) mod history;
mod level;
mod log;
mod network;
mod objects;
mod outage;
mod peers;
mod replica_events;
pub(crate) mod replica_list;
mod report;
pub(crate) mod running_out;
pub(crate) mod scrape;
mod settings;
mod space;
mod state_verdict;
pub(crate) mod status;
mod steer;
mod steering;
mod tasks;

use std::sync::Arc;

use tokio::sync::Mutex;

use crate::metrics::requests::RequestMetrics;
use crate::replica::Replica;
use crate::replica::host::Host;
use disturbances::DisturbanceLog;
use doctor::milvus::MilvusExamination;
use history::History;
use space::Reclaimed;

pub(crate) use data::find_corruption;
pub(crate) use disk_space::{free_bytes_in, prepare_reserve, wait_for_disk_space};
pub(crate) use report::Condition;
pub(crate) use space::defragment;
pub(crate) use tasks::run;

quorate_runtime::opaque! {
    /// This process's measurements, and the locks that serialize its maintenance work.
    pub(crate) struct Monitor(MonitorFields);
}

/// The fields of [`Monitor`].
pub(crate) struct MonitorFields {
    pub(crate) host: Arc<Host>,
    pub(crate) requests: Arc<RequestMetrics>,
    pub(crate) history: History,
    pub(crate) disturbances: DisturbanceLog,
    pub(crate) milvus_examination: Arc<MilvusExamination>,
    /// Locked while the state's tables are rewritten.
    reclaimed: Mutex<Reclaimed>,
    /// Held during a test restore of the backup.
    verifying: Mutex<()>,
}

impl Monitor {
    pub(crate) fn new(host: Arc<Host>) -> Arc<Self> {
        Arc::new(Self::from(MonitorFields {
            host,
            requests: Arc::default(),
            history: History::default(),
            disturbances: DisturbanceLog::default(),
            milvus_examination: Arc::default(),
            reclaimed: Mutex::default(),
            verifying: Mutex::default(),
        }))
    }
}
