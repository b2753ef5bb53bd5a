//! Compactions that take no time: results that fit their plans, with files that do not exist.

use quorate_rpc::proto::milvus::data::{
    CompactionPlan, CompactionPlanResult, CompactionSegment, CompactionTaskState, CompactionType,
};

use super::super::segments::log_file;

/// The result of a data node that has found none of the deleted rows.
pub(super) fn result_of(plan: &CompactionPlan) -> CompactionPlanResult {
    CompactionPlanResult {
        plan_id: plan.plan_id,
        state: CompactionTaskState::Completed.into(),
        segments: output(plan).into_iter().collect(),
        channel: plan.channel.clone(),
        r#type: plan.r#type,
        deleted_rows: Some(0),
        ..Default::default()
    }
}

/// One segment with all rows; none for a compaction of level zero.
fn output(plan: &CompactionPlan) -> Option<CompactionSegment> {
    if plan.r#type() == CompactionType::Level0DeleteCompaction {
        return None;
    }
    let first = plan.segment_binlogs.first()?;
    let segment_id = plan.pre_allocated_segment_i_ds.as_ref()?.begin;
    let mut log_ids = plan.pre_allocated_log_i_ds.as_ref()?.begin..;
    let place = [first.collection_id, first.partition_id, segment_id];
    let ts = first.field_binlogs.first()?.binlogs.first()?.timestamp_from;
    let mut log = |kind: &str, field: i64| {
        let log_id = log_ids.next()?;
        Some(log_file(kind, place, field, log_id, plan.total_rows, ts))
    };
    let inserts = first.field_binlogs.iter();
    let insert_logs = inserts
        .filter_map(|field| log("insert_log", field.field_id))
        .collect();
    let stats = first.field2_statslog_paths.iter();
    Some(CompactionSegment {
        plan_id: plan.plan_id,
        segment_id,
        num_of_rows: plan.total_rows,
        insert_logs,
        field2_statslog_paths: stats
            .filter_map(|field| log("stats_log", field.field_id))
            .collect(),
        channel: plan.channel.clone(),
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use quorate_rpc::proto::milvus::data::{CompactionSegmentBinlogs, IdRange};

    use super::*;

    #[test]
    fn all_rows_go_into_one_segment_with_ids_of_the_plan() {
        let range = |begin| Some(IdRange { begin, end: 999 });
        let input = CompactionSegmentBinlogs {
            collection_id: 1,
            partition_id: 2,
            field_binlogs: vec![log_file("insert_log", [1, 2, 3], 100, 4, 5, 6)],
            ..Default::default()
        };
        let result = result_of(&CompactionPlan {
            plan_id: 9,
            r#type: CompactionType::MixCompaction.into(),
            segment_binlogs: vec![input],
            total_rows: 5,
            pre_allocated_segment_i_ds: range(20),
            pre_allocated_log_i_ds: range(30),
            ..Default::default()
        });
        let [made] = &result.segments[..] else {
            panic!("{result:?}");
        };
        assert_eq!((made.segment_id, made.num_of_rows), (20, 5));
        let log = &made.insert_logs[0].binlogs[0];
        assert_eq!(log.log_path, "insert_log/1/2/20/100/30");
        assert_eq!(log.entries_num, 5);
    }
}
