//! Records where the cluster is backed up, how far the backup lags, and when it was last verified.

use super::{Ctx, RejectReason, reject};
use crate::command::CommandOutcome;
use crate::feature;
use crate::pb::{self, update_backup::Update};
use crate::state::{Delta, State, StateChange};

/// The largest command.
const UPDATE_BYTES_MAX: usize = 16 << 10;

pub(super) fn update(
    state: &State,
    ctx: Ctx,
    cmd: &pb::UpdateBackup,
    out: &mut Delta,
) -> CommandOutcome {
    if state.feature_level() < feature::KNOWN_BACKUP {
        return reject(
            RejectReason::IllegalState,
            "the backup target is not recorded until every replica is upgraded",
        );
    }
    if prost::Message::encoded_len(cmd) > UPDATE_BYTES_MAX {
        let problem = format!("an update of the backup can have at most {UPDATE_BYTES_MAX} bytes");
        return reject(RejectReason::Invalid, problem);
    }
    let mut row = state.backup.clone();
    match cmd.update.clone() {
        None => return reject(RejectReason::Invalid, "no update"),
        Some(Update::Destination(new)) => {
            let old = row.destination.take().unwrap_or_default();
            if new.key_id != old.key_id {
                row.snapshot_from_index = ctx.pos.index;
            }
            if new.target_id != old.target_id {
                (row.verified, row.failed) = (None, None);
            }
            if new.target_id == 0 {
                row.behind_since_ms = 0;
            }
            row.destination = Some(new);
        }
        Some(Update::BehindSinceMs(since_ms)) => row.behind_since_ms = since_ms,
        Some(Update::Verification(passed)) if passed.problem.is_empty() => {
            (row.verified, row.failed) = (Some(passed), None);
        }
        Some(Update::Verification(failed)) => {
            // A new snapshot replaces corrupt files. If the verification still fails, more snapshots will not help.
            if row.failed.replace(failed).is_none() {
                row.snapshot_from_index = ctx.pos.index;
            }
        }
    }
    if row == state.backup {
        return CommandOutcome::already();
    }
    out.changes.push(StateChange::Backup(Box::new(row)));
    CommandOutcome::done()
}
