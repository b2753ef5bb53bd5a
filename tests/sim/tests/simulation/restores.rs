//! A dropped partition is restored while a data node saves to one of its segments.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate_leadership::Consistency::Linearizable;
use quorate_rpc::proto::milvus::common::MsgBase;
use quorate_rpc::proto::milvus::data::{
    AssignSegmentIdRequest, Binlog, FieldBinlog, SaveBinlogPathsRequest, SegmentIdRequest,
};
use quorate_rpc::proto::quorate::admin::ListSegmentsRequest;
use quorate_rpc::proto::quorate::collection::{
    CreatePartitionRequest, DropPartitionRequest, RestorePartitionRequest,
};
use quorate_rpc::proto::quorate::node::{GetCoverageRequest, GetCoverageResponse};
use quorate_rpc::proto::quorate::row::RowRange;
use quorate_rpc::status::Code;
use quorate_server::Subsystems;
use quorate_sim::replica::Cluster;
use quorate_sim::workload::create;
use quorate_sim::{script, upgrade};

use crate::orders::User;

const PARTITION: &str = "p";
/// Rows of each save.
const ROWS: u32 = 5;

async fn coverage(leader: &Subsystems, channel: &str) -> GetCoverageResponse {
    let request = GetCoverageRequest {
        channel: channel.into(),
        ..Default::default()
    };
    leader
        .coordinator
        .get_coverage(request, Linearizable)
        .await
        .unwrap()
}

/// A save of the channel's owner to a new segment of a new partition, as yet without rows.
async fn empty_save(user: &User, leader: &Subsystems) -> SaveBinlogPathsRequest {
    let collection = create(&user.session, "docs", 1).await;
    let channel = collection.channels[0].clone();
    let request = CreatePartitionRequest {
        collection_id: collection.id,
        name: PARTITION.into(),
    };
    let partition = leader
        .coordinator
        .create_partition(request)
        .await
        .unwrap()
        .partition;
    let partition_id = partition.unwrap().id;
    let owner = user.until("the channel is watched", async || {
        Some(coverage(leader, &channel).await).filter(|it| it.node_id != 0)
    });
    let owner = owner.await.unwrap();
    let request = AssignSegmentIdRequest {
        segment_id_requests: vec![SegmentIdRequest {
            count: 2 * ROWS,
            channel_name: channel.clone(),
            collection_id: collection.id,
            partition_id,
            ..Default::default()
        }],
        ..Default::default()
    };
    let assigned = leader
        .coordinator
        .assign_segment_id(request, Linearizable)
        .await
        .unwrap();
    SaveBinlogPathsRequest {
        base: Some(MsgBase {
            source_id: owner.node_id,
            ..Default::default()
        }),
        assignment_epoch: owner.assignment_epoch,
        segment_id: assigned.seg_id_assignments[0].seg_id,
        collection_id: collection.id,
        partition_id,
        channel,
        ..Default::default()
    }
}

/// The save with this number, from 0, of a data node that names its rows.
fn with_rows(empty: &SaveBinlogPathsRequest, number: u32) -> SaveBinlogPathsRequest {
    let log = Binlog {
        entries_num: ROWS.into(),
        log_id: i64::from(number) + 1,
        ..Default::default()
    };
    SaveBinlogPathsRequest {
        field2_binlog_paths: vec![FieldBinlog {
            field_id: 100,
            binlogs: vec![log],
        }],
        row_ranges: vec![RowRange {
            stream: b"of the story".to_vec(),
            from: (number * ROWS).into(),
            to: ((number + 1) * ROWS).into(),
        }],
        ..empty.clone()
    }
}

/// The second save of a segment arrives `lag` after the restore of its partition. Returns why it is refused.
async fn a_save_meets_a_restore(cluster: Arc<Cluster>, lag: Duration) -> Code {
    let user = User::new(cluster.clone());
    upgrade::finish(cluster.clone()).await;
    let leader = user.until("a replica leads", async || {
        cluster.leader().and_then(|id| cluster.running(id))
    });
    let leader = leader.await.unwrap().subsystems.clone();
    let save = empty_save(&user, &leader).await;
    leader
        .coordinator
        .save_binlog_paths(with_rows(&save, 0))
        .await
        .unwrap();
    let drop = DropPartitionRequest {
        collection_id: save.collection_id,
        name: PARTITION.into(),
    };
    leader.coordinator.drop_partition(drop).await.unwrap();

    let restore = leader
        .coordinator
        .restore_partition(RestorePartitionRequest {
            collection_id: save.collection_id,
            id: save.partition_id,
            ..Default::default()
        });
    let second = async {
        tokio::time::sleep(lag).await;
        leader
            .coordinator
            .save_binlog_paths(with_rows(&save, 1))
            .await
    };
    let (restored, second) = tokio::join!(restore, second);
    assert!(restored.unwrap().restored);

    let ranges = coverage(&leader, &save.channel).await.ranges;
    let named: u64 = ranges.iter().map(|range| range.to - range.from).sum();
    let listed = leader
        .coordinator
        .list_segments(ListSegmentsRequest::default(), Linearizable)
        .await;
    let segment = listed.unwrap().segments.remove(0).info.unwrap();
    assert_eq!((named, segment.num_of_rows), (ROWS.into(), ROWS.into()));
    second.unwrap_err().code()
}

// Rule 12.2
#[test]
fn a_save_that_a_restore_overtakes_names_no_rows_without_their_files() {
    let mut refusals = Vec::new();
    for lag in (0..20).map(Duration::from_millis) {
        let (tell, refusal) = mpsc::channel();
        let found = script(1, 3, move |cluster| async move {
            let refusal = a_save_meets_a_restore(cluster, lag).await;
            tell.send(refusal).unwrap();
        });
        assert_eq!(found, Ok(Vec::new()), "{lag:?} after the restore");
        refusals.push(refusal.recv().unwrap());
    }
    // The first saves find the segment dropped, and the last ones flushed. So some came while the restore was under way.
    refusals.dedup();
    assert_eq!(refusals, [Code::SegmentNotFound, Code::UnexpectedError]);
}
