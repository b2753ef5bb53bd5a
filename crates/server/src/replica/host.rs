//! The state of this process: either waiting for a cluster or a member of one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use http::{Extensions, HeaderMap, HeaderValue, Uri};
use quorate_coord::Coordinator;
use quorate_coord::alarm::Alarms;
use quorate_etcd::KeyBounds;
use quorate_meta::feature;
use quorate_raft_store::{DataDir, DataDirIdentity, MemberId};
use quorate_replica::Timing;
use quorate_replica::machine::tokens::KnownTokens;
use quorate_rpc::channel::ChannelOptions;
use quorate_rpc::forward::{
    CatchingUp, ForwardLink, ForwardLinks, Leader, LeaderLocation, Leadership, Settled,
};
use quorate_rpc::proto::milvus::milvus::ComponentStates;
use quorate_rpc::proto::quorate::admin::{Replica as Member, StatusResponse, WhoAmIResponse};
use quorate_rpc::proto::quorate::peer::JoinRequest;
use quorate_rpc::{Dialer, PeerLink, Role, Staleness, call_origin, status};
use quorate_runtime::Opaque;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tonic::Status;

use super::Replica;
use super::markers;
use super::reads::OwnReads;
use crate::access::{Access, AccessRefusal, Admitted, Credentials, is_password};
use crate::access::{exposure, open_ports};
use crate::config::tls::PortSecurity;
use crate::config::{Config, Running};
use crate::console::cors;
use crate::etcd::EtcdShared;
use crate::membership::bootstrap;
use crate::metrics::requests::CallCounts;
use crate::monitor::doctor::MilvusExamination;
use crate::monitor::history::History;
use crate::monitor::{Condition, HealthReport};
use crate::ports::health;
use crate::process::open_files::FileBudget;
use crate::process::threads::Handles;
use crate::{ServerError, monitor};

/// The call that forms a cluster.
const INIT: &str = "/quorate.admin.v1.Admin/Init";

/// This process.
pub struct Host {
    /// The settings it was started with.
    config: Config,
    settings: Arc<Running>,
    data_dir: DataDir,
    security: Opaque<PortSecurity>,
    access: Access,
    replica: ArcSwapOption<Replica>,
    alarms: Arc<Alarms>,
    stopping: AtomicBool,
    /// Whether the port of etcd's clients lets them in.
    admits_etcd_clients: AtomicBool,
    bootstrap_obstacle: parking_lot::Mutex<String>,
    /// One change of identity at a time.
    changing: Mutex<()>,
    /// One change of members at a time.
    changing_members: Mutex<()>,
    /// Held while a replica joins: the feature level must not rise past what it supports.
    feature_level: Mutex<()>,
    threads: Handles,
    files: FileBudget,
    etcd: Opaque<EtcdShared>,
    own_reads: OwnReads,
    call_counts: Arc<CallCounts>,
    history: History,
    milvus_examination: Arc<MilvusExamination>,
    /// The last leader below feature level 7, and the link to its client port.
    earlier_leader: parking_lot::Mutex<Option<(Leader, Arc<ForwardLink>)>>,
}

impl Host {
    /// Opens the data directory.
    pub(crate) fn open(
        settings: Arc<Running>,
        threads: Handles,
        files: FileBudget,
    ) -> Result<Arc<Self>, ServerError> {
        let config = settings.config();
        let security = PortSecurity::load(&config)?;
        let data_dir = DataDir::open(&config.data_dir)?;
        markers::check(&data_dir)?;
        let host = Arc::new(Self {
            access: Access::new(&config.access),
            config,
            settings,
            data_dir,
            security: Opaque::new(security),
            replica: ArcSwapOption::empty(),
            alarms: Arc::default(),
            stopping: AtomicBool::new(false),
            admits_etcd_clients: AtomicBool::new(false),
            bootstrap_obstacle: "forming the initial cluster".to_owned().into(),
            changing: Mutex::new(()),
            changing_members: Mutex::new(()),
            feature_level: Mutex::new(()),
            threads,
            files,
            etcd: Opaque::new(EtcdShared::default()),
            own_reads: OwnReads::default(),
            call_counts: Arc::default(),
            history: History::default(),
            milvus_examination: Arc::default(),
            earlier_leader: parking_lot::Mutex::default(),
        });
        Ok(host)
    }

    /// Starts the member that the folder belongs to, if any.
    pub(crate) async fn start_member(self: &Arc<Self>) -> Result<(), ServerError> {
        // Raft stays in the runtime in which it is started, and a client's call may have led here.
        let host = self.clone();
        let starting = self.raft().spawn(async move { host.start_replica().await });
        let started = starting.await;
        started.unwrap_or_else(|error| Err(ServerError::Stopped(error.to_string())))
    }

    async fn start_replica(&self) -> Result<(), ServerError> {
        let _changing = self.changing.lock().await;
        if self.replica.load().is_some() {
            return Ok(());
        }
        let Some(identity) = self.data_dir.identity() else {
            return Ok(());
        };
        monitor::prepare_reserve(self.data_dir.path(), &self.config.disk);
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
        self.replica.store(Some(Arc::new(replica)));
        // They may have been reloaded before there was a replica.
        self.apply_settings();
        Ok(())
    }

    /// The threads of Raft.
    pub(crate) fn raft(&self) -> &Handle {
        &self.threads.raft
    }

    /// The threads of calls.
    pub(crate) fn calls(&self) -> &Handle {
        &self.threads.calls
    }

    /// All runtimes.
    pub(crate) fn threads(&self) -> &Handles {
        &self.threads
    }

    /// How the open files are divided up.
    pub(crate) fn files(&self) -> &FileBudget {
        &self.files
    }

    /// How many calls clients have made.
    pub(crate) fn call_counts(&self) -> &Arc<CallCounts> {
        &self.call_counts
    }

    /// What this replica has measured.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// The last check of Milvus's metadata for the console.
    pub(crate) fn milvus_examination(&self) -> &Arc<MilvusExamination> {
        &self.milvus_examination
    }

    /// What the calls of etcd's clients share.
    pub(crate) fn etcd(&self) -> &EtcdShared {
        &self.etcd
    }

    /// What the calls share that this replica answers although another one leads.
    pub(crate) fn own_reads(&self) -> &OwnReads {
        &self.own_reads
    }

    /// The settings it was started with, which ports, folders, disks and Raft use.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// The settings in force, which can be reloaded.
    pub(crate) fn settings(&self) -> &Running {
        &self.settings
    }

    /// Applies the settings in force to the coordinator.
    pub(crate) fn apply_settings(&self) {
        if let Some(replica) = self.replica() {
            let settings = self.settings.config().coordinator();
            replica.coordinator().apply_settings(settings);
        }
    }

    /// Settings of connections to other replicas.
    pub(crate) fn options(&self) -> &ChannelOptions {
        &self.security.peers
    }

    /// TLS of the ports and of outgoing connections.
    pub(crate) fn security(&self) -> &PortSecurity {
        &self.security
    }

    /// Held for as long as a change of members takes.
    pub(crate) fn changing_members(&self) -> &Mutex<()> {
        &self.changing_members
    }

    /// Held for as long as the cluster's feature level must not change, or while it does.
    pub(crate) fn feature_level(&self) -> &Mutex<()> {
        &self.feature_level
    }

    /// Admits a client's request, or says why not. Every path of a request ends here: the layers of both client ports,
    /// the fast path of small etcd requests, and that of forwarded ones.
    pub(crate) fn admit(
        &self,
        path: &str,
        request: &impl Credentials,
    ) -> Result<Admitted, AccessRefusal> {
        let has_roles = self.config.access.enabled;
        if !has_roles && !self.config.has_open_port() {
            return Ok(Admitted::Unchecked);
        }
        let admitted = request.with_credentials(|extensions, headers| {
            let keys = match open_ports::of_request(extensions, headers) {
                Some(port) => open_ports::admit(port, path, self.settings.serves_milvus()),
                None if has_roles => {
                    self.with_tokens(|tokens| self.access.admit(tokens, path, extensions, headers))
                }
                None => return Ok(Admitted::Unchecked),
            };
            keys.map(Admitted::Checked)
        });
        match admitted {
            // Before there is a cluster there is nobody else to ask.
            Err(AccessRefusal::UnknownToken) if path != INIT && !self.is_caught_up() => {
                Err(AccessRefusal::Behind)
            }
            admitted => admitted,
        }
    }

    /// Whether a host name is one of this replica's, by its settings or by what the members know of it.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        let listed = self.replica().and_then(|own| own.listed_address());
        let listed = listed.map(|member| [member.client_addr, member.peer_addr]);
        let told = [self.config.client_addr(), self.config.peer_addr()];
        let addresses = told.into_iter().chain(listed.into_iter().flatten());
        let hosts = addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()));
        let mut names = hosts.chain(self.config.access.hosts.iter().cloned());
        names.any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Where clients reach the members, by the list of members.
    fn client_addresses(&self) -> Vec<String> {
        let members = self
            .replica()
            .map(|replica| replica.coordinator().consensus().members());
        let members = members.into_iter().flatten();
        members.map(|(_, member)| member.client_addr).collect()
    }

    /// Where the members' consoles come from, as far as a browser's policy can name it.
    pub(crate) fn console_origins(&self) -> Vec<String> {
        let has_tls = self.security.client_port.is_some();
        let addresses = self.client_addresses().into_iter();
        let origins = addresses.filter_map(|address| cors::origin_of(&address, has_tls));
        origins.collect()
    }

    /// The origin of the console of another replica that sends this request, if one does.
    pub(crate) fn console_elsewhere(&self, uri: &Uri, headers: &HeaderMap) -> Option<HeaderValue> {
        let has_tls = self.security.client_port.is_some();
        cors::console_elsewhere(uri, headers, has_tls, || self.client_addresses())
    }

    /// Whether a token with this name and secret counts here.
    pub(crate) fn is_password(&self, name: &str, secret: &str) -> bool {
        self.with_tokens(|tokens| is_password(tokens, name, secret))
    }

    /// Whether this replica has what the others had when it was started.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.replica().is_some_and(|replica| replica.is_caught_up())
    }

    /// Who makes a call, for people.
    pub(crate) fn caller_name(&self, extensions: &Extensions, headers: &HeaderMap) -> String {
        let known = |tokens: &KnownTokens| self.access.identify(tokens, extensions, headers);
        match self.with_tokens(known) {
            Ok(identity) => identity.to_string(),
            // The token is unknown, which does not matter while roles are off.
            Err(_) => {
                let origin = call_origin::origin(extensions, headers);
                let address = origin.and_then(|origin| origin.address);
                address.map_or_else(
                    || "an unknown client".into(),
                    |address| address.ip().to_string(),
                )
            }
        }
    }

    /// Who makes a call, for the caller itself.
    pub(crate) fn who_am_i(&self, extensions: &Extensions, headers: &HeaderMap) -> WhoAmIResponse {
        let held = |tokens: &KnownTokens| {
            let identity = self.access.identify(tokens, extensions, headers);
            identity.ok().and_then(|identity| identity.held())
        };
        let held = match self.config.access.enabled {
            true => self.with_tokens(held),
            false => Some((Role::Operator, KeyBounds::all(), "roles off")),
        };
        let name = self.caller_name(extensions, headers);
        match held {
            Some((role, keys, held_by)) => WhoAmIResponse {
                name,
                role: role.name().to_owned(),
                held_by: held_by.to_owned(),
                key_prefixes: keys.prefixes().to_vec(),
                ..Default::default()
            },
            None => WhoAmIResponse {
                name,
                ..Default::default()
            },
        }
    }

    fn with_tokens<T>(&self, f: impl FnOnce(&KnownTokens) -> T) -> T {
        match self.replica.load().as_ref() {
            Some(replica) => f(&replica.coordinator().consensus().store().machine().tokens()),
            None => f(&KnownTokens::default()),
        }
    }

    /// The data folder.
    pub(crate) fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    /// The member this process is.
    pub(crate) fn replica(&self) -> Option<Arc<Replica>> {
        self.replica.load_full()
    }

    /// Where alarms are switched on and off.
    pub(crate) fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// From now on callers are sent to other replicas.
    pub(crate) fn begin_stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Whether this process was told to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// The health of this replica, as all ports report it.
    pub(crate) fn health(&self) -> HealthReport {
        let report = HealthReport {
            alarms: monitor::alarms(self),
            ..self.health_within()
        };
        if report.is_ready() && !self.is_open() {
            return report.opening();
        }
        report
    }

    /// The same without alarms, which need the state lock, and whether or not its ports admit clients yet.
    pub(crate) fn health_within(&self) -> HealthReport {
        let mut report = monitor::report(monitor::facts(self));
        if report.condition == Condition::WaitingForInit
            && !self.config.initial_cluster.members.is_empty()
        {
            report.reason.clone_from(&self.bootstrap_obstacle.lock());
        }
        report
    }

    /// Records why the initial cluster is not formed yet. Returns whether the reason has changed.
    pub(crate) fn set_bootstrap_obstacle(&self, obstacle: &str) -> bool {
        std::mem::replace(&mut *self.bootstrap_obstacle.lock(), obstacle.to_owned()) != obstacle
    }

    /// Whether this replica is a member of a cluster that has been formed.
    pub(crate) fn is_formed(&self) -> bool {
        self.replica().is_some_and(|own| own.is_formed())
    }

    /// Records whether the port of etcd's clients admits them.
    pub(crate) fn admit_etcd_clients(&self, admits: bool) {
        self.admits_etcd_clients.store(admits, Ordering::Relaxed);
    }

    /// Whether every port that is on lets clients in.
    pub(crate) fn is_open(&self) -> bool {
        self.config.listen_etcd.is_empty() || self.admits_etcd_clients.load(Ordering::Relaxed)
    }

    /// Which cluster the folder belongs to.
    pub(crate) fn identity(&self) -> Option<DataDirIdentity> {
        self.data_dir.identity()
    }

    /// The coordinator.
    pub(crate) fn coordinator(&self) -> Result<Arc<Coordinator>, Status> {
        match self.replica() {
            Some(replica) => Ok(replica.coordinator().clone()),
            None => Err(status::not_applied(Status::unavailable(
                "this replica is not in a cluster yet: create one with `quorate init`, or add the replica to one \
                 with `quorate member add`",
            ))),
        }
    }

    /// Becomes a member of a cluster. Repeating it with the same ids is fine.
    pub(crate) async fn join(self: &Arc<Self>, request: &JoinRequest) -> Result<(), Status> {
        let (cluster_id, node_id) = (&request.cluster_id, MemberId(request.node_id));
        {
            let _changing = self.changing.lock().await;
            match self.data_dir.identity() {
                Some(own) if own.cluster_id == *cluster_id && own.node_id == node_id => {}
                Some(own) => {
                    return Err(Status::failed_precondition(format!(
                        "this replica is node {} of cluster {} and cannot join another",
                        own.node_id, own.cluster_id
                    )));
                }
                None => self
                    .data_dir
                    .init(DataDirIdentity {
                        format_version: quorate_raft_store::FORMAT_VERSION,
                        cluster_id: cluster_id.to_owned(),
                        node_id,
                    })
                    .map_err(|error| Status::internal(error.to_string()))?,
            }
        }
        self.start_member()
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        self.coordinator()?
            .node()
            .set_first_feature_level(request.feature_level);
        Ok(())
    }

    /// Forms a new cluster, once.
    pub(crate) async fn init(self: &Arc<Self>, members: Vec<Member>) -> Result<String, Status> {
        bootstrap::init(self, members).await
    }

    /// Calls other members at the peer addresses where they were found, until the list of members changes.
    pub(crate) fn override_peer_addresses(&self, members: &[(MemberId, String)]) {
        if let Some(replica) = self.replica() {
            for (node, address) in members {
                replica.links().override_address(*node, address);
            }
        }
    }

    /// The status, as this replica sees it.
    pub(crate) fn status(&self) -> StatusResponse {
        let health = self.health();
        let mut status = match self.replica() {
            Some(replica) => {
                let mut status = replica.coordinator().status(&replica.identity().cluster_id);
                status.disk_free_bytes = replica.health().free_bytes();
                status.peers = monitor::peer_statuses(&replica);
                status
            }
            None => StatusResponse {
                version: env!("CARGO_PKG_VERSION").into(),
                supported_feature_level: feature::SUPPORTED,
                ..Default::default()
            },
        };
        if health.condition == Condition::WaitingForInit {
            status.role = "waiting for init".into();
        }
        status.health = health.condition.name().into();
        status.alarms = health.alarm_lines();
        status.health_reason = health.reason;
        status.ports = exposure::ports(&self.config);
        status.etcd_address = self.config.etcd_addr().unwrap_or_default();
        status
    }

    /// The same for Milvus's components.
    pub(crate) fn component_states(&self) -> ComponentStates {
        let replica = self.replica();
        let node_id = replica.as_ref().map_or(0, |own| own.identity().node_id.0);
        let leads = replica.is_some_and(|own| own.coordinator().is_leading());
        health::component_states(&self.health(), node_id, leads)
    }

    /// How old this replica's own state is; none before it belongs to a cluster.
    pub(crate) fn staleness(&self) -> Option<Staleness> {
        let replica = self.replica()?;
        Some(Staleness {
            index: replica.coordinator().applied_index(),
            age: replica.unserved_for(),
        })
    }

    /// The Raft timeouts in force.
    pub(crate) fn timing(&self) -> Timing {
        match self.replica() {
            Some(replica) => replica.coordinator().consensus().timing(),
            None => self.config.raft.timing(Duration::ZERO),
        }
    }

    /// Whether so many voters refuse connections that no quorum is left.
    pub(crate) fn is_quorum_down(&self) -> bool {
        self.replica()
            .is_some_and(|own| own.coordinator().consensus().is_quorum_down())
    }

    /// The link to another member.
    pub(crate) fn link_to(&self, member: MemberId) -> Result<PeerLink, Status> {
        let replica = self.replica();
        let replica =
            replica.ok_or_else(|| Status::unavailable("this replica is not in a cluster yet"))?;
        replica.links().connected(member)
    }

    /// Waits until the member stops by itself. Returns why.
    pub(crate) async fn wait_failed(&self) -> String {
        let mut tick = tokio::time::interval(Duration::from_millis(200));
        loop {
            tick.tick().await;
            let Some(replica) = self.replica() else {
                continue;
            };
            if let Some(error) = replica.coordinator().consensus().failure() {
                return error;
            }
            if let Some(error) = replica.log().failure() {
                return error;
            }
            // A row that could not be read must not be taken for a missing one.
            if let Some(error) = replica.coordinator().consensus().store().read_failure() {
                return format!("cannot read its state: {error}");
            }
        }
    }

    /// Waits until the others can go on without this replica, but not for long.
    pub(crate) async fn wait_dispensable(&self) {
        if let Some(replica) = self.replica() {
            replica.wait_dispensable().await;
        }
    }

    /// Hands leadership over and stops.
    pub(crate) async fn stop(&self) {
        if let Some(replica) = self.replica() {
            replica.stop(self.is_stopping()).await;
        }
    }
}

impl ForwardLinks for Host {
    fn link(&self, leader: &Leader) -> Result<Arc<ForwardLink>, Status> {
        let link = self.link_to(MemberId(leader.id))?;
        let peer = self
            .replica()
            .and_then(|own| own.links().peer(MemberId(leader.id)));
        let hello = peer.and_then(|peer| peer.hello());
        if hello.is_none_or(|hello| hello.feature_level >= feature::PEER_FORWARDING) {
            return Ok(link.forward().clone());
        }
        // A rolling upgrade. The peer connection has at least shown that this leader still runs.
        let mut last = self.earlier_leader.lock();
        if let Some((_, link)) = last.as_ref().filter(|(to, _)| to == leader) {
            return Ok(link.clone());
        }
        let dialer = Dialer::new(&leader.client_addr, &self.security.clients);
        let dialer = dialer.map_err(|error| Status::unavailable(error.to_string()))?;
        let link = Arc::new(ForwardLink::to_client_port(&dialer));
        *last = Some((leader.clone(), link.clone()));
        Ok(link)
    }
}

impl Leadership for Host {
    fn leader(&self) -> LeaderLocation {
        match self.replica() {
            Some(replica) => replica.coordinator().node().leader(),
            // Without a cluster this replica answers itself, saying so.
            None => LeaderLocation::Here,
        }
    }

    fn settled(&self) -> Settled<'_> {
        Box::pin(async {
            if let Some(replica) = self.replica() {
                replica.coordinator().node().settled().await;
            }
        })
    }

    fn leaderless_for(&self) -> Duration {
        let silence = self.replica().map(|replica| replica.unserved_for());
        match silence {
            Some(silence) if self.is_quorum_down() => silence.max(Duration::from_millis(1)),
            // After this long, an election would have ended.
            Some(silence) if silence > self.timing().election_max * 2 => silence,
            _ => Duration::ZERO,
        }
    }

    fn has_caught_up(&self) -> CatchingUp<'_> {
        Box::pin(self.catch_up_soon())
    }
}
