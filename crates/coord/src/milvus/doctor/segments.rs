//! Checks the keys of segments one page at a time, and keeps a few numbers for each segment.

use std::collections::{BTreeMap, HashMap, HashSet};

use quorate_rpc::proto::milvus::common::SegmentState;
use quorate_rpc::proto::milvus::data::{FieldBinlog, SegmentInfo, SegmentLevel};

use super::catalog::{Catalog, FIRST_USER_FIELD};
use super::checks::Check;
use super::findings::{Findings, Subject, Suspects};
use super::join::{Targets, check_references};
use crate::milvus::stored::tables::SEGMENT;
use crate::milvus::stored::{Column, Mark, Row, SegmentPage, State, StoredSegments, read_key};
use crate::milvus::{MilvusKeys, SegmentKeys};

pub(super) fn is_live(segment: &SegmentInfo) -> bool {
    !matches!(
        segment.state(),
        SegmentState::Dropped | SegmentState::NotExist
    )
}

pub(super) fn ids_of(segment: &SegmentInfo) -> [i64; 3] {
    [segment.collection_id, segment.partition_id, segment.id]
}

/// The name of a segment in its keys.
pub(super) fn name_of([collection, partition, segment]: [i64; 3]) -> String {
    format!("{collection}/{partition}/{segment}")
}

/// The insert binlogs of a segment. Milvus 2.1 stored them in the segment's own key.
pub(super) fn insert_logs(keys: &SegmentKeys) -> &[FieldBinlog] {
    match keys.insert_logs.is_empty() {
        true => &keys.segment.binlogs,
        false => &keys.insert_logs,
    }
}

pub(super) fn deltalog_count(keys: &SegmentKeys) -> u32 {
    let fields = keys.delete_logs.iter().chain(&keys.segment.deltalogs);
    fields
        .map(|it| it.binlogs.len())
        .sum::<usize>()
        .try_into()
        .unwrap_or(u32::MAX)
}

/// The keys of some segments, and their problems.
pub(super) struct CheckedPage {
    pub page: SegmentPage,
    pub suspects: Suspects,
    /// The segments that have a corrupt key.
    pub corrupt: HashSet<i64>,
}

impl CheckedPage {
    /// Checks the keys, and reports those that are corrupt. `targets` are those of the catalog.
    pub fn of(
        stored: StoredSegments,
        keys: &MilvusKeys,
        (catalog, targets): (&Catalog, &Targets),
        findings: &mut Findings,
    ) -> Self {
        let (mut rows, root_bytes) = (Vec::new(), keys.key("").len());
        for kv in stored.tables.iter().flat_map(|(_, found)| found) {
            let key = String::from_utf8_lossy(&kv.key[root_bytes..]);
            if let Some(reading) = read_key(&key, &kv.value, kv.lease) {
                if let Some(problem) = &reading.problem {
                    findings.add_corrupt(&reading.row, problem, reading.row.table.is_vital);
                }
                rows.push(reading.row);
                rows.extend(reading.parts);
            }
        }
        let corrupt = rows.iter().filter(|row| row.state == State::Corrupt);
        let mut checked = Self {
            page: stored.decode(keys),
            suspects: Suspects::default(),
            corrupt: corrupt
                .filter_map(|row| row.number(Column::Segment))
                .collect(),
        };
        check_references(
            &rows,
            &[&Targets::of(&rows), targets],
            catalog,
            &mut checked.suspects,
        );
        let segments = rows
            .iter()
            .filter(|row| *row.table == SEGMENT && row.state == State::Live);
        for (row, ids) in segments.filter_map(|row| Some((row, row.segment()?))) {
            if !checked.corrupt.contains(&ids[2])
                && let Some(keys) = checked.page.segments.get(&name_of(ids))
                && let Some(problem) = wrong_binlogs(row, keys, catalog)
            {
                let text = format!("{}: {problem}", catalog.described_segment(ids));
                checked
                    .suspects
                    .add(Check::BinlogRows, Subject::Segment(ids), text);
            }
        }
        checked
    }
}

/// Whether the binlog keys of a segment lack a field or rows.
fn wrong_binlogs(row: &Row, keys: &SegmentKeys, catalog: &Catalog) -> Option<String> {
    let (segment, logs) = (&keys.segment, insert_logs(keys));
    if row.is(Mark::L0) || keys.has_other_layout {
        return None;
    }
    let sum = |field: &FieldBinlog| -> i128 {
        field
            .binlogs
            .iter()
            .map(|log| i128::from(log.entries_num))
            .sum()
    };
    // The count of an unflushed segment can include rows that are only in memory.
    let rows = match row.is(Mark::Complete) {
        true => i128::from(segment.num_of_rows),
        false => logs.iter().map(sum).max()?,
    };
    if rows == 0 {
        return None;
    }
    if logs.is_empty() {
        return Some(format!("it has {rows} rows, but no binlogs"));
    }
    // A field that was added later can have fewer rows, and Milvus 2.1 recorded no counts.
    let is_optional = |id| {
        catalog
            .fields(row)
            .any(|it| it.is(Mark::Optional) && it.number(Column::Field) == Some(id))
    };
    if let Some(field) = logs
        .iter()
        .find(|it| ![0, rows].contains(&sum(it)) && !is_optional(it.field_id))
    {
        let (id, sum) = (field.field_id, sum(field));
        return Some(format!(
            "it has {rows} rows, but the binlogs of field {id} have {sum}"
        ));
    }
    // A segment has both of Milvus's own fields, or neither. Later storage versions group fields.
    let has_system_fields = logs.iter().any(|it| it.field_id < FIRST_USER_FIELD);
    let fields = catalog
        .fields(row)
        .filter(|it| !it.is(Mark::Optional) && segment.storage_version == 0);
    let mut required = fields
        .filter_map(|it| it.number(Column::Field))
        .filter(|id| has_system_fields || *id >= FIRST_USER_FIELD);
    let missing = required.find(|id| logs.iter().all(|it| it.field_id != *id))?;
    Some(format!("it has no binlogs of field {missing}"))
}

/// What is kept of a segment.
#[derive(Clone, Copy)]
pub(super) struct KnownSegment {
    pub ids: [i64; 3],
    pub is_live: bool,
    pub deltalogs: u32,
    /// When it was dropped as the input of a compaction, in seconds since the Unix epoch; else 0.
    pub compacted_at: u32,
}

/// What is kept of all segments.
#[derive(Default)]
pub(super) struct SegmentTotals {
    pub live: u64,
    pub dropped: u64,
    /// By collection.
    pub live_with_rows: BTreeMap<i64, u64>,
    pub highest_id: i64,
    /// By ID.
    pub segments: HashMap<i64, KnownSegment>,
    /// The output of each finished compaction, by input.
    pub outputs: HashMap<i64, i64>,
}

impl SegmentTotals {
    pub fn add(&mut self, keys: &SegmentKeys) {
        let segment = &keys.segment;
        let is_live = is_live(segment);
        *(if is_live {
            &mut self.live
        } else {
            &mut self.dropped
        }) += 1;
        if is_live && segment.num_of_rows > 0 {
            *self
                .live_with_rows
                .entry(segment.collection_id)
                .or_default() += 1;
        }
        self.highest_id = self.highest_id.max(segment.id);
        let compacted_at = if segment.compacted {
            segment.dropped_at / 1_000_000_000
        } else {
            0
        };
        let known = KnownSegment {
            ids: ids_of(segment),
            is_live,
            deltalogs: deltalog_count(keys),
            compacted_at: compacted_at.try_into().unwrap_or(0),
        };
        self.segments.insert(segment.id, known);
        // The outputs of a clustering compaction are live beside their inputs until they are indexed.
        let is_pending = segment.is_invisible || segment.level() == SegmentLevel::L2;
        if !is_pending && (is_live || segment.compacted) {
            let inputs = segment.compaction_from.iter();
            self.outputs
                .extend(inputs.map(|input| (*input, segment.id)));
        }
    }

    /// Finds segments that are live beside their compaction output.
    pub fn check_compactions(&self, catalog: &Catalog) -> Suspects {
        let mut suspects = Suspects::default();
        for (input, output) in &self.outputs {
            if let Some(input) = self.segments.get(input).filter(|it| it.is_live) {
                let segment = catalog.described_segment(input.ids);
                let text = format!("{segment} was compacted into segment {output}");
                suspects.add(
                    Check::CompactionInputLive,
                    Subject::Segment(input.ids),
                    text,
                );
            }
        }
        suspects
    }
}
