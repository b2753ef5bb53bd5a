//! Builds a member's data directory from commands instead of a backup, to import another store offline.

use std::io;
use std::path::Path;

use quorate_meta::command::{Command, encode_entry, unfenced};
use quorate_meta::{Ts, feature, pb};
use quorate_raft_store::{Entry, EntryPayload, Payload, ReadView, RestoreError, log_id};

use super::{Destination, RestorePlan, RestoreSource, Restoring};
use crate::catalog::Position;

impl RestoreSource {
    /// The state of another store. Members form one cluster only if their `id` is equal.
    pub fn imported(id: [u8; 32]) -> Self {
        Self {
            cluster_id: String::new(),
            position: Position { index: 0, ms: 0 },
            id,
        }
    }
}

/// A member that is being built. If it is dropped before it is finished, its directory is emptied.
pub struct ImportedMember {
    restoring: Restoring,
    next_index: u64,
}

/// The commands have no time, so that members that are built separately have the same state.
fn payload(commands: Vec<Command>) -> Payload {
    Payload(encode_entry(
        commands
            .into_iter()
            .map(|command| unfenced(Ts(0), command))
            .collect(),
    ))
}

fn raise_feature_level() -> Command {
    Command::RaiseFeatureLevel(pb::RaiseFeatureLevel {
        level: feature::SUPPORTED,
        epoch_id: 0,
    })
}

impl ImportedMember {
    /// Begins with an empty state in an empty directory.
    ///
    /// # Errors
    /// The directory is not empty, or the disk failed.
    pub async fn begin(plan: &RestorePlan, directory: &Path) -> Result<Self, RestoreError> {
        let mut restoring = Restoring::begin(plan, Destination::Directory(directory))?;
        restoring.member.skip_snapshot();
        let mut member = Self {
            restoring,
            next_index: 0,
        };
        member.apply(vec![raise_feature_level()]).await?;
        Ok(member)
    }

    /// Applies commands. Their outcomes are not reported, so the caller must check the state.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn apply(&mut self, commands: Vec<Command>) -> io::Result<()> {
        let entry = Entry {
            log_id: log_id(1, self.next_index),
            payload: EntryPayload::Normal(payload(commands)),
        };
        self.next_index += 1;
        self.restoring.member.replay(vec![entry]).await.map(drop)
    }

    /// Reads the state.
    ///
    /// # Errors
    /// The disk failed.
    pub fn with_view<T>(&self, read: impl FnOnce(&dyn ReadView) -> T) -> io::Result<T> {
        self.restoring.member.with_view(read)
    }

    /// Completes the directory.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn finish(self, plan: &RestorePlan) -> Result<(), RestoreError> {
        // Unlike a restore, an import skips no revisions, so its first entry changes nothing.
        let first = payload(vec![raise_feature_level()]);
        self.restoring
            .member
            .finish(plan.membership.clone(), first)
            .await
            .map(drop)
    }
}
