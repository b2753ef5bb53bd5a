//! Node status for GetMetrics and CheckHealth. Milvus's nodes are queried concurrently.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_meta::model::DataNode;
use quorate_rpc::proto::milvus::common::StateCode;
use serde_json::{Value, json};

use crate::coordinator::Coordinator;
use crate::leader::NodeInfos;
use crate::leader::Scope;
use crate::milvus::server_id;
use crate::outbound::{NodeError, registered_endpoint};

/// How long a node of a Milvus may take to answer. It is less than the 3 s between two questions of RootCoord.
const TIMEOUT: Duration = Duration::from_secs(2);

const DATA_NODE: &str = "datanode";
const INDEX_NODE: &str = "indexnode";

impl Coordinator {
    /// What the topology tells of all nodes. Calls that wait at the same time share it.
    pub(super) async fn node_infos(&self, scope: &Scope) -> Arc<NodeInfos> {
        scope.node_infos.get(self.collect_node_infos(scope)).await
    }

    async fn collect_node_infos(&self, scope: &Scope) -> Arc<NodeInfos> {
        let of_milvus = self.milvus_nodes();
        let asked = of_milvus.iter().map(|(node, endpoint)| {
            let role = node.role;
            self.data_nodes.system_info(endpoint, role, TIMEOUT)
        });
        let answers = join_all(asked).await;
        let mut infos = NodeInfos::default();
        for ((node, _), answer) in of_milvus.iter().zip(answers) {
            let list = match node.takes_channels() {
                true => &mut infos.data_nodes,
                false => &mut infos.index_nodes,
            };
            list.push(info_of_milvus(node, answer));
        }
        let unreachable = scope.unreachable.lock().clone();
        let state = self.state();
        for node in state.nodes().filter(|node| !node.is_of_milvus()) {
            let problem = unreachable.get(&node.id).map_or("", String::as_str);
            let info = |role| component(role, node.id.0, &node.address, &node.version, problem);
            infos.data_nodes.push(info(DATA_NODE));
            infos.index_nodes.push(info(INDEX_NODE));
        }
        Arc::new(infos)
    }

    /// Why data nodes do not work, one text for each that does not. Like the real DataCoord, this asks no index nodes.
    pub(super) async fn node_problems(&self, scope: &Scope) -> Vec<String> {
        let mut of_milvus = self.milvus_nodes();
        of_milvus.retain(|(node, _)| node.takes_channels());
        let asked = of_milvus
            .iter()
            .map(|(_, endpoint)| self.data_nodes.component_state(endpoint, TIMEOUT));
        let answers = join_all(asked).await;
        let told = of_milvus.iter().zip(answers);
        let told = told.filter_map(|((node, _), answer)| Some((node.id, problem_in(answer)?)));
        let unreachable = scope.unreachable.lock().clone();
        told.chain(unreachable)
            .map(|(node, problem)| format!("data node {node}: {problem}"))
            .collect()
    }

    /// The nodes of a Milvus, with their endpoints.
    fn milvus_nodes(&self) -> Vec<(Arc<DataNode>, String)> {
        let state = self.state();
        let nodes = state.nodes().filter(|node| node.is_of_milvus());
        let with_endpoint = |node: &Arc<DataNode>| (node.clone(), registered_endpoint(node));
        nodes.map(with_endpoint).collect()
    }
}

/// What a node of a Milvus has told of itself, or why it has told nothing. Quotas for nodes apply only to those that tell
/// their load.
fn info_of_milvus(node: &DataNode, answer: Result<String, NodeError>) -> Value {
    let problem = match answer.map(|text| serde_json::from_str::<Value>(&text)) {
        Ok(Ok(info @ Value::Object(_))) => return info,
        Ok(Ok(_)) => "its response is not a JSON object".to_owned(),
        Ok(Err(error)) => format!("its response is not valid JSON: {error}"),
        Err(error) => error.problem,
    };
    let role = match node.takes_channels() {
        true => DATA_NODE,
        false => INDEX_NODE,
    };
    let id = server_id(node);
    component(role, id, &node.address, &node.version, &problem)
}

/// Why a data node of a Milvus does not work, by its answer.
fn problem_in(answer: Result<StateCode, NodeError>) -> Option<String> {
    match answer {
        Ok(StateCode::Healthy) => None,
        Ok(state) => Some(format!("its state is {}", state.as_str_name())),
        Err(error) => Some(error.problem),
    }
}

/// A component of a Milvus; `problem` is empty when there is none.
pub(super) fn component(role: &str, id: i64, address: &str, version: &str, problem: &str) -> Value {
    json!({
        "has_error": !problem.is_empty(),
        "error_reason": problem,
        "name": format!("{role}{id}"),
        "hardware_infos": { "ip": address },
        "system_info": { "deploy_mode": "DISTRIBUTED", "build_version": version },
        "type": role,
        "id": id,
    })
}

#[cfg(test)]
mod tests {
    use quorate_meta::pb::NodeRole;
    use quorate_meta::{DataNodeId, Ts};

    use super::*;

    fn failed(problem: &str) -> NodeError {
        NodeError {
            address: "n:1".to_owned(),
            problem: problem.to_owned(),
        }
    }

    #[test]
    fn a_node_of_a_milvus_is_told_in_its_own_words_or_with_what_is_wrong() {
        let node = DataNode {
            role: NodeRole::MilvusIndex,
            ..DataNode::new(DataNodeId(1_000_005), "n:1", "indexnode-5", Ts::ZERO)
        };
        // Milvus writes the time tick of a node without channels as the largest number there is.
        let told = r#"{"id":5,"quota_metrics":{"Fgm":{"MinFlowGraphTt":18446744073709551615}}}"#;
        let info = info_of_milvus(&node, Ok(told.to_owned()));
        assert_eq!(info.to_string(), told);

        for (answer, problem) in [
            (
                Err(failed("no response within 2s")),
                "no response within 2s",
            ),
            (Ok("[]".to_owned()), "its response is not a JSON object"),
            (Ok("{".to_owned()), "its response is not valid JSON: "),
        ] {
            let info = info_of_milvus(&node, answer);
            assert_eq!(info["has_error"], true);
            let reason = info["error_reason"].as_str().expect("a text");
            assert!(reason.starts_with(problem), "{reason}");
            assert_eq!(
                (&info["name"], &info["id"]),
                (&json!("indexnode5"), &json!(5))
            );
            assert_eq!(info.get("quota_metrics"), None);
        }
    }

    #[test]
    fn only_a_healthy_data_node_has_no_problem() {
        assert_eq!(problem_in(Ok(StateCode::Healthy)), None);
        let stops = problem_in(Ok(StateCode::Stopping));
        assert_eq!(stops.as_deref(), Some("its state is Stopping"));
        let silent = problem_in(Err(failed("no response")));
        assert_eq!(silent.as_deref(), Some("no response"));
    }
}
