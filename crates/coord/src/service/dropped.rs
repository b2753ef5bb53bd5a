//! Lists dropped items that can be restored (`docs/rules.md` §12), and previews what a drop would remove.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;
use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::command::{Command, CommandOutcome};
use quorate_meta::model::{Level, Segment};
use quorate_meta::pb::{self, CollectionRow, IndexRow, PartitionRow, Remains};
use quorate_meta::text::truncate;
use quorate_meta::{CollectionId, RejectReason, State, Ts};
use quorate_rpc::proto::quorate::collection::{
    Dropped, ListDroppedRequest, ListDroppedResponse, Partition, PreviewDropRequest,
    PreviewDropResponse, RestoreCollectionRequest, RestoreCollectionResponse, RestoreIndexRequest,
    RestoreIndexResponse, RestorePartitionRequest, RestorePartitionResponse,
};

use super::collections::{PARTITION, check_name, find, named, not_found};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result, no_index};
use crate::milvus::Operation;
use crate::wire::schema_of;
use quorate_leadership::ResponseBudget;

/// A collection or a part of it.
struct Part {
    of: Arc<CollectionRow>,
    kind: Kind,
}

enum Kind {
    Collection,
    Partition(PartitionRow),
    Index(Arc<IndexRow>),
}

impl Part {
    fn dropped_at(&self) -> u64 {
        match &self.kind {
            Kind::Collection => self.of.dropped_at,
            Kind::Partition(row) => row.dropped_at,
            Kind::Index(row) => row.dropped_at,
        }
    }

    /// Its kind, id and name.
    fn described(&self) -> (&'static str, i64, &str) {
        match &self.kind {
            Kind::Collection => ("collection", self.of.id, &*self.of.name),
            Kind::Partition(row) => (PARTITION, row.id, &*row.name),
            Kind::Index(row) => {
                let index = row.index.as_ref();
                let (id, name) = index.map_or((0, ""), |index| (index.index_id, &*index.name));
                ("index", id, name)
            }
        }
    }
}

impl Coordinator {
    /// What was dropped and can be restored, the latest drop first.
    ///
    /// # Errors
    /// It is more than fits into an answer, or this replica does not lead.
    pub async fn list_dropped(
        &self,
        request: ListDroppedRequest,
        consistency: Consistency,
    ) -> Result<ListDroppedResponse> {
        let mut parts = dropped_parts(&*self.node.read(consistency).await?, request.collection_id);
        parts.sort_by_key(|part| Reverse(part.dropped_at()));
        let _turn = self.long_answer_permit(parts.len()).await?;
        let mut room = ResponseBudget::of_whole("specify a collection");
        let mut dropped = Vec::with_capacity(parts.len());
        for part in &parts {
            let measured = self.measured(part).await?;
            room.take(&measured)?;
            dropped.push(measured);
        }
        Ok(ListDroppedResponse { dropped })
    }

    /// What a drop would take away, and until when it could be restored.
    ///
    /// # Errors
    /// There is no such collection, partition or index, Milvus owns it, or this replica does not lead.
    pub async fn preview_drop(&self, request: PreviewDropRequest) -> Result<PreviewDropResponse> {
        let part = {
            let state = self.node.read(Linearizable).await?;
            let of = find(&state, &request.name, request.id).cloned();
            let of = of.ok_or_else(|| not_found(&named(&request.name, request.id)))?;
            let kind = match (&*request.partition, &*request.index) {
                ("", "") => Kind::Collection,
                ("", index) => {
                    let mut live = state.indexes_of(CollectionId(of.id));
                    let found = live.find(|row| index_name(row) == index).cloned();
                    Kind::Index(found.ok_or_else(|| no_index(index))?)
                }
                (partition, _) => {
                    let mut live = of.partitions.iter().filter(|row| row.dropped_at == 0);
                    let found = live.find(|row| row.name == partition).cloned();
                    Kind::Partition(found.ok_or_else(|| no_partition(partition))?)
                }
            };
            let operation = match kind {
                Kind::Collection => Operation::DropCollection,
                Kind::Partition(_) => Operation::DropPartition,
                Kind::Index(_) => Operation::DropIndex,
            };
            self.settings().mode.allows(operation, &of)?;
            Part { of, kind }
        };
        Ok(PreviewDropResponse {
            dropped: Some(self.measured(&part).await?),
        })
    }

    /// Something that is dropped, or would be, with its rows and bytes.
    async fn measured(&self, part: &Part) -> Result<Dropped> {
        let id = CollectionId(part.of.id);
        let gone = part.of.partitions.iter().filter(|row| row.dropped_at != 0);
        let gone: BTreeSet<i64> = gone.map(|row| row.id).collect();
        let (kind, own_id, name) = part.described();
        let (mut rows, mut bytes) = (0_i64, 0_u64);
        let all = self.segments_of(id);
        self.in_slices(&all, |state, slice| {
            for segment in slice.iter().filter_map(|id| state.kept_segment(*id)) {
                let in_it = match &part.kind {
                    Kind::Partition(row) => segment.partition.0 == row.id,
                    _ => !gone.contains(&segment.partition.0),
                };
                if in_it {
                    let (its_rows, its_bytes) = share(state, segment, part);
                    rows = rows.saturating_add(its_rows);
                    bytes = bytes.saturating_add(its_bytes);
                }
            }
            Ok(())
        })
        .await?;
        let dropped_at = self.state().wall_time(Ts(part.dropped_at())).0;
        Ok(Dropped {
            kind: kind.to_owned(),
            id: own_id,
            name: name.to_owned(),
            collection_id: part.of.id,
            collection: part.of.name.clone(),
            rows,
            bytes,
            dropped_at,
            restorable_until: self.restorable_until(part),
        })
    }

    fn restorable_until(&self, part: &Part) -> u64 {
        let settings = self.settings();
        let state = self.state();
        let dropped_at = part.dropped_at();
        if dropped_at == 0 && state.left_by_drop(&part.of) != Remains::All {
            return 0;
        }
        if !settings.policy.gc.enabled {
            return u64::MAX;
        }
        let id = CollectionId(part.of.id);
        let tolerance_ms = settings.policy.plan.of(&state, id).gc.drop_tolerance_ms;
        let since = Ts::unless_zero(dropped_at).unwrap_or_else(|| state.now());
        let paused = state.gc_pause(id, state.now()).unwrap_or_default();
        state
            .wall_time(since)
            .plus_ms(tolerance_ms.max(paused.ms_since(since)))
            .0
    }

    /// Brings a dropped collection back, with all that it had when it was dropped.
    ///
    /// # Errors
    /// It is too late, the name is taken, nothing of this name was dropped, or this replica does not lead.
    pub async fn restore_collection(
        &self,
        request: RestoreCollectionRequest,
    ) -> Result<RestoreCollectionResponse> {
        let scope = self.scope()?;
        let settings = self.settings();
        let name = named(&request.name, request.id);
        settings
            .mode
            .allows_new(Operation::RestoreCollection, &name)?;
        if !request.new_name.is_empty() {
            check_name("collection", &request.new_name)?;
        }
        let row = dropped_collection(
            &*self.node.read(Linearizable).await?,
            &request.name,
            request.id,
        );
        let row =
            row.ok_or_else(|| nothing_left(RejectReason::CollectionNotFound, "collection", &name))?;
        settings.mode.allows(Operation::RestoreCollection, &row)?;
        let schema = match request.new_name.as_str() {
            "" => Vec::new(),
            name => {
                let mut schema = schema_of(&row)?;
                name.clone_into(&mut schema.name);
                schema.encode_to_vec()
            }
        };
        let command = Command::RestoreCollection(pb::RestoreCollection {
            id: row.id,
            name: request.new_name,
            schema: schema.into(),
        });
        let restored = is_new(scope.propose_unfenced_outcome(command).await?)?;
        let row = self.state().live_collection(CollectionId(row.id)).cloned();
        let row = row.ok_or_else(|| not_found(&named(&request.name, request.id)))?;
        Ok(RestoreCollectionResponse {
            collection: Some(self.told(&row, Linearizable).await?),
            restored,
        })
    }

    /// Brings a dropped partition back into its collection.
    ///
    /// # Errors
    /// As [`restore_collection`](Self::restore_collection), or its collection is dropped, too.
    pub async fn restore_partition(
        &self,
        request: RestorePartitionRequest,
    ) -> Result<RestorePartitionResponse> {
        let scope = self.scope()?;
        if !request.new_name.is_empty() {
            check_name(PARTITION, &request.new_name)?;
        }
        let collection = CollectionId(request.collection_id);
        let row = {
            let state = self.node.read(Linearizable).await?;
            let row = state.live_collection(collection);
            let row = row.ok_or_else(|| not_found(&collection.to_string()))?;
            self.settings()
                .mode
                .allows(Operation::RestorePartition, row)?;
            let meant = row.partitions.iter().filter(|own| match &*request.name {
                "" => own.id == request.id,
                name => own.name == name && fits(request.id, own.id),
            });
            let latest = meant.max_by_key(|own| (own.remains() == Remains::All, own.dropped_at));
            latest.cloned()
        };
        let row = row.ok_or_else(|| {
            let what = named(&request.name, request.id);
            nothing_left(RejectReason::PartitionNotFound, PARTITION, &what)
        })?;
        let name = match request.new_name.as_str() {
            "" => row.name,
            name => name.to_owned(),
        };
        let command = Command::RestorePartition(pb::RestorePartition {
            collection_id: collection.0,
            id: row.id,
            name: request.new_name,
        });
        let restored = is_new(scope.propose_unfenced_outcome(command).await?)?;
        Ok(RestorePartitionResponse {
            partition: Some(Partition { id: row.id, name }),
            restored,
        })
    }

    /// Brings a dropped index back. Segments that have no build of it yet get one.
    ///
    /// # Errors
    /// As [`restore_partition`](Self::restore_partition), or its field has another index.
    pub async fn restore_index(
        &self,
        request: RestoreIndexRequest,
    ) -> Result<RestoreIndexResponse> {
        let scope = self.scope()?;
        let row = {
            let state = self.node.read(Linearizable).await?;
            match &*request.name {
                "" => state.index(request.id).cloned(),
                name => {
                    let dropped = state.dropped_indexes().filter(|row| row.dropped_at != 0);
                    let live = state.indexes_of(CollectionId(request.collection_id));
                    let meant = dropped.chain(live).filter(|row| {
                        row.index.as_ref().is_some_and(|index| {
                            index.collection_id == request.collection_id
                                && index.name == name
                                && fits(request.id, index.index_id)
                        })
                    });
                    meant
                        .max_by_key(|row| (row.remains() == Remains::All, row.dropped_at))
                        .cloned()
                }
            }
        };
        let index = row.as_ref().and_then(|row| row.index.as_ref());
        let collection = index.map_or(request.collection_id, |index| index.collection_id);
        self.check_owner(Operation::RestoreIndex, collection)
            .await?;
        let index = index.ok_or_else(|| no_index(&named(&request.name, request.id)))?;
        let name = match request.new_name.as_str() {
            "" => index.name.clone(),
            name => name.to_owned(),
        };
        let command = Command::RestoreIndex(pb::RestoreIndex {
            index_id: index.index_id,
            name: request.new_name.clone(),
        });
        let restored = is_new(scope.propose_unfenced_outcome(command).await?)?;
        Ok(RestoreIndexResponse {
            id: index.index_id,
            name,
            restored,
        })
    }
}

/// Everything that can be restored, or what was part of one collection. What belongs to a dropped collection comes back
/// with it.
fn dropped_parts(state: &State, collection_id: i64) -> Vec<Part> {
    let is_wanted = |row: &&Arc<CollectionRow>| collection_id == 0 || row.id == collection_id;
    let whole = state.restorable_collections().filter(is_wanted);
    let mut parts: Vec<Part> = whole
        .map(|row| Part {
            of: row.clone(),
            kind: Kind::Collection,
        })
        .collect();
    for of in state.collections().filter(is_wanted) {
        let dropped = of.partitions.iter().filter(|row| row.dropped_at != 0);
        let kept = dropped.filter(|row| row.remains() == Remains::All);
        parts.extend(kept.map(|row| Part {
            of: of.clone(),
            kind: Kind::Partition(row.clone()),
        }));
    }
    for row in state.restorable_indexes() {
        let of = row.index.as_ref().map(|index| index.collection_id);
        let of = of.and_then(|id| state.live_collection(CollectionId(id)));
        parts.extend(of.filter(is_wanted).map(|of| Part {
            of: of.clone(),
            kind: Kind::Index(row.clone()),
        }));
    }
    parts
}

/// The collection that a request means: by name the one that was dropped last, if possible one that can be restored. A
/// live one is meant only if none of its name was dropped, so that a request can be repeated.
fn dropped_collection(state: &State, name: &str, id: i64) -> Option<Arc<CollectionRow>> {
    if name.is_empty() {
        return state.collection(CollectionId(id)).cloned();
    }
    let dropped = state
        .tombstoned_collections()
        .filter(|row| row.dropped_at != 0);
    let all = dropped.chain(state.collection_named(name));
    all.filter(|row| row.name == name && fits(id, row.id))
        .max_by_key(|row| (row.remains() == Remains::All, row.dropped_at))
        .cloned()
}

/// Whether a request that has a name can mean this id. With an id of its own it chooses among those of that name.
fn fits(asked: i64, id: i64) -> bool {
    asked == 0 || asked == id
}

/// The rows and bytes of a segment that go with a drop.
fn share(state: &State, segment: &Segment, part: &Part) -> (i64, u64) {
    if let Kind::Index(row) = &part.kind {
        let id = row.index.as_ref().map_or(0, |index| index.index_id);
        let build = state.build_of(segment.id, id);
        let files = build.and_then(|build| build.files());
        return files.map_or((0, 0), |files| (segment.rows, files.serialized_bytes));
    }
    let files = state.builds_of(segment.id);
    let files = files.filter_map(|build| build.files().map(|files| files.serialized_bytes));
    let rows = match segment.level {
        Level::L0 => 0,
        _ => segment.rows,
    };
    (rows, files.fold(segment.size_bytes, u64::saturating_add))
}

fn index_name(row: &IndexRow) -> &str {
    row.index.as_ref().map_or("", |index| index.name.as_str())
}

fn no_partition(name: &str) -> ApiError {
    ApiError::Rejected(
        RejectReason::PartitionNotFound,
        format!("partition not found[partition={}]", truncate(name)),
    )
}

/// Nothing of this name was dropped, or so long ago that nobody remembers it.
fn nothing_left(reason: RejectReason, what: &str, name: &str) -> ApiError {
    let name = truncate(name);
    let detail = format!(
        "there is no dropped {what} {name}; dropped data is kept for a limited time (dataCoord.gc.dropTolerance), and \
         `quorate collections list --dropped` shows what can be restored"
    );
    ApiError::Rejected(reason, detail)
}

/// Whether a command has changed something, or had been carried out before.
fn is_new(outcome: CommandOutcome) -> Result<bool> {
    match outcome {
        CommandOutcome::Done(_) => Ok(true),
        CommandOutcome::Already(_) => Ok(false),
        CommandOutcome::Rejected(reason, detail) => Err(ApiError::Rejected(reason, detail)),
    }
}
