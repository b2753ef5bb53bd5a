//! Stores the collection properties that concern the DataCoord. The others are quotas, which RootCoord enforces.

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::command::Command;
use quorate_meta::feature::MILVUS_PROPERTIES;
use quorate_meta::plan::expiry::set_ttl;
use quorate_meta::plan::milvus_properties::{Properties, after_broadcast, effective_ttl};
use quorate_meta::{CollectionId, RejectReason, pb};
use quorate_rpc::proto::milvus::common::{self, KeyValuePair};
use quorate_rpc::proto::milvus::data::AlterCollectionRequest;
use quorate_rpc::status;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};

/// Attempts while the properties are changed concurrently.
const ATTEMPTS: usize = 5;

pub(super) fn properties_in(pairs: &[KeyValuePair]) -> Properties {
    Properties::from_pairs(pairs.iter().map(|pair| (&*pair.key, &*pair.value)))
}

impl Coordinator {
    /// Sets the properties in the request, and keeps the collection's others. An unknown collection is skipped.
    ///
    /// # Errors
    /// The TTL is not a number, or this replica is not the leader.
    pub async fn broadcast_altered_collection(
        &self,
        request: AlterCollectionRequest,
    ) -> Result<common::Status> {
        let scope = self.scope()?;
        let (id, altered) = (
            CollectionId(request.collection_id),
            properties_in(&request.properties),
        );
        for _ in 0..ATTEMPTS {
            let row = self
                .node
                .read(Linearizable)
                .await?
                .live_collection(id)
                .cloned();
            let Some(row) = row.filter(|_| altered != Properties::default()) else {
                return Ok(status::ok());
            };
            // RootCoord keeps an invalid TTL whatever the response is, so the previous one must no longer apply.
            let response = match altered.ttl_problem() {
                None => Ok(status::ok()),
                Some(problem) if self.settings().mode.milvus_owns(&row) => Err(ApiError::Invalid(
                    format!("{problem}; no row expires until you set a valid TTL"),
                )),
                Some(problem) => return Err(ApiError::Invalid(problem)),
            };
            let command = self.set_properties(&row, after_broadcast(&row, &altered));
            match scope.propose_unfenced(command).await {
                Err(ApiError::Rejected(RejectReason::FilesChanged, _)) => {}
                stored => return stored.and(response),
            }
        }
        Err(ApiError::Overloaded(format!(
            "too many concurrent changes to the properties of collection {id}"
        )))
    }

    /// Whether a collection's record can have Milvus's properties, instead of only the TTL.
    pub(super) fn stores_properties(&self, row: &pb::CollectionRow) -> bool {
        self.settings().mode.milvus_owns(row) && self.state().feature_level() >= MILVUS_PROPERTIES
    }

    /// The command that gives a collection these properties.
    pub(super) fn set_properties(
        &self,
        row: &pb::CollectionRow,
        properties: pb::MilvusProperties,
    ) -> Command {
        let ttl_seconds = effective_ttl(row, &properties, self.settings().mode.default_ttl());
        match self.stores_properties(row) {
            true => Command::SetMilvusProperties(pb::SetMilvusProperties {
                id: row.id,
                properties: Some(properties),
                ttl_seconds,
            }),
            false => Command::AlterCollection(set_ttl(row.id, ttl_seconds)),
        }
    }
}
