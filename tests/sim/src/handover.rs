//! Checks that a channel goes to another data node only after its owner was asked to release it.

use std::sync::Arc;

use quorate_raft_store::MemberId;
use quorate_rpc::proto::milvus::data::{ChannelWatchInfo, ChannelWatchState};

use super::data_node::DataNode;
use super::replica::Cluster;

impl Cluster {
    /// Checks an order to watch a channel: the previous owner must have been asked to release it.
    pub(super) fn check_released(&self, replica: MemberId, info: &ChannelWatchInfo) {
        let Some(running) = self.running(replica) else {
            return;
        };
        let Some(vchan) = info
            .vchan
            .as_ref()
            .filter(|_| info.state() == ChannelWatchState::ToWatch)
        else {
            return;
        };
        let (channel, epoch) = (&vchan.channel_name, info.assignment_epoch);
        let state = running.subsystems.node.state();
        let row = state.channel(channel);
        // If the epochs differ, the order is out of date.
        let Some(row) = row.filter(|row| row.assignment_epoch == epoch) else {
            return;
        };
        // A data node whose lease has expired finds out by itself.
        let Some(last) = row.last_node.and_then(|node| state.node(node)) else {
            return;
        };
        let keeps = |node: &&Arc<DataNode>| node.keeps(last.id.0, channel, epoch - 1);
        if let Some(node) = self.data_nodes.iter().find(keeps) {
            self.world.violation(format!(
                "{channel} goes to another data node, and d{} was never asked to give it back",
                node.number
            ));
        }
    }
}
