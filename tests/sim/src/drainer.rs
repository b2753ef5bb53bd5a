//! An operator who drains data nodes and undrains them again.

use quorate_jepsen::history::{Call, Outcome as End};
use quorate_rpc::proto::quorate::admin::{DrainNodeRequest, Node, UndrainNodeRequest};

use super::client::Repeat;
use super::workload::Client;

impl Client {
    /// Drains a random data node, or undrains it.
    pub(super) async fn drain_or_undrain(&self) {
        let nodes = self.data_nodes().await;
        let at = self.shared.cluster.world.draw(0, nodes.len() as u64);
        let node = usize::try_from(at).ok().and_then(|at| nodes.get(at));
        match node {
            Some(node) if node.drained_at == 0 => self.drain(node.id).await,
            Some(node) => self.undrain(node.id).await,
            None => {}
        }
    }

    /// At the end of a run: undrains all data nodes, and may drain one, which must become empty.
    pub(super) async fn leave_one_drained(&self) {
        let nodes = self.data_nodes().await;
        for node in nodes.iter().filter(|node| node.drained_at != 0) {
            self.undrain(node.id).await;
        }
        if let [first, _, ..] = &nodes[..]
            && self.shared.cluster.world.chance(500)
        {
            self.drain(first.id).await;
        }
    }

    async fn data_nodes(&self) -> Vec<Node> {
        let served = self
            .op(
                Call::Other("list-nodes"),
                Repeat::Always,
                |c, consistency| async move {
                    c.coordinator
                        .list_nodes(Default::default(), consistency)
                        .await
                },
                |_, _| End::Ok,
            )
            .await;
        served.map_or(Vec::new(), |served| served.value.nodes)
    }

    async fn drain(&self, node_id: i64) {
        let request = DrainNodeRequest { node_id };
        self.op(
            Call::Other("drain"),
            Repeat::Always,
            |c, _| async move { c.coordinator.drain_node(request).await },
            |_, _| End::Ok,
        )
        .await;
    }

    async fn undrain(&self, node_id: i64) {
        let request = UndrainNodeRequest { node_id };
        self.op(
            Call::Other("undrain"),
            Repeat::Always,
            |c, _| async move { c.coordinator.undrain_node(request).await },
            |_, _| End::Ok,
        )
        .await;
    }
}
