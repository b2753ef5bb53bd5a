//! Creates, describes and drops indexes (`docs/rules.md` §8). Invalid input gets the same errors as from Milvus's
//! DataCoord.

mod progress;

use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::command::Command;
use quorate_meta::pb::{self, BuildState, IndexRow};
use quorate_meta::{CollectionId, RejectReason, SegmentId, State, feature};
use quorate_objects::FieldType;
use quorate_objects::IndexParams;
use quorate_rpc::proto::milvus::common::{self, IndexState, KeyValuePair};
use quorate_rpc::proto::milvus::index::{
    CreateIndexRequest, DescribeIndexRequest, DescribeIndexResponse, DropIndexRequest,
    GetIndexBuildProgressRequest, GetIndexBuildProgressResponse, GetIndexInfoRequest,
    GetIndexInfoResponse, GetIndexStateRequest, GetIndexStateResponse, GetIndexStatisticsRequest,
    GetIndexStatisticsResponse, GetSegmentIndexStateRequest, GetSegmentIndexStateResponse,
    IndexFilePathInfo, IndexInfo, SegmentIndexState, SegmentInfo,
};
use quorate_rpc::status::{self, Code};

use super::info::check_id_count;
use super::limits::NAME_BYTES_MAX;
use super::segment_ids;
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result, no_index, no_segment};
use crate::leader_notes::LeaderNotes;
use crate::metrics;
use crate::wire::schema_of;
use progress::{IndexProgress, Over, fail_reason};
use quorate_leadership::ResponseBudget;

impl Coordinator {
    /// Creates an index on a field; without a name it gets the field's. Repeating the request succeeds.
    /// The index is built afterwards, segment by segment.
    ///
    /// # Errors
    /// Data nodes cannot build it (`quorate_objects::index_params` has what they can), the field does not exist, it has
    /// another index or the name is taken, `CollectionNotFound`, some replicas are of an earlier release, or
    /// this replica does not lead.
    pub async fn create_index(&self, request: CreateIndexRequest) -> Result<common::Status> {
        let created = self.new_index(request).await;
        metrics::index_requested(match &created {
            Ok(_) => "success",
            Err(_) => "fail",
        });
        match created {
            Err(ApiError::Rejected(RejectReason::Exists, detail)) => Ok(status::fail(
                Code::UnexpectedError,
                format!("CreateIndex failed: {detail}"),
            )),
            Err(error) => Err(error),
            Ok(()) => Ok(status::ok()),
        }
    }

    async fn new_index(&self, mut request: CreateIndexRequest) -> Result<()> {
        let scope = self.scope()?;
        self.node.barrier(Linearizable).await?;
        let field_name = self.check_index(&mut request)?;
        let name = match request.index_name.as_str() {
            "" => field_name,
            name => name.to_owned(),
        };
        if name.len() > NAME_BYTES_MAX {
            return Err(ApiError::Invalid(format!(
                "the index name has {} bytes; the maximum is {NAME_BYTES_MAX}",
                name.len()
            )));
        }
        // As in Milvus, a repeated request succeeds whatever the index nodes can do now.
        if named(&self.state(), request.collection_id, &name)
            .next()
            .is_none()
        {
            self.check_index_nodes(&request).await?;
        }
        let index_id = scope.alloc_ids(1).await?;
        let reply = scope
            .propose_unfenced(Command::CreateIndex(pb::CreateIndex {
                index_id,
                collection_id: request.collection_id,
                field_id: request.field_id,
                name: name.clone(),
                type_params: from_pairs(request.type_params),
                index_params: from_pairs(request.index_params),
                user_params: from_pairs(request.user_index_params),
                is_auto: request.is_auto_index,
            }))
            .await
            .map_err(|error| self.name_conflict(error, request.collection_id, &name))?;
        tracing::info!(
            collection = request.collection_id,
            index = reply.id,
            name,
            "index created"
        );
        Ok(())
    }

    /// Checks the field and the parameters, and returns the field's name. An index over scalars is stored with the type
    /// that AUTOINDEX stands for: by it replicas know that readers need not wait for it (rule 1.4).
    fn check_index(&self, request: &mut CreateIndexRequest) -> Result<String> {
        let state = self.state();
        let collection = CollectionId(request.collection_id);
        let row = state.live_collection(collection).ok_or_else(|| {
            ApiError::Rejected(
                RejectReason::CollectionNotFound,
                format!("collection not found[collection={collection}]"),
            )
        })?;
        let schema = schema_of(row)?;
        let field = schema
            .fields
            .iter()
            .find(|field| field.field_id == request.field_id)
            .ok_or_else(|| {
                ApiError::Invalid(format!(
                    "collection {} has no field {}",
                    row.name, request.field_id
                ))
            })?;
        // Its index nodes know more types than ours.
        if self.settings().mode.is_milvus() {
            return Ok(field.name.clone());
        }
        let kind =
            FieldType::from_schema(field).map_err(|error| ApiError::Invalid(error.to_string()))?;
        let params = IndexParams::for_field(
            kind,
            as_text(&request.type_params),
            as_text(&request.index_params),
        )
        .map_err(|error| ApiError::Invalid(format!("field {}: {error}", field.name)))?;
        let is_new = !matches!(kind, FieldType::FloatVector { .. });
        if is_new && state.feature_level() < feature::EVERY_INDEX {
            return Err(ApiError::NotReady(format!(
                "some replicas still run an earlier release, which does not support an index on a field of type {}",
                kind.name()
            )));
        }
        if let IndexParams::Scalars(index_type) = params {
            // Either list may have it, and a data node refuses two that differ.
            for params in [&mut request.type_params, &mut request.index_params] {
                params.retain(|pair| pair.key != "index_type");
            }
            let index_type = KeyValuePair {
                key: "index_type".to_owned(),
                value: index_type.to_owned(),
            };
            request.index_params.insert(0, index_type);
        }
        Ok(field.name.clone())
    }

    /// Why an index conflicts with another one, in the words of Milvus's DataCoord and no others: clients compare them.
    fn name_conflict(&self, error: ApiError, collection: i64, name: &str) -> ApiError {
        let ApiError::Rejected(RejectReason::Exists, detail) = error else {
            return error;
        };
        tracing::info!(collection, detail, "index not created");
        let state = self.state();
        let taken = named(&state, collection, name).next().is_some();
        let words = if taken {
            "at most one distinct index is allowed per field"
        } else {
            "creating multiple indexes on same field is not supported"
        };
        ApiError::Rejected(RejectReason::Exists, words.to_owned())
    }

    /// Indexes of a collection with their progress as readers see it: parents count until the
    /// segments made of them are ready.
    ///
    /// # Errors
    /// `IndexNotFound`, or this replica does not lead.
    pub async fn describe_index(
        &self,
        request: DescribeIndexRequest,
        consistency: Consistency,
    ) -> Result<DescribeIndexResponse> {
        let notes = self.notes(consistency)?;
        let collection = request.collection_id;
        let rows = found(
            &*self.node.read(consistency).await?,
            collection,
            &request.index_name,
        )?;
        let progress = self
            .progress(&notes, collection, &rows, Over::Readers)
            .await?;
        Ok(DescribeIndexResponse {
            status: Some(status::ok()),
            index_infos: rows.into_iter().zip(&progress).map(to_info).collect(),
        })
    }

    /// Indexes of a collection with their progress in real time.
    ///
    /// # Errors
    /// `IndexNotFound`, or this replica does not lead.
    pub async fn get_index_statistics(
        &self,
        request: GetIndexStatisticsRequest,
        consistency: Consistency,
    ) -> Result<GetIndexStatisticsResponse> {
        let notes = self.notes(consistency)?;
        let collection = request.collection_id;
        let rows = found(
            &*self.node.read(consistency).await?,
            collection,
            &request.index_name,
        )?;
        let progress = self
            .progress(&notes, collection, &rows, Over::Flushed)
            .await?;
        Ok(GetIndexStatisticsResponse {
            status: Some(status::ok()),
            index_infos: rows.into_iter().zip(&progress).map(to_info).collect(),
        })
    }

    /// Whether an index is built for the segments that existed when it was created.
    ///
    /// # Errors
    /// `IndexNotFound`, several indexes and no name, or this replica does not lead.
    pub async fn get_index_state(
        &self,
        request: GetIndexStateRequest,
        consistency: Consistency,
    ) -> Result<GetIndexStateResponse> {
        let notes = self.notes(consistency)?;
        let collection = request.collection_id;
        let row = only(
            &*self.node.read(consistency).await?,
            collection,
            &request.index_name,
        )?;
        let progress = self
            .progress(&notes, collection, &[row], Over::Flushed)
            .await?;
        let progress = progress.into_iter().next().unwrap_or_default();
        Ok(GetIndexStateResponse {
            status: Some(status::ok()),
            state: progress.state().into(),
            fail_reason: progress.fail_reason,
        })
    }

    /// The state of an index for single segments.
    ///
    /// # Errors
    /// `IndexNotFound`, too many segments, or this replica does not lead.
    pub async fn get_segment_index_state(
        &self,
        request: GetSegmentIndexStateRequest,
        consistency: Consistency,
    ) -> Result<GetSegmentIndexStateResponse> {
        let ids = segment_ids(&request.segment_i_ds);
        check_id_count(ids.len())?;
        let notes = self.notes(consistency)?;
        let index = {
            let state = self.node.read(consistency).await?;
            let row = only(&state, request.collection_id, &request.index_name)?;
            row.index.unwrap_or_default()
        };
        let _turn = self.long_answer_permit(ids.len()).await?;
        let mut room = ResponseBudget::of_part("request fewer segments at a time");
        let states = self.answer_each(&ids, &mut room, |state, &id| {
            let mut told = SegmentIndexState {
                segment_id: id.0,
                index_name: index.name.clone(),
                ..Default::default()
            };
            match (state.segment(id), state.build_of(id, index.index_id)) {
                (None, _) => {
                    told.set_state(IndexState::None);
                    told.fail_reason = no_segment(id).to_string();
                }
                (Some(_), None) => told.set_state(IndexState::Unissued),
                (Some(_), Some(build)) => {
                    told.set_state(to_state(build.stage.state()));
                    told.fail_reason = fail_reason(&notes, build)?;
                    told.index_version = i32::try_from(build.version).unwrap_or(i32::MAX);
                }
            }
            Ok(told)
        });
        Ok(GetSegmentIndexStateResponse {
            status: Some(status::ok()),
            states: states.await?,
        })
    }

    /// Index files of segments, for the indexes that are built.
    ///
    /// # Errors
    /// Too many segments, or this replica does not lead.
    pub async fn get_index_infos(
        &self,
        request: GetIndexInfoRequest,
        consistency: Consistency,
    ) -> Result<GetIndexInfoResponse> {
        let mut ids = segment_ids(&request.segment_i_ds);
        check_id_count(ids.len())?;
        ids.sort_unstable();
        ids.dedup();
        let rows: Vec<IndexRow> = {
            let state = self.node.read(consistency).await?;
            let rows = named(&state, request.collection_id, &request.index_name);
            rows.cloned().collect()
        };
        let _turn = self.long_answer_permit(ids.len()).await?;
        let mut room = ResponseBudget::of_part("request fewer segments at a time");
        let settings = self.settings();
        let root = settings.mode.file_root(&settings.object_store);
        let infos = self.answer_each(&ids, &mut room, |state, &id| {
            let files = rows.iter().filter_map(|row| to_files(state, row, id));
            let mut index_infos: Vec<IndexFilePathInfo> = files.collect();
            if let Some(root) = &root {
                index_infos
                    .iter_mut()
                    .for_each(|info| for_milvus(state, info, &rows, root));
            }
            Ok(SegmentInfo {
                collection_id: request.collection_id,
                segment_id: id.0,
                enable_index: !index_infos.is_empty(),
                index_infos,
            })
        });
        let infos = infos.await?.into_iter();
        Ok(GetIndexInfoResponse {
            status: Some(status::ok()),
            segment_info: infos.map(|info| (info.segment_id, info)).collect(),
        })
    }

    /// How many rows an index is built for, and how many there are.
    ///
    /// # Errors
    /// `IndexNotFound`, several indexes and no name, or this replica does not lead.
    pub async fn get_index_build_progress(
        &self,
        request: GetIndexBuildProgressRequest,
        consistency: Consistency,
    ) -> Result<GetIndexBuildProgressResponse> {
        let collection = request.collection_id;
        let row = only(
            &*self.node.read(consistency).await?,
            collection,
            &request.index_name,
        )?;
        // The answer has no reasons.
        let notes = LeaderNotes::Missing;
        let progress = self
            .progress(&notes, collection, &[row], Over::Readers)
            .await?;
        let progress = progress.into_iter().next().unwrap_or_default();
        Ok(GetIndexBuildProgressResponse {
            status: Some(status::ok()),
            indexed_rows: progress.indexed_rows,
            total_rows: progress.total_rows,
            pending_index_rows: progress.pending_rows(),
        })
    }

    /// Drops an index, or all of a collection. Dropping one that does not exist succeeds. A request that names
    /// partitions changes nothing: it comes when they are dropped, which ends their builds, too.
    ///
    /// # Errors
    /// Several indexes and neither a name nor `drop_all`, or this replica does not lead.
    pub async fn drop_index(&self, request: DropIndexRequest) -> Result<common::Status> {
        let scope = self.scope()?;
        if !request.partition_i_ds.is_empty() {
            return Ok(status::ok());
        }
        scope
            .propose_unfenced(Command::DropIndex(pb::DropIndex {
                collection_id: request.collection_id,
                name: request.index_name,
                all: request.drop_all,
            }))
            .await?;
        Ok(status::ok())
    }
}

/// Live indexes of a live collection, by name; an empty name matches all.
fn named<'a>(
    state: &'a State,
    collection: i64,
    name: &'a str,
) -> impl Iterator<Item = &'a IndexRow> {
    let collection = CollectionId(collection);
    let live = state.live_collection(collection).is_some();
    state
        .indexes_of(collection)
        .map(|row| row.as_ref())
        .filter(move |row| {
            let own = row.index.as_ref().map(|index| index.name.as_str());
            live && (name.is_empty() || own == Some(name))
        })
}

fn found(state: &State, collection: i64, name: &str) -> Result<Vec<IndexRow>> {
    let rows: Vec<_> = named(state, collection, name).cloned().collect();
    if rows.is_empty() {
        return Err(no_index(name));
    }
    Ok(rows)
}

fn only(state: &State, collection: i64, name: &str) -> Result<IndexRow> {
    let mut rows = found(state, collection, name)?;
    match (rows.pop(), rows.len()) {
        (Some(row), 0) => Ok(row),
        (_, others) => Err(ApiError::Invalid(format!(
            "collection {collection} has {} indexes; specify one",
            others + 1
        ))),
    }
}

fn to_state(state: BuildState) -> IndexState {
    match state {
        BuildState::Unspecified => IndexState::None,
        BuildState::Init => IndexState::Unissued,
        BuildState::InProgress => IndexState::InProgress,
        BuildState::Finished => IndexState::Finished,
        BuildState::Failed => IndexState::Failed,
    }
}

fn to_info((row, progress): (IndexRow, &IndexProgress)) -> IndexInfo {
    let index = row.index.unwrap_or_default();
    IndexInfo {
        collection_id: index.collection_id,
        field_id: index.field_id,
        index_name: index.name,
        index_id: index.index_id,
        type_params: to_pairs(index.type_params),
        index_params: to_pairs(index.index_params),
        indexed_rows: progress.indexed_rows,
        total_rows: progress.total_rows,
        state: progress.state().into(),
        index_state_fail_reason: progress.fail_reason.clone(),
        is_auto_index: index.is_auto,
        user_index_params: to_pairs(index.user_params),
        pending_index_rows: progress.pending_rows(),
        ..Default::default()
    }
}

/// The files of an index for one segment, once they are built.
fn to_files(state: &State, row: &IndexRow, segment: SegmentId) -> Option<IndexFilePathInfo> {
    let index = row.index.as_ref()?;
    let build = state.build_of(segment, index.index_id)?;
    let files = build.files()?;
    if build.collection.0 != index.collection_id {
        return None;
    }
    Some(IndexFilePathInfo {
        segment_id: segment.0,
        field_id: index.field_id,
        index_id: index.index_id,
        build_id: build.id,
        index_name: index.name.clone(),
        index_params: to_pairs(index.index_params.clone()),
        index_file_paths: files.paths.clone(),
        serialized_size: files.serialized_bytes,
        index_version: i64::from(build.version),
        num_rows: build.rows,
        mem_size: files.memory_bytes,
        ..Default::default()
    })
}

/// Completes what Milvus's query nodes need to load an index: whole paths, the engine version, and the parameters of the field's type.
fn for_milvus(state: &State, info: &mut IndexFilePathInfo, rows: &[IndexRow], root: &str) {
    for path in &mut info.index_file_paths {
        *path = format!("{}/{path}", root.trim_end_matches('/'));
    }
    let files = state.build(info.build_id).and_then(|build| build.files());
    info.current_index_version = files.map_or(0, |files| files.engine());
    let id = info.index_id;
    let indexes = rows.iter().filter_map(|row| row.index.as_ref());
    let own = indexes.filter(|index| index.index_id == id);
    for pair in own.flat_map(|index| &index.type_params) {
        let is_told = info.index_params.iter().any(|told| told.key == pair.key);
        if !is_told {
            info.index_params.extend(to_pairs(vec![pair.clone()]));
        }
    }
}

fn as_text(pairs: &[KeyValuePair]) -> impl Iterator<Item = (&str, &str)> {
    pairs
        .iter()
        .map(|pair| (pair.key.as_str(), pair.value.as_str()))
}

fn from_pairs(pairs: Vec<KeyValuePair>) -> Vec<pb::KeyValue> {
    pairs
        .into_iter()
        .map(|pair| pb::KeyValue {
            key: pair.key,
            value: pair.value,
        })
        .collect()
}

fn to_pairs(pairs: Vec<pb::KeyValue>) -> Vec<KeyValuePair> {
    pairs
        .into_iter()
        .map(|pair| KeyValuePair {
            key: pair.key,
            value: pair.value,
        })
        .collect()
}

#[cfg(test)]
mod tests;
