//! Reads collection properties from RootCoord: for a new collection, a takeover, an upgrade, or a missed broadcast.

use prost::Message;
use quorate_etcd::KeyValue;
use quorate_etcd::api::RangeRequest;
use quorate_meta::plan::expiry::ttl_seconds;
use quorate_meta::plan::milvus_properties::{
    Evidence, Properties, after_reading, effective_ttl, needs_reading,
};
use quorate_meta::{CollectionId, pb};

use super::records::{LiveRecord, Records};
use super::{RootCoordError, TIMEOUT};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::milvus::properties::properties_in;
use crate::milvus::{CollectionInfo, MilvusKeys, keys_below, table};

impl Coordinator {
    /// Finds out how far the properties in RootCoord's keys can be trusted, once for each revision of a key. That
    /// includes collections that await a takeover, because standalone Milvus must be stopped for it.
    pub(in crate::milvus) async fn gather_evidence(
        &self,
        scope: &Scope,
        records: &Records,
    ) -> Result<()> {
        scope.property_evidence.lock().retain(|id, (revision, _)| {
            records.live(*id).is_some_and(|it| it.revision == *revision)
        });
        let keys = MilvusKeys::new(self.settings().mode.root_path());
        let mut responds = true;
        for (id, record) in records.all_live() {
            let is_needed = self
                .state()
                .collection(CollectionId(id))
                .is_none_or(|row| needs_reading(row));
            if !is_needed || scope.property_evidence.lock().contains_key(&id) {
                continue;
            }
            let history = record
                .key
                .replacen(&keys.key(""), &keys.below(table::HISTORY), 1);
            let versions = keys_below(self, history + "_ts").await?;
            let evidence = match was_altered(&versions) {
                false => Evidence::Unaltered,
                true if !responds => continue,
                true => match self.evidence_of_altered(id, record, &versions).await? {
                    Ok(evidence) => evidence,
                    Err(RootCoordError::NoCollection) => continue,
                    Err(error) => {
                        tracing::info!(collection = id, %error, "failed to read collection properties; will retry");
                        responds = false;
                        continue;
                    }
                },
            };
            scope
                .property_evidence
                .lock()
                .insert(id, (record.revision, evidence));
        }
        Ok(())
    }

    /// Asks RootCoord about an altered collection. The session is read each time, because RootCoord may have restarted.
    async fn evidence_of_altered(
        &self,
        id: i64,
        record: &LiveRecord,
        versions: &[KeyValue],
    ) -> Result<std::result::Result<Evidence, RootCoordError>> {
        let Some((address, since)) = self
            .root_coord_session()
            .await
            .map_err(ApiError::NotReady)?
        else {
            return Ok(Ok(Evidence::Lost));
        };
        let written: Vec<Properties> = versions
            .iter()
            .filter(|kv| since < kv.mod_revision)
            .filter_map(|kv| CollectionInfo::decode(&kv.value[..]).ok())
            .map(|info| properties_in(&info.properties))
            .collect();
        let served = self.served_properties(&address, id).await;
        Ok(served.map(|served| Evidence::of_served(served, &record.properties, &written)))
    }

    /// The properties that RootCoord has in memory, which clients see.
    pub(super) async fn served_properties(
        &self,
        address: &str,
        id: i64,
    ) -> std::result::Result<Properties, RootCoordError> {
        let described = self
            .root_coord
            .describe_collection(address, CollectionId(id), TIMEOUT);
        Ok(properties_in(&described.await?.properties))
    }

    /// Applies the evidence and `common.entityExpiration` to a collection. The latter also applies without a record.
    pub(super) async fn sync_properties(
        &self,
        scope: &Scope,
        row: &pb::CollectionRow,
        record: Option<&LiveRecord>,
    ) -> Result<()> {
        let default = self.settings().mode.default_ttl();
        let known = row.milvus_properties.clone().unwrap_or_default();
        let properties = match record.zip(scope.property_evidence.lock().get(&row.id)) {
            Some((record, (revision, evidence))) if *revision == record.revision => {
                after_reading(row, &record.properties, evidence, default)
            }
            _ => known.clone(),
        };
        if effective_ttl(row, &properties, default) == ttl_seconds(row)
            && (properties == known || !self.stores_properties(row))
        {
            return Ok(());
        }
        // RootCoord writes the key before it broadcasts. So if the key is unchanged, `row` is not newer than the evidence.
        if let Some(record) = record {
            let request = RangeRequest {
                key: record.key.clone().into(),
                ..Default::default()
            };
            let current = self.etcd.range(request).await?.kvs;
            if current
                .first()
                .is_none_or(|kv| kv.mod_revision != record.revision)
            {
                return Ok(());
            }
        }
        scope
            .propose_fenced(self.set_properties(row, properties))
            .await
            .map(drop)
    }
}

/// Whether any version of a collection's key may come from an alteration, instead of its creation or a rename.
fn was_altered(versions: &[KeyValue]) -> bool {
    let mut previous = None;
    versions.iter().any(|kv| {
        let Ok(info) = CollectionInfo::decode(&kv.value[..]) else {
            return true;
        };
        let name = info.schema.map(|schema| schema.name);
        match previous.replace(name.clone()) {
            Some(previous) => previous == name,
            None => !kv
                .key
                .ends_with(format!("_ts{}", info.create_time).as_bytes()),
        }
    })
}
