//! Read-only inspection of a stopped member's data directory.
//!
//! Invariant: nothing in the directory is created, changed or removed, whatever state it is in.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::engine::overlay::OverlayEngine;
use crate::engine::rocks::RocksVolume;
use crate::engine::{ReadView, ScrubError, ScrubThrottle, Volume, scrub_at_rest};
use crate::identity::{DataDir, DataDirError, DataDirIdentity};
use crate::log::{CommittedEntries, OpenedLog};
use crate::state::database::Database;
use crate::state::tables::MachineView;
use crate::state::{self, AppliedState};
use crate::types::{LogId, Vote};
use crate::{LogStats, OpenError, Options, StateHash, StateMachine, StateStore, log, refuse};

/// What the log of a member holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// Its range and size.
    pub stats: LogStats,
    /// The last entry it gave up.
    pub purged: Option<LogId>,
    /// The last entry this member knew to be committed.
    pub committed: Option<LogId>,
    /// The last vote cast.
    pub vote: Option<Vote>,
}

/// A folder that is open for looking. Nobody else can use it meanwhile.
pub struct Inspection {
    identity: DataDirIdentity,
    log: Result<LogReport, OpenError>,
    committed: Option<CommittedEntries>,
    state: Arc<Database>,
    applied: AppliedState,
}

impl Inspection {
    /// Opens the directory of a member that has stopped. After a crash, the state is that of its last flush; see
    /// [`replay`](Self::replay).
    ///
    /// # Errors
    /// It is in use, of no member, or its state cannot be read. A log that does not check is no error
    /// here, but [`log`](Self::log) says what is wrong with it.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        let dir = DataDir::open_read_only(path)?;
        let Some(identity) = dir.identity() else {
            return Err(DataDirError::NotInitialised(path.to_owned()).into());
        };
        let options = Options::default();
        let volume: Arc<dyn Volume> =
            Arc::new(RocksVolume::open_existing(path, &options, dir.lock()));
        let log = OpenedLog::open_read_only(&volume, &options);
        let committed = log.as_ref().ok().map(OpenedLog::committed);
        let log = log
            .map(|log| log.report())
            .map_err(|refused| refuse(&*volume, refused.name, refused.source));
        let of_state = |source| refuse(&*volume, state::NAME, source);
        let live = volume.read_pointer().and_then(|live| {
            live.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "there is no state yet"))
        });
        let state = Database::open_read(&volume, live.map_err(of_state)?).map_err(of_state)?;
        let applied = state.applied().map_err(of_state)?;
        Ok(Self {
            identity,
            log,
            committed,
            state,
            applied,
        })
    }

    /// Applies the committed entries that the state lacks, in memory. `machine` is loaded only if there are some.
    ///
    /// # Errors
    /// The state cannot be read, or an entry cannot be applied.
    pub fn replay<M: StateMachine>(mut self, machine: Arc<M>) -> Result<Self, OpenError> {
        let committed = self.committed.take();
        if let Some(committed) = committed.filter(|it| it.follow(self.applied.index())) {
            self.state = self
                .state
                .with_engine(|under| Arc::new(OverlayEngine::new(under, Vec::new())));
            let replayed = StateStore::over(self.state.clone(), machine)
                .and_then(|state| committed.replay(&state).map(|()| state.applied()));
            self.applied = replayed.map_err(OpenError::io(state::NAME))?;
        }
        Ok(self)
    }

    /// Whose folder it is.
    pub fn identity(&self) -> &DataDirIdentity {
        &self.identity
    }

    /// What the log holds, or why the member would not start with it.
    pub fn log(&self) -> Result<&LogReport, &OpenError> {
        self.log.as_ref()
    }

    /// How far the state was brought.
    pub fn applied(&self) -> &AppliedState {
        &self.applied
    }

    /// Calls `f` with the machine's rows.
    ///
    /// # Errors
    /// Those of `f`, or the rows cannot be read.
    pub fn with_view<T>(&self, f: impl FnOnce(&dyn ReadView) -> io::Result<T>) -> io::Result<T> {
        self.state.view(|view| f(&MachineView(view)))
    }

    /// Reads every row and hashes it.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn hash(&self) -> io::Result<StateHash> {
        self.with_view(StateHash::of)
    }
}

/// Reads and checks every table of log and state in the folder of a member that has stopped writing; see
/// [`ScrubThrottle`].
///
/// # Errors
/// As [`ScrubError`] says.
pub fn scrub(dir: &DataDir, pace: ScrubThrottle<'_>) -> Result<(), ScrubError> {
    let volume = RocksVolume::open_existing(dir.path(), &Options::default(), dir.lock());
    let live = volume.read_pointer().map_err(ScrubError::Unable)?;
    for name in [Some(log::NAME.to_owned()), live].into_iter().flatten() {
        scrub_at_rest(&dir.path().join(name), pace)?;
    }
    Ok(())
}
