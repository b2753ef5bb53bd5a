//! Surveys a target: lists it, checks that it belongs to this cluster, and finds where the log archive continues.

use std::time::Duration;

use quorate_meta::pb::BackupDestination;
use quorate_raft_store::runtime::run_blocking;

use crate::catalog::{Catalog, ClusterBackup};
use crate::chain::{Chain, unreadable};
use crate::encryption::Encryption;
use crate::error::BackupError;
use crate::subsystem::Backup;
use crate::target::{RecordName, Target};

/// How long to wait for this replica to apply an entry that another replica has already archived.
const APPLY_SKEW: Duration = Duration::from_secs(1);

/// How the archive can be continued from this replica's log.
#[derive(Debug)]
pub(crate) enum Continuation {
    /// The archive continues after its newest piece or snapshot.
    Chain(Chain),
    /// The cluster has no files at the target yet.
    Empty,
    /// The archive cannot be continued, so a new snapshot is needed.
    Gap {
        reason: String,
        /// The newest piece is corrupt, although the catalog still lists it as restorable.
        is_corrupt: bool,
        files_since_ms: u64,
    },
    /// The named file or target has entries that this replica does not have.
    Unknown(String),
}

/// The result of listing a target.
#[derive(Debug)]
pub(crate) struct Survey {
    pub target: Target,
    pub catalog: Catalog,
    pub cluster_id: String,
    pub continuation: Continuation,
}

impl Survey {
    /// This cluster's files.
    pub fn own(&self) -> Option<&ClusterBackup> {
        self.catalog.cluster(&self.cluster_id)
    }
}

fn wrong_target(place: &str, recorded: &BackupDestination) -> BackupError {
    BackupError::Mismatch(format!(
        "{place} is not this cluster's backup target, which was last at {}: the cluster's record is missing there. Mount \
         the share, or correct quorate.snapshot.target and the S3 settings. To start a new backup there, run `quorate \
         snapshot adopt`",
        recorded.url
    ))
}

impl Backup {
    /// The target that the cluster's state records, if any.
    pub(crate) fn recorded(&self) -> Option<BackupDestination> {
        let cluster_id = self.node.consensus().cluster_id();
        self.node.state().backup_destination(&cluster_id).cloned()
    }

    /// The current contents of the key file.
    pub(crate) fn keys(&self) -> Result<Encryption, BackupError> {
        match &self.settings().snapshot.encryption_key_file {
            Some(path) => run_blocking(|| Encryption::from_file(Some(path))),
            None => Ok(Encryption::default()),
        }
    }

    /// Reads the keys, and checks that they include the key that the backup is encrypted with.
    pub(crate) fn matching_keys(&self) -> Result<Encryption, BackupError> {
        let keys = self.keys()?;
        let destination = self.node.state().backup().destination.clone();
        let required = destination.unwrap_or_default().key_id;
        let problem = if required.is_empty() || keys.has_key(&required) {
            return Ok(keys);
        } else if keys.key_id().is_empty() {
            "the backup is encrypted, but quorate.snapshot.encryptionKeyFile is not set. Set it; to continue without \
             encryption, run `quorate snapshot adopt`"
        } else if self.recorded().is_some() {
            "quorate.snapshot.encryptionKeyFile lacks the key with which the backup is encrypted. Add that key; to \
             continue without it, run `quorate snapshot adopt`"
        } else {
            // A restored cluster starts its own backup, with any key.
            return Ok(keys);
        };
        Err(BackupError::Mismatch(problem.to_owned()))
    }

    /// Opens the configured target with these keys.
    pub(crate) async fn open_target(&self, keys: Encryption) -> Result<Target, BackupError> {
        if let Some(reason) = self.node.consensus().possible_copy() {
            return Err(BackupError::Mismatch(reason.to_owned()));
        }
        // Opened once, to reuse connections and credentials.
        let mut target = self.target.get().cloned();
        if target.is_none() {
            let opened = Target::open(&self.settings().store).await?;
            target = opened.map(|opened| self.target.get_or_init(|| opened).clone());
        }
        let place = self.settings().store.redacted_url();
        let target = target.ok_or_else(|| match self.recorded() {
            Some(recorded) => wrong_target(&place, &recorded),
            None => BackupError::NoFile {
                place,
                problem: "does not exist",
            },
        })?;
        // Allow pieces from before encryption was enabled. This is safe because they are compared with the log.
        Ok(target.with_encryption(keys.allowing_unencrypted()))
    }

    async fn connect(&self) -> Result<Target, BackupError> {
        if self.settings().snapshot.target.is_empty() {
            return Err(BackupError::Mismatch(format!(
                "the cluster is backed up to {}, but this replica has no quorate.snapshot.target. Set it; to stop \
                 making backups, unset it on all replicas and run `quorate snapshot adopt`",
                self.recorded().unwrap_or_default().url
            )));
        }
        self.open_target(self.matching_keys()?).await
    }

    /// Checks that this replica could continue the backup if it became the leader.
    ///
    /// # Errors
    /// [`BackupError::Mismatch`] if its target or key is not the cluster's. Other errors if either cannot be read.
    pub async fn check_target(&self) -> Result<(), BackupError> {
        // Read the state before the target: a record is written before it is committed, so it must then exist.
        let Some(recorded) = self.recorded() else {
            return Ok(());
        };
        let target = self.connect().await?;
        let name = RecordName {
            cluster_id: recorded.cluster_id.clone(),
            target_id: recorded.target_id,
        };
        match target.has_record(&name).await? {
            true => Ok(()),
            false => Err(wrong_target(target.display_name(), &recorded)),
        }
    }

    /// Lists the target, checks that it is the cluster's, and finds where the archive continues.
    pub(crate) async fn survey(&self) -> Result<Survey, BackupError> {
        let (recorded, cluster_id) = (self.recorded(), self.node.consensus().cluster_id());
        let target = self.connect().await?;
        let catalog = Catalog::read_latest(&target).await?;
        let own = catalog.cluster(&cluster_id);
        if let Some(recorded) = recorded
            && !own.is_some_and(|own| own.has_record(recorded.target_id))
        {
            return Err(wrong_target(target.display_name(), &recorded));
        }
        let continuation = match own {
            Some(own) => self.continuation(&target, own).await?,
            None => Continuation::Empty,
        };
        Ok(Survey {
            target,
            catalog,
            cluster_id,
            continuation,
        })
    }

    async fn continuation(
        &self,
        target: &Target,
        own: &ClusterBackup,
    ) -> Result<Continuation, BackupError> {
        let (archive, consensus) = (target.archive(&own.id), self.node.consensus());
        if consensus
            .wait_applied(own.last_index(), APPLY_SKEW)
            .await
            .is_err()
        {
            return Ok(Continuation::Unknown(target.display_name().to_owned()));
        }
        let from_snapshot = |index: u64, files_since_ms| {
            let newest = own.snapshots().last().filter(|it| it.index >= index)?;
            let chain = Chain::begin(
                own.id.clone(),
                newest.index,
                newest.created_ms,
                files_since_ms,
            );
            Some(Continuation::Chain(chain))
        };
        let Some(name) = own.newest_piece() else {
            return Ok(from_snapshot(0, 0).unwrap_or(Continuation::Empty));
        };
        let (reason, is_corrupt, files_since_ms) = match archive.read_with_epoch(name).await {
            Ok((_, Some(id))) if self.node.state().history().contradicts(name.last, id) => {
                return Ok(Continuation::Unknown(archive.place(name)));
            }
            Ok((piece, _)) => {
                let logged = run_blocking(|| consensus.log().entries(name.last, name.last + 1, 1));
                match logged.map_err(unreadable)? {
                    Some(logged) if logged.last() == piece.entries.last() => {
                        return Ok(Continuation::Chain(Chain::after(name, piece.header)));
                    }
                    Some(_) => return Ok(Continuation::Unknown(archive.place(name))),
                    None => (
                        format!("the log no longer contains entry {}", name.last),
                        false,
                        piece.header.files_since_ms,
                    ),
                }
            }
            Err(error @ (BackupError::Piece { .. } | BackupError::Key { .. })) => {
                (error.to_string(), true, 0)
            }
            Err(error) => return Err(error),
        };
        Ok(
            from_snapshot(name.last, files_since_ms).unwrap_or(Continuation::Gap {
                reason,
                is_corrupt,
                files_since_ms,
            }),
        )
    }

    /// Archives all entries that this replica has applied, without a leader. Committed entries are the same on every
    /// replica, so any replica may do that.
    ///
    /// # Errors
    /// The target cannot be written, or the log does not reach back to the archive.
    pub async fn flush(&self) -> Result<(), BackupError> {
        let settings = self.settings();
        if settings.snapshot.target.is_empty() || self.node.state().is_drill() {
            return Ok(());
        }
        let survey = crate::chain::hedged(Duration::ZERO, || self.survey()).await?;
        // If this cluster was replaced, new pieces would make it look as if it were still running.
        if survey
            .own()
            .is_some_and(|own| survey.catalog.successors(own).next().is_some())
        {
            return Ok(());
        }
        let gap = |reason: &str| {
            BackupError::Mismatch(format!("the archive cannot be continued: {reason}"))
        };
        let mut chain = match survey.continuation {
            Continuation::Chain(chain) => chain,
            Continuation::Unknown(_) => return Ok(()),
            Continuation::Empty => return Err(gap("no snapshot has been saved yet")),
            Continuation::Gap { reason, .. } => return Err(gap(&reason)),
        };
        let (archive, end) = (
            survey.target.archive(&survey.cluster_id),
            self.node.applied_index(),
        );
        archive.create().await?;
        while chain.archived_index < end {
            if !chain.fill(&self.node)? {
                return Err(gap("its next entry was purged from the log"));
            }
            let files_since_ms = match chain.header.files_since_ms {
                0 => chain.next_files_since_ms(settings.file_retention),
                promised => promised,
            };
            chain.write(&archive, files_since_ms).await?;
        }
        Ok(())
    }
}
