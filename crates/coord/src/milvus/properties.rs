//! The Milvus collection properties that concern the DataCoord. The others are quotas, which RootCoord enforces.

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::command::Command;
use quorate_meta::plan::expiry::{TTL, ttl_ms};
use quorate_meta::text::truncate;
use quorate_meta::{CollectionId, pb};
use quorate_rpc::proto::milvus::common::{self, KeyValuePair};
use quorate_rpc::proto::milvus::data::AlterCollectionRequest;
use quorate_rpc::status;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::service::collections::own;

/// The property that disables automatic compaction.
const AUTO_COMPACTION: &str = "collection.autocompaction.enabled";
/// Longest time to live in seconds, some 31 years.
const SECONDS_MAX: u64 = 999_999_999;

impl Coordinator {
    /// All properties of a collection after a change. Its time to live applies at once; the leader reads the others from
    /// RootCoord's keys. As in Milvus, an unknown collection is skipped.
    ///
    /// # Errors
    /// The time to live is no number, not every replica is of a release that knows it, or this replica does not lead.
    pub async fn broadcast_altered_collection(
        &self,
        request: AlterCollectionRequest,
    ) -> Result<common::Status> {
        let scope = self.scope()?;
        self.node.barrier(Linearizable).await?;
        let id = CollectionId(request.collection_id);
        self.take_over_ttl(&scope, id, &request.properties).await?;
        Ok(status::ok())
    }

    /// Gives a collection the time to live that is among these properties, which are all it has in Milvus.
    /// Without one, `common.entityExpiration` applies.
    ///
    /// # Errors
    /// As [`broadcast_altered_collection`](Self::broadcast_altered_collection).
    pub(super) async fn take_over_ttl(
        &self,
        scope: &Scope,
        id: CollectionId,
        properties: &[KeyValuePair],
    ) -> Result<()> {
        let row = self.state().live_collection(id).cloned();
        let Some(row) = row else {
            return Ok(());
        };
        let seconds = seconds_to_live(properties, self.settings().mode.default_ttl())?;
        if ttl_ms(&row) == seconds.map(|seconds| seconds * 1000) {
            return Ok(());
        }
        let (mut set, mut unset) = (Vec::new(), Vec::new());
        match seconds {
            Some(value) => set.push(pb::Property {
                key: TTL.to_owned(),
                value,
            }),
            None => unset.push(TTL.to_owned()),
        }
        own::check(&self.settings().policy.plan, row.own.as_ref(), &set, &unset)?;
        let id = row.id;
        let command = Command::AlterCollection(pb::AlterCollection { id, set, unset });
        scope.propose_unfenced(command).await?;
        Ok(())
    }
}

/// Whether these properties disable automatic compaction. As in Milvus, so does a value that is no Boolean.
pub(super) fn is_auto_compaction_disabled(properties: &[KeyValuePair]) -> bool {
    let property = properties.iter().find(|pair| pair.key == AUTO_COMPACTION);
    property.is_some_and(|pair| !matches!(&*pair.value, "1" | "t" | "T" | "true" | "True" | "TRUE"))
}

/// How long the rows of a collection with these properties live; none: for ever.
fn seconds_to_live(properties: &[KeyValuePair], default: Option<u64>) -> Result<Option<u64>> {
    let Some(told) = properties.iter().find(|pair| pair.key == TTL) else {
        return Ok(default);
    };
    let Ok(seconds) = told.value.trim().parse::<i64>() else {
        return Err(ApiError::Invalid(format!(
            "{TTL}: {:?} is not a whole number",
            truncate(&told.value)
        )));
    };
    let seconds = u64::try_from(seconds).unwrap_or(0).min(SECONDS_MAX);
    Ok((seconds > 0).then_some(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_live_for_ever_unless_the_properties_name_a_time() {
        let of = |value: &str| {
            let pair = |key: &str, value: &str| KeyValuePair {
                key: key.to_owned(),
                value: value.to_owned(),
            };
            seconds_to_live(&[pair("mmap.enabled", "true"), pair(TTL, value)], Some(7))
        };
        assert_eq!(seconds_to_live(&[], None), Ok(None));
        assert_eq!(seconds_to_live(&[], Some(7)), Ok(Some(7)));
        assert_eq!([of("0"), of("-1")], [Ok(None), Ok(None)]);
        assert_eq!(of("3600"), Ok(Some(3600)));
        assert_eq!(of("9999999999999"), Ok(Some(SECONDS_MAX)));
        assert!(of("a day").is_err());
    }
}
