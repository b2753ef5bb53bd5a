//! A replica's backup subsystem, and what it reports.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use quorate_leadership::{Epoch, Loops, Node, Subsystem};
use quorate_meta::text::format_duration;
use quorate_rpc::proto::quorate::admin::BackupStatus;
use quorate_runtime::millis;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::catalog::time;
use crate::leader::{self, Scope};
use crate::metrics;
use crate::settings::BackupSettings;
use crate::target::Target;

/// The lag at which the alarm is raised.
const LAG_MAX: Duration = Duration::from_secs(15);

/// Saves snapshots and archives the Raft log while this replica is the leader.
pub struct Backup {
    pub(crate) node: Arc<Node>,
    pub(crate) settings: watch::Sender<Arc<BackupSettings>>,
    /// Opened on first use: a drill must not access the target, and an unavailable target must not block startup.
    pub(crate) target: OnceLock<Target>,
    pub(crate) scope: ArcSwapOption<Scope>,
    pub(crate) background: Handle,
}

/// The messages of the cluster-wide alarms about the backup.
#[derive(Debug, Default)]
pub struct BackupAlarms {
    /// The backup's lag exceeds the limit.
    pub behind: Option<String>,
    /// The target has other clusters' backups, so a restore does not choose this cluster by default.
    pub foreign: Option<String>,
    /// The last test restore failed.
    pub unverified: Option<String>,
}

impl Subsystem for Backup {
    fn begin_epoch(self: Arc<Self>, epoch: &Arc<Epoch>, loops: &mut Loops) {
        // Checking once per epoch is enough: setting a target needs a restart, and only this leader records one.
        if !self.is_expected() {
            return;
        }
        let scope = Arc::new(Scope::new(&self.node, epoch.clone()));
        self.scope.store(Some(scope.clone()));
        leader::add_loops(&self, &scope, loops);
    }

    fn end_epoch(&self) {
        self.scope.store(None);
    }
}

impl Backup {
    /// Creates the subsystem, which runs once it is passed to [`Node::start`]. Its loops run on `background`.
    pub fn new(settings: BackupSettings, node: Arc<Node>, background: Handle) -> Arc<Self> {
        Arc::new(Self {
            node,
            settings: watch::Sender::new(Arc::new(settings)),
            target: OnceLock::new(),
            scope: ArcSwapOption::empty(),
            background,
        })
    }

    /// Uses an open store instead of opening `quorate.snapshot.target`. Call it before this replica leads.
    pub fn set_target(&self, target: Target) {
        self.target.get_or_init(|| target);
    }

    /// The current settings.
    pub fn settings(&self) -> Arc<BackupSettings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Replaces the settings.
    pub fn apply_settings(&self, settings: BackupSettings) {
        self.settings.send_replace(Arc::new(settings));
    }

    /// Whether a backup target is configured on this replica or recorded in the cluster's state.
    pub(crate) fn is_expected(&self) -> bool {
        !self.settings().snapshot.target.is_empty() || self.recorded().is_some()
    }

    /// The leader's state; `None` unless this replica leads a cluster that should have a backup.
    pub(crate) fn active_scope(&self) -> Option<Arc<Scope>> {
        let scope = self.scope.load_full()?;
        (self.is_expected() && !self.node.state().is_drill()).then_some(scope)
    }

    /// How current the backup is; `None` unless this replica leads a cluster that should have one.
    pub fn status(&self) -> Option<BackupStatus> {
        let scope = self.active_scope()?;
        let (row, settings) = (self.node.state().backup().clone(), self.settings());
        let progress = scope.progress.borrow();
        let failed = row
            .failed
            .map(|it| it.problem)
            .filter(|_| settings.snapshot.verify);
        Some(BackupStatus {
            target: match settings.snapshot.target.is_empty() {
                true => row.destination.unwrap_or_default().url,
                false => settings.store.redacted_url(),
            },
            restorable_index: progress.restorable_index().unwrap_or(0),
            lag_ms: millis(progress.lag()),
            problem: progress
                .problem()
                .or(progress.foreign.as_deref())
                .unwrap_or_default()
                .to_owned(),
            encrypted: settings.snapshot.encryption_key_file.is_some(),
            verified_ms: row.verified.map_or(0, |it| it.at_ms),
            verification_problem: failed
                .or_else(|| progress.declined.clone())
                .unwrap_or_default(),
        })
    }

    /// When the newest snapshot was taken, in milliseconds since the Unix epoch. Only the leader knows.
    pub fn snapshot_saved_ms(&self) -> Option<u64> {
        Some(self.scope.load().as_ref()?.progress.borrow().snapshot?.ms)
    }

    /// Binlogs and index files that were in use at any point since this time must be kept for the backup. `None`
    /// without a backup, and 0 until the leader has read the time from the archive.
    pub fn files_since_ms(&self) -> Option<u64> {
        Some(self.active_scope()?.progress.borrow().files_since_ms)
    }

    /// Whether the backup's lag exceeds the alarm threshold. Always false on a follower.
    pub fn is_behind(&self) -> bool {
        let scope = self.active_scope();
        scope.is_some_and(|scope| scope.progress.borrow().lag() > LAG_MAX)
    }

    /// The active backup alarms. Always empty on a follower.
    pub fn alarms(&self) -> BackupAlarms {
        let Some(scope) = self.active_scope() else {
            return BackupAlarms::default();
        };
        let failed = self.node.state().backup().failed.clone();
        let progress = scope.progress.borrow();
        BackupAlarms {
            behind: (progress.lag() > LAG_MAX).then(|| {
                let lag = format_duration(millis(progress.lag()));
                let problem = progress.problem().unwrap_or("the target is slow");
                format!("the backup is missing the writes of the last {lag}: {problem}")
            }),
            foreign: progress.foreign.clone(),
            unverified: failed.filter(|_| self.settings().snapshot.verify).map(|it| {
                format!(
                    "a test restore on replica {} failed at {}: {}. The leader saves a new snapshot and repeats the \
                     test; `quorate snapshot verify` runs it by hand",
                    it.node_id,
                    time(it.at_ms),
                    it.problem
                )
            }),
        }
    }

    /// Sets the leader's gauges, for a scrape.
    pub fn record_metrics(&self) {
        let Some(status) = self.status() else {
            return;
        };
        let seconds = |ms: u64| ms as f64 / 1e3;
        metrics::BACKUP_LAG_SECONDS.set(seconds(status.lag_ms));
        if let Some(saved_ms) = self.snapshot_saved_ms() {
            metrics::SNAPSHOT_SAVED_SECONDS.set(seconds(saved_ms));
        }
        if status.verified_ms > 0 {
            metrics::BACKUP_VERIFIED_SECONDS.set(seconds(status.verified_ms));
        }
    }
}
