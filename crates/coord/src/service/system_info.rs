//! GetMetrics and CheckHealth: the status of the leader and the data nodes, for Milvus components.
//!
//! RootCoord polls every 3 s to enforce quotas, so nothing here iterates over segments.

mod host;
mod nodes;

use std::collections::BTreeMap;

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::CollectionId;
use quorate_meta::text::truncate;
use quorate_rpc::proto::milvus::milvus::{
    CheckHealthRequest, CheckHealthResponse, GetMetricsRequest, GetMetricsResponse,
};
use quorate_rpc::status::{self, Code};
use serde_json::{Map, Value, json};

use crate::coordinator::Coordinator;
use crate::error::Result;
use nodes::component;

/// The one metric there is.
const SYSTEM_INFO: &str = "system_info";
/// Where a request says which metric it asks for.
const METRIC_TYPE: &str = "metric_type";
/// Most reasons in one answer.
const REASONS_MAX: usize = 100;

impl Coordinator {
    /// The cluster's topology as JSON: this replica with the bytes that each collection has stored, and the nodes.
    /// Those of a Milvus tell their load themselves. What is not known, such as the memory of other data nodes, is left
    /// out: Milvus's components then take it for 0, and quotas for nodes without `quota_metrics` do not apply.
    ///
    /// # Errors
    /// This replica does not lead. What is wrong with the request is in the answer, as in Milvus.
    pub async fn get_metrics(&self, request: GetMetricsRequest) -> Result<GetMetricsResponse> {
        let scope = self.scope()?;
        let own_id = self.consensus().node_id();
        let component_name = format!("datacoord{own_id}");
        let refusal = match metric_type(&request.request) {
            Ok(name) if name == SYSTEM_INFO => None,
            Ok(name) => {
                let reason = format!("metric not found[metric={}]", truncate(&name));
                Some(status::fail(Code::MetricNotFound, reason))
            }
            Err(problem) => {
                let reason = format!("failed to decode the request: {problem}");
                Some(status::fail(Code::UnexpectedError, reason))
            }
        };
        if refusal.is_some() {
            return Ok(GetMetricsResponse {
                status: refusal,
                response: String::new(),
                component_name,
            });
        }
        let stored: Vec<(CollectionId, u64)> = {
            let state = self.node.read(Linearizable).await?;
            state.stored_bytes().collect()
        };
        let nodes = self.node_infos(&scope).await;
        let leader = self.consensus().leader();
        let address = leader.map_or_else(String::new, |(_, member)| {
            self.settings().datacoord_address(&member.client_addr)
        });
        let id = i64::try_from(own_id.0).unwrap_or(i64::MAX);
        let mut own = component("datacoord", id, &address, env!("CARGO_PKG_VERSION"), "");
        host::describe(&mut own, scope.began.ms());
        // Only Milvus's own nodes know how it is deployed.
        let mut modes = nodes.data_nodes.iter().filter(|it| it["has_error"] != true);
        if let Some(mode) = modes.find_map(|it| it["system_info"]["deploy_mode"].as_str()) {
            own["system_info"]["deploy_mode"] = json!(mode);
        }
        let segment_bytes = self.settings().policy.plan.segment.size_bytes_max;
        own["system_configurations"] = json!({ "segment_max_size": segment_bytes >> 20 });
        own["quota_metrics"] = quota_metrics(&stored);

        let topology = json!({
            "cluster": {
                "self": own,
                "connected_data_nodes": nodes.data_nodes,
                "connected_index_nodes": nodes.index_nodes,
            },
            "connections": { "name": component_name, "connected_components": [] },
        });
        Ok(GetMetricsResponse {
            status: Some(status::ok()),
            response: topology.to_string(),
            component_name,
        })
    }

    /// Whether all data nodes work, and if not, why.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn check_health(&self, _: CheckHealthRequest) -> Result<CheckHealthResponse> {
        let scope = self.scope()?;
        self.node.barrier(Linearizable).await?;
        let mut reasons = self.node_problems(&scope).await;
        reasons.truncate(REASONS_MAX);
        Ok(CheckHealthResponse {
            status: Some(status::ok()),
            is_healthy: reasons.is_empty(),
            reasons,
            quota_states: Vec::new(),
        })
    }
}

/// Which metric a request asks for, or why nobody knows, in Milvus's words.
fn metric_type(request: &str) -> std::result::Result<String, String> {
    let request: Map<String, Value> =
        serde_json::from_str(request).map_err(|error| match error.is_eof() {
            true => "unexpected end of JSON input".to_owned(),
            false => error.to_string(),
        })?;
    match request.get(METRIC_TYPE) {
        Some(Value::String(name)) => Ok(name.clone()),
        _ => Err(format!("{METRIC_TYPE} not found in request")),
    }
}

/// Bytes stored of each collection, and of all.
fn quota_metrics(stored: &[(CollectionId, u64)]) -> Value {
    // Milvus reads them into signed numbers.
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let all = stored.iter().map(|(_, bytes)| *bytes);
    let all = all.fold(0, u64::saturating_add);
    let each: BTreeMap<String, i64> = stored
        .iter()
        .map(|(id, bytes)| (id.to_string(), signed(*bytes)))
        .collect();
    json!({ "TotalBinlogSize": signed(all), "CollectionBinlogSize": each })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_names_no_metric_is_refused_in_milvuss_words() {
        let asked = r#"{"metric_type":"system_info","more":[1]}"#;
        assert_eq!(metric_type(asked), Ok(SYSTEM_INFO.to_owned()));
        for cut in ["", "{", r#"{"metric_type":"sys"#] {
            let refused = metric_type(cut);
            assert_eq!(refused, Err("unexpected end of JSON input".to_owned()));
        }
        let missing = Err("metric_type not found in request".to_owned());
        assert_eq!(metric_type("{}"), missing);
        assert_eq!(metric_type(r#"{"metric_type":7}"#), missing);
        assert!(metric_type("[]").is_err() && metric_type("no JSON").is_err());
    }

    #[test]
    fn stored_bytes_are_told_by_collection_and_fit_into_signed_numbers() {
        let stored = [(CollectionId(7), 5), (CollectionId(9), u64::MAX)];
        let expected = json!({
            "TotalBinlogSize": i64::MAX,
            "CollectionBinlogSize": { "7": 5, "9": i64::MAX },
        });
        assert_eq!(quota_metrics(&stored), expected);
    }
}
