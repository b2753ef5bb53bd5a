//! The state of this process: either waiting for a cluster or a member of one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_admin::alarm::Alarms;
use quorate_meta::feature;
use quorate_raft_store::{DataDir, DataDirIdentity, MemberId};
use quorate_replica::Timing;
use quorate_rpc::channel::ChannelOptions;
use quorate_rpc::forward::{CatchingUp, Confirmation, LeaderLocation, Leadership, Settled};
use quorate_rpc::proto::quorate::peer::{JoinRequest, RestoreRecord};
use quorate_rpc::status;
use tokio::sync::{Mutex, SetOnce};
use tokio::time::Instant;
use tonic::Status;

use super::restore_slot::{RestoreSlot, delete_staging};
use super::{Replica, etcd_guard, markers, removed_files};
use crate::ServerError;
use crate::config::tls::PortSecurity;
use crate::config::{Config, Running};
use crate::process::open_files::FileBudget;
use crate::process::threads::Handles;

/// How long a process without a replica remembers that a cluster has addressed it.
const CLAIM_LIFETIME: Duration = Duration::from_secs(15);

quorate_runtime::opaque! {
    /// This process: its identity, its settings and, once it belongs to a cluster, its replica.
    pub struct Host(HostFields);
}

/// The fields of [`Host`].
pub struct HostFields {
    /// The settings at startup.
    config: Config,
    settings: Arc<Running>,
    data_dir: DataDir,
    security: PortSecurity,
    threads: Handles,
    files: FileBudget,
    replica: SetOnce<Arc<Replica>>,
    /// Held while the data directory's identity is written, and while the replica starts.
    joining: Mutex<()>,
    alarms: Arc<Alarms>,
    readiness: Readiness,
}

/// The conditions of readiness that do not depend on Raft.
struct Readiness {
    is_stopping: AtomicBool,
    is_etcd_port_open: AtomicBool,
    /// Whether the data directory has the files of a removed member, which stay until this replica joins again.
    is_removed: AtomicBool,
    /// See [`Host::lost_files`].
    lost_files: OnceLock<String>,
    /// When a peer last said that authentication is enabled.
    peers_had_auth: parking_lot::Mutex<Option<Instant>>,
    /// Why the initial cluster has not been formed yet.
    bootstrap_obstacle: parking_lot::Mutex<String>,
    restore: RestoreSlot,
}

impl Host {
    /// Why no cluster is formed with a process whose [peers have authentication](Self::peers_have_auth).
    pub(crate) const CLAIMED: &str = "a cluster with authentication has a member at this address; replace it with \
        `quorate member apply`. To form a new cluster instead, stop the other members and restart this replica";

    /// Opens the data directory.
    pub(crate) fn open(
        config: Config,
        settings: Arc<Running>,
        threads: Handles,
        files: FileBudget,
    ) -> Result<Arc<Self>, ServerError> {
        let security = PortSecurity::load(&config)?;
        let data_dir = DataDir::open(&config.data_dir)?;
        let is_removed = config.initial_cluster.auto_replace && markers::REMOVED.is_set(&data_dir);
        if is_removed {
            tracing::warn!(
                "the data directory is that of a removed member; waiting to be added again"
            );
        } else {
            markers::REMOVED.refuse(&data_dir)?;
            markers::OUT_OF_SERVICE.refuse(&data_dir)?;
            markers::DIVERGED.refuse(&data_dir)?;
        }
        if let Err(error) = delete_staging(data_dir.path()) {
            tracing::warn!(%error, "cannot delete the files of an interrupted restore");
        }
        let restore = match is_removed {
            true => RestoreSlot::default(),
            false => RestoreSlot::load(&data_dir),
        };
        Ok(Arc::new(Self::from(HostFields {
            config,
            settings,
            data_dir,
            security,
            threads,
            files,
            replica: SetOnce::new(),
            joining: Mutex::new(()),
            alarms: Arc::default(),
            readiness: Readiness {
                is_stopping: AtomicBool::new(false),
                is_etcd_port_open: AtomicBool::new(false),
                is_removed: AtomicBool::new(is_removed),
                lost_files: OnceLock::new(),
                peers_had_auth: parking_lot::Mutex::default(),
                bootstrap_obstacle: "forming the initial cluster".to_owned().into(),
                restore,
            },
        })))
    }

    /// Starts the replica, unless it runs already or the data directory belongs to no cluster yet.
    pub(crate) async fn start_member(self: &Arc<Self>) -> Result<(), ServerError> {
        // Raft stays in the runtime that starts it, and this function may be called from the request runtime.
        let host = self.clone();
        let starting = self
            .threads
            .raft
            .spawn(async move { host.start_replica().await });
        let started = starting.await;
        started.unwrap_or_else(|error| Err(ServerError::Stopped(error.to_string())))
    }

    async fn start_replica(&self) -> Result<(), ServerError> {
        let _joining = self.joining.lock().await;
        if self.replica.initialized() {
            return Ok(());
        }
        let Some(identity) = self.identity() else {
            return Ok(());
        };
        etcd_guard::block_etcd(self.data_dir.path());
        let replica = Replica::start(
            &self.config,
            &self.data_dir,
            identity,
            &self.security,
            self.alarms.clone(),
            &self.threads,
            self.files.tables,
        )
        .await?;
        if let Some(problem) = replica.address_mismatch(&self.config) {
            tracing::warn!("{problem}");
        }
        self.readiness
            .peers_had_auth
            .lock()
            .take_if(|at| at.elapsed() >= CLAIM_LIFETIME);
        if replica.found_auth {
            self.note_peer_auth();
        }
        // The lock guarantees that the replica is not set yet.
        let _ = self.replica.set(Arc::new(replica));
        // The settings may have been reloaded before the replica existed.
        self.apply_settings();
        Ok(())
    }

    pub(crate) fn threads(&self) -> &Handles {
        &self.threads
    }

    /// How the limit on open files is divided.
    pub(crate) fn files(&self) -> &FileBudget {
        &self.files
    }

    /// The settings at startup. Ports, directories, disk limits and Raft use these, and ignore reloads.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// The current settings, including reloaded ones.
    pub(crate) fn settings(&self) -> &Running {
        &self.settings
    }

    /// Passes the current settings to the replica's subsystems.
    pub(crate) fn apply_settings(&self) {
        if let Some(replica) = self.replica() {
            replica.subsystems.apply_settings(&self.settings.config());
        }
    }

    /// Settings of connections to other replicas.
    pub(crate) fn options(&self) -> &ChannelOptions {
        &self.security.peers
    }

    /// The TLS configuration of the ports and of outgoing connections.
    pub(crate) fn security(&self) -> &PortSecurity {
        &self.security
    }

    /// The client addresses in the member list.
    pub(crate) fn client_addresses(&self) -> Vec<String> {
        let members = self.replica().map(|replica| replica.consensus().members());
        let members = members.into_iter().flatten();
        members.map(|(_, member)| member.client_addr).collect()
    }

    /// Whether this replica has caught up with the cluster since its start.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.replica().is_some_and(|replica| replica.is_caught_up())
    }

    /// Whether etcd's authentication is enabled, as far as this replica has applied the log.
    pub(crate) fn has_etcd_auth(&self) -> bool {
        self.replica()
            .is_some_and(|replica| replica.etcd().auth().is_enabled())
    }

    /// Records that a cluster with etcd's authentication has addressed this process as its member.
    pub(crate) fn note_peer_auth(&self) {
        *self.readiness.peers_had_auth.lock() = Some(Instant::now());
    }

    /// Whether that has happened to this replica, or recently to a process without one.
    pub(crate) fn peers_have_auth(&self) -> bool {
        self.readiness
            .peers_had_auth
            .lock()
            .is_some_and(|at| self.replica.initialized() || at.elapsed() < CLAIM_LIFETIME)
    }

    pub(crate) fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    /// Checks that the replica's files are still in the data directory, and returns [`lost_files`](Self::lost_files).
    pub(crate) async fn check_files(self: &Arc<Self>) -> Option<String> {
        let host = self.clone();
        if let Ok(Some(file)) = tokio::task::spawn_blocking(move || host.data_dir.lost_file()).await
        {
            let _ = self.readiness.lost_files.set(format!(
                "{} was deleted, moved or replaced, so this replica has stopped serving. If no other replica has \
                 the data, run `quorate snapshot save` against this one before you stop it",
                file.display()
            ));
        }
        self.lost_files().cloned()
    }

    /// Why the replica has stopped serving, if its files have been missing at any time.
    pub(crate) fn lost_files(&self) -> Option<&String> {
        self.readiness.lost_files.get()
    }

    /// The replica, or `None` until this process belongs to a cluster.
    pub(crate) fn replica(&self) -> Option<&Arc<Replica>> {
        self.replica.get()
    }

    /// Waits until this process belongs to a cluster.
    pub(crate) async fn wait_replica(&self) -> &Arc<Replica> {
        self.replica.wait().await
    }

    pub(crate) fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// Marks this process as stopping. It is then no longer ready, so clients move to other replicas.
    pub(crate) fn begin_stop(&self) {
        self.readiness.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Whether an orderly shutdown has begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.readiness.is_stopping.load(Ordering::Relaxed)
    }

    /// Why the initial cluster has not been formed yet.
    pub(crate) fn bootstrap_obstacle(&self) -> String {
        self.readiness.bootstrap_obstacle.lock().clone()
    }

    pub(crate) fn restore(&self) -> &RestoreSlot {
        &self.readiness.restore
    }

    /// The restore whose member has not started here yet.
    pub(crate) fn pending_restore(&self) -> Option<RestoreRecord> {
        self.replica().is_none().then(|| self.restore().record())?
    }

    /// Reserves an empty data directory for a restore. Fails with the ID of the cluster whose data it has.
    pub(crate) async fn reserve(&self, record: RestoreRecord) -> Result<(), String> {
        let _joining = self.joining.lock().await;
        let held = self.restore().record().map(|it| it.cluster_id);
        if let Some(cluster_id) = held.or(self.data_dir.identity().map(|it| it.cluster_id)) {
            return Err(cluster_id);
        }
        self.restore().set(Some(record));
        Ok(())
    }

    /// Why a restore keeps this process from joining the cluster with this ID, or from forming a new one.
    pub(crate) fn restore_obstacle(&self, cluster_id: Option<&str>) -> Option<String> {
        if self.pending_restore().is_some() {
            return Some("this replica is being restored; if that was interrupted, start all members and repeat the command".to_owned());
        }
        let retired = &self.config.initial_cluster.retired;
        (!retired.is_empty() && cluster_id.is_none_or(|it| it == retired)).then(|| {
            format!(
                "because of quorate.cluster.retire, this replica neither joins cluster {retired} nor forms an empty \
                 one; it waits for a restore, or to be added to the restored cluster"
            )
        })
    }

    pub(crate) fn has_client_tls(&self) -> bool {
        self.security.client_port.is_some()
    }

    /// Records why the initial cluster is not formed yet. Returns whether the reason has changed.
    pub(crate) fn set_bootstrap_obstacle(&self, obstacle: &str) -> bool {
        std::mem::replace(
            &mut *self.readiness.bootstrap_obstacle.lock(),
            obstacle.to_owned(),
        ) != obstacle
    }

    /// Whether this replica is a member of a cluster that has been formed.
    pub(crate) fn is_formed(&self) -> bool {
        self.replica().is_some_and(|own| own.is_formed())
    }

    /// Records whether the etcd port accepts clients.
    pub(crate) fn set_etcd_port_open(&self, admits: bool) {
        self.readiness
            .is_etcd_port_open
            .store(admits, Ordering::Relaxed);
    }

    /// Whether every enabled port accepts clients.
    pub(crate) fn are_ports_open(&self) -> bool {
        !self.config.has_etcd_port() || self.readiness.is_etcd_port_open.load(Ordering::Relaxed)
    }

    /// The cluster ID and node ID stored in the data directory, unless they are those of a removed member.
    pub(crate) fn identity(&self) -> Option<DataDirIdentity> {
        let is_removed = self.readiness.is_removed.load(Ordering::Acquire);
        self.data_dir.identity().filter(|_| !is_removed)
    }

    /// The cluster from which the member in the data directory was removed, if it was.
    pub(crate) fn removed_from(&self) -> Option<String> {
        let identity = self.data_dir.identity();
        let is_removed = self.readiness.is_removed.load(Ordering::Acquire);
        identity.filter(|_| is_removed).map(|own| own.cluster_id)
    }

    /// Sets the files of a removed member aside, if there are any, and only for its own cluster.
    fn make_room(&self, cluster_id: &str) -> Result<(), Status> {
        if !self.readiness.is_removed.load(Ordering::Acquire) {
            return Ok(());
        }
        let directory = self.data_dir.path();
        if let Some(own) = self.removed_from().filter(|own| own != cluster_id) {
            return Err(Status::failed_precondition(format!(
                "this replica has data of cluster {own}, from which it was removed; to join another cluster, empty {}",
                directory.display()
            )));
        }
        let failed = |error: String| {
            Status::internal(format!("cannot move the removed member's files: {error}"))
        };
        let aside =
            quorate_raft_store::runtime::run_blocking(|| removed_files::set_aside(directory));
        let aside = aside.map_err(|error| failed(error.to_string()))?;
        self.data_dir
            .reload()
            .map_err(|error| failed(error.to_string()))?;
        self.readiness.is_removed.store(false, Ordering::Release);
        tracing::warn!(
            "moved the removed member's files to {}, which can be deleted",
            aside.display()
        );
        Ok(())
    }

    /// The replica, or the error for a request that needs one.
    pub(crate) fn member(&self) -> Result<&Arc<Replica>, Status> {
        match self.replica() {
            Some(replica) => Ok(replica),
            None => Err(status::not_applied(Status::unavailable(
                "this replica is not in a cluster yet: create one with `quorate init`, or add the replica to one \
                 with `quorate member add` or `etcdctl member add`",
            ))),
        }
    }

    /// Joins a cluster. Repeating the request with the same IDs has no effect.
    pub(crate) async fn join(self: &Arc<Self>, request: &JoinRequest) -> Result<(), Status> {
        let (cluster_id, node_id) = (&request.cluster_id, MemberId(request.node_id));
        {
            let _joining = self.joining.lock().await;
            if let Some(obstacle) = self.restore_obstacle(Some(cluster_id)) {
                return Err(Status::failed_precondition(obstacle));
            }
            self.make_room(cluster_id)?;
            match self.data_dir.identity() {
                Some(own) if own.cluster_id == *cluster_id && own.node_id == node_id => {}
                Some(own) => {
                    return Err(Status::failed_precondition(format!(
                        "this is replica {} of cluster {} and cannot join another",
                        own.node_id, own.cluster_id
                    )));
                }
                None => self
                    .data_dir
                    .init(DataDirIdentity {
                        format_version: match request.feature_level >= feature::VALUE_FILES {
                            true => quorate_raft_store::FORMAT_VERSION,
                            false => quorate_raft_store::OLDEST_FORMAT,
                        },
                        cluster_id: cluster_id.to_owned(),
                        node_id,
                    })
                    .map_err(|error| Status::internal(error.to_string()))?,
            }
        }
        self.start_member()
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        self.member()?
            .node()
            .set_first_feature_level(request.feature_level);
        Ok(())
    }

    /// The current Raft timeouts.
    pub(crate) fn timing(&self) -> Timing {
        match self.replica() {
            Some(replica) => replica.consensus().timing(),
            None => self.config.raft.timing(Duration::ZERO),
        }
    }

    /// Whether so many voters refuse TCP connections that a quorum is impossible.
    pub(crate) fn is_quorum_down(&self) -> bool {
        self.replica()
            .is_some_and(|own| own.consensus().is_quorum_down())
    }

    /// Waits until Raft, the log or the state store fails. Returns the reason.
    pub(crate) async fn wait_failed(&self) -> String {
        let replica = self.wait_replica().await;
        let mut tick = tokio::time::interval(Duration::from_millis(200));
        loop {
            tick.tick().await;
            if let Some(error) = replica.consensus().failure() {
                return error;
            }
            if let Some(error) = replica.log().failure() {
                return error;
            }
            // A read error is fatal, because an unreadable row must not be mistaken for a missing one.
            if let Some(error) = replica.consensus().store().read_failure() {
                return format!("cannot read its state: {error}");
            }
        }
    }

    /// Waits a limited time until the other members have a quorum without this replica.
    pub(crate) async fn wait_dispensable(&self) {
        if let Some(replica) = self.replica() {
            replica.wait_dispensable().await;
        }
    }

    /// Transfers leadership and stops the replica.
    pub(crate) async fn stop(&self) {
        if let Some(replica) = self.replica() {
            replica
                .stop(self.is_stopping() || self.lost_files().is_some())
                .await;
        }
    }
}

impl Leadership for Host {
    fn leader(&self) -> LeaderLocation {
        match self.replica() {
            Some(replica) => replica.node().leader(),
            // Without a cluster, the request is handled locally, and fails with an error that explains why.
            None => LeaderLocation::Here,
        }
    }

    fn settled(&self) -> Settled<'_> {
        Box::pin(async {
            if let Some(replica) = self.replica() {
                replica.node().settled().await;
            }
        })
    }

    fn leaderless_for(&self) -> Duration {
        let silence = self.replica().map(|replica| replica.unserved_for());
        match silence {
            Some(silence) if self.is_quorum_down() => silence.max(Duration::from_millis(1)),
            // A normal election would have completed by now.
            Some(silence) if silence > self.timing().election_max * 2 => silence,
            _ => Duration::ZERO,
        }
    }

    fn confirmation(&self) -> Option<Confirmation> {
        Some(self.replica()?.consensus().confirmation())
    }

    fn has_caught_up(&self) -> CatchingUp<'_> {
        Box::pin(async {
            match self.replica() {
                Some(replica) => replica.try_catch_up().await,
                None => false,
            }
        })
    }
}
