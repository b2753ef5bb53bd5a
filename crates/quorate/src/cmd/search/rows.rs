//! A segment's rows by offset, as index files address them, and which of them are live.

use std::collections::BTreeMap;

use quorate_binlog::group::{self, SegmentLocation};
use quorate_binlog::{BinlogStore, ColumnData, FieldValue, LatestDeletes, TIMESTAMP_FIELD};
use quorate_index::RoaringBitmap;
use quorate_ingest::{CollectionSnapshot, Key};
use quorate_rpc::proto::milvus::data::{SegmentInfo, SegmentLevel};

use super::filter::Filter;
use crate::error::CliError;

/// Deletes of an L0 segment with this partition hold for all.
const ALL_PARTITIONS: i64 = -1;
/// Up to one row in this many is few.
const FEW: u64 = 10;

/// Deletes that are not yet with the segments they hit, by partition.
#[derive(Debug, Default)]
pub(super) struct LevelZero {
    by_partition: BTreeMap<i64, LatestDeletes>,
}

/// Which rows count, if they are neither deleted nor expired.
#[derive(Clone, Copy)]
pub(super) enum RowSelection<'a> {
    All,
    /// Those whose values match.
    Matching(&'a Filter),
    /// Those at these offsets.
    Listed(&'a RoaringBitmap),
}

/// Rows of a segment that are neither deleted nor expired, and match the filter if there is one.
#[derive(Debug, Default)]
pub(super) struct SelectedRows {
    /// All rows.
    pub(super) total: u64,
    /// Those that are deleted or have expired.
    pub(super) deleted: u64,
    /// Offsets, in order.
    pub(super) offsets: Vec<u64>,
    /// One for each offset.
    pub(super) keys: Vec<Key>,
    /// One for each offset; none when they were not asked for.
    pub(super) vectors: Option<ColumnData>,
}

pub(super) fn is_level_zero(segment: &SegmentInfo) -> bool {
    segment.level == SegmentLevel::L0 as i32
}

impl LevelZero {
    pub(super) async fn read(
        store: &BinlogStore,
        view: &CollectionSnapshot,
    ) -> Result<Self, CliError> {
        let mut out = Self::default();
        for segment in view.segments().iter().filter(|s| is_level_zero(s)) {
            let deletes = out.by_partition.entry(segment.partition_id).or_default();
            read_deletes(store, view, segment, deletes).await?;
        }
        Ok(out)
    }

    fn hits(&self, partition: i64, key: FieldValue<'_>, timestamp: u64) -> bool {
        [ALL_PARTITIONS, partition].iter().any(|partition| {
            let deletes = self.by_partition.get(partition);
            deletes.is_some_and(|deletes| deletes.deletes_row(key, timestamp))
        })
    }
}

pub(super) fn place_of(view: &CollectionSnapshot, segment: &SegmentInfo) -> SegmentLocation {
    SegmentLocation {
        collection: view.collection().id,
        partition: segment.partition_id,
        segment: segment.id,
    }
}

async fn read_deletes(
    store: &BinlogStore,
    view: &CollectionSnapshot,
    segment: &SegmentInfo,
    deletes: &mut LatestDeletes,
) -> Result<(), CliError> {
    let place = place_of(view, segment);
    for log in segment.deltalogs.iter().flat_map(|field| &field.binlogs) {
        let path = group::locate_delta(log, place).map_err(|problem| of(segment, problem))?;
        let rows = store.read_delta(&path).await.map_err(CliError::failed)?;
        deletes.add(&rows);
    }
    Ok(())
}

pub(super) fn of(segment: &SegmentInfo, problem: impl Into<anyhow::Error>) -> CliError {
    CliError::failed(problem).context(format!("segment {}", segment.id))
}

/// Reads the rows of a segment that are wanted; with `vector`, their values of this field too.
pub(super) async fn read(
    store: &BinlogStore,
    view: &CollectionSnapshot,
    segment: &SegmentInfo,
    level_zero: &LevelZero,
    vector: Option<i64>,
    wanted: RowSelection<'_>,
) -> Result<SelectedRows, CliError> {
    let mut deletes = LatestDeletes::default();
    read_deletes(store, view, segment, &mut deletes).await?;
    let mut fields = vec![view.schema().primary_key().id, TIMESTAMP_FIELD];
    fields.extend(vector);
    let own = fields.len();
    if let RowSelection::Matching(filter) = wanted {
        fields.extend(filter.fields());
    }
    let place = place_of(view, segment);
    let (groups, problems) = group::by_write(place, view.schema(), &fields, &segment.binlogs);
    if let Some(problem) = problems.into_iter().next() {
        return Err(of(segment, problem));
    }
    let mut rows = SelectedRows::default();
    for group in groups {
        let mut columns = Vec::with_capacity(group.logs.len());
        for log in &group.logs {
            let read = store.read_insert(&log.path).await;
            columns.push(read.map_err(CliError::failed)?.column);
        }
        let is_gone = |key: FieldValue<'_>, timestamp| {
            timestamp < view.collection().expired_before
                || deletes.deletes_row(key, timestamp)
                || level_zero.hits(segment.partition_id, key, timestamp)
        };
        let (columns, others) = columns.split_at(own);
        rows.add(columns, (wanted, others), is_gone)
            .map_err(|reason| {
                of(
                    segment,
                    anyhow::anyhow!("its binlogs are inconsistent: {reason}"),
                )
            })?;
    }
    Ok(rows)
}

impl SelectedRows {
    /// Whether so few rows match that comparing each of them is better than asking an index for neighbours until `k` of
    /// them match.
    pub(super) fn are_few(&self, k: usize) -> bool {
        let matching = self.offsets.len() as u64;
        matching <= k as u64 || matching <= self.total / FEW
    }

    /// Appends the rows that count. `columns` are keys, timestamps and perhaps vectors; `others` are those of a filter.
    fn add(
        &mut self,
        columns: &[ColumnData],
        (wanted, others): (RowSelection<'_>, &[ColumnData]),
        is_gone: impl Fn(FieldValue<'_>, u64) -> bool,
    ) -> Result<(), &'static str> {
        let [keys, timestamps, vectors @ ..] = columns else {
            return Err("keys or timestamps are missing");
        };
        let ColumnData::Int64(timestamps) = timestamps else {
            return Err("timestamps are not of type Int64");
        };
        let mut all = columns.iter().chain(others);
        if all.any(|column| column.len() != keys.len()) {
            return Err("they have different row counts");
        }
        let counts = |row: usize, offset: u64| match wanted {
            RowSelection::All => true,
            RowSelection::Matching(filter) => filter.matches(|at| others[at].value(row)),
            RowSelection::Listed(rows) => u32::try_from(offset).is_ok_and(|row| rows.contains(row)),
        };
        for (row, timestamp) in timestamps.iter().enumerate() {
            let offset = self.total;
            self.total += 1;
            // Timestamps are stored as signed numbers with the same bits.
            if is_gone(keys.value(row), *timestamp as u64) {
                self.deleted += 1;
                continue;
            }
            if !counts(row, offset) {
                continue;
            }
            self.offsets.push(offset);
            self.keys
                .push(Key::from_row(keys, row).ok_or("the primary keys have an unsupported type")?);
            if let Some(column) = vectors.first() {
                let new = || ColumnData::new(column.kind());
                if !self.vectors.get_or_insert_with(new).push(column.value(row)) {
                    return Err("the vectors differ in type or dimension");
                }
            }
        }
        Ok(())
    }

    /// The key of a row that counts, by its offset.
    pub(super) fn key(&self, offset: u64) -> Option<&Key> {
        let at = self.offsets.binary_search(&offset).ok()?;
        self.keys.get(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_count_deleted_rows_too() {
        let mut rows = SelectedRows::default();
        let vectors = |data: &[f32]| ColumnData::FloatVector {
            dim: 2,
            data: data.to_vec(),
        };
        let first = [
            ColumnData::Int64(vec![5, 6]),
            ColumnData::Int64(vec![10, 10]),
            vectors(&[1.0, 2.0, 3.0, 4.0]),
        ];
        let second = [
            ColumnData::Int64(vec![7]),
            ColumnData::Int64(vec![12]),
            vectors(&[5.0, 6.0]),
        ];
        let deleted =
            |key: FieldValue<'_>, timestamp: u64| key == FieldValue::Int64(5) && timestamp < 11;
        rows.add(&first, (RowSelection::All, &[]), deleted).unwrap();
        rows.add(&second, (RowSelection::All, &[]), deleted)
            .unwrap();
        assert_eq!((rows.total, rows.deleted), (3, 1));
        assert_eq!(rows.offsets, [1, 2]);
        assert_eq!(rows.vectors, Some(vectors(&[3.0, 4.0, 5.0, 6.0])));
        assert_eq!(rows.key(2), Some(&Key::Int64(7)));
        assert_eq!(rows.key(0), None);

        let short = [ColumnData::Int64(vec![5, 6]), ColumnData::Int64(vec![10])];
        assert!(rows.add(&short, (RowSelection::All, &[]), deleted).is_err());
    }
}
