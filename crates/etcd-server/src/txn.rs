//! Write transactions with large responses.
//!
//! Every replica applies the transaction, but apply skips the parts of the response that are slow to read. Only the
//! proposing replica reads those, from the state before the transaction.
//!
//! Such a transaction is first tried on the current state, and is rejected if its response could not be built.

use std::time::Duration;

use prost::Message;
use quorate_etcd::log::answer::Answer;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::{EtcdRefusal, api, log};
use quorate_leadership::Consistency::Linearizable;
use quorate_meta::command::Command;
use quorate_meta::pb;
use quorate_raft_store::runtime::run_blocking;

use crate::command::odd_answer;
use crate::error::EtcdResult;
use crate::kv::only_deletes;
use crate::server::EtcdServer;
use quorate_leadership::ApiError;

/// How long the answer to a transaction may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

impl EtcdServer {
    /// Carries out a transaction that was checked, and then completes its answer.
    pub(super) async fn long_txn(
        &self,
        who: &str,
        request: api::TxnRequest,
    ) -> EtcdResult<api::TxnResponse> {
        let scope = self.scope()?;
        let is_brief = self.read(|rows| quorate_etcd::is_brief(rows, &request))?;
        let _turn = if is_brief {
            None
        } else {
            let turn = self.turn().await?;
            self.check_answerable(&request).await?;
            Some(turn)
        };
        let mut waiting = self
            .node
            .consensus()
            .store()
            .machine()
            .etcd_readers()
            .wait();
        let change = Change::Txn(request);
        let only_deletes = only_deletes(&change);
        let change = log::Command {
            command: Some(change),
        };
        let mut command = change.encode_to_vec();
        waiting.sign(&mut command);
        let command = Command::Etcd(pb::Etcd {
            command: command.into(),
            who: who.to_owned(),
        });
        let reply = scope.propose(command, only_deletes).await?;
        if !reply.etcd.is_empty() {
            return match self.decode_write(&scope, reply).await? {
                Answer::Txn(response) => Ok(response),
                _ => Err(odd_answer()),
            };
        }
        let lost = match tokio::time::timeout(ANSWER_TIMEOUT, waiting.answer()).await {
            Ok(Some(Ok(Ok(response)))) => return Ok(response),
            Ok(Some(Ok(Err(refusal)))) => refusal.to_string(),
            Ok(Some(Err(error))) => error.to_string(),
            Ok(None) => "it was not built".into(),
            Err(_) => format!("building it took more than {ANSWER_TIMEOUT:?}"),
        };
        let problem = format!("the transaction was applied, but its response was lost: {lost}");
        Err(ApiError::Unknown(problem).into())
    }

    /// Refuses a transaction that could not be answered once it is carried out.
    async fn check_answerable(&self, request: &api::TxnRequest) -> EtcdResult<()> {
        if self.unanswerable(request)?.is_some() {
            // The rows here may be old.
            self.node.barrier(Linearizable).await?;
            if let Some(refusal) = self.unanswerable(request)? {
                return Err(refusal.into());
            }
        }
        Ok(())
    }

    /// Why a transaction could not be answered from the rows as they are applied here.
    fn unanswerable(&self, request: &api::TxnRequest) -> EtcdResult<Option<EtcdRefusal>> {
        let machine = self.node.consensus().store().machine();
        let (rules, counts) = (machine.etcd_rules(), self.counts());
        let answer = run_blocking(|| {
            self.read(|rows| quorate_etcd::answer_txn(rows, counts, rules, &[], request))
        });
        Ok(match answer? {
            Err(refusal @ (EtcdRefusal::AnswerTooLarge | EtcdRefusal::TooManyKeys)) => {
                Some(refusal)
            }
            // Apply finds all other errors.
            _ => None,
        })
    }
}
