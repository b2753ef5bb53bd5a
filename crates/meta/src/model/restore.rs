//! A cluster's origin. A restored cluster is marked by garbage collection pauses with reserved tickets, which replicas
//! of every feature level can store, and from level 7 on also by its ancestors in the backup row.

use crate::command::Command;
use crate::state::State;
use crate::time::Ts;
use crate::{feature, pb};

/// The pause with which a restored cluster begins. It ends when the cluster adopts an object store.
const RESTORE_TICKET: &str = "restore";
/// The same for a drill, in which the original cluster keeps running.
const DRILL_TICKET: &str = "restore-drill";
/// Followed by the ID of the original cluster. This pause ends at the time of the restored state, so it delays nothing.
/// The first leader removes it.
const ORIGIN_TICKET: &str = "restored-from-";

/// How far a cluster's timestamps may be ahead of its clock: the reserved window, plus the lead of a busy leader.
const CLOCK_LEAD_MS: u64 = 2000;

/// Where a cluster came from. The source is `None` if a release below feature level 7 restored it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin<'a> {
    /// It was formed empty.
    Fresh,
    /// It was restored from this state.
    Restored(Option<&'a pb::Ancestor>),
    /// It is a test restore of this state. It must contact no node, and write only to its own directories.
    Drill(Option<&'a pb::Ancestor>),
}

/// Whether a ticket is reserved for restores.
pub fn is_reserved_ticket(ticket: &str) -> bool {
    [RESTORE_TICKET, DRILL_TICKET].contains(&ticket) || ticket.starts_with(ORIGIN_TICKET)
}

fn resume(ticket: String) -> Command {
    Command::ResumeGc(pb::ResumeGc {
        ticket,
        collection_id: 0,
    })
}

/// A restore that no leader has completed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRestore {
    /// The original cluster.
    pub cluster_id: String,
    /// The time of the restored state.
    pub taken_at: Ts,
    /// The ticket of the pause with which the cluster begins.
    pub ticket: &'static str,
}

impl PendingRestore {
    /// The command that marks it as completed.
    pub fn completion(&self) -> Command {
        resume(format!("{ORIGIN_TICKET}{}", self.cluster_id))
    }
}

impl State {
    /// Where this cluster came from.
    pub fn origin(&self) -> Origin<'_> {
        let source = self.backup.ancestors.first();
        match self.restore_ticket() {
            Some(DRILL_TICKET) => Origin::Drill(source),
            None if source.is_none() => Origin::Fresh,
            _ => Origin::Restored(source),
        }
    }

    /// Whether this cluster is a [drill](Origin::Drill).
    pub fn is_drill(&self) -> bool {
        matches!(self.origin(), Origin::Drill(_))
    }

    /// The ticket of the pause with which a restored cluster begins, until it adopts an object store.
    pub fn restore_ticket(&self) -> Option<&'static str> {
        // Earlier releases let operators use these names, but only a restore pauses for ever.
        let is_endless = |ticket: &&str| {
            let pause = self.gc_pauses.get(&(0, (*ticket).to_owned()));
            pause.is_some_and(|pause| pause.until == u64::MAX)
        };
        [DRILL_TICKET, RESTORE_TICKET].into_iter().find(is_endless)
    }

    /// The restore that the next leader has to complete.
    pub fn pending_restore(&self) -> Option<PendingRestore> {
        // Apply depends on this, so it must not differ from earlier releases.
        let mut tickets = [DRILL_TICKET, RESTORE_TICKET].into_iter();
        let ticket = tickets.find(|ticket| self.has_gc_pause(ticket))?;
        self.gc_pauses().find_map(|pause| {
            let cluster_id = pause.ticket.strip_prefix(ORIGIN_TICKET)?.to_owned();
            Some(PendingRestore {
                cluster_id,
                taken_at: Ts(pause.until),
                ticket,
            })
        })
    }

    /// The commands that end all pauses of a restore.
    pub fn end_of_restore(&self) -> Vec<Command> {
        let tickets = self.gc_pauses().map(|pause| &pause.ticket);
        let reserved = tickets.filter(|ticket| is_reserved_ticket(ticket));
        reserved.cloned().map(resume).collect()
    }

    /// The first commands of a cluster that is restored from this state, which `source` had at `taken_at`.
    pub fn beginning_of_restore(
        &self,
        source: pb::Ancestor,
        taken_at: Ts,
        is_drill: bool,
    ) -> Vec<Command> {
        let ticket = if is_drill {
            DRILL_TICKET
        } else {
            RESTORE_TICKET
        };
        // All members are restored by this release.
        let level = feature::SUPPORTED;
        let raise = Command::RaiseFeatureLevel(pb::RaiseFeatureLevel { level, epoch_id: 0 });
        let pending = Command::PauseGc(pb::PauseGc {
            ticket: format!("{ORIGIN_TICKET}{}", source.cluster_id),
            collection_id: 0,
            until: taken_at.max(self.now()).plus_ms(1).0,
        });
        // The first leader skips more, by the time.
        let restore = Command::RestoreCluster(pb::RestoreCluster {
            ids_burnt: 1,
            node_ids_burnt: 1,
            revisions_burnt: 1,
            clock_bound: taken_at.plus_ms(CLOCK_LEAD_MS).0,
            gc_ticket: ticket.to_owned(),
            source: Some(source),
        });
        // The original may have been a drill itself.
        let mut commands = self.end_of_restore();
        commands.extend([raise, restore, pending]);
        commands
    }
}
