//! Reads a channel's checkpoint, and advances it in the name of the data node that owns the channel.

use quorate_rpc::proto::milvus::common::MsgBase;
use quorate_rpc::proto::milvus::data::UpdateChannelCheckpointRequest;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::msg::MsgPosition;
use quorate_rpc::proto::quorate::node::nodes_client::NodesClient;
use quorate_rpc::proto::quorate::node::{GetCoverageRequest, GetCoverageResponse};
use rand::RngExt;

use super::super::call::{Answer, ask, read};
use super::{Caller, DEADLINE};
use crate::history::{Call, Outcome};

/// How far a checkpoint is advanced at most: 1 ms, so that it stays behind the data node's own.
const STEP: u64 = 1 << 18;

impl Caller {
    /// Reads a checkpoint, and advances it if a data node owns the channel.
    pub(super) async fn checkpoint(&mut self) {
        let Some(channel) = self.channel() else {
            return;
        };
        let call = |position| Call::GetCheckpoint {
            channel: channel.clone(),
            position,
        };
        let open = self.invoke(&call(0));
        // The answer has both the checkpoint and the owner, which are two operations in the history.
        let owner = |owner, epoch| Call::Own {
            channel: channel.clone(),
            owner,
            epoch,
        };
        let process = format!("{}.owner", self.process());
        let owned = self.shared.history.invoke(&process, &owner(0, 0));
        let answer = self.coverage(&channel).await;
        let (told, outcome) = match &answer.result {
            Ok(reply) => (owner(reply.node_id, reply.assignment_epoch), Outcome::Ok),
            Err(error) => (owner(0, 0), Answer::<()>::outcome(error)),
        };
        let history = &self.shared.history;
        history.complete(owned, told, outcome, answer.term, None);
        let coverage = self.record(open, call(0), answer, |reply| {
            (call(reply.checkpoint_ts), Outcome::Ok, None)
        });
        if let Some(coverage) = coverage.filter(|coverage| coverage.node_id != 0) {
            self.move_on(&channel, &coverage).await;
        }
    }

    async fn move_on(&mut self, channel: &str, before: &GetCoverageResponse) {
        let position = before.checkpoint_ts + self.rng.random_range(1..=STEP);
        let request = UpdateChannelCheckpointRequest {
            base: Some(MsgBase {
                source_id: before.node_id,
                ..MsgBase::default()
            }),
            v_channel: channel.to_owned(),
            position: Some(MsgPosition {
                channel_name: channel.to_owned(),
                msg_id: position.to_be_bytes().to_vec(),
                timestamp: position,
                ..MsgPosition::default()
            }),
            channel_checkpoints: Vec::new(),
        };
        let call = Call::Checkpoint {
            channel: channel.to_owned(),
            position,
        };
        let open = self.invoke(&call);
        let answer = ask(self.shared.client(self.number), DEADLINE, |leader| {
            let request = request.clone();
            async move {
                DataCoordClient::new(leader)
                    .update_channel_checkpoint(request)
                    .await
            }
        })
        .await;
        // An update from a former owner is ignored, but answered with success. Epochs only grow: if the epoch is the
        // same before and after, the data node owned the channel in between.
        let after = self.coverage(channel).await.result.ok();
        let owned = after.is_some_and(|after| {
            (after.node_id, after.assignment_epoch) == (before.node_id, before.assignment_epoch)
        });
        self.record(open, call.clone(), answer, |status| match status.code {
            0 if owned => (call, Outcome::Ok, None),
            0 => (call, Outcome::Info, Some("the channel moved".to_owned())),
            code => {
                let error = format!("code {code}: {}", status.reason);
                (call, Outcome::Info, Some(error))
            }
        });
    }

    async fn coverage(&self, channel: &str) -> Answer<GetCoverageResponse> {
        let request = GetCoverageRequest {
            channel: channel.to_owned(),
            stream: Vec::new(),
        };
        read(&self.shared, self.number, DEADLINE, |replica| {
            let request = request.clone();
            async move { NodesClient::new(replica).get_coverage(request).await }
        })
        .await
    }
}
