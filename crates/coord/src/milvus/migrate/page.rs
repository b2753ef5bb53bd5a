//! Reads the next segments of a takeover, which accepts only keys that it fully understands.

use quorate_etcd::KeyValue;

use super::Mover;
use crate::error::Result;
use crate::milvus::from_keys::UNKNOWN_FIELDS;
use crate::milvus::stored::{
    Flaw, KeyReader, SegmentPage, StoredSegments, files_between, next_segments, told,
};
use crate::milvus::table;

/// Segments read at a time.
const PAGE: usize = 500;

impl Mover<'_> {
    /// The keys of the next segments, without their log files, and where those behind them begin.
    pub(super) async fn next_segments(&self) -> Result<(Vec<KeyValue>, Option<String>)> {
        let reader = KeyReader::latest(self.coordinator);
        Ok(next_segments(&reader, &self.keys, &self.progress.after, PAGE).await?)
    }

    /// The keys of the binlogs and builds of the segments before `next`.
    pub(super) async fn files_of_page(
        &self,
        next: Option<&str>,
    ) -> Result<Vec<(&'static str, Vec<KeyValue>)>> {
        let reader = KeyReader::latest(self.coordinator);
        Ok(files_between(&reader, &self.keys, &self.progress.after, next).await?)
    }

    /// Reads the next segments.
    pub(super) async fn page(&mut self) -> Result<SegmentPage> {
        let reader = KeyReader::latest(self.coordinator);
        let stored = StoredSegments::read(&reader, &self.keys, &self.progress.after, PAGE).await?;
        let mut page = stored.decode(&self.keys);
        for (table, rest, flaw) in std::mem::take(&mut page.flaws) {
            match flaw {
                Flaw::Unreadable(problem) => self.add_obstacle(told(table, &rest, &problem)),
                Flaw::UnknownFields => self.add_obstacle(told(table, &rest, UNKNOWN_FIELDS)),
                Flaw::NoSegment => self.add_left(told(table, &rest, "there is no such segment")),
            }
            if table == table::SEGMENTS {
                page.segments.remove(&rest);
            }
        }
        Ok(page)
    }
}
