//! Starting and stopping the Raft node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_raft_store::{LogStore, Member, MemberId, Raft, StateStore};
use quorate_runtime::Opaque;
use quorate_runtime::tasks::run_restarting;

use super::Consensus;
use super::election::Election;
use crate::error::{ConsensusError, Result};
use crate::incoming_snapshot::Incoming;
use crate::machine::MetaMachine;
use crate::settings::{self, RaftConfig};
use crate::transport::MemberNetwork;

/// How long openraft may take to report its state.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// What a Raft node is started with.
pub struct ConsensusParts {
    /// The cluster it belongs to.
    pub cluster_id: String,
    /// Its id there.
    pub member_id: MemberId,
    /// Its settings.
    pub settings: RaftConfig,
    /// The way to the other members.
    pub network: MemberNetwork,
    /// Its log.
    pub log: LogStore,
    /// Its state.
    pub store: StateStore<MetaMachine>,
}

/// Why a Raft node does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// openraft refuses the settings.
    #[error("{0}")]
    Settings(String),
    /// The Raft node stopped at once.
    #[error("{0}")]
    Stopped(String),
}

impl Consensus {
    /// Starts the Raft node in the current runtime.
    ///
    /// The future is boxed, or every crate that calls this would compile all of it again.
    ///
    /// # Errors
    /// Settings that do not fit together, or a log or state that cannot be used.
    pub fn start(
        start: ConsensusParts,
    ) -> BoxFuture<'static, std::result::Result<Self, StartError>> {
        Box::pin(Self::begin(start))
    }

    async fn begin(start: ConsensusParts) -> std::result::Result<Self, StartError> {
        let ConsensusParts { store, .. } = start;
        let settings = settings::openraft(&start.cluster_id, &start.settings)
            .validate()
            .map_err(|error| StartError::Settings(error.to_string()))?;
        let network = start.network.with_store(&store);
        let (acks, handovers, links) = (network.acks(), network.handovers(), network.links());
        let commits = network.commits();
        let log = Opaque::new(start.log.monitor());
        let raft = Raft::new(
            start.member_id,
            Arc::new(settings),
            network,
            start.log,
            store.clone(),
        )
        .await
        .map_err(|fatal| StartError::Stopped(fatal.to_string()))?;
        // openraft publishes its first metrics a moment later, and the tasks below read the vote and members there.
        let started = raft.with_raft_state(|state| *state.vote_ref()).await;
        let vote = started.map_err(|fatal| StartError::Stopped(fatal.to_string()))?;
        // A former leader's vote is committed on disk and in the metrics, but not in openraft's memory. The election
        // timer starts with the committed one, or it would take that for news of a leader.
        let vote = raft
            .wait(Some(START_TIMEOUT))
            .metrics(|metrics| metrics.vote >= vote, "the first metrics")
            .await
            .map_err(|error| StartError::Stopped(error.to_string()))?
            .vote;
        let consensus = Self {
            raft: Opaque::new(raft),
            store: Opaque::new(store),
            log,
            acks,
            commits,
            handovers,
            links,
            election: Arc::new(Election::new(start.settings, vote)),
            heartbeats: Arc::default(),
            acknowledged: Arc::default(),
            resigned: Arc::default(),
            read_only: Arc::default(),
            incoming: Incoming::default(),
            forks: Arc::default(),
        };
        let own = consensus.clone();
        tokio::spawn(async move { run_restarting("heartbeats", || own.send_heartbeats()).await });
        let own = consensus.clone();
        tokio::spawn(async move { run_restarting("elections", || own.run_elections()).await });
        Ok(consensus)
    }

    /// Forms the cluster with these voters.
    ///
    /// # Errors
    /// `Refused`: it was formed before.
    pub async fn initialize(&self, voters: BTreeMap<MemberId, Member>) -> Result<()> {
        let formed = self.raft.initialize(voters).await;
        formed.map_err(|error| ConsensusError::Refused(error.to_string()))
    }

    /// Waits until some leader is known.
    ///
    /// # Errors
    /// `NotReady`: there is none in time.
    pub async fn first_leader(&self, timeout: Duration) -> Result<()> {
        let wait = self.raft.wait(Some(timeout));
        let known = wait.metrics(|metrics| metrics.current_leader.is_some(), "a first leader");
        let known = known.await.map(drop);
        known.map_err(|error| ConsensusError::NotReady(super::wait_failure(error)))
    }

    /// Stops the Raft node.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
    }

    /// Why the Raft node has stopped by itself, if it has.
    pub fn failure(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let fatal = metrics.running_state.as_ref().err();
        fatal.map(ToString::to_string)
    }
}
