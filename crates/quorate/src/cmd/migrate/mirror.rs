//! Copies a store, mirrors its changes, and reports when both sides are equal.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use quorate_etcd::KeyValue;
use quorate_etcd::api::LeaseGrantRequest;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::changes::{changes, revision_of};
use super::signals::Stage;
use super::target::{BATCH_BYTES, MigrationTarget, own};
use super::users::{UserCopy, UsersView};
use crate::cmd::etcd_file::EtcdFile;
use crate::cmd::etcd_store::{EtcdStore, OrderedKeys, is_compacted};
use crate::cmd::progress::Progress;
use crate::cmd::refused;
use crate::error::CliError;

/// Time between two checks of the source's newest revision.
const LOOK: Duration = Duration::from_secs(1);
/// How long the source must be idle before clients can move.
pub(super) const QUIET: Duration = Duration::from_secs(3);
/// Time between two notices that the source is still written to.
const TELL: Duration = Duration::from_secs(10);
/// How often the copy may turn out different before this gives up.
const ATTEMPTS: u32 = 3;

/// What both sides have.
pub(super) struct Equal {
    pub(super) keys: u64,
    pub(super) leases: usize,
    /// The source's revision.
    pub(super) revision: i64,
    pub(super) users: UsersView,
}

/// The result of comparing all keys.
struct Compared {
    revision: i64,
    keys: u64,
    /// Keys that were different or missing.
    changed: u64,
    /// Keys with their leases.
    leased: Vec<(Bytes, i64)>,
}

/// Keys that differ, to be sent together.
#[derive(Default)]
struct Batch {
    keys: Vec<KeyValue>,
    gone: Vec<Bytes>,
    bytes: usize,
}

/// A store and its copy.
pub(super) struct Mirror {
    source: EtcdStore,
    target: MigrationTarget,
    pub(super) stage: Stage,
}

impl Mirror {
    pub(super) fn new(source: EtcdStore, target: MigrationTarget) -> Self {
        Self {
            source,
            target,
            stage: Stage::default(),
        }
    }

    /// Copies everything, and then each change, until the source is idle and clients can move over: at once with
    /// `until_equal`, else after a signal.
    pub(super) async fn run(
        &self,
        users: &mut UserCopy,
        until_equal: bool,
    ) -> Result<Equal, CliError> {
        let move_over = &self.stage.move_over;
        if until_equal {
            move_over.cancel();
        }
        users.sync(&self.target).await?;
        let mut compared = self.compare("copying").await?;
        if !until_equal {
            self.stage.complete();
            quorate_runtime::stderr::tell!(
                "copied {} keys; mirroring changes. To cut over, stop all writers to the source, then press Ctrl-C",
                compared.keys
            );
        }
        let mut different = 0;
        loop {
            let Some(revision) = self.follow(users, compared.revision, move_over).await? else {
                quorate_runtime::stderr::tell!(
                    "a change cannot be mirrored incrementally; comparing all keys again"
                );
                compared = self.compare("comparing").await?;
                continue;
            };
            compared = self.compare("comparing").await?;
            if compared.revision != revision {
                // A client has written meanwhile.
                continue;
            }
            if compared.changed > 0 {
                different += 1;
                if different == ATTEMPTS {
                    return Err(never_equal());
                }
                let changed = compared.changed;
                quorate_runtime::stderr::tell!("{changed} keys differed and were copied again");
                continue;
            }
            let leases = self.source.leases().await.map_err(refused)?;
            // A takeover may have happened during the copy.
            super::datacoord::check_leases(&leases)?;
            users.sync_finally(&self.target).await?;
            let (head, _) = self.source.head().await.map_err(refused)?;
            if head.revision == revision {
                return cut_over(&self.target, compared, leases, users).await;
            }
        }
    }

    /// Makes the copy equal to the source as it is now. What is equal already is only compared.
    async fn compare(&self, doing: &'static str) -> Result<Compared, CliError> {
        loop {
            let (head, keys) = self.source.head().await.map_err(refused)?;
            if let Some(compared) = self.compare_at(head.revision, keys, doing).await? {
                return Ok(compared);
            }
            quorate_runtime::stderr::tell!(
                "revision {} was compacted at the source; retrying at a newer revision",
                head.revision
            );
        }
    }

    /// The same for the source at a revision; none when that is compacted meanwhile.
    async fn compare_at(
        &self,
        revision: i64,
        total: u64,
        doing: &'static str,
    ) -> Result<Option<Compared>, CliError> {
        let source = self.source.keys(revision);
        compare_keys(source, &self.target, &self.stage, revision, total, doing).await
    }

    /// Copies the changes after a revision. Returns the newest revision when the source is idle and clients can move
    /// over; none when the next change is compacted at the source, or too large to be copied as one.
    async fn follow(
        &self,
        users: &mut UserCopy,
        from: i64,
        move_over: &CancellationToken,
    ) -> Result<Option<i64>, CliError> {
        let mut changes = changes(&self.source, from + 1);
        let mut looks = interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut revision, mut changed) = (from, Instant::now());
        let (mut told_revision, mut told) = (from, Instant::now());
        loop {
            let events = tokio::select! {
                Some(events) = changes.next() => events,
                _ = looks.tick() => {
                    users.sync(&self.target).await?;
                    let (head, _) = self.source.head().await.map_err(refused)?;
                    let is_still = head.revision == revision && changed.elapsed() >= QUIET;
                    if is_still && move_over.is_cancelled() {
                        return Ok(Some(revision));
                    }
                    if head.revision != told_revision && told.elapsed() >= TELL {
                        quorate_runtime::stderr::tell!("{}", progress_of(revision, head.revision, move_over));
                        (told_revision, told) = (head.revision, Instant::now());
                    }
                    continue;
                }
            };
            let events = match events {
                Err(refusal) if is_compacted(&refusal) => return Ok(None),
                events => events.map_err(refused)?,
            };
            let last = events.last().map_or(revision, revision_of);
            if !self.target.change(events).await? {
                return Ok(None);
            }
            (revision, changed) = (last, Instant::now());
        }
    }
}

/// Makes the copy equal to all keys of a source at a revision. What is equal already is only compared. None when the
/// revision is compacted at the source meanwhile.
async fn compare_keys(
    mut source: impl OrderedKeys,
    target: &MigrationTarget,
    stage: &Stage,
    revision: i64,
    total: u64,
    doing: &'static str,
) -> Result<Option<Compared>, CliError> {
    let mut progress = Progress::new(doing, "keys");
    let mut compared = Compared {
        revision,
        keys: 0,
        changed: 0,
        leased: Vec::new(),
    };
    let mut batch = Batch::default();
    let mut copy = target.store().keys(0);
    loop {
        match source.read_on().await {
            Err(refusal) if is_compacted(&refusal) => return Ok(None),
            read => read.map_err(refused)?,
        }
        copy.fill(source.end()).await.map_err(refused)?;
        let order = match (source.peek(), copy.peek()) {
            (None, None) => break,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(theirs), Some(ours)) => theirs.key.cmp(&ours.key),
        };
        let theirs = order.is_le().then(|| source.take()).flatten();
        let ours = order.is_ge().then(|| copy.take()).flatten();
        if let Some(theirs) = theirs {
            compared.keys += 1;
            if theirs.lease != 0 {
                compared.leased.push((own(&theirs.key), theirs.lease));
            }
            if !ours.is_some_and(|ours| target.is_equal(&theirs, &ours)) {
                batch.bytes += theirs.key.len() + theirs.value.len();
                batch.keys.push(theirs);
                compared.changed += 1;
            }
        } else if let Some(ours) = ours {
            batch.bytes += ours.key.len();
            batch.gone.push(own(&ours.key));
            compared.changed += 1;
        }
        if batch.bytes >= BATCH_BYTES {
            let Batch { keys, gone, .. } = std::mem::take(&mut batch);
            target.set(revision, keys, gone).await?;
        }
        if batch.bytes == 0 {
            stage.copied(compared.keys);
        }
        progress.at(compared.keys, total);
    }
    // Sent even without keys: it brings the copy to this revision.
    target.set(revision, batch.keys, batch.gone).await?;
    stage.copied(compared.keys);
    Ok(Some(compared))
}

/// Copies a file, which does not change meanwhile.
pub(super) async fn copy_file(
    file: &mut EtcdFile,
    users: &mut UserCopy,
    target: &MigrationTarget,
    stage: &Stage,
) -> Result<Equal, CliError> {
    let (revision, total) = (file.revision, file.keys);
    users.sync(target).await?;
    let mut doing = "copying";
    for _ in 0..=ATTEMPTS {
        let compared = compare_keys(file.keys()?, target, stage, revision, total, doing).await?;
        if let Some(compared) = compared.filter(|compared| compared.changed == 0) {
            return cut_over(target, compared, file.leases.clone(), users).await;
        }
        doing = "comparing";
    }
    Err(never_equal())
}

/// Lets clients in once the keys are equal, and compares the users.
async fn cut_over(
    target: &MigrationTarget,
    compared: Compared,
    leases: Vec<LeaseGrantRequest>,
    users: &mut UserCopy,
) -> Result<Equal, CliError> {
    let lease_count = leases.len();
    target
        .open(compared.revision, leases, compared.leased)
        .await?;
    Ok(Equal {
        keys: compared.keys,
        leases: lease_count,
        revision: compared.revision,
        users: users.compare(&target.user_store()).await?,
    })
}

fn never_equal() -> CliError {
    let problem = anyhow::anyhow!("the copy keeps diverging from the source");
    CliError::failed(problem).hint("check whether another client is writing to it")
}

fn progress_of(revision: i64, newest: i64, move_over: &CancellationToken) -> String {
    let behind = newest.saturating_sub(revision);
    let advice = match move_over.is_cancelled() {
        true => "; the source is still receiving writes: stop its writers",
        false => "",
    };
    format!("at revision {revision}, {behind} behind{advice}")
}
