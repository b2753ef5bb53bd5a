//! Takes over the metadata of Milvus's own DataCoord, and rolls the takeover back (`docs/milvus.md`).
//!
//! A migration has many steps. Each request performs some of them, and its response says where the next request
//! continues. What must survive a leader change is replicated: the direction of the migration, and the records. An
//! interrupted migration restarts from the beginning.

mod catalog;
mod check;
mod merge;
mod originals;
mod page;
mod rollback;
mod take;

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::RejectReason;
use quorate_meta::command::Command;
use quorate_meta::pb::{self, MilvusMove};
use quorate_rpc::proto::quorate::admin::{
    MilvusMoveProgress, MilvusMoveStep, MoveMilvusRequest, MoveMilvusResponse,
};
use tokio::time::Instant;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::milvus::{MilvusKeys, settle_changes};
use catalog::Catalog;

/// A call ends soon after this time, so that its caller sees progress.
const CALL_TIME: Duration = Duration::from_secs(5);
/// Most keys that one answer tells of.
const TOLD_MAX: usize = 100;
/// Segments forgotten by one command.
const FORGET_SLICE: u32 = 500;

/// What one call works with.
struct Mover<'a> {
    coordinator: &'a Coordinator,
    scope: &'a Scope,
    keys: MilvusKeys,
    /// What the paths of the Milvus's files begin with.
    root: String,
    dry_run: bool,
    check_files: bool,
    progress: MilvusMoveProgress,
    /// Collections and indexes, once they are read.
    catalog: Option<Arc<Catalog>>,
    left: Vec<String>,
    obstacles: Vec<String>,
}

fn refused<T>(why: impl Into<String>) -> Result<T> {
    Err(ApiError::Rejected(RejectReason::IllegalState, why.into()))
}

impl Coordinator {
    /// Refuses the Milvus's calls while its metadata moves, and after it was given back: its parts then look for another
    /// DataCoord.
    ///
    /// # Errors
    /// `NotReady`: they are not served.
    pub fn check_serves_milvus(&self, is_from_milvus: bool) -> Result<()> {
        let is_on = self.settings().mode.is_milvus();
        let is_served = {
            let state = self.state();
            // An idle component keeps its connection until a request fails, however long ago the metadata left.
            let has_left = !is_on && state.shared_ids_below() > 0 && !state.has_milvus_rows();
            match state.milvus_move() {
                MilvusMove::None | MilvusMove::Given if has_left && is_from_milvus => false,
                MilvusMove::None => true,
                MilvusMove::Given => !is_on,
                MilvusMove::Taking | MilvusMove::Giving | MilvusMove::Forgetting => false,
            }
        };
        if is_served {
            return Ok(());
        }
        Err(ApiError::NotReady(
            "Milvus's metadata is being migrated, or was rolled back to Milvus's own DataCoord"
                .into(),
        ))
    }

    /// What answers to the Milvus that this cluster serves depend on beside the state: the root paths of its keys and of
    /// its files. Empty when none is served. Only replicas with the same ones give the same answers.
    pub fn milvus_paths(&self) -> String {
        let settings = self.settings();
        match settings.mode.file_root(&settings.object_store) {
            Some(files) => format!("{} {files}", settings.mode.root_path()),
            None => String::new(),
        }
    }

    /// Takes over the metadata of the Milvus that this cluster serves, or gives it back. The answer says where the next
    /// call goes on.
    ///
    /// # Errors
    /// The mode is off, the Milvus has another active DataCoord, the metadata moves the other way, or this replica does not
    /// lead.
    pub async fn move_milvus(&self, request: MoveMilvusRequest) -> Result<MoveMilvusResponse> {
        let scope = self.scope()?;
        let settings = self.settings();
        if !settings.mode.is_milvus() {
            return refused(
                "this cluster is not configured for Milvus: set quorate.milvus.rootPath on every replica first",
            );
        }
        if request.back && request.dry_run {
            return refused("a rollback does not support a dry run");
        }
        let _single = scope.milvus_step.lock().await;
        let root_path = settings.mode.root_path().to_owned();
        let mut progress = request.progress.unwrap_or_default();
        if progress.step() == MilvusMoveStep::Begin {
            progress.root_path.clone_from(&root_path);
        } else if progress.root_path != root_path {
            return refused("quorate.milvus.rootPath has changed: restart the migration");
        }
        match request.dry_run {
            true => self.node.barrier(Linearizable).await?,
            // Nothing of an earlier call may come after what is read now.
            false => settle_changes(&scope).await?,
        }
        let mut mover = Mover {
            coordinator: self,
            scope: &scope,
            keys: MilvusKeys::new(&root_path),
            root: settings.object_store.root(),
            dry_run: request.dry_run,
            check_files: request.check_files,
            progress,
            catalog: None,
            left: Vec::new(),
            obstacles: Vec::new(),
        };
        let began = Instant::now();
        while mover.progress.step() != MilvusMoveStep::Done && began.elapsed() < CALL_TIME {
            match request.back {
                true => mover.give_back().await?,
                false => mover.take().await?,
            }
        }
        Ok(MoveMilvusResponse {
            progress: Some(mover.progress),
            left: mover.left,
            obstacles: mover.obstacles,
        })
    }

    /// The last step of a takeover, after the Milvus was told where its DataCoord is.
    pub(crate) async fn end_milvus_takeover(&self, scope: &Scope) -> Result<()> {
        // Its own DataCoord has granted rows until a moment ago, and some ids may be known from there.
        scope.root_clock.begin_anew();
        scope.ids.skip();
        turn(scope, MilvusMove::None, 0).await?;
        tracing::info!("took over Milvus's metadata");
        Ok(())
    }

    /// The last steps of giving the metadata back, and of undoing a takeover: forgets everything of the Milvus that is
    /// here. Its keys stay as they are.
    pub(crate) async fn forget_milvus(&self, scope: &Scope) -> Result<()> {
        while self.state().has_milvus_rows() {
            let command = Command::ForgetMilvus(pb::ForgetMilvus { most: FORGET_SLICE });
            scope.propose_fenced(command).await?;
        }
        // What lies under the ids so far may be the Milvus's, so orphans are found only under new ones.
        scope.ids.skip();
        turn(scope, MilvusMove::Given, 0).await
    }
}

async fn turn(scope: &Scope, to: MilvusMove, ids_below: i64) -> Result<()> {
    let to = to.into();
    let command = Command::StepMilvusMove(pb::StepMilvusMove { to, ids_below });
    let turned = scope.propose_fenced(command).await;
    scope.follow_milvus_move();
    turned.map(drop)
}

impl Mover<'_> {
    /// Begins an attempt to move the metadata this way.
    async fn begin(&mut self, to: MilvusMove) -> Result<()> {
        turn(self.scope, to, self.progress.ids_below).await?;
        self.progress.attempt = self.coordinator.state().milvus_attempt();
        Ok(())
    }

    /// Refuses to go on with an attempt if another call has begun a new one: some of what this one has done is gone.
    fn check_attempt(&self, wanted: MilvusMove) -> Result<()> {
        let state = self.coordinator.state();
        if state.milvus_move() == wanted && state.milvus_attempt() == self.progress.attempt {
            return Ok(());
        }
        refused(
            "the migration changed direction, or another request restarted it; run the command again",
        )
    }

    /// Collections and indexes, read once in a call.
    async fn catalog(&mut self) -> Result<Arc<Catalog>> {
        if let Some(known) = &self.catalog {
            return Ok(known.clone());
        }
        let now = self.scope.clock.stamp();
        let found = Arc::new(Catalog::read(self.coordinator, &self.keys, now).await?);
        self.catalog = Some(found.clone());
        Ok(found)
    }

    fn go_to(&mut self, step: MilvusMoveStep) {
        self.progress.set_step(step);
        self.progress.after.clear();
    }

    fn add_left(&mut self, what: impl Into<String>) {
        self.progress.left += 1;
        if self.left.len() < TOLD_MAX {
            self.left.push(what.into());
        }
    }

    fn add_obstacle(&mut self, what: impl Into<String>) {
        self.progress.obstacles += 1;
        if self.obstacles.len() < TOLD_MAX {
            self.obstacles.push(what.into());
        }
    }
}
