//! Garbage collection RPCs, for operators and for Milvus components.

use std::time::Duration;

use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::command::Command;
use quorate_meta::model::Segment;
use quorate_meta::plan::gc::{may_condemn, may_delete};
use quorate_meta::text::truncate;
use quorate_meta::{CollectionId, State, pb};
use quorate_rpc::proto::milvus::common;
use quorate_rpc::proto::milvus::data::{
    GcCommand, GcConfirmRequest, GcConfirmResponse, GcControlRequest,
};
use quorate_rpc::proto::quorate::admin::{
    AdoptStoreRequest, AdoptStoreResponse, GcSegment, PauseGcRequest, PauseGcResponse,
    PlanGcRequest, PlanGcResponse, ResumeGcRequest, ResumeGcResponse, RunGcRequest, RunGcResponse,
};
use quorate_rpc::status::{self, Code};

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::leader::StoreOwnership;
use crate::loops::gc::{self, GcTotals, OrphanScan};
use quorate_meta::model::restore::is_reserved_ticket;

/// Most segments that a plan names.
const NAMED_MAX: usize = 10_000;
/// How long a requested round, or a scan of the object store, may take.
const ROUND_MAX: Duration = Duration::from_secs(300);
/// Longest pause, so that one that somebody forgot does not last for ever.
const PAUSE_MAX_S: u64 = 30 * 86_400;
/// Ticket of the pause that Milvus's own call makes, which has no tickets.
const MILVUS_TICKET: &str = "GcControl";

impl Coordinator {
    /// What garbage collection would do now, and why not more.
    ///
    /// # Errors
    /// This replica does not lead, or the object store cannot be listed.
    pub async fn plan_gc(&self, request: PlanGcRequest) -> Result<PlanGcResponse> {
        let scope = self.scope()?;
        scope.confirm().await?;
        let mut response = PlanGcResponse {
            segments: self.verdicts(&scope),
            paused: match gc::may_collect(self, &scope) {
                Ok(()) => String::new(),
                Err(obstacle) => obstacle.to_string(),
            },
            ..Default::default()
        };
        if request.orphans && self.objects().is_some() {
            let scan: OrphanScan =
                tokio::time::timeout(ROUND_MAX, gc::look_for_orphans(self, &scope))
                    .await
                    .map_err(|_| {
                        ApiError::Unknown(format!(
                            "listing the object store did not finish within {ROUND_MAX:?}"
                        ))
                    })??;
            response.orphans = scan.orphans;
            response.young_orphans = scan.young;
            response.unreadable_names = scan.unreadable;
            response.foreign_objects = scan.foreign;
            response.unknown = scan.unknown.into_values().collect();
            response.orphans_kept = orphans_kept(&scope);
        }
        Ok(response)
    }

    /// Dropped segments, and how far each of them is. Those that can't be restored any more are missing until their
    /// rows are rewritten, which is soon.
    fn verdicts(&self, scope: &Scope) -> Vec<GcSegment> {
        let now = scope.clock.stamp();
        let state = self.state();
        let mut kept = gc::GcPolicies::new(self, scope);
        let mut verdict = |segment: &Segment| {
            let policy = kept.policy(&state, segment.collection);
            if segment.condemned_at.is_zero() {
                match may_condemn(&state, segment, now, &policy) {
                    Ok(()) => "to condemn".to_owned(),
                    Err(wait) => format!("waits: {wait}"),
                }
            } else {
                match may_delete(&state, segment, now, &policy) {
                    Ok(()) => "condemned".to_owned(),
                    Err(wait) => format!("condemned, waits: {wait}"),
                }
            }
        };
        state
            .condemned()
            .chain(state.dropped_segments())
            .chain(state.restorable_segments())
            .take(NAMED_MAX)
            .map(|segment| GcSegment {
                segment_id: segment.id.0,
                verdict: verdict(segment),
                dropped_at: state.dropped_at(segment).0,
            })
            .collect()
    }

    /// Runs one round now, with tolerances as configured.
    ///
    /// # Errors
    /// This replica does not lead, collection is paused or off, or the round takes too long; what
    /// is left is done by a later round.
    pub async fn run_gc(&self, request: RunGcRequest) -> Result<RunGcResponse> {
        let scope = self.scope()?;
        let mut done = GcTotals::default();
        let round = gc::round(self, &scope, request.orphans, &mut done);
        match tokio::time::timeout(ROUND_MAX, round).await {
            Ok(result) => result?,
            Err(_) => {
                return Err(ApiError::Unknown(format!(
                    "the round did not finish within {ROUND_MAX:?}; progress so far: {done:?}"
                )));
            }
        }
        Ok(RunGcResponse {
            condemned: done.condemned,
            objects_deleted: done.objects,
            segments_forgotten: done.segments,
            indexes_forgotten: done.indexes,
            collections_forgotten: done.collections,
            orphans_deleted: done.orphans,
            orphans_kept: match request.orphans {
                true => orphans_kept(&scope),
                false => String::new(),
            },
        })
    }

    /// Pauses garbage collection for a time, of one collection or of all. The pause holds whoever leads;
    /// of several pauses the longest counts.
    ///
    /// # Errors
    /// The time is 0 or too long, the ticket is reserved, or this replica does not lead.
    pub async fn pause_gc(&self, request: PauseGcRequest) -> Result<PauseGcResponse> {
        let scope = self.scope()?;
        if !(1..=PAUSE_MAX_S).contains(&request.seconds) {
            return Err(ApiError::Invalid(format!(
                "a pause must last 1 to {PAUSE_MAX_S} seconds, not {}",
                request.seconds
            )));
        }
        let ticket = match request.ticket.as_str() {
            "" => format!("pause-{}", scope.alloc_ids(1).await?),
            given if is_reserved_ticket(given) => {
                let problem =
                    format!("the ticket {given:?} is reserved for restores; choose another");
                return Err(ApiError::Invalid(problem));
            }
            given => given.to_owned(),
        };
        let until = scope.clock.stamp().plus_ms(request.seconds * 1000);
        scope
            .propose_unfenced(Command::PauseGc(pb::PauseGc {
                ticket: ticket.clone(),
                collection_id: request.collection_id,
                until: until.0,
            }))
            .await?;
        Ok(PauseGcResponse {
            ticket,
            until: until.0,
        })
    }

    /// Claims the object store for this cluster, because an operator says that nobody else uses it.
    ///
    /// # Errors
    /// It belongs to another cluster than the one named, or to one that lives; it does not answer, or this
    /// replica does not lead.
    pub async fn adopt_store(&self, request: AdoptStoreRequest) -> Result<AdoptStoreResponse> {
        let scope = self.scope()?;
        let from = Some(request.from_cluster_id).filter(|id| !id.is_empty());
        gc::claim_by_order(self, &scope, from.as_deref(), request.force).await?;
        Ok(AdoptStoreResponse {})
    }

    /// Ends a pause, or all of them; one that does not exist is no error. The pause with which a restored cluster
    /// begins ends only when the cluster has an object store for itself ([`adopt_store`](Self::adopt_store)).
    ///
    /// # Errors
    /// A restored cluster still uses another one's object store, or this replica does not lead.
    pub async fn resume_gc(&self, request: ResumeGcRequest) -> Result<ResumeGcResponse> {
        let scope = self.scope()?;
        let ends = |ticket: &str| request.ticket.is_empty() || request.ticket == ticket;
        let ends_restore = request.collection_id == 0 && {
            self.node
                .read(Linearizable)
                .await?
                .restore_ticket()
                .is_some_and(ends)
        };
        if ends_restore {
            gc::may_end_restore(self, &scope).await?;
        }
        scope
            .propose_unfenced(Command::ResumeGc(pb::ResumeGc {
                ticket: request.ticket,
                collection_id: request.collection_id,
            }))
            .await?;
        Ok(ResumeGcResponse {})
    }

    /// Whether nothing is left of a collection's partition, or with partition -1 of the whole.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn gc_confirm(
        &self,
        request: GcConfirmRequest,
        consistency: Consistency,
    ) -> Result<GcConfirmResponse> {
        let state = self.node.read(consistency).await?;
        let gc_finished = is_gone(
            &state,
            CollectionId(request.collection_id),
            request.partition_id,
        );
        Ok(GcConfirmResponse {
            status: Some(status::ok()),
            gc_finished,
        })
    }

    /// Milvus's pause and resume. Pause without a duration and unknown commands are refused in the words of
    /// Milvus's DataCoord.
    ///
    /// # Errors
    /// A duration that is no number of seconds, or this replica does not lead.
    pub async fn gc_control(&self, request: GcControlRequest) -> Result<common::Status> {
        match request.command() {
            GcCommand::Pause => {
                let duration = request.params.iter().find(|pair| pair.key == "duration");
                let Some(duration) = duration else {
                    return Ok(status::fail(
                        Code::UnexpectedError,
                        "pause duration param not found",
                    ));
                };
                let seconds = duration.value.parse().map_err(|_| {
                    ApiError::Invalid(format!(
                        "pause duration not valid, {:?} is not a number of seconds",
                        truncate(&duration.value)
                    ))
                })?;
                self.pause_gc(PauseGcRequest {
                    seconds,
                    collection_id: 0,
                    ticket: MILVUS_TICKET.into(),
                })
                .await?;
            }
            GcCommand::Resume => {
                self.resume_gc(ResumeGcRequest {
                    ticket: MILVUS_TICKET.into(),
                    collection_id: 0,
                })
                .await?;
            }
            _ => {
                return Ok(status::fail(
                    Code::UnexpectedError,
                    format!("unknown gc command: {}", request.command),
                ));
            }
        }
        Ok(status::ok())
    }
}

/// Why orphans are kept; empty if they are not.
fn orphans_kept(scope: &Scope) -> String {
    let of_owner = scope.owner.lock().as_ref().map(StoreOwnership::reason);
    let of_owner = of_owner.filter(|reason| !reason.is_empty());
    of_owner
        .or_else(|| scope.object_findings.alarm())
        .unwrap_or_default()
}

fn is_gone(state: &State, collection: CollectionId, partition: i64) -> bool {
    !state
        .segments_of(collection)
        .any(|segment| partition < 0 || segment.partition.0 == partition)
}
