//! Claims a target for this cluster: writes a record to the target, then commits the record's target ID.
//!
//! If the leader fails between the two steps, the next leader writes another record. The first one is harmless.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_leadership::ApiError;
use quorate_meta::pb::{BackupDestination, update_backup::Update};
use quorate_meta::{RejectReason, feature};
use quorate_rpc::proto::quorate::admin::AdoptBackupTargetResponse;

use super::Scope;
use crate::catalog::Catalog;
use crate::encryption::Encryption;
use crate::error::BackupError;
use crate::subsystem::Backup;
use crate::survey::Survey;
use crate::target::{ClusterRecord, RecordName, Target};

/// How long an adoption waits for the next listing.
const SURVEY_WAIT: Duration = Duration::from_secs(5);

/// Which clusters at a target a record replaces.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replaces {
    Ancestors,
    All,
}

impl Backup {
    fn can_record(&self) -> bool {
        self.node.state().feature_level() >= feature::KNOWN_BACKUP
    }

    fn destination(&self, target_id: u64, keys: &Encryption) -> BackupDestination {
        BackupDestination {
            cluster_id: self.node.consensus().cluster_id(),
            target_id,
            url: self.settings().store.redacted_url(),
            key_id: keys.key_id().to_owned(),
        }
    }

    /// Claims the surveyed target if the cluster has none, and otherwise records any change of its URL or key. Returns
    /// true if the survey is now outdated.
    pub(super) async fn update_destination(
        &self,
        scope: &Scope,
        survey: &Survey,
    ) -> Result<bool, BackupError> {
        if !self.can_record() {
            return Ok(false);
        }
        let _claiming = scope.claiming.lock().await;
        let Some(recorded) = self.recorded() else {
            self.claim(scope, &survey.target, &survey.catalog, Replaces::Ancestors)
                .await?;
            return Ok(true);
        };
        if !survey
            .own()
            .is_some_and(|own| own.has_record(recorded.target_id))
        {
            return Ok(true);
        }
        let current = self.destination(recorded.target_id, survey.target.encryption());
        if current != recorded {
            scope.propose(Update::Destination(current)).await?;
        }
        Ok(false)
    }

    /// Claims `target`, and returns the IDs of the clusters there that this cluster now replaces.
    async fn claim(
        &self,
        scope: &Scope,
        target: &Target,
        catalog: &Catalog,
        replaces: Replaces,
    ) -> Result<Vec<String>, BackupError> {
        let cluster_id = self.node.consensus().cluster_id();
        let ancestors = self.node.state().backup().ancestors.clone();
        let ancestors: Vec<_> = ancestors
            .into_iter()
            .map(|it| (it.cluster_id, it.index))
            .collect();
        let mut ends: BTreeMap<String, u64> = ancestors.iter().cloned().collect();
        let mut replaced = Vec::new();
        for other in catalog.clusters().filter(|it| it.id != cluster_id) {
            if replaces == Replaces::All || ends.contains_key(&other.id) {
                let end = ends.entry(other.id.clone()).or_default();
                *end = other.last_index().max(*end);
                replaced.push(other.id.clone());
            }
        }
        // A timestamp makes a unique ID, because timestamps increase across leaders.
        let previous = self.recorded().map_or(0, |it| it.target_id);
        let target_id = scope.epoch.clock.stamp().0.max(previous + 1);
        let name = RecordName {
            cluster_id,
            target_id,
        };
        let record = ClusterRecord::new(ancestors.into_iter().next(), ends);
        target.write_record(&name, &record).await?;
        let destination = self.destination(target_id, target.encryption());
        scope.propose(Update::Destination(destination)).await?;
        Ok(replaced)
    }

    /// Claims the configured target instead of the recorded one.
    async fn claim_configured(
        &self,
        scope: &Scope,
        keys: Encryption,
        replaces: Replaces,
    ) -> Result<Vec<String>, BackupError> {
        let claiming = scope.claiming.lock().await;
        Target::create(&self.settings().store).await?;
        let target = self.open_target(keys).await?;
        let catalog = Catalog::read_latest(&target).await?;
        let replaced = self.claim(scope, &target, &catalog, replaces).await?;
        drop(claiming);
        let request = scope.request_survey();
        // Wait for a new survey, so that the alarms are up to date when the operator checks them.
        let surveyed = scope.wait_for(|it| (it.surveyed_request >= request).then_some(()));
        let _slow = tokio::time::timeout(SURVEY_WAIT, surveyed).await;
        Ok(replaced)
    }

    /// Moves the backup to the configured target if its URL has changed and points to a different location. The caller
    /// must have checked that all members have the new URL, which shows that the change is intended.
    ///
    /// # Errors
    /// The new target cannot be written, or the key is not the cluster's.
    pub async fn follow_changed_target(&self) -> Result<(), BackupError> {
        let (url, recorded) = (self.settings().store.redacted_url(), self.recorded());
        let Some((scope, recorded)) = self.active_scope().zip(recorded) else {
            return Ok(());
        };
        if url.is_empty() || url == recorded.url || scope.progress.borrow().survey.is_some() {
            return Ok(());
        }
        let keys = self.matching_keys()?;
        match self.check_target().await {
            Err(BackupError::Mismatch(_)) => {
                self.claim_configured(&scope, keys, Replaces::Ancestors)
                    .await?
            }
            same_place_or_unknown => return same_place_or_unknown,
        };
        let what = format!("Moved the backup from {} to {url}", recorded.url);
        Ok(scope.epoch.record_action("backup", what).await?)
    }

    /// Makes this replica's target and key the cluster's, at an operator's request. The cluster replaces all other
    /// clusters at that target. If this replica has no target, the cluster stops making backups.
    ///
    /// # Errors
    /// This replica is not the leader, the cluster is a drill or not fully upgraded, or the target cannot be written.
    pub async fn adopt_target(&self) -> Result<AdoptBackupTargetResponse, ApiError> {
        let rejected = |why: String| ApiError::Rejected(RejectReason::IllegalState, why);
        if !self.node.is_leading() {
            return Err(self.node.not_leading());
        }
        if !self.can_record() {
            return Err(rejected("upgrade all replicas first".to_owned()));
        }
        let Some(scope) = self.active_scope() else {
            return Err(rejected(match self.node.state().is_drill() {
                true => "this cluster is a drill, which makes no backups".to_owned(),
                false => {
                    "the cluster has no backup, and quorate.snapshot.target is not set".to_owned()
                }
            }));
        };
        let settings = self.settings();
        if settings.snapshot.target.is_empty() {
            let none = self.destination(0, &Encryption::default());
            scope.propose(Update::Destination(none)).await?;
            return Ok(AdoptBackupTargetResponse::default());
        }
        let adopting = async {
            self.claim_configured(&scope, self.keys()?, Replaces::All)
                .await
        };
        let replaced_cluster_ids = adopting.await.map_err(|error| match error {
            BackupError::Replica(error) => error,
            other => rejected(other.to_string()),
        })?;
        Ok(AdoptBackupTargetResponse {
            target: settings.store.redacted_url(),
            encrypted: settings.snapshot.encryption_key_file.is_some(),
            replaced_cluster_ids,
        })
    }
}
