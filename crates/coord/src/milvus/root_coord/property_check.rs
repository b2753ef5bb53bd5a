//! Compares the collection properties that apply with those that Milvus has, for the doctor and before a rollback.

use std::sync::Arc;
use std::time::Duration;

use quorate_meta::model::channel::belongs_to_root_coord;
use quorate_meta::pb::{CollectionRow, PropertySource};
use quorate_meta::plan::expiry::{TTL, format_ttl, ttl_seconds};
use quorate_meta::plan::milvus_properties::{
    AUTO_COMPACTION, Properties, is_auto_compaction_disabled, is_shorter, ttl_source,
};

use super::records::Record;
use super::{Records, RootCoordError};
use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::milvus::stored::PropertyReport;

/// Time for an alteration that is in progress to reach the DataCoord.
const SETTLE: Duration = Duration::from_secs(2);

/// Collections with the properties that Milvus has for them, and why RootCoord did not serve all of these.
type InMilvus = (Vec<(Arc<CollectionRow>, Properties)>, Option<String>);

impl Coordinator {
    /// Asks RootCoord for the properties of every collection. Without a response, it uses the keys, from which RootCoord
    /// will start.
    async fn properties_in_milvus(&self) -> Result<InMilvus> {
        let records = Records::read(self).await?;
        let rows: Vec<Arc<CollectionRow>> = self.state().collections().cloned().collect();
        let mut address = self.root_coord_address().await;
        let mut found = Vec::new();
        for row in rows {
            if row.dropped_at != 0
                || !belongs_to_root_coord(&row)
                || records.get(row.id) == Some(&Record::Dropped)
            {
                continue;
            }
            let mut properties = records.live(row.id).map(|it| it.properties.clone());
            if let Ok(at) = &address {
                match self.served_properties(at, row.id).await {
                    Ok(served) => properties = Some(served),
                    Err(RootCoordError::NoCollection) => continue,
                    Err(error) => address = Err(error.to_string()),
                }
            }
            found.extend(properties.map(|it| (row, it)));
        }
        let problem = address.err().filter(|_| !found.is_empty());
        Ok((found, problem))
    }

    /// Finds invalid properties, and lasting differences from Milvus.
    pub(in crate::milvus) async fn check_properties(&self) -> Result<PropertyReport> {
        let first = self.compare_properties().await?;
        if first.differences.is_empty() {
            return Ok(first);
        }
        tokio::time::sleep(SETTLE).await;
        let mut second = self.compare_properties().await?;
        second
            .differences
            .retain(|it| first.differences.contains(it));
        Ok(second)
    }

    async fn compare_properties(&self) -> Result<PropertyReport> {
        let (collections, not_served) = self.properties_in_milvus().await?;
        let mut report = PropertyReport {
            not_served,
            ..Default::default()
        };
        let default = self.settings().mode.default_ttl();
        for (row, in_milvus) in collections {
            let about =
                |problem: String| format!("collection {} ({}): {problem}", row.name, row.id);
            let own = Properties::of_row(&row);
            let invalid = own
                .ttl_problem()
                .into_iter()
                .chain(own.auto_compaction_problem());
            report.invalid.extend(invalid.map(about));
            let (ours, theirs) = (ttl_seconds(&row), in_milvus.ttl_seconds(default));
            if ours != theirs {
                let ([ours, theirs], source) = ([ours, theirs].map(format_ttl), ttl_source(&row));
                report.differences.insert(about(format!(
                    "{TTL} is {theirs} in Milvus, but Quorate applies {ours} (source: {source})"
                )));
            }
            let (ours, theirs) = (
                !is_auto_compaction_disabled(&row),
                !in_milvus.disable_auto_compaction(),
            );
            if ours != theirs {
                report.differences.insert(about(format!(
                    "{AUTO_COMPACTION} is {theirs} in Milvus, but Quorate applies {ours}"
                )));
            }
        }
        Ok(report)
    }

    /// Describes a collection whose raised TTL Milvus has lost, so that its own DataCoord would remove live rows.
    pub(in crate::milvus) async fn lost_ttl(&self) -> Result<Option<String>> {
        let default = self.settings().mode.default_ttl();
        let (collections, _) = self.properties_in_milvus().await?;
        Ok(collections.iter().find_map(|(row, in_milvus)| {
            let source = row.milvus_properties.as_ref()?.ttl.as_ref()?.source();
            let is_altered = matches!(
                source,
                PropertySource::Broadcast | PropertySource::RootCoord
            );
            let (ours, theirs) = (ttl_seconds(row), in_milvus.ttl_seconds(default));
            (is_altered && is_shorter(theirs, ours)).then(|| {
                format!(
                    "{TTL} of collection {} was set to {ours}, but Milvus has {theirs}",
                    row.name
                )
            })
        }))
    }
}
