//! Restores a snapshot into an empty directory, offline, as a member of a new cluster.
//!
//! The result is what a member of the new cluster would hold if it had applied the snapshot's rows itself: the
//! unchanged rows; any later entries that the caller replays; the new membership, in an entry of the next term; and one
//! entry from the caller, which is in the log but not yet applied. All of this is determined by the snapshot and the
//! arguments, so members that are restored separately are identical. The stored vote prevents any election in the term
//! of these entries.
//!
//! Invariants: the directory must be empty or hold only the remains of an earlier attempt; until everything is durable,
//! a marker file flags the directory as incomplete and it cannot be opened; a failed attempt leaves the directory
//! empty.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use crate::identity::{self, DataDir, DataDirError, DataDirIdentity};
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::snapshot::SnapshotManifest;
use crate::state::{AppliedState, REPLAY_BYTES, StagedSnapshot, StateStore};
use crate::types::{
    Entry, EntryPayload, LogId, MemberId, Membership, Payload, TypeConfig, Vote, log_id,
    payload_bytes, term_of,
};
use crate::{MemDisk, OpenError, Options, ReadView};

/// Why a member cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The folder cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The new stores cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The snapshot is damaged or of a newer release, or the disk failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Where a restored member stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The last entry of its state: the one that set the new membership.
    pub applied: AppliedState,
    /// The last entry of its log, to be applied when there is a leader.
    pub last_log_id: LogId,
}

/// A member on its way out of a snapshot. Dropped before [`finish`](Self::finish) has succeeded, it
/// empties its folder again.
pub struct Restore<M: StateMachine> {
    /// `None` on a simulated disk.
    path: Option<PathBuf>,
    /// `None` once it was taken apart.
    parts: Option<Parts<M>>,
    finished: bool,
}

struct Parts<M: StateMachine> {
    dir: Option<DataDir>,
    log: LogStore,
    state: StateStore<M>,
    /// `None` once the snapshot is loaded.
    staging: Option<StagedSnapshot>,
    node_id: MemberId,
}

fn ended() -> io::Error {
    io::Error::other("the restore has already finished")
}

impl<M: StateMachine> Restore<M> {
    /// Begins in an empty folder, which is made if it is missing.
    ///
    /// # Errors
    /// The folder is not empty or in use, or the disk failed.
    pub fn begin(
        path: &Path,
        identity: DataDirIdentity,
        machine: Arc<M>,
        options: &Options,
    ) -> Result<Self, RestoreError> {
        let dir = DataDir::begin_restore(path)?;
        let mut restore = Self {
            path: Some(path.to_owned()),
            parts: None,
            finished: false,
        };
        dir.init(identity.clone())?;
        let (log, state) = crate::open(&dir, machine, options)?;
        restore.parts = Some(Parts::new(Some(dir), log, state, identity.node_id));
        Ok(restore)
    }

    /// Begins on an empty simulated disk; see [`open_mem`](crate::open_mem).
    ///
    /// # Errors
    /// The disk cannot be opened.
    pub fn begin_mem(
        disk: &Arc<MemDisk>,
        node_id: MemberId,
        machine: Arc<M>,
    ) -> Result<Self, RestoreError> {
        let (log, state) = crate::open_mem(disk, machine, Duration::ZERO)?;
        Ok(Self {
            path: None,
            parts: Some(Parts::new(None, log, state, node_id)),
            finished: false,
        })
    }

    /// Starts from an empty state instead of a snapshot. [`replay`](Self::replay) then begins at index 0.
    pub fn skip_snapshot(&mut self) {
        if let Some(parts) = &mut self.parts {
            parts.staging = None;
        }
    }

    /// Reads the state as it is loaded and replayed so far.
    ///
    /// # Errors
    /// The restore has ended, or the disk failed.
    pub fn with_view<T>(&self, read: impl FnOnce(&dyn ReadView) -> T) -> io::Result<T> {
        self.parts.as_ref().ok_or_else(ended)?.state.with_view(read)
    }

    /// Takes the snapshot's next frame.
    ///
    /// # Errors
    /// It is damaged, or the disk failed.
    pub fn push(&mut self, frame: &[u8]) -> io::Result<()> {
        let staging = self.parts.as_mut().and_then(|it| it.staging.as_mut());
        staging.ok_or_else(ended)?.push_chunk(frame)
    }

    /// The snapshot's manifest, from its first frame until it is loaded.
    pub fn manifest(&self) -> Option<&SnapshotManifest> {
        self.parts.as_ref()?.staging.as_ref()?.manifest()
    }

    /// Loads the snapshot after its last frame. [`replay`](Self::replay) and [`finish`](Self::finish) do so if needed.
    ///
    /// # Errors
    /// The snapshot is not whole, this release cannot read its rows, or the disk failed.
    pub async fn load(&mut self) -> io::Result<()> {
        let mut parts = self.parts.take().ok_or_else(ended)?;
        parts.load().await?;
        self.parts = Some(parts);
        Ok(())
    }

    /// Applies entries that the snapshot's cluster committed next, and returns the state after them.
    ///
    /// # Errors
    /// An entry is not the next one or cannot be applied, or the disk failed.
    pub async fn replay(&mut self, entries: Vec<Entry>) -> io::Result<AppliedState> {
        // After an error the restore has ended: it must not be finished with a part of the entries.
        let mut parts = self.parts.take().ok_or_else(ended)?;
        parts.load().await?;
        let next = parts.state.applied().index().map_or(0, |index| index + 1);
        if let Some((missing, _)) = (next..)
            .zip(&entries)
            .find(|(index, it)| it.log_id.index != *index)
        {
            let problem = format!("log entry {missing} is missing");
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        let apply = move |state: StateStore<M>| {
            let (mut batch, mut bytes, last) = (Vec::new(), 0, entries.len());
            for (count, entry) in (1..).zip(entries) {
                bytes += payload_bytes(&entry);
                batch.push((entry, false));
                if bytes >= REPLAY_BYTES || count == last {
                    state.apply_entries(std::mem::take(&mut batch))?;
                    bytes = 0;
                }
            }
            Ok(state.applied())
        };
        let applied = parts.state.blocking(apply).await?;
        self.parts = Some(parts);
        Ok(applied)
    }

    /// Makes the folder that of a member of `membership`, with `first` as the next entry of its log.
    ///
    /// # Errors
    /// The snapshot is not whole, this release cannot read its rows, or the disk failed.
    pub async fn finish(
        self,
        membership: Membership,
        first: Payload,
    ) -> Result<Restored, RestoreError> {
        self.finish_with(membership, || first).await
    }

    /// Like [`finish`](Self::finish), but calls `first` once the state machine has loaded the snapshot.
    ///
    /// # Errors
    /// As [`finish`](Self::finish).
    pub async fn finish_with(
        mut self,
        membership: Membership,
        first: impl FnOnce() -> Payload,
    ) -> Result<Restored, RestoreError> {
        let parts = self.parts.take().ok_or_else(ended)?;
        // Afterwards every store is closed; nothing is written any more.
        let (restored, _locked) = parts.finish(membership, first).await?;
        if let Some(path) = &self.path {
            identity::end_restore(path)?;
        }
        self.finished = true;
        Ok(restored)
    }
}

impl<M: StateMachine> Parts<M> {
    fn new(dir: Option<DataDir>, log: LogStore, state: StateStore<M>, node_id: MemberId) -> Self {
        Self {
            dir,
            log,
            staging: Some(state.stage_snapshot()),
            state,
            node_id,
        }
    }

    async fn load(&mut self) -> io::Result<()> {
        let Some(staging) = self.staging.take() else {
            return Ok(());
        };
        let install = move |state: StateStore<M>| {
            let data = staging.complete()?.data;
            state.install(&data.meta().clone(), data)
        };
        self.state.blocking(install).await
    }

    async fn finish(
        mut self,
        membership: Membership,
        first: impl FnOnce() -> Payload,
    ) -> Result<(Restored, Option<DataDir>), RestoreError> {
        if membership.get_node(&self.node_id).is_none() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the member to be restored is not among the members",
            )
            .into());
        }
        self.load().await?;
        let saved = self.state.applied();
        let term = saved.log_id.as_ref().map_or(0, term_of) + 1;
        let index = saved.log_id.map_or(0, |id| id.index + 1);
        let next = log_id(term, index + 1);
        let members = Entry {
            log_id: log_id(term, index),
            payload: EntryPayload::Membership(membership),
        };
        let settle = move |state: StateStore<M>| {
            state.apply_entries(vec![(members, false)])?;
            // The log begins after this state, so a snapshot must hold it.
            Ok(state.build()?.applied().clone())
        };
        let applied = self.state.blocking(settle).await?;

        self.log.purge(log_id(term, index)).await?;
        let (done, wait) = TypeConfig::oneshot();
        let entry = Entry {
            log_id: next,
            payload: EntryPayload::Normal(first()),
        };
        self.log.append([entry], IOFlushed::signal(done)).await?;
        wait.await.map_err(io::Error::other)??;
        // Node 0 is nobody.
        self.log.save_vote(&Vote::new(term, MemberId(0))).await?;
        drop((self.log, self.state));
        let restored = Restored {
            applied,
            last_log_id: next,
        };
        Ok((restored, self.dir))
    }
}

impl<M: StateMachine> Drop for Restore<M> {
    fn drop(&mut self) {
        // Closes every store first.
        drop(self.parts.take());
        if let Some(path) = self.path.as_ref().filter(|_| !self.finished)
            && let Err(error) = identity::undo_restore(path)
        {
            tracing::warn!(%error, path = %path.display(), "failed to clean up the directory");
        }
    }
}
