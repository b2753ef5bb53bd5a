//! A data directory: the identity of the member that owns it, and the lock that limits it to one process.
//!
//! Invariants: an empty directory has no identity and gets one only from [`DataDir::init`]; a directory with an
//! identity has a durability marker; only the format of an identity changes; a directory in a newer format is not
//! modified.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use serde::{Deserialize, Serialize};

use crate::REJOIN;
use crate::engine::rocks::{replace_file, sync_folder};
use crate::types::MemberId;
use crate::witness;

const IDENTITY: &str = "identity.json";
const LOCK: &str = "LOCK";
/// Marks a folder for as long as it is being filled from a snapshot.
const RESTORING: &str = "RESTORING";

/// The newest format. It stores large values only once in the log and once in the state, and the state has no
/// write-ahead log. Earlier releases cannot open it.
pub const FORMAT_VERSION: u32 = 7;
/// The oldest format that this release reads and writes. Every release can open it.
/// [`StateStore::upgrade_format`](crate::StateStore::upgrade_format) converts it.
pub const OLDEST_FORMAT: u32 = 6;

/// Who a data folder belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataDirIdentity {
    /// The format of everything in the folder.
    pub format_version: u32,
    /// The cluster.
    pub cluster_id: String,
    /// The member.
    pub node_id: MemberId,
}

/// Why a data folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The operating system reports an error.
    #[error("cannot use {path}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// What it says.
        #[source]
        source: io::Error,
    },
    /// Another process has it.
    #[error("{0} is in use by another process; stop that process first")]
    InUse(PathBuf),
    /// The identity file cannot be read.
    #[error("{0} is corrupt; restore the file, or {REJOIN}")]
    Damaged(PathBuf, #[source] serde_json::Error),
    /// There is data but nothing says whose.
    #[error("{0} holds data but no identity.json; restore the file, or {REJOIN}")]
    Lost(PathBuf),
    /// Written by a newer release.
    #[error(
        "{path} has format {found}, but this release reads formats up to {known}; use a newer release"
    )]
    Newer {
        /// The folder.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest format this release knows.
        known: u32,
    },
    /// Written by an older release than this one can read.
    #[error(
        "{path} has format {found}, but this release reads only format {oldest} and later; {REJOIN}"
    )]
    Older {
        /// The folder.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The oldest format this release reads.
        oldest: u32,
    },
    /// Was being filled from a snapshot.
    #[error("{0} contains an incomplete restore; repeat `quorate snapshot restore`")]
    Restoring(PathBuf),
    /// Holds something already.
    #[error("{path} is not empty: it contains {found}; specify an empty or new directory")]
    NotEmpty {
        /// The folder.
        path: PathBuf,
        /// Something in it.
        found: String,
    },
    /// Has no identity yet.
    #[error("{0} does not belong to a cluster yet; initialize or join one first")]
    NotInitialised(PathBuf),
    /// Has an identity already.
    #[error("{0} already has an identity, which cannot be changed")]
    AlreadyInitialised(PathBuf),
}

/// A data folder this process has to itself.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    lock: Arc<File>,
    identity: Mutex<Option<DataDirIdentity>>,
    /// The files that an open store never replaces. They are kept open, so that their inode numbers are not reused.
    pinned: OnceLock<Vec<(&'static str, File)>>,
}

impl DataDir {
    /// Opens the folder, making it if it is missing, and locks it.
    ///
    /// The lock is held until this and every store opened in it is dropped.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, DataDirError> {
        let mut dir = Self::lock_folder(path.as_ref())?;
        if dir.path.join(RESTORING).exists() {
            return Err(DataDirError::Restoring(dir.path));
        }
        dir.identity = Mutex::new(read_identity(&dir.path)?);
        Ok(dir)
    }

    /// Locks an empty folder, or one in which an earlier attempt was cut off, and marks it as one
    /// that is being filled.
    pub(crate) fn begin_restore(path: &Path) -> Result<Self, DataDirError> {
        let dir = Self::lock_folder(path)?;
        let io = |source| DataDirError::Io {
            path: path.to_owned(),
            source,
        };
        if path.join(RESTORING).exists() {
            clear(path).map_err(io)?;
        } else if let Some(found) = contents(path).map_err(io)?.first() {
            return Err(DataDirError::NotEmpty {
                path: path.to_owned(),
                found: found.clone(),
            });
        }
        // An empty file cannot be half written. A temporary file beside it would make the folder look used.
        let marked = File::create(path.join(RESTORING)).and_then(|_| sync_folder(path));
        marked.map_err(io)?;
        Ok(dir)
    }

    /// Locks a folder to look into it. Nothing in it is made or changed.
    pub(crate) fn open_read_only(path: &Path) -> Result<Self, DataDirError> {
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source| DataDirError::Io { path, source }
        };
        // A copy of a folder may lack the file; nobody uses the copy then.
        let lock_path = match path.join(LOCK) {
            lock if lock.exists() => lock,
            _ => path.to_owned(),
        };
        let lock = File::open(&lock_path).map_err(io(&lock_path))?;
        let dir = Self::locked(path.to_owned(), lock)?;
        if path.join(RESTORING).exists() {
            return Err(DataDirError::Restoring(dir.path));
        }
        let identity = Mutex::new(read_identity(path)?);
        Ok(Self { identity, ..dir })
    }

    fn lock_folder(path: &Path) -> Result<Self, DataDirError> {
        let path = path.to_owned();
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source| DataDirError::Io { path, source }
        };
        // Only the directory itself is private: another user may have to reach it after a `chown`.
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(io(&path))?;
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        created.map_err(io(&path))?;
        let lock_path = path.join(LOCK);
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&lock_path)
            .map_err(io(&lock_path))?;
        Self::locked(path, lock)
    }

    fn locked(path: PathBuf, lock: File) -> Result<Self, DataDirError> {
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse(path)),
            Err(TryLockError::Error(source)) => return Err(DataDirError::Io { path, source }),
        }
        Ok(Self {
            path,
            lock: Arc::new(lock),
            identity: Mutex::new(None),
            pinned: OnceLock::new(),
        })
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The identity that the directory had when it was opened or initialized; `None` for an empty one.
    pub fn identity(&self) -> Option<DataDirIdentity> {
        self.identity
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Reads the identity again, after the caller has moved the member's files away.
    pub fn reload(&self) -> Result<(), DataDirError> {
        let mut held = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        *held = read_identity(&self.path)?;
        Ok(())
    }

    /// Gives the folder its identity, once.
    pub fn init(&self, identity: DataDirIdentity) -> Result<(), DataDirError> {
        let mut held = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        if held.is_some() {
            return Err(DataDirError::AlreadyInitialised(self.path.clone()));
        }
        check_format(&self.path, identity.format_version)?;
        // Whoever has an identity has a witness.
        let path = self.path.join(witness::NAME);
        replace_file(&path, &witness::empty_witness())
            .map_err(|source| DataDirError::Io { path, source })?;
        write_identity(&self.path, &identity)?;
        *held = Some(identity);
        Ok(())
    }

    /// Makes the directory, and the member's files and directories in it, accessible only to their owner. The directory
    /// itself may belong to another user, as a Kubernetes volume does.
    pub(crate) fn make_private(&self) {
        for name in [
            "",
            IDENTITY,
            LOCK,
            witness::NAME,
            "log",
            "state",
            "snapshots",
        ] {
            let path = self.path.join(name);
            let restricted = fs::metadata(&path).and_then(|found| {
                let mode = found.permissions().mode();
                match mode & 0o077 {
                    0 => Ok(()),
                    _ => fs::set_permissions(&path, Permissions::from_mode(mode & !0o077)),
                }
            });
            if let Err(error) = restricted {
                tracing::debug!(%error, path = %path.display(), "cannot restrict permissions");
            }
        }
    }

    /// Remembers the files of the store that has just been opened, for [`lost_file`](Self::lost_file).
    pub(crate) fn pin(&self) -> io::Result<()> {
        let open = |name| Ok((name, File::open(self.path.join(name))?));
        let files = [witness::NAME, "log", "state"].into_iter().map(open);
        let _ = self.pinned.set(files.collect::<io::Result<_>>()?);
        Ok(())
    }

    /// A file of the open store that has been deleted, moved or replaced, if there is one. Writes to the store still
    /// succeed then, but are lost at the next start.
    pub fn lost_file(&self) -> Option<PathBuf> {
        let pinned = self
            .pinned
            .get()?
            .iter()
            .map(|(name, file)| (*name, Some(file)));
        let replaceable = [IDENTITY, "log/CURRENT", "state/CURRENT"].map(|name| (name, None));
        pinned.chain(replaceable).find_map(|(name, open)| {
            let path = self.path.join(name);
            let is_lost = match (fs::metadata(&path), open.map(File::metadata)) {
                (Ok(found), Some(Ok(open))) => {
                    (found.dev(), found.ino()) != (open.dev(), open.ino())
                }
                (Ok(_), _) => false,
                // A failing disk stops the store at its next write.
                (Err(error), _) => matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ),
            };
            is_lost.then_some(path)
        })
    }

    pub(crate) fn lock(&self) -> Arc<File> {
        self.lock.clone()
    }
}

/// Names in a folder, but for those that say nothing of its use: the lock, the marker, and what the file system
/// puts there.
fn contents(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for item in fs::read_dir(folder)? {
        let name = item?.file_name().to_string_lossy().into_owned();
        if ![LOCK, "lost+found", RESTORING].contains(&name.as_str()) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Removes everything in a folder but its lock and its marker.
fn clear(folder: &Path) -> io::Result<()> {
    for name in contents(folder)? {
        let path = folder.join(name);
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    sync_folder(folder)
}

/// Makes the folder durable, and then removes the marker: from now on it counts as whole.
pub(crate) fn end_restore(folder: &Path) -> io::Result<()> {
    sync_folder(folder)?;
    fs::remove_file(folder.join(RESTORING))?;
    sync_folder(folder)
}

/// Makes the folder as empty as it was.
pub(crate) fn undo_restore(folder: &Path) -> io::Result<()> {
    clear(folder)?;
    fs::remove_file(folder.join(RESTORING))
}

fn check_format(path: &Path, found: u32) -> Result<(), DataDirError> {
    let path = path.to_owned();
    if found > FORMAT_VERSION {
        return Err(DataDirError::Newer {
            path,
            found,
            known: FORMAT_VERSION,
        });
    }
    if found < OLDEST_FORMAT {
        return Err(DataDirError::Older {
            path,
            found,
            oldest: OLDEST_FORMAT,
        });
    }
    Ok(())
}

fn read_identity(folder: &Path) -> Result<Option<DataDirIdentity>, DataDirError> {
    /// Only this is the same in every format there will be.
    #[derive(Deserialize)]
    struct Version {
        format_version: u32,
    }
    let path = folder.join(IDENTITY);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return if folder.join("log").exists() || folder.join("state").exists() {
                Err(DataDirError::Lost(folder.to_owned()))
            } else {
                Ok(None)
            };
        }
        Err(source) => return Err(DataDirError::Io { path, source }),
    };
    let damaged = |e| DataDirError::Damaged(path.clone(), e);
    let version: Version = serde_json::from_slice(&bytes).map_err(damaged)?;
    check_format(folder, version.format_version)?;
    serde_json::from_slice(&bytes).map(Some).map_err(damaged)
}

fn write_identity(directory: &Path, identity: &DataDirIdentity) -> Result<(), DataDirError> {
    let path = directory.join(IDENTITY);
    let bytes =
        serde_json::to_vec_pretty(identity).map_err(|e| DataDirError::Damaged(path.clone(), e))?;
    replace_file(&path, &bytes).map_err(|source| DataDirError::Io { path, source })
}

/// Whether a directory has the newest format. So does a scratch directory, which has no identity.
pub(crate) fn is_upgraded(directory: &Path) -> bool {
    !directory.join(IDENTITY).exists()
        || read_identity(directory)
            .is_ok_and(|found| found.is_some_and(|it| it.format_version == FORMAT_VERSION))
}

/// Marks a directory as one of the newest format. Its files need no conversion.
pub(crate) fn upgrade(directory: &Path) -> Result<(), DataDirError> {
    let mut identity = read_identity(directory)?
        .ok_or_else(|| DataDirError::NotInitialised(directory.to_owned()))?;
    identity.format_version = FORMAT_VERSION;
    write_identity(directory, &identity)
}
