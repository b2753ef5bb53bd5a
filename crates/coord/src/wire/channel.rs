//! Builds the channel messages that are sent to data nodes.

use prost::Message;
use quorate_meta::model::Channel;
use quorate_meta::model::channel::Owner;
use quorate_meta::pb::CollectionRow;
use quorate_meta::plan::channel_takeover::owner_view;
use quorate_meta::{SegmentId, State};
use quorate_rpc::proto::milvus::data::{ChannelWatchInfo, ChannelWatchState, VchannelInfo};
use quorate_rpc::proto::milvus::schema::CollectionSchema;

use super::{to_position, to_segment_info};
use crate::error::{ApiError, Result};

/// The schema of a collection.
///
/// # Errors
/// It cannot be decoded; it was checked when it was stored.
pub(crate) fn schema_of(row: &CollectionRow) -> Result<CollectionSchema> {
    CollectionSchema::decode(row.schema.as_ref()).map_err(|error| {
        ApiError::Internal(format!(
            "schema of collection {} is corrupt: {error}",
            row.id
        ))
    })
}

/// A channel operation for a data node: what it needs to go on where the last owner stopped. Flushed and dropped
/// segments come as ids alone, since a channel can have 100,000 of them.
pub(crate) fn watch_info(
    state: &State,
    (channel, owner): (&Channel, Owner),
    collection: Option<&CollectionRow>,
    wanted: ChannelWatchState,
) -> ChannelWatchInfo {
    let mut vchan = VchannelInfo {
        collection_id: channel.collection.0,
        channel_name: channel.name.to_string(),
        // Without one Milvus's data nodes read the queue from its beginning; with an empty one they do not.
        seek_position: state
            .checkpoint_of(channel)
            .filter(|position| !position.msg_id.is_empty())
            .map(to_position),
        ..Default::default()
    };
    if wanted == ChannelWatchState::ToWatch {
        let view = owner_view(state, channel);
        let ids = |ids: &[SegmentId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
        vchan.unflushed_segment_ids = ids(&view.unflushed);
        vchan.flushed_segment_ids = ids(&view.flushed);
        vchan.dropped_segment_ids = ids(&view.dropped);
        let unflushed = view.unflushed.iter().filter_map(|id| state.segment(*id));
        vchan.unflushed_segments = unflushed
            .map(|segment| to_segment_info(state, segment, &[]))
            .collect();
    }
    ChannelWatchInfo {
        vchan: Some(vchan),
        state: wanted.into(),
        schema: collection.and_then(|row| schema_of(row).ok()),
        op_id: owner.op_id,
        assignment_epoch: channel.assignment_epoch,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_meta::model::channel::WatchState;
    use quorate_meta::model::{Segment, SegmentState};
    use quorate_meta::state::{Delta, StateChange};
    use quorate_meta::{CollectionId, DataNodeId, PartitionId, Ts, pb};

    use super::*;

    // Rules 5.14, 5.15
    #[test]
    fn a_data_node_is_told_where_to_begin_and_what_is_stored() {
        let owner = Owner {
            node: DataNodeId(3),
            state: WatchState::ToWatch,
            op_id: 9,
        };
        let mut channel = Channel {
            checkpoint: Some(pb::Position {
                msg_id: vec![7; 8].into(),
                ..Default::default()
            }),
            ..Channel::new("c".into(), CollectionId(1))
        };
        let segment = |id, state| {
            StateChange::Segment(Segment {
                state,
                dml: Ts(5),
                ..Segment::new(
                    SegmentId(id),
                    CollectionId(1),
                    PartitionId(2),
                    Arc::from("c"),
                    Ts(1),
                )
            })
        };
        let collection = CollectionRow {
            id: 1,
            ..Default::default()
        };
        let mut state = State::new();
        state.merge(&Delta {
            changes: vec![
                StateChange::Collection(collection),
                segment(10, SegmentState::Growing),
                segment(11, SegmentState::Flushed),
            ],
            events: vec![],
        });
        let told = |channel: &Channel, wanted| {
            let info = watch_info(&state, (channel, owner), None, wanted);
            info.vchan.expect("it names the channel")
        };
        let watch = told(&channel, ChannelWatchState::ToWatch);
        let begin = watch.seek_position.expect("there is a checkpoint");
        assert_eq!(begin.msg_id, [7; 8]);
        assert_eq!(watch.unflushed_segment_ids, [10]);
        assert_eq!(watch.unflushed_segments[0].id, 10);
        assert_eq!(watch.flushed_segment_ids, [11]);
        let release = told(&channel, ChannelWatchState::ToRelease);
        assert!(release.flushed_segment_ids.is_empty());

        channel.checkpoint = Some(pb::Position::default());
        let watch = told(&channel, ChannelWatchState::ToWatch);
        assert_eq!(watch.seek_position, None);
    }
}
