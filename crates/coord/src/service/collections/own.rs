//! Per-collection settings in requests and responses.

use quorate_meta::pb;
use quorate_meta::plan::PlanPolicy;
use quorate_meta::plan::property::{Property, altered};
use quorate_meta::text::truncate;
use quorate_rpc::proto::milvus::common::KeyValuePair;

use crate::error::{ApiError, Result};

/// Reads settings from a request.
///
/// # Errors
/// A value is no whole number.
pub(super) fn read(pairs: &[KeyValuePair]) -> Result<Vec<pb::Property>> {
    let property = |pair: &KeyValuePair| match pair.value.parse() {
        Ok(value) => Ok(pb::Property {
            key: pair.key.clone(),
            value,
        }),
        Err(_) => Err(ApiError::Invalid(format!(
            "{}: {:?} is not a whole number",
            truncate(&pair.key),
            truncate(&pair.value)
        ))),
    };
    pairs.iter().map(property).collect()
}

/// Checks that a collection can have these settings, together with those of the cluster.
///
/// # Errors
/// Why not.
pub(crate) fn check(
    cluster: &PlanPolicy,
    before: Option<&pb::CollectionOwn>,
    set: &[pb::Property],
    unset: &[String],
) -> Result<()> {
    let row = pb::CollectionRow {
        own: altered(before, set, unset).map_err(ApiError::Invalid)?,
        ..Default::default()
    };
    match cluster.of_row(&row).contradiction() {
        Some(problem) => Err(ApiError::Invalid(problem.to_owned())),
        None => Ok(()),
    }
}

/// The settings as they are written in a settings file.
pub(super) fn to_key_values(own: &pb::CollectionOwn) -> Vec<KeyValuePair> {
    let pair = |property: &pb::Property| KeyValuePair {
        key: property.key.clone(),
        value: match Property::named(&property.key) {
            Ok(known) => known.unit.show(property.value),
            // The setting is of a later release.
            Err(_) => property.value.to_string(),
        },
    };
    own.properties.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn settings_that_contradict_those_of_the_cluster_are_refused() {
        let pair = |key: &str, value: &str| KeyValuePair {
            key: key.to_owned(),
            value: value.to_owned(),
        };
        let set = read(&[pair("dataCoord.compaction.minSegmentToMerge", "40")]).unwrap();
        let refusal = check(&PlanPolicy::default(), None, &set, &[]).unwrap_err();
        assert!(
            refusal.to_string().contains("maxSegmentToMerge"),
            "{refusal}"
        );
        let most = read(&[pair("dataCoord.compaction.maxSegmentToMerge", "50")]).unwrap();
        let both = [set, most].concat();
        assert!(check(&PlanPolicy::default(), None, &both, &[]).is_ok());
        assert!(read(&[pair("dataCoord.segment.maxSize", "64MB")]).is_err());
    }
}
