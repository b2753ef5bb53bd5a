//! How simulated data nodes search for the centroids of a clustering. A newer version replaces older ones, and results
//! are kept until they are dropped. A search may continue writing after its process was killed.

use std::sync::Arc;
use std::time::Duration;

use quorate_rpc::proto::milvus::index::{AnalyzeRequest, AnalyzeResult, JobState};
use tokio_util::sync::CancellationToken;

use super::data_node::DataNode;
use super::objects::Content;

/// One version of a search for centroids.
pub(super) struct Analysis {
    version: i64,
    told: AnalyzeResult,
    over: CancellationToken,
}

impl DataNode {
    /// Starts a search, unless this version or a newer one is known.
    pub(super) fn take_analysis(self: &Arc<Self>, request: AnalyzeRequest) -> Result<(), String> {
        let mut process = self.hold();
        let process = process.as_mut().ok_or("connection refused")?;
        if let Some(known) = process.analyses.get(&request.task_id) {
            if known.version >= request.version {
                return Ok(());
            }
            known.over.cancel();
        }
        let goes_on = self.world.chance(300);
        let over = match goes_on {
            true => CancellationToken::new(),
            false => process.life.child_token(),
        };
        let known = Analysis {
            version: request.version,
            told: told(&request, JobState::InProgress),
            over: over.clone(),
        };
        process.analyses.insert(request.task_id, known);
        let node = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = over.cancelled() => {}
                () = node.analyze(request) => {}
            }
        });
        Ok(())
    }

    async fn analyze(&self, request: AnalyzeRequest) {
        let time = self
            .world
            .between(Duration::from_millis(10), Duration::from_millis(400));
        tokio::time::sleep(time).await;
        let result = match self.world.chance(50) {
            true => AnalyzeResult {
                fail_reason: "simulated: try again".into(),
                ..told(&request, JobState::Retry)
            },
            false => {
                let path = format!(
                    "analyze_stats/{}/{}/{}/{}/{}/centroids",
                    request.task_id,
                    request.version,
                    request.collection_id,
                    request.partition_id,
                    request.field_id
                );
                self.store.put(&path, Content::Opaque).await;
                AnalyzeResult {
                    centroids_file: path,
                    ..told(&request, JobState::Finished)
                }
            }
        };
        let mut process = self.hold();
        let known = process
            .as_mut()
            .and_then(|process| process.analyses.get_mut(&request.task_id))
            .filter(|known| known.version == request.version);
        if let Some(known) = known {
            known.told = result;
        }
    }

    /// The states of searches; unknown ones are left out.
    pub(super) fn analysis_states(&self, ids: &[i64]) -> Vec<AnalyzeResult> {
        let process = self.hold();
        let Some(process) = process.as_ref() else {
            return Vec::new();
        };
        let known = ids.iter().filter_map(|id| process.analyses.get(id));
        known.map(|analysis| analysis.told.clone()).collect()
    }

    /// Forgets searches and stops their work.
    pub(super) fn drop_analyses(&self, ids: &[i64]) {
        if let Some(process) = self.hold().as_mut() {
            for id in ids {
                if let Some(analysis) = process.analyses.remove(id) {
                    analysis.over.cancel();
                }
            }
        }
    }
}

fn told(request: &AnalyzeRequest, state: JobState) -> AnalyzeResult {
    AnalyzeResult {
        task_id: request.task_id,
        state: state.into(),
        ..AnalyzeResult::default()
    }
}
