//! Checks collections, indexes, checkpoints and load entries against each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost::Message;
use quorate_etcd_server::EtcdResult;
use quorate_meta::Ts;
use quorate_meta::model::compaction::MILVUS_IDS;
use quorate_rpc::proto::milvus::index::IndexInfo;
use quorate_rpc::proto::milvus::msg::MsgPosition;

use super::findings::{Check, Findings, counted, format_age};
use super::segments::SegmentTotals;
use super::survey::Survey;
use crate::milvus::stored::{KeyReader, RootCatalog, StoredCollection, table_values, told};
use crate::milvus::{FieldIndex, MilvusKeys, table};

/// A checkpoint further behind is a finding. Milvus flushes buffered rows after ten minutes by default.
pub const CHECKPOINT_LAG_MAX: Duration = Duration::from_secs(3600);
/// A drop marks the segments within this time. It ends when garbage collection has deleted them, after
/// `dataCoord.gc.dropTolerance`, which is 3 h or a day by default.
const DROP_SEGMENTS_MS_MAX: u64 = 3_600_000;
const DROP_MS_MAX: u64 = 48 * 3_600_000;
/// RootCoord deletes a tombstone after this time.
const TOMBSTONE_MS: u64 = 24 * 3_600_000;
/// QueryCoord's loaded collections.
const LOADS: &str = "querycoord-collection-loadinfo";

/// All metadata but the segments.
pub(super) struct Catalog {
    pub root: RootCatalog,
    /// Those that are not dropped, by ID.
    pub indexes: BTreeMap<i64, IndexInfo>,
    dropped_indexes: u64,
    /// Timestamps by channel.
    checkpoints: Vec<(String, u64)>,
    loaded: Vec<i64>,
}

/// The messages of a table, with the rest of their keys.
async fn messages<M: Message + Default>(
    reader: &KeyReader<'_>,
    keys: &MilvusKeys,
    table: &str,
    findings: &mut Findings,
) -> EtcdResult<Vec<(String, M)>> {
    let mut messages = Vec::new();
    for (rest, value) in table_values(reader, keys, table).await? {
        match M::decode(value) {
            Ok(message) => messages.push((rest, message)),
            Err(error) => findings.add(
                Check::UnreadableKey,
                &told(table, &rest, &error.to_string()),
            ),
        }
    }
    Ok(messages)
}

/// The indexes that are not dropped, and the number of the others.
pub(super) async fn read_indexes(
    reader: &KeyReader<'_>,
    keys: &MilvusKeys,
    findings: &mut Findings,
) -> EtcdResult<(BTreeMap<i64, IndexInfo>, u64)> {
    let all = messages::<FieldIndex>(reader, keys, table::INDEXES, findings).await?;
    let dropped = all.iter().filter(|(_, index)| index.deleted).count() as u64;
    let live = all.into_iter().filter(|(_, index)| !index.deleted);
    let live = live.filter_map(|(_, index)| index.index_info);
    Ok((live.map(|index| (index.index_id, index)).collect(), dropped))
}

/// The collection in the name of a virtual channel, `PHYSICAL_COLLECTIONvSHARD`.
fn collection_in(channel: &str) -> Option<i64> {
    channel.rsplit_once('_')?.1.split_once('v')?.0.parse().ok()
}

impl Catalog {
    pub async fn read(
        reader: &KeyReader<'_>,
        keys: &MilvusKeys,
        findings: &mut Findings,
    ) -> EtcdResult<Self> {
        let root = RootCatalog::read(reader, keys).await?;
        root.damaged
            .iter()
            .for_each(|text| findings.add(Check::UnreadableKey, text));
        let (indexes, dropped_indexes) = read_indexes(reader, keys, findings).await?;
        let checkpoints =
            messages::<MsgPosition>(reader, keys, table::CHECKPOINTS, findings).await?;
        let loaded = table_values(reader, keys, LOADS).await?;
        Ok(Self {
            root,
            indexes,
            dropped_indexes,
            checkpoints: checkpoints
                .into_iter()
                .map(|(channel, at)| (channel, at.timestamp))
                .collect(),
            loaded: loaded
                .iter()
                .filter_map(|(id, _)| id.parse().ok())
                .collect(),
        })
    }

    /// Whether a collection has no key, or only a tombstone.
    pub fn lacks(&self, collection: i64) -> bool {
        !self.root.collections.contains_key(&collection)
            && !self.root.unreadable.contains(&collection)
    }

    /// The name of a collection; empty if it has none.
    pub fn name(&self, collection: i64) -> &str {
        let stored = self.root.collections.get(&collection);
        stored
            .and_then(|it| it.info.schema.as_ref())
            .map_or("", |schema| &schema.name)
    }

    /// A collection in a message.
    pub fn described(&self, collection: i64) -> String {
        match self.name(collection) {
            "" => format!("collection {collection}"),
            name => format!("collection {name} ({collection})"),
        }
    }

    pub fn check(&self, survey: &Survey, totals: &SegmentTotals, findings: &mut Findings) {
        findings.leftover_keys += self.dropped_indexes;
        for index in self
            .indexes
            .values()
            .filter(|it| self.lacks(it.collection_id))
        {
            let IndexInfo {
                index_name,
                index_id,
                collection_id,
                ..
            } = index;
            let text = format!("index {index_name} ({index_id}) of collection {collection_id}");
            findings.add(Check::IndexWithoutCollection, &text);
        }
        for id in self.loaded.iter().filter(|id| self.lacks(**id)) {
            findings.add(Check::LoadWithoutCollection, &format!("{LOADS}/{id}"));
        }
        self.check_checkpoints(survey.now_ms, totals, findings);
        match survey.now_ms {
            Some(now_ms) => self.check_drops(now_ms, survey, totals, findings),
            None => findings.not_checked(
                "the age of checkpoints and drops: Milvus's kv/gid/timestamp key is missing",
            ),
        }
    }

    fn check_checkpoints(
        &self,
        now_ms: Option<u64>,
        totals: &SegmentTotals,
        findings: &mut Findings,
    ) {
        let collections = self.root.collections.values();
        let owners =
            collections.flat_map(|it| it.info.virtual_channel_names.iter().map(move |channel| (&**channel, it)));
        let owners: BTreeMap<&str, &StoredCollection> = owners.collect();
        let is_among = |ids: &BTreeSet<i64>, channel| {
            collection_in(channel).is_some_and(|id| ids.contains(&id))
        };
        for (channel, ts) in &self.checkpoints {
            let lag_ms = now_ms.map_or(0, |now_ms| now_ms.saturating_sub(Ts(*ts).ms()));
            // An ID of Milvus is the timestamp of its allocation.
            let is_forgotten = |id: i64| {
                let was_in_use = id >= MILVUS_IDS.begin && id.unsigned_abs() < *ts;
                was_in_use
                    && lag_ms > TOMBSTONE_MS
                    && self.lacks(id)
                    && !totals.live_with_rows.contains_key(&id)
            };
            match owners.get(&**channel) {
                None if is_among(&self.root.unreadable, channel) => {}
                // Milvus 2.3 keeps the checkpoint of a dropped collection that had no segments.
                None if *ts == u64::MAX
                    || is_among(&self.root.deleted, channel)
                    || collection_in(channel).is_some_and(is_forgotten) =>
                {
                    findings.leftover_keys += 1;
                }
                None => findings.add(
                    Check::CheckpointWithoutCollection,
                    &format!("{}/{channel}", table::CHECKPOINTS),
                ),
                Some(owner)
                    if owner.info.state == 0
                        && Duration::from_millis(lag_ms) > CHECKPOINT_LAG_MAX =>
                {
                    let (owner, lag) = (self.described(owner.info.id), format_age(lag_ms));
                    findings.add(
                        Check::CheckpointBehind,
                        &format!("{channel} of {owner} is {lag} behind"),
                    );
                }
                Some(_) => {}
            }
        }
    }

    fn check_drops(
        &self,
        now_ms: u64,
        survey: &Survey,
        totals: &SegmentTotals,
        findings: &mut Findings,
    ) {
        let mut undated = 0;
        for (id, _) in self
            .root
            .collections
            .iter()
            .filter(|(_, it)| it.is_dropped())
        {
            let live = totals.live_with_rows.get(id).copied().unwrap_or(0);
            let age_ms = survey
                .dropped_ms
                .get(id)
                .map(|at_ms| now_ms.saturating_sub(*at_ms));
            let since = match age_ms {
                Some(age_ms)
                    if age_ms > DROP_MS_MAX || (age_ms > DROP_SEGMENTS_MS_MAX && live > 0) =>
                {
                    format!("for {}", format_age(age_ms))
                }
                Some(_) => continue,
                // RootCoord 2.3 writes the state and its history together.
                None if survey.is_understood() && live > 0 => "since an unknown time".to_owned(),
                None => {
                    undated += 1;
                    continue;
                }
            };
            let text = format!(
                "{} has been dropping {since}, and has {}",
                self.described(*id),
                counted(live, "live segment")
            );
            findings.add(Check::StuckDrop, &text);
        }
        if undated > 0 {
            findings.not_checked(format!(
                "whether {undated} dropping collections are stuck: the time of the drop is unknown"
            ));
        }
    }
}
