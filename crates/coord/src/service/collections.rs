//! Collection and partition RPCs, for running Quorate without Milvus's RootCoord.

pub(crate) mod own;

use std::sync::Arc;

use prost::Message;
use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::command::{Command, CommandOutcome};
use quorate_meta::decide::limits::CHANNELS_MAX;
use quorate_meta::model::schema::ClusteringOrder;
use quorate_meta::model::{Level, SegmentState};
use quorate_meta::pb::{self, CollectionRow};
use quorate_meta::plan::expiry::{expiry_cutoff, ttl_ms};
use quorate_meta::text::truncate;
use quorate_meta::validation::{self, InvalidFact, TEXT_BYTES_MAX};
use quorate_meta::{CollectionId, RejectReason, State, Ts};
use quorate_rpc::proto::milvus::schema::{CollectionSchema, DataType, FieldSchema};
use quorate_rpc::proto::quorate::collection::{
    AlterCollectionRequest, AlterCollectionResponse, Collection, CreateCollectionRequest,
    CreateCollectionResponse, CreatePartitionRequest, CreatePartitionResponse,
    DescribeCollectionRequest, DescribeCollectionResponse, DropCollectionRequest,
    DropCollectionResponse, DropPartitionRequest, DropPartitionResponse, ListCollectionsRequest,
    ListCollectionsResponse, Partition,
};

use super::answer::{IN_PAGES, Listing};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::milvus::Operation;
use crate::wire;
use crate::wire::schema_of;

/// The word for a partition in messages. Partitions have a rule of their own for names.
pub(super) const PARTITION: &str = "partition";
/// The prefix of the properties that Milvus defines for a collection.
const MILVUS_PROPERTIES: &str = "collection.";
/// Longest name.
pub const NAME_BYTES_MAX: usize = 255;
/// Field ids below this are Milvus's system fields.
const FIRST_FIELD_ID: i64 = 100;
/// Largest schema, in bytes as it is sent: every listing of collections has it.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// Most fields of a collection.
pub const FIELDS_MAX: usize = 256;
/// Largest dimension of a vector, as in Milvus.
pub const DIM_MAX: u32 = 32_768;

impl Coordinator {
    /// Creates a collection with its default partition and channels, in one entry.
    ///
    /// # Errors
    /// A bad name or schema, the name is taken by another definition, this cluster serves a Milvus, or this replica
    /// does not lead.
    pub async fn create_collection(
        &self,
        request: CreateCollectionRequest,
    ) -> Result<CreateCollectionResponse> {
        let scope = self.scope()?;
        let settings = self.settings();
        settings
            .mode
            .allows_new(Operation::CreateCollection, &request.name)?;
        check_name("collection", &request.name)?;
        let mut schema = request.schema.unwrap_or_default();
        schema.name.clone_from(&request.name);
        check_schema(&mut schema)?;
        // A collection of an earlier release may have another key, and a repeated request for it must succeed.
        if find(&self.state(), &request.name, 0).is_none() {
            check_clustering_key(&schema)?;
        }
        let shards = usize::try_from(request.shards.max(1)).unwrap_or(usize::MAX);
        if shards > CHANNELS_MAX {
            return Err(ApiError::Invalid(format!(
                "{shards} shards; the maximum is {CHANNELS_MAX}"
            )));
        }
        let properties = own::read(&request.properties)?;
        own::check(&settings.policy.plan, None, &properties, &[])?;
        let first = scope.alloc_ids(2).await?;
        let command = Command::CreateCollection(pb::CreateCollection {
            id: first,
            name: request.name.clone(),
            schema: schema.encode_to_vec().into(),
            default_partition_id: first + 1,
            channels: (0..shards)
                .map(|shard| format!("quorate-dml_{shard}_{first}v{shard}"))
                .collect(),
            row_size_bytes: wire::row_size_bytes(&schema),
            properties,
        });
        let (id, created) = match scope.propose_unfenced_outcome(command).await? {
            CommandOutcome::Done(reply) => (reply.id, true),
            CommandOutcome::Already(reply) => (reply.id, false),
            CommandOutcome::Rejected(reason, detail) => {
                return Err(ApiError::Rejected(reason, detail));
            }
        };
        let row = self.state().live_collection(CollectionId(id)).cloned();
        let row = row.ok_or_else(|| not_found(&request.name))?;
        Ok(CreateCollectionResponse {
            collection: Some(self.told(&row, Linearizable).await?),
            created,
        })
    }

    /// Gives a collection settings of its own, or takes them back. Values are whole numbers in the unit of the setting.
    ///
    /// # Errors
    /// `CollectionNotFound`, no collection can have that setting or value, or this replica does not lead.
    pub async fn alter_collection(
        &self,
        request: AlterCollectionRequest,
    ) -> Result<AlterCollectionResponse> {
        let scope = self.scope()?;
        let set = own::read(&request.properties)?;
        let row = find(
            &*self.node.read(Linearizable).await?,
            &request.name,
            request.id,
        )
        .cloned();
        let row = row.ok_or_else(|| not_found(&named(&request.name, request.id)))?;
        let settings = self.settings();
        // Milvus has no record of the other settings, which only tune the planners.
        let mut keys = set.iter().map(|it| &it.key).chain(&request.delete_keys);
        if keys.any(|key| key.starts_with(MILVUS_PROPERTIES)) {
            settings.mode.allows(Operation::AlterCollection, &row)?;
        }
        own::check(
            &settings.policy.plan,
            row.own.as_ref(),
            &set,
            &request.delete_keys,
        )?;
        let command = Command::AlterCollection(pb::AlterCollection {
            id: row.id,
            set,
            unset: request.delete_keys,
        });
        let altered = match scope.propose_unfenced_outcome(command).await? {
            CommandOutcome::Done(_) => true,
            CommandOutcome::Already(_) => false,
            CommandOutcome::Rejected(reason, detail) => {
                return Err(ApiError::Rejected(reason, detail));
            }
        };
        let row = self.state().live_collection(CollectionId(row.id)).cloned();
        let row = row.ok_or_else(|| not_found(&named(&request.name, request.id)))?;
        Ok(AlterCollectionResponse {
            collection: Some(self.told(&row, Linearizable).await?),
            altered,
        })
    }

    /// Drops a collection. Dropping one that does not exist succeeds.
    ///
    /// # Errors
    /// Milvus owns it, or this replica does not lead.
    pub async fn drop_collection(
        &self,
        request: DropCollectionRequest,
    ) -> Result<DropCollectionResponse> {
        let scope = self.scope()?;
        let id = {
            let state = self.node.read(Linearizable).await?;
            let Some(row) = find(&state, &request.name, request.id) else {
                return Ok(DropCollectionResponse { dropped: false });
            };
            self.settings()
                .mode
                .allows(Operation::DropCollection, row)?;
            row.id
        };
        let command = Command::DropCollection(pb::DropCollection { id });
        let outcome = scope.propose_unfenced_outcome(command).await?;
        Ok(DropCollectionResponse {
            dropped: matches!(outcome, CommandOutcome::Done(_)),
        })
    }

    /// A collection by name or id.
    ///
    /// # Errors
    /// `CollectionNotFound`, or this replica does not lead.
    pub async fn describe_collection(
        &self,
        request: DescribeCollectionRequest,
        consistency: Consistency,
    ) -> Result<DescribeCollectionResponse> {
        let row = find(
            &*self.node.read(consistency).await?,
            &request.name,
            request.id,
        )
        .cloned();
        let row = row.ok_or_else(|| not_found(&named(&request.name, request.id)))?;
        Ok(DescribeCollectionResponse {
            collection: Some(self.told(&row, consistency).await?),
        })
    }

    /// Collections by id.
    ///
    /// # Errors
    /// All of them are more than fits into an answer, or this replica does not lead.
    pub async fn list_collections(
        &self,
        request: ListCollectionsRequest,
        consistency: Consistency,
    ) -> Result<ListCollectionsResponse> {
        let mut listing = Listing::new(request.limit, IN_PAGES);
        let rows: Vec<Arc<CollectionRow>> = {
            let state = self.node.read(consistency).await?;
            let rows = state.collections().filter(|row| row.id > request.after_id);
            listing.choose(rows.cloned())
        };
        let _turn = self.long_answer_permit(rows.len()).await?;
        for row in &rows {
            if listing.is_full() {
                break;
            }
            let mut collection = self.told(row, consistency).await?;
            if request.without_schemas {
                collection.schema = None;
            }
            listing.add(collection)?;
            tokio::task::yield_now().await;
        }
        let (collections, more) = listing.end();
        Ok(ListCollectionsResponse { collections, more })
    }

    /// A collection with the totals of its segments.
    pub(super) async fn told(
        &self,
        row: &CollectionRow,
        consistency: Consistency,
    ) -> Result<Collection> {
        let (mut rows, mut segments, mut bytes) = (0_i64, 0, 0_u64);
        let all = self.segments_of(CollectionId(row.id));
        self.in_slices(&all, |state, slice| {
            for segment in slice.iter().filter_map(|id| state.segment(*id)) {
                if state.effective_state(segment) == SegmentState::Dropped {
                    continue;
                }
                bytes = bytes.saturating_add(segment.size_bytes);
                if segment.level != Level::L0 {
                    rows = rows.saturating_add(segment.rows);
                    segments += 1;
                }
            }
            Ok(())
        })
        .await?;
        // All rows that were removed so far had expired by now.
        let now = match self.scope() {
            Ok(scope) => scope.clock.stamp(),
            // Only the leader knows the time, and must answer if that matters.
            Err(not_leader) if consistency == Consistency::CaughtUp && ttl_ms(row).is_some() => {
                return Err(not_leader);
            }
            Err(_) => Ts::ZERO,
        };
        let expired_before = {
            let state = self.state();
            expiry_cutoff(&state, row, now.max(state.now()))
        };
        let own = row.own.clone().unwrap_or_default();
        let milvus = row.milvus.clone().unwrap_or_default();
        let mut schema = schema_of(row)?;
        if row.milvus.is_some() {
            schema.name = milvus.name;
        }
        Ok(Collection {
            database: milvus.database,
            aliases: milvus.aliases,
            id: row.id,
            name: row.name.clone(),
            schema: Some(schema),
            partitions: row
                .partitions
                .iter()
                .filter(|partition| partition.dropped_at == 0)
                .map(|partition| Partition {
                    id: partition.id,
                    name: partition.name.clone(),
                })
                .collect(),
            channels: row.channels.clone(),
            created_at: row.created_at,
            rows,
            segments,
            properties: own::to_key_values(&own),
            expired_before: expired_before.0,
            expired_rows: own.expired_rows,
            bytes,
            owned_by_milvus: self.settings().mode.milvus_owns(row),
        })
    }

    /// Checks an operation on the collection with this id. An unknown one is left to the command.
    pub(super) async fn check_owner(&self, operation: Operation, collection: i64) -> Result<()> {
        match self
            .node
            .read(Linearizable)
            .await?
            .collection(CollectionId(collection))
        {
            Some(row) => self.settings().mode.allows(operation, row),
            None => Ok(()),
        }
    }

    /// Creates a partition; the name is its natural key.
    ///
    /// # Errors
    /// `CollectionNotFound`, a bad name, too many partitions, Milvus owns the collection, or this replica does not lead.
    pub async fn create_partition(
        &self,
        request: CreatePartitionRequest,
    ) -> Result<CreatePartitionResponse> {
        let scope = self.scope()?;
        check_name(PARTITION, &request.name)?;
        self.check_owner(Operation::CreatePartition, request.collection_id)
            .await?;
        let id = scope.alloc_ids(1).await?;
        let command = Command::CreatePartition(pb::CreatePartition {
            collection_id: request.collection_id,
            id,
            name: request.name.clone(),
        });
        let (id, created) = match scope.propose_unfenced_outcome(command).await? {
            CommandOutcome::Done(reply) => (reply.id, true),
            CommandOutcome::Already(reply) => (reply.id, false),
            CommandOutcome::Rejected(reason, detail) => {
                return Err(ApiError::Rejected(reason, detail));
            }
        };
        Ok(CreatePartitionResponse {
            partition: Some(Partition {
                id,
                name: request.name,
            }),
            created,
        })
    }

    /// Drops a partition. Dropping one that does not exist succeeds.
    ///
    /// # Errors
    /// `CollectionNotFound`, the default partition, Milvus owns the collection, or this replica does not lead.
    pub async fn drop_partition(
        &self,
        request: DropPartitionRequest,
    ) -> Result<DropPartitionResponse> {
        let scope = self.scope()?;
        self.check_owner(Operation::DropPartition, request.collection_id)
            .await?;
        let command = Command::DropPartition(pb::DropPartition {
            collection_id: request.collection_id,
            name: request.name,
        });
        match scope.propose_unfenced_outcome(command).await? {
            CommandOutcome::Done(_) => Ok(DropPartitionResponse { dropped: true }),
            CommandOutcome::Already(_) => Ok(DropPartitionResponse { dropped: false }),
            CommandOutcome::Rejected(reason, detail) => Err(ApiError::Rejected(reason, detail)),
        }
    }
}

pub(crate) fn find<'a>(state: &'a State, name: &str, id: i64) -> Option<&'a Arc<CollectionRow>> {
    if name.is_empty() {
        state.live_collection(CollectionId(id))
    } else {
        state.find_collection(name)
    }
}

/// A collection as a request names it.
pub(super) fn named(name: &str, id: i64) -> String {
    match name {
        "" => id.to_string(),
        name => name.to_owned(),
    }
}

pub(super) fn not_found(what: &str) -> ApiError {
    ApiError::Rejected(
        RejectReason::CollectionNotFound,
        format!("collection not found[collection={}]", truncate(what)),
    )
}

/// Names start with a letter or an underscore and go on with letters, digits, underscores, as in Milvus. Hyphens and
/// dots are allowed after the first letter. Names of partitions may begin with a digit, in Milvus, too: many are dates.
pub(super) fn check_name(what: &str, name: &str) -> Result<()> {
    let may_begin_with_digit = what == PARTITION;
    let starts = name.chars().next().is_some_and(|c| {
        c.is_ascii_alphabetic() || c == '_' || (may_begin_with_digit && c.is_ascii_digit())
    });
    let goes_on = name
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'));
    if !starts || !goes_on || name.len() > NAME_BYTES_MAX {
        let first = if may_begin_with_digit {
            "no - or . first"
        } else {
            "a letter or _ first"
        };
        return Err(ApiError::Invalid(format!(
            "{what} name {:?}: 1 to {NAME_BYTES_MAX} letters, digits, _ - . and {first}",
            truncate(name)
        )));
    }
    Ok(())
}

/// Checks one field by itself.
fn check_field(field: &FieldSchema) -> std::result::Result<(), InvalidFact> {
    validation::field_id(field.field_id)?;
    validation::name("field name", &field.name, NAME_BYTES_MAX)?;
    validation::check_length("description", &field.description, TEXT_BYTES_MAX)?;
    let params = field.type_params.iter().chain(&field.index_params);
    for pair in params {
        validation::name("parameter", &pair.key, NAME_BYTES_MAX)?;
        validation::check_length("parameter value", &pair.value, TEXT_BYTES_MAX)?;
    }
    Ok(())
}

/// Checks a schema and gives ids to fields that have none.
fn check_schema(schema: &mut CollectionSchema) -> Result<()> {
    let bad = |problem: String| Err(ApiError::Invalid(format!("schema: {problem}")));
    validation::check_length("description", &schema.description, TEXT_BYTES_MAX)
        .map_err(|problem| ApiError::Invalid(problem.to_string()))?;
    if schema.encoded_len() > SCHEMA_BYTES_MAX {
        return bad(format!(
            "{} bytes; the maximum is {SCHEMA_BYTES_MAX}",
            schema.encoded_len()
        ));
    }
    if schema.fields.is_empty() || schema.fields.len() > FIELDS_MAX {
        return bad(format!(
            "{} fields; there must be 1 to {FIELDS_MAX}",
            schema.fields.len()
        ));
    }
    let mut next = schema
        .fields
        .iter()
        .map(|field| field.field_id.saturating_add(1))
        .fold(FIRST_FIELD_ID, i64::max);
    for field in &mut schema.fields {
        if field.field_id == 0 {
            field.field_id = next;
            next = next.saturating_add(1);
        }
    }
    for (at, field) in schema.fields.iter().enumerate() {
        let earlier = &schema.fields[..at];
        check_field(field).map_err(|problem| ApiError::Invalid(format!("schema: {problem}")))?;
        if field.name.is_empty() || earlier.iter().any(|other| other.name == field.name) {
            return bad(format!(
                "field name {:?} is empty or already in use",
                field.name
            ));
        }
        if field.field_id < FIRST_FIELD_ID
            || earlier.iter().any(|other| other.field_id == field.field_id)
        {
            return bad(format!(
                "field {}: id {} is already in use",
                field.name, field.field_id
            ));
        }
        let vector = matches!(
            field.data_type(),
            DataType::FloatVector
                | DataType::BinaryVector
                | DataType::Float16Vector
                | DataType::BFloat16Vector
        );
        if vector {
            let dim = field.type_params.iter().find(|pair| pair.key == "dim");
            let dim = dim.and_then(|pair| pair.value.parse::<u32>().ok());
            if !dim.is_some_and(|dim| (1..=DIM_MAX).contains(&dim)) {
                return bad(format!(
                    "vector field {} needs a type parameter dim from 1 to {DIM_MAX}",
                    field.name
                ));
            }
        } else if field.data_type() == DataType::None {
            return bad(format!("field {} has no data type", field.name));
        }
    }
    let keys: Vec<_> = schema.fields.iter().filter(|f| f.is_primary_key).collect();
    match keys.as_slice() {
        [key] if matches!(key.data_type(), DataType::Int64 | DataType::VarChar) => Ok(()),
        [key] => bad(format!("primary key {} must be Int64 or VarChar", key.name)),
        _ => bad("exactly one field must be the primary key".into()),
    }
}

/// Checks that at most one field is the clustering key, and that rows can be ordered by it.
fn check_clustering_key(schema: &CollectionSchema) -> Result<()> {
    let mut keys = schema.fields.iter().filter(|field| field.is_clustering_key);
    let problem = match (keys.next(), keys.next()) {
        (Some(one), Some(other)) => {
            let (one, other) = (&one.name, &other.name);
            format!("{one} and {other} are both the clustering key; choose one")
        }
        (Some(key), None) if ClusteringOrder::of(key.data_type).is_none() => format!(
            "clustering key {} is of type {}; it must be an integer, a float, VarChar or FloatVector",
            key.name,
            key.data_type().as_str_name()
        ),
        _ => return Ok(()),
    };
    Err(ApiError::Invalid(format!("schema: {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Rule 7.40
    #[test]
    fn a_clustering_key_is_one_field_that_rows_can_be_ordered_by() {
        let schema = |keys: &[DataType]| {
            let field = |data_type: &DataType| FieldSchema {
                name: data_type.as_str_name().into(),
                data_type: (*data_type).into(),
                is_clustering_key: true,
                ..Default::default()
            };
            CollectionSchema {
                fields: keys.iter().map(field).collect(),
                ..Default::default()
            }
        };
        for good in [&[][..], &[DataType::VarChar], &[DataType::FloatVector]] {
            assert_eq!(check_clustering_key(&schema(good)), Ok(()));
        }
        for bad in [
            &[DataType::Json][..],
            &[DataType::Bool],
            &[DataType::Int64, DataType::VarChar],
        ] {
            assert!(check_clustering_key(&schema(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn only_partitions_may_be_named_by_a_number() {
        for name in ["2024", "2024-06-01", "_default", "a.b"] {
            assert!(check_name(PARTITION, name).is_ok(), "{name}");
        }
        // A number names a collection by its id.
        assert!(check_name("collection", "2024").is_err());
        for name in ["", "-a", ".a", "a b", "a/b", "é", &"x".repeat(256)] {
            assert!(check_name(PARTITION, name).is_err(), "{name}");
        }
    }
}
