//! AssignSegmentID, AllocId and AllocTimestamp (`docs/rules.md` §2, §9).

use quorate_leadership::Consistency;
use quorate_meta::command::Command;
use quorate_meta::plan::allocate::{RowAllocation, SegmentPolicy, allocate_rows};
use quorate_meta::text::truncate;
use quorate_meta::{CollectionId, PartitionId, RejectReason, SegmentId, Ts, pb};
use quorate_rpc::proto::milvus::data::{
    AssignSegmentIdRequest, AssignSegmentIdResponse, SegmentIdAssignment, SegmentIdRequest,
};
use quorate_rpc::proto::quorate::oracle::{
    AllocIdRequest, AllocIdResponse, AllocTimestampRequest, AllocTimestampResponse,
};
use quorate_rpc::status;

use super::at_most;
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::metrics;
use crate::milvus::import::IMPORT_TIMEOUT;

/// Most items in one request.
pub const ITEMS_MAX: usize = 10_000;
/// Most segments that one request is given rows in.
pub const GRANTED_MAX: usize = 10_000;
/// Most segments one item may open.
const OPENED_MAX: i64 = 1000;
/// Most ids in one request.
pub const IDS_MAX: u32 = 1_000_000;
/// Most timestamps in one request.
pub const TIMESTAMPS_MAX: u32 = 65_536;

/// Capacity of a new segment, and its collection's settings for segments.
struct Capacity {
    rows: i64,
    size_bytes: u64,
    policy: SegmentPolicy,
}

/// The seal point in rows, with its jitter: drawn here and recorded in the command.
fn seal_rows(capacity: &Capacity) -> i64 {
    let Capacity { rows, policy, .. } = capacity;
    let jitter = quorate_raft_store::runtime::random_up_to(policy.seal_jitter_permille.into());
    policy.seal_rows(*rows, u32::try_from(jitter).unwrap_or(0))
}

impl Coordinator {
    /// Grants rows in segments. Each item is answered separately: an item that fails carries its
    /// own status; an unknown collection or a count of 0 gets no assignment at all, as in Milvus.
    ///
    /// # Errors
    /// This replica does not lead, or lost its quorum on the way.
    pub async fn assign_segment_id(
        &self,
        request: AssignSegmentIdRequest,
        consistency: Consistency,
    ) -> Result<AssignSegmentIdResponse> {
        let started = tokio::time::Instant::now();
        let scope = self.scope()?;
        at_most(ITEMS_MAX, request.segment_id_requests.len(), "items")?;
        let serves_milvus = self.settings().mode.is_milvus();
        if serves_milvus {
            let items = request.segment_id_requests.iter();
            let named = items.map(|item| (item.collection_id, item.partition_id));
            let named = named.collect();
            self.ask_root_coord(&scope, named).await?;
        }
        let assigning = self.assign_items(&scope, &request.segment_id_requests);
        let assignments = if serves_milvus {
            // The next leader takes all grants for older than the first time that it hears from RootCoord. So this one
            // must still lead after they are made.
            scope.check_lease()?;
            let assignments = assigning.await?;
            scope.confirm().await?;
            assignments
        } else {
            tokio::try_join!(assigning, scope.confirm_request(consistency))?.0
        };
        metrics::ASSIGN_MS.record(metrics::ms(started.elapsed()));
        Ok(AssignSegmentIdResponse {
            seg_id_assignments: assignments,
            status: Some(status::ok()),
        })
    }

    async fn assign_items(
        &self,
        scope: &Scope,
        items: &[SegmentIdRequest],
    ) -> Result<Vec<SegmentIdAssignment>> {
        let mut assignments = Vec::new();
        for item in items {
            let assigned = match assignments.len() < GRANTED_MAX {
                true => self.assign_item(scope, item).await,
                false => Err(ApiError::Invalid(format!(
                    "earlier items in this request were already assigned {GRANTED_MAX} segments; split the request"
                ))),
            };
            match assigned {
                Ok(granted) => assignments.extend(granted),
                Err(ApiError::Rejected(RejectReason::CollectionNotFound, _)) => {}
                // A data node that imports files looks at the status of the whole answer only.
                Err(error) if error.is_transport() || self.is_bulk_insert(item) => {
                    return Err(error);
                }
                Err(error) => assignments.push(SegmentIdAssignment {
                    channel_name: item.channel_name.clone(),
                    collection_id: item.collection_id,
                    partition_id: item.partition_id,
                    status: Some(error.to_body()),
                    ..Default::default()
                }),
            }
        }
        Ok(assignments)
    }

    async fn assign_item(
        &self,
        scope: &Scope,
        item: &SegmentIdRequest,
    ) -> Result<Vec<SegmentIdAssignment>> {
        let rows = i64::from(item.count);
        if rows == 0 {
            return Ok(Vec::new());
        }
        if item.channel_name.is_empty() {
            return Err(ApiError::Invalid("an item has no channel name".into()));
        }
        let collection = CollectionId(item.collection_id);
        let partition = PartitionId(item.partition_id);
        let capacity = self.capacity(collection, &item.channel_name)?;
        if rows / capacity.rows > OPENED_MAX {
            return Err(ApiError::Invalid(format!(
                "{rows} rows at once would open over {OPENED_MAX} segments; split the request"
            )));
        }
        if self.is_bulk_insert(item) {
            return self.open_import(scope, item, &capacity).await;
        }
        let policy = &self.settings().policy;
        let floor = self.grant_floor(scope, &self.state(), collection)?;

        // One call at a time allocates from a channel; the lock spans opening segments too.
        let grants = scope.grants.channel(&item.channel_name);
        let mut grants = grants.lock().await;
        let placements = {
            let state = self.state();
            let open = grants.candidates(&state, &item.channel_name, collection, partition, floor);
            allocate_rows(&open, rows, capacity.rows, capacity.policy.seal_permille)
        };
        let opened = placements
            .iter()
            .filter(|placement| matches!(placement, RowAllocation::New { .. }))
            .count();
        let mut fresh = match u32::try_from(opened) {
            Ok(0) => 0,
            Ok(count) => scope.alloc_ids(count).await?,
            Err(_) => return Err(ApiError::Invalid("too many rows at once".into())),
        };
        let mut placed = Vec::with_capacity(placements.len());
        let mut opening = Vec::new();
        for placement in placements {
            match placement {
                RowAllocation::Existing { segment, rows } => placed.push((segment, rows, false)),
                RowAllocation::New { rows } => {
                    placed.push((SegmentId(fresh), rows, true));
                    let command = Command::OpenSegment(new_segment(fresh, item, &capacity));
                    opening.push(scope.propose_fenced(command));
                    fresh += 1;
                }
            }
        }
        // A lost answer leaves an empty segment at worst; sealing and a checkpoint remove it.
        futures::future::try_join_all(opening).await?;
        let now = self.row_time(scope).await?;
        let expiration = u64::try_from(policy.assignment_expiration.as_millis()).unwrap_or(0);
        let expire = now.plus_ms(expiration);
        for &(segment, rows, is_new) in &placed {
            if is_new {
                grants.opened(segment);
            }
            grants.grant(segment, rows, expire);
        }
        Ok(placed
            .into_iter()
            .map(|(segment, rows, _)| granted(item, segment, rows, expire))
            .collect())
    }

    /// Whether an item is for a bulk insert of the Milvus that this cluster serves.
    fn is_bulk_insert(&self, item: &SegmentIdRequest) -> bool {
        item.is_import && self.settings().mode.is_milvus()
    }

    /// Opens a segment for the rows of one bulk insert, however many these are.
    async fn open_import(
        &self,
        scope: &Scope,
        item: &SegmentIdRequest,
        capacity: &Capacity,
    ) -> Result<Vec<SegmentIdAssignment>> {
        let id = scope.alloc_ids(1).await?;
        // A lost answer leaves a segment that nobody fills. It is dropped for its age.
        let command = Command::OpenSegment(pb::OpenSegment {
            importing: true,
            ..new_segment(id, item, capacity)
        });
        scope.propose_fenced(command).await?;
        let now = scope.clock.alloc(1).await?;
        let expire = now.plus_ms(u64::try_from(IMPORT_TIMEOUT.as_millis()).unwrap_or(0));
        let rows = i64::from(item.count);
        Ok(vec![granted(item, SegmentId(id), rows, expire)])
    }

    /// How much a new segment of a collection holds.
    fn capacity(&self, collection: CollectionId, channel: &str) -> Result<Capacity> {
        let state = self.state();
        let row = state.live_collection(collection).ok_or_else(|| {
            ApiError::Rejected(
                RejectReason::CollectionNotFound,
                format!("collection not found[collection={collection}]"),
            )
        })?;
        if state.channel(channel).is_some_and(|row| row.is_dropped()) {
            return Err(ApiError::Rejected(
                RejectReason::ChannelNotFound,
                format!("channel not found[channel={}]", truncate(channel)),
            ));
        }
        if row.row_size_bytes == 0 {
            return Err(ApiError::Internal(format!(
                "cannot estimate a row size from the schema of collection {collection}"
            )));
        }
        let policy = self.settings().policy.plan.of_row(row).segment.clone();
        Ok(Capacity {
            rows: policy.capacity(row.row_size_bytes),
            size_bytes: policy.size_bytes_max,
            policy,
        })
    }

    /// Ids, unique for ever.
    ///
    /// # Errors
    /// Too many asked for, or this replica does not lead.
    pub async fn alloc_id(
        &self,
        request: AllocIdRequest,
        consistency: Consistency,
    ) -> Result<AllocIdResponse> {
        let count = request.count.max(1);
        if count > IDS_MAX {
            return Err(ApiError::Invalid(format!(
                "{count} IDs requested at once; the maximum is {IDS_MAX}"
            )));
        }
        let scope = self.scope()?;
        let (first, ()) =
            tokio::try_join!(scope.alloc_ids(count), scope.confirm_request(consistency))?;
        Ok(AllocIdResponse { first, count })
    }

    /// Timestamps, unique for ever, increasing in real time.
    ///
    /// # Errors
    /// Too many asked for, or this replica does not lead.
    pub async fn alloc_timestamp(
        &self,
        request: AllocTimestampRequest,
        consistency: Consistency,
    ) -> Result<AllocTimestampResponse> {
        let count = request.count.max(1);
        if count > TIMESTAMPS_MAX {
            return Err(ApiError::Invalid(format!(
                "{count} timestamps requested at once; the maximum is {TIMESTAMPS_MAX}"
            )));
        }
        let scope = self.scope()?;
        let (first, ()) =
            tokio::try_join!(scope.clock.alloc(count), scope.confirm_request(consistency))?;
        Ok(AllocTimestampResponse {
            first: first.0,
            count,
        })
    }
}

fn new_segment(id: i64, item: &SegmentIdRequest, capacity: &Capacity) -> pb::OpenSegment {
    pb::OpenSegment {
        id,
        collection_id: item.collection_id,
        partition_id: item.partition_id,
        channel: item.channel_name.clone(),
        max_rows: capacity.rows,
        seal_rows: seal_rows(capacity),
        max_size_bytes: capacity.size_bytes,
        importing: false,
    }
}

fn granted(
    item: &SegmentIdRequest,
    segment: SegmentId,
    rows: i64,
    expire: Ts,
) -> SegmentIdAssignment {
    SegmentIdAssignment {
        seg_id: segment.0,
        channel_name: item.channel_name.clone(),
        count: u32::try_from(rows).unwrap_or(u32::MAX),
        collection_id: item.collection_id,
        partition_id: item.partition_id,
        expire_time: expire.0,
        status: Some(status::ok()),
    }
}
