//! Restores from the data directory of a stopped replica, or from the archive if that is newer.
//!
//! The whole log is restored, including entries that the replica does not know to be committed, because a follower may
//! learn of a commit only after the client has received its response.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::TryStreamExt;
use quorate_meta::State;
use quorate_raft_store::{
    DataDir, DataDirIdentity, Entry, LogId, LogStore, Member, MemberId, OpenError, Options, REJOIN,
    ReadView, Restore, RestoreError, Salvage, SnapshotOrigin, StateStore,
};
use quorate_replica::MetaMachine;

use super::{
    BackupRestoreError, Destination, RestorePlan, RestorePoint, RestoreSource, RestoredState,
    Restoring,
};
use crate::catalog::{Catalog, ClusterBackup, Position, Unrestorable, Until};
use crate::chain::entry_ms;
use crate::target::Target;

/// Bytes of entries that are replayed at a time.
const REPLAY_BYTES: usize = 4 << 20;
/// How many entries to search backward for a timestamp. Only entries that start a term or change membership lack one.
const UNTIMED_MAX: u64 = 64;

/// A stopped replica's log and state.
pub struct Survivor {
    identity: DataDirIdentity,
    log: Log,
    state: StateStore<MetaMachine>,
    /// Why the directory may lack writes that its cluster has acknowledged.
    pub warnings: Vec<String>,
}

enum Log {
    Complete(LogStore),
    /// The consecutive entries that verify.
    Salvaged(Vec<Entry>),
}

pub(super) fn new_machine() -> Arc<MetaMachine> {
    let machine = Arc::new(MetaMachine::new());
    machine.checks().disable();
    machine
}

/// The result of comparing a replica's data directory with its cluster's archive.
#[derive(Clone, Debug)]
pub struct Newest {
    /// The state to restore.
    pub source: RestoreSource,
    /// The end of the replica's log.
    pub directory: Position,
    /// The latest restorable state of the archive, if there is one.
    pub archive: Option<Position>,
    /// The last archived index, if it is beyond `source` but cannot be restored because earlier files are missing.
    pub unreachable_index: Option<u64>,
    /// See [`Survivor::warnings`].
    pub warnings: Vec<String>,
    /// Set if the archive is newer.
    point: Option<RestorePoint>,
}

impl Newest {
    /// Whether the state comes from the archive.
    pub fn is_archive(&self) -> bool {
        self.point.is_some()
    }
}

impl Survivor {
    /// Opens the data directory of a stopped replica. If a member could not start on it, takes the part that verifies.
    ///
    /// # Errors
    /// The directory belongs to no cluster, or has no readable state.
    pub fn open(directory: &DataDir) -> Result<Self, RestoreError> {
        let identity = directory
            .identity()
            .ok_or_else(|| io::Error::other("it has no identity"))?;
        match quorate_raft_store::open(directory, new_machine(), &Options::default()) {
            Ok((log, state)) => Ok(Self {
                identity,
                log: Log::Complete(log),
                state,
                warnings: Vec::new(),
            }),
            Err(error @ (OpenError::Untrusted { .. } | OpenError::StateLost { .. })) => {
                let problem = error.to_string().replace(&format!("; {REJOIN}"), "");
                Self::salvage(directory, identity, &problem)
                    .map_err(|error| io::Error::other(format!("{problem}; {error}")).into())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn salvage(directory: &DataDir, identity: DataDirIdentity, problem: &str) -> io::Result<Self> {
        let Salvage {
            state,
            entries,
            acknowledged,
        } = Salvage::open(directory, new_machine())?;
        let mut survivor = Self {
            identity,
            log: Log::Salvaged(entries),
            state,
            warnings: Vec::new(),
        };
        let last = survivor.last_index();
        let missing = match acknowledged.filter(|id| id.index > last) {
            Some(id) => format!("entries {} to {} are missing", last + 1, id.index),
            None => "later entries may be missing".to_owned(),
        };
        survivor.warnings.push(format!(
            "The directory is damaged, or was copied while its replica ran ({problem}). It verifies up to log index \
             {last}; {missing}."
        ));
        Ok(survivor)
    }

    /// The members of the replica's cluster.
    pub fn members(&self) -> Vec<(MemberId, Member)> {
        let applied = self.state.applied().membership;
        let members = applied.membership().nodes();
        members.map(|(id, member)| (*id, member.clone())).collect()
    }

    /// The URL of the cluster's backup target, if the state records one.
    pub fn backup_url(&self) -> Option<String> {
        let state = self.state.machine().read();
        Some(
            state
                .backup_destination(&self.identity.cluster_id)?
                .url
                .clone(),
        )
    }

    fn applied_index(&self) -> u64 {
        self.state.applied().index().unwrap_or(0)
    }

    fn last_index(&self) -> u64 {
        let logged = match &self.log {
            Log::Complete(log) => log.stats().last,
            Log::Salvaged(entries) => entries.last().map(|entry| entry.log_id),
        };
        logged.map_or(0, |id| id.index).max(self.applied_index())
    }

    /// One or more entries from `index` on; none if the log lacks that entry.
    fn entries(&self, index: u64, end: u64) -> io::Result<Option<Vec<Entry>>> {
        match &self.log {
            Log::Complete(log) => log.monitor().entries(index, end, REPLAY_BYTES),
            Log::Salvaged(entries) => {
                let found = entries.binary_search_by_key(&index, |entry| entry.log_id.index);
                Ok(found.ok().map(|at| entries[at..=at].to_vec()))
            }
        }
    }

    fn entry(&self, index: u64) -> io::Result<Option<Entry>> {
        Ok(self
            .entries(index, index + 1)?
            .and_then(|mut entries| entries.pop()))
    }

    fn end(&self) -> io::Result<Position> {
        let index = self.last_index();
        for earlier in (index.saturating_sub(UNTIMED_MAX)..=index).rev() {
            if let Some(ms) = self.entry(earlier)?.and_then(|entry| entry_ms(&entry, 0)) {
                return Ok(Position { index, ms });
            }
        }
        let ms = self.state.machine().read().now().ms();
        Ok(Position { index, ms })
    }

    /// Compares the directory with the archive at `target`. Without a target, the directory is the newest.
    ///
    /// # Errors
    /// The target is not the cluster's or cannot be read, its archive has diverged from the directory, or another
    /// cluster has already replaced this one.
    pub async fn newest(&self, target: Option<&Target>) -> Result<Newest, BackupRestoreError> {
        let (cluster_id, directory) = (
            &self.identity.cluster_id,
            self.end().map_err(RestoreError::from)?,
        );
        let mut newest = Newest {
            source: RestoreSource::logged(cluster_id, directory),
            directory,
            archive: None,
            unreachable_index: None,
            warnings: self.warnings.clone(),
            point: None,
        };
        let Some(target) = target else {
            return Ok(newest);
        };
        let catalog = Catalog::read(target).await?;
        self.check_target(target, &catalog)?;
        let own = catalog.cluster(cluster_id);
        if let Some(own) = own {
            self.check_history(target, own).await?;
        }
        newest.archive = own.and_then(|own| own.last_restorable());
        if let Some(archived) = newest.archive.filter(|it| it.index > self.applied_index()) {
            let until = Some(Until::Index(archived.index));
            let point = RestorePoint::find(target, &catalog, Some(cluster_id), until).await?;
            // A longer log is still older if it ends with entries of a deposed leader.
            let logged: Option<LogId> = self
                .entry(archived.index)
                .map_err(RestoreError::from)?
                .map(|it| it.log_id);
            if logged.is_none() || logged != point.last_log_id().await? {
                (newest.source, newest.point) = (point.source.clone(), Some(point));
            }
        }
        let last_index = own.map(|own| own.last_index());
        newest.unreachable_index = last_index.filter(|index| *index > newest.source.position.index);
        Ok(newest)
    }

    /// Fails if the directory and the archive have committed different entries. A higher index is then not newer.
    async fn check_history(
        &self,
        target: &Target,
        own: &ClusterBackup,
    ) -> Result<(), BackupRestoreError> {
        let mut pieces = own.windows().iter().flat_map(|window| &window.pieces);
        let Some(name) = pieces.rfind(|piece| piece.first <= self.applied_index()) else {
            return Ok(());
        };
        let index = name.last.min(self.applied_index());
        let logged = self.entry(index).map_err(RestoreError::from)?;
        let (piece, epoch_id) = target.archive(&own.id).read_with_epoch(name).await?;
        let history = self.state.machine().read().history().clone();
        let is_forked = match logged {
            Some(logged) => !piece.entries.contains(&logged),
            None => epoch_id.is_some_and(|id| index == name.last && history.contradicts(index, id)),
        };
        if !is_forked {
            return Ok(());
        }
        let problem = format!(
            "it has another entry than the directory at log index {index}, because the replica was rolled back or \
             copied. To take the archive, use `quorate snapshot restore`"
        );
        let choices = Vec::new();
        Err(Unrestorable { problem, choices }.into())
    }

    fn check_target(&self, target: &Target, catalog: &Catalog) -> Result<(), Unrestorable> {
        let (cluster_id, place) = (&self.identity.cluster_id, target.display_name());
        let own = catalog.cluster(cluster_id);
        let recorded = self
            .state
            .machine()
            .read()
            .backup_destination(cluster_id)
            .cloned();
        let problem = if let Some(successor) = own.and_then(|own| catalog.successors(own).next()) {
            format!(
                "according to {place}, cluster {} has already replaced cluster {cluster_id}",
                successor.id
            )
        } else if let Some(recorded) = recorded
            && !own.is_some_and(|own| own.has_record(recorded.target_id))
        {
            format!(
                "{place} is not the backup target of cluster {cluster_id}, which was last at {}",
                recorded.url
            )
        } else {
            return Ok(());
        };
        let choices = Vec::new();
        Err(Unrestorable { problem, choices })
    }

    /// Restores a member from the newest state.
    ///
    /// # Errors
    /// The state cannot be read, or the destination is unusable. The destination is unchanged.
    pub async fn restore(
        &self,
        newest: &Newest,
        plan: &RestorePlan,
        destination: Destination<'_>,
    ) -> Result<RestoredState, BackupRestoreError> {
        if let Some(point) = &newest.point {
            return Ok(point.restore(plan, destination, |_, _, _| {}).await?.state);
        }
        let mut restoring = Restoring::begin(plan, destination)?;
        self.copy(&mut restoring)
            .await
            .map_err(RestoreError::from)?;
        Ok(restoring.finish(plan).await?)
    }

    /// Reads the state at the end of the log. It is built in the empty directory `scratch`, which is emptied again.
    ///
    /// # Errors
    /// The state cannot be read, or the disk failed.
    pub async fn read_latest<T>(
        &self,
        scratch: &Path,
        read: impl FnOnce(&State, &dyn ReadView) -> T,
    ) -> Result<T, RestoreError> {
        let machine = new_machine();
        let member = Restore::begin(
            scratch,
            self.identity.clone(),
            machine.clone(),
            &Options::default(),
        )?;
        let mut restoring = Restoring { member, machine };
        self.copy(&mut restoring).await?;
        restoring.member.load().await?;
        Ok(restoring
            .member
            .with_view(|view| read(&restoring.machine.read(), view))?)
    }

    async fn copy(&self, restoring: &mut Restoring) -> io::Result<()> {
        let origin = SnapshotOrigin {
            cluster_id: self.identity.cluster_id.clone(),
            created_ms: 0,
            release: env!("CARGO_PKG_VERSION").into(),
        };
        let mut export = match self.log {
            Log::Complete(_) => self.state.export(origin).await?,
            Log::Salvaged(_) => self.state.export_at_rest(origin),
        };
        while let Some(frame) = export.frames.try_next().await? {
            restoring.member.push(&frame)?;
        }
        let mut next = export.applied.index().map_or(0, |index| index + 1);
        let end = self.last_index() + 1;
        while next < end {
            let entries = self.entries(next, end)?;
            let entries =
                entries.ok_or_else(|| io::Error::other(format!("log entry {next} is missing")))?;
            next += entries.len() as u64;
            restoring.member.replay(entries).await?;
        }
        Ok(())
    }
}
