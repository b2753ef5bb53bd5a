//! Checks the keys of segments.

use std::collections::{BTreeMap, HashMap};

use quorate_rpc::proto::milvus::common::SegmentState;
use quorate_rpc::proto::milvus::data::{FieldBinlog, SegmentInfo, SegmentLevel};

use super::catalog::Catalog;
use super::findings::{Check, Findings};
use crate::milvus::SegmentKeys;
use crate::milvus::stored::{Flaw, SegmentPage, StoredCollection, told};

/// The partition of an L0 segment with deletes for all partitions.
const ALL_PARTITIONS: i64 = -1;
/// Lower IDs are those of Milvus's own fields.
const FIRST_USER_FIELD: i64 = 100;

pub(super) fn is_live(segment: &SegmentInfo) -> bool {
    !matches!(
        segment.state(),
        SegmentState::Dropped | SegmentState::NotExist
    )
}

/// The insert binlogs of a segment. Milvus 2.1 stored them in the segment's own key.
pub(super) fn insert_logs(keys: &SegmentKeys) -> &[FieldBinlog] {
    match keys.insert_logs.is_empty() {
        true => &keys.segment.binlogs,
        false => &keys.insert_logs,
    }
}

/// A segment in a message.
pub(super) fn described(segment: &SegmentInfo, catalog: &Catalog) -> String {
    format!(
        "segment {} of {}",
        segment.id,
        catalog.described(segment.collection_id)
    )
}

/// Whether a live segment has lost its collection or partition.
fn lost_owner(segment: &SegmentInfo, catalog: &Catalog) -> Option<String> {
    let (id, partition) = (segment.collection_id, segment.partition_id);
    let rows = segment.num_of_rows;
    let root = &catalog.root;
    // Flushed segments may outlive their dropped partition.
    let has_partition_key = |collection: &StoredCollection| {
        partition == ALL_PARTITIONS
            || root.deleted.contains(&partition)
            || root.unreadable.contains(&partition)
            || collection.has_partition(partition)
    };
    match root.collections.get(&id) {
        _ if rows == 0 => None,
        None if catalog.lacks(id) => Some(format!(
            "it has {rows} rows, and the collection does not exist"
        )),
        Some(it) if !it.is_dropped() && !it.partitions.is_empty() && !has_partition_key(it) => {
            Some(format!(
                "it has {rows} rows, and partition {partition} does not exist"
            ))
        }
        _ => None,
    }
}

/// Whether the binlogs of a flushed segment lack a field or rows.
fn wrong_rows(keys: &SegmentKeys, catalog: &Catalog) -> Option<String> {
    let (segment, logs) = (&keys.segment, insert_logs(keys));
    let rows = segment.num_of_rows;
    let is_settled =
        segment.state() == SegmentState::Flushed && !segment.is_importing && !segment.is_fake;
    if !is_settled || rows == 0 || segment.level() == SegmentLevel::L0 || keys.has_other_layout {
        return None;
    }
    if logs.is_empty() {
        return Some(format!("it has {rows} rows, but no binlogs"));
    }
    for field in logs {
        let entries = field.binlogs.iter().map(|log| i128::from(log.entries_num));
        let sum: i128 = entries.sum();
        // Milvus 2.1 recorded no counts.
        if sum != 0 && sum != i128::from(rows) {
            return Some(format!(
                "it has {rows} rows, but the binlogs of field {} have {sum}",
                field.field_id
            ));
        }
    }
    // Later storage versions group fields, and fields that were added later are nullable.
    let collection = catalog.root.collections.get(&segment.collection_id);
    let fields = &collection.filter(|_| segment.storage_version == 0)?.fields;
    let mut required = fields
        .iter()
        .filter(|it| it.field_id >= FIRST_USER_FIELD && !it.nullable);
    let missing = required.find(|field| logs.iter().all(|it| it.field_id != field.field_id))?;
    Some(format!(
        "it has no binlogs of field {} ({})",
        missing.name, missing.field_id
    ))
}

/// The problems of one segment that its own keys show.
pub(super) fn problems(
    keys: &SegmentKeys,
    catalog: &Catalog,
) -> impl Iterator<Item = (Check, String)> {
    let segment = &keys.segment;
    let found = is_live(segment).then(|| {
        [
            (
                Check::SegmentWithoutCollection,
                lost_owner(segment, catalog),
            ),
            (Check::BinlogRows, wrong_rows(keys, catalog)),
        ]
    });
    let found = found.into_iter().flatten();
    found.filter_map(move |(check, problem)| {
        problem.map(|problem| (check, format!("{}: {problem}", described(segment, catalog))))
    })
}

#[derive(Default)]
pub(super) struct SegmentTotals {
    pub live: u64,
    pub dropped: u64,
    /// By collection.
    pub live_with_rows: BTreeMap<i64, u64>,
}

/// Checks segments in key order, so it holds IDs of only one collection at a time.
pub(super) struct SegmentChecks<'a> {
    catalog: &'a Catalog,
    totals: SegmentTotals,
    collection: i64,
    /// The partition of each live segment.
    live: HashMap<i64, i64>,
    /// The input and output of each finished compaction.
    compactions: Vec<(i64, i64)>,
}

impl<'a> SegmentChecks<'a> {
    pub fn new(catalog: &'a Catalog) -> Self {
        Self {
            catalog,
            totals: SegmentTotals::default(),
            collection: 0,
            live: HashMap::new(),
            compactions: Vec::new(),
        }
    }

    pub fn add_page(&mut self, page: &SegmentPage, findings: &mut Findings) {
        for (table, rest, flaw) in &page.flaws {
            match flaw {
                Flaw::Unreadable(problem) => {
                    findings.add(Check::UnreadableKey, &told(table, rest, problem))
                }
                Flaw::NoSegment => findings.leftover_keys += 1,
                Flaw::UnknownFields => {}
            }
        }
        for (name, keys) in &page.segments {
            if keys.segment.collection_id != self.collection {
                self.end_collection(findings);
                self.collection = keys.segment.collection_id;
            }
            self.add(&keys.segment);
            for (check, text) in problems(keys, self.catalog) {
                findings.suspect(check, name, text);
            }
        }
    }

    fn add(&mut self, segment: &SegmentInfo) {
        if is_live(segment) {
            self.totals.live += 1;
            self.live.insert(segment.id, segment.partition_id);
            if segment.num_of_rows > 0 {
                *self
                    .totals
                    .live_with_rows
                    .entry(segment.collection_id)
                    .or_default() += 1;
            }
        } else {
            self.totals.dropped += 1;
        }
        // The outputs of a clustering compaction are live beside their inputs until they are indexed.
        let is_pending = segment.is_invisible || segment.level() == SegmentLevel::L2;
        if !is_pending && (is_live(segment) || segment.compacted) {
            let inputs = segment.compaction_from.iter();
            self.compactions
                .extend(inputs.map(|input| (*input, segment.id)));
        }
    }

    fn end_collection(&mut self, findings: &mut Findings) {
        let collection = self.collection;
        for (input, output) in self.compactions.drain(..) {
            if let Some(partition) = self.live.remove(&input) {
                let owner = self.catalog.described(collection);
                let text =
                    format!("segment {input} of {owner} was compacted into segment {output}");
                findings.suspect(
                    Check::CompactionInputLive,
                    &format!("{collection}/{partition}/{input}"),
                    text,
                );
            }
        }
        self.live = HashMap::new();
    }

    pub fn finish(mut self, findings: &mut Findings) -> SegmentTotals {
        self.end_collection(findings);
        self.totals
    }
}
