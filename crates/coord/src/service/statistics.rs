//! A collection's segments by state, and their row counts, for Milvus's proxies and tools.

use std::collections::BTreeSet;

use quorate_leadership::Consistency;
use quorate_meta::decide::limits::PARTITIONS_MAX;
use quorate_meta::model::{Level, Segment, SegmentState};
use quorate_meta::{CollectionId, SegmentId};
use quorate_rpc::proto::milvus::common::KeyValuePair;
use quorate_rpc::proto::milvus::data::{
    GetCollectionStatisticsRequest, GetCollectionStatisticsResponse, GetFlushedSegmentsRequest,
    GetFlushedSegmentsResponse, GetPartitionStatisticsRequest, GetPartitionStatisticsResponse,
    GetSegmentsByStatesRequest, GetSegmentsByStatesResponse,
};
use quorate_rpc::status;

use super::{at_most, collections};
use crate::coordinator::Coordinator;
use crate::error::Result;

impl Coordinator {
    /// Saved rows of a collection. As in Milvus, deleted ones count until they are compacted away, and an unknown
    /// collection has none.
    ///
    /// # Errors
    /// This replica does not lead. `CollectionNotFound` for an unknown one in a stale read.
    pub async fn get_collection_statistics(
        &self,
        request: GetCollectionStatisticsRequest,
        consistency: Consistency,
    ) -> Result<GetCollectionStatisticsResponse> {
        let rows = self
            .count_rows(request.collection_id, &BTreeSet::new(), consistency)
            .await?;
        Ok(GetCollectionStatisticsResponse {
            stats: row_count(rows),
            status: Some(status::ok()),
        })
    }

    /// The same of some partitions; without any, of the whole collection.
    ///
    /// # Errors
    /// Too many partitions, or as [`get_collection_statistics`](Self::get_collection_statistics).
    pub async fn get_partition_statistics(
        &self,
        request: GetPartitionStatisticsRequest,
        consistency: Consistency,
    ) -> Result<GetPartitionStatisticsResponse> {
        at_most(PARTITIONS_MAX, request.partition_i_ds.len(), "partitions")?;
        let partitions: BTreeSet<i64> = request.partition_i_ds.into_iter().collect();
        let rows = self
            .count_rows(request.collection_id, &partitions, consistency)
            .await?;
        Ok(GetPartitionStatisticsResponse {
            stats: row_count(rows),
            status: Some(status::ok()),
        })
    }

    /// Segments that are in one of these states, by id; a negative partition stands for all. Dropped ones are never
    /// among them, as in Milvus.
    ///
    /// # Errors
    /// As [`get_collection_statistics`](Self::get_collection_statistics), or too many others make long answers.
    pub async fn get_segments_by_states(
        &self,
        request: GetSegmentsByStatesRequest,
        consistency: Consistency,
    ) -> Result<GetSegmentsByStatesResponse> {
        let states: BTreeSet<i32> = request.states.iter().copied().collect();
        let is_wanted = |shown: SegmentState| {
            shown != SegmentState::Dropped && states.contains(&(shown as i32))
        };
        let found = self.find_segments(
            request.collection_id,
            request.partition_id,
            is_wanted,
            consistency,
        );
        Ok(GetSegmentsByStatesResponse {
            segments: found.await?,
            status: Some(status::ok()),
        })
    }

    /// Segments whose rows are all stored, by id, and with `include_unhealthy` those that were dropped since. A negative
    /// partition stands for all.
    ///
    /// # Errors
    /// As [`get_segments_by_states`](Self::get_segments_by_states).
    pub async fn get_flushed_segments(
        &self,
        request: GetFlushedSegmentsRequest,
        consistency: Consistency,
    ) -> Result<GetFlushedSegmentsResponse> {
        let is_wanted = |shown: SegmentState| {
            shown.is_flush_state() || request.include_unhealthy && shown == SegmentState::Dropped
        };
        let found = self.find_segments(
            request.collection_id,
            request.partition_id,
            is_wanted,
            consistency,
        );
        Ok(GetFlushedSegmentsResponse {
            segments: found.await?,
            status: Some(status::ok()),
        })
    }

    /// Saved rows of these partitions, or of all if none is named.
    async fn count_rows(
        &self,
        collection: i64,
        partitions: &BTreeSet<i64>,
        consistency: Consistency,
    ) -> Result<i64> {
        let segments = self.segments_to_tell(collection, consistency).await?;
        let is_wanted = |segment: &Segment| {
            let is_named = partitions.is_empty() || partitions.contains(&segment.partition.0);
            is_named && segment.level != Level::L0
        };
        let mut rows = 0_i64;
        self.in_slices(&segments, |state, slice| {
            for segment in slice.iter().filter_map(|id| state.segment(*id)) {
                if is_wanted(segment) && state.effective_state(segment) != SegmentState::Dropped {
                    rows = rows.saturating_add(segment.rows);
                }
            }
            Ok(())
        })
        .await?;
        Ok(rows)
    }

    /// Ids of the segments of a partition, or of all, that are shown in a wanted state.
    async fn find_segments(
        &self,
        collection: i64,
        partition: i64,
        is_wanted: impl Fn(SegmentState) -> bool,
        consistency: Consistency,
    ) -> Result<Vec<i64>> {
        let segments = self.segments_to_tell(collection, consistency).await?;
        let _turn = self.long_answer_permit(segments.len()).await?;
        let mut found = Vec::new();
        self.in_slices(&segments, |state, slice| {
            for segment in slice.iter().filter_map(|id| state.segment(*id)) {
                let is_there = partition < 0 || segment.partition.0 == partition;
                if is_there && is_wanted(state.effective_state(segment)) {
                    found.push(segment.id.0);
                }
            }
            Ok(())
        })
        .await?;
        Ok(found)
    }

    /// All segments of a collection, for a read. Only the leader says that there is no such collection.
    async fn segments_to_tell(
        &self,
        collection: i64,
        consistency: Consistency,
    ) -> Result<Vec<SegmentId>> {
        self.node.barrier(consistency).await?;
        let collection = CollectionId(collection);
        let is_known = self.state().live_collection(collection).is_some();
        if !is_known && consistency.is_stale() {
            return Err(collections::not_found(&collection.to_string()));
        }
        Ok(self.segments_of(collection))
    }
}

/// A number of rows, as Milvus's clients read it.
fn row_count(rows: i64) -> Vec<KeyValuePair> {
    vec![KeyValuePair {
        key: "row_count".to_owned(),
        value: rows.to_string(),
    }]
}
