//! The receiving side of a snapshot: stages it as a database in its own directory.
//!
//! Invariants: frames are verified and in order; staged data is not visible until [`StagedSnapshot::finish`] has
//! verified the whole snapshot and made it durable; a dropped staging area leaves nothing behind, and one interrupted
//! by a crash is removed at the next open.

use std::io;
use std::sync::Arc;

use super::Position;
use super::database::Database;
use super::tables::{self, MachineView};
use crate::engine::{BatchOp, Volume};
use crate::snapshot::{
    DatabaseFile, SnapshotContent, SnapshotData, SnapshotManifest, SnapshotSummary,
    SnapshotVerifier, StateHash, Taken, Unpacking,
};
use crate::types::SnapshotMeta;

fn refused(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("snapshot rejected: {what}"),
    )
}

/// A snapshot on its way in.
pub struct StagedSnapshot {
    volume: Arc<dyn Volume>,
    name: String,
    verifier: SnapshotVerifier,
    /// What it becomes. `None` until the manifest has said whether rows or files follow.
    target: Option<Target>,
}

/// A snapshot that is whole.
pub(crate) struct Staged {
    /// What it has become.
    pub(crate) data: SnapshotData,
    /// What it said of itself.
    pub(crate) summary: SnapshotSummary,
    /// What is in it.
    pub(crate) rows: StateHash,
}

enum Target {
    Rows(Arc<Database>),
    Files(Unpacking),
}

impl Target {
    fn begin(volume: &Arc<dyn Volume>, name: &str, files: &[DatabaseFile]) -> io::Result<Self> {
        if !files.is_empty() {
            return Ok(Self::Files(Unpacking::begin(volume, name, files)?));
        }
        let db = Database::create(volume, name.to_owned())?;
        db.set_discarded(true);
        Ok(Self::Rows(db))
    }
}

impl StagedSnapshot {
    pub(crate) fn create(volume: &Arc<dyn Volume>, name: String) -> Self {
        Self {
            volume: volume.clone(),
            name,
            verifier: SnapshotVerifier::default(),
            target: None,
        }
    }

    /// Takes the next frame. A damaged or misplaced one is refused; if its checksum was wrong or it
    /// was not its turn, it may be sent again.
    pub fn push_chunk(&mut self, frame: &[u8]) -> io::Result<()> {
        let mut batch = Vec::new();
        let target = &mut self.target;
        self.verifier.push_with(frame, &mut |taken| {
            match (taken, &mut *target) {
                (Taken::Row(key, value), _) => batch.push(BatchOp::Put {
                    key: tables::machine_key(key),
                    value: value.to_vec(),
                }),
                (Taken::Piece(file, piece), Some(Target::Files(files))) => {
                    files.write(file, piece)?;
                }
                (Taken::Piece(..), _) => return Err(refused("it contains both files and rows")),
            }
            Ok(())
        })?;
        match (&self.target, self.verifier.manifest()) {
            (None, Some(manifest)) => {
                let target = Target::begin(&self.volume, &self.name, &manifest.files)?;
                self.target = Some(target);
            }
            (Some(Target::Rows(db)), _) if !batch.is_empty() => {
                db.engine().write(batch, false)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// The manifest, once its frame was taken.
    pub fn manifest(&self) -> Option<&SnapshotManifest> {
        self.verifier.manifest()
    }

    /// The number of the frame that comes next: where a broken transfer goes on.
    pub fn next_frame(&self) -> u32 {
        self.verifier.next_frame()
    }

    /// Checks that the snapshot is whole and stands at `meta`, and makes it durable.
    pub fn finish(self, meta: SnapshotMeta) -> io::Result<SnapshotData> {
        let Some(applied) = self.manifest().map(|manifest| manifest.applied.clone()) else {
            return Err(refused("it ended before its first frame"));
        };
        if applied.meta() != meta {
            return Err(refused("its rows are not at the announced log position"));
        }
        Ok(self.complete()?.data)
    }

    /// The same, wherever it stands.
    pub(crate) fn complete(self) -> io::Result<Staged> {
        let summary = self.verifier.finish()?;
        let told = &summary.manifest.applied;
        let (db, rows) = match (self.target, &summary.content) {
            (Some(Target::Rows(db)), SnapshotContent::Rows(rows)) => (db, rows.clone()),
            (Some(Target::Files(files)), SnapshotContent::Files(_)) => {
                let db = files.finish()?;
                if db.applied()? != *told {
                    return Err(refused(
                        "its rows are not at the log position in its manifest",
                    ));
                }
                // The files are equal to those that were copied. Whether those were sound, only their rows show.
                let rows = db.view(|view| StateHash::of(&MachineView(view)))?;
                (db, rows)
            }
            _ => return Err(refused("it ended before its first frame")),
        };
        let applied = told.clone();
        let (engine, position) = (db.engine(), Position::new(applied.clone()));
        engine.write(vec![tables::write_applied(&position)], false)?;
        engine.flush()?;
        Ok(Staged {
            data: SnapshotData::new(db, applied),
            summary,
            rows,
        })
    }
}
