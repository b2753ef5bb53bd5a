//! Keys: read, put, deleted, and all that in transactions.

use quorate_etcd::log::answer::Answer;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::{Rows, api, log};

use crate::command::{by, decode_answer, odd_answer};
use crate::error::EtcdResult;
use crate::server::EtcdServer;

impl EtcdServer {
    /// Refuses a change that is invalid whatever the store holds, before it is proposed.
    fn check(&self, change: Change) -> EtcdResult<Change> {
        let command = log::Command {
            command: Some(change),
        };
        quorate_etcd::check(&command, &self.settings().limits())?;
        command.command.ok_or_else(odd_answer)
    }

    /// Checks a client's change and proposes it.
    pub(super) async fn change(&self, change: Change) -> EtcdResult<Answer> {
        let change = self.check(change)?;
        self.propose("", change).await
    }

    /// Proposes a change that was checked.
    async fn propose(&self, who: &str, change: Change) -> EtcdResult<Answer> {
        let scope = self.scope()?;
        decode_answer(scope.epoch.propose_unfenced(by(who, change)).await?)
    }

    /// Puts a key.
    ///
    /// # Errors
    /// The request breaks a rule of etcd's, or this replica does not lead.
    pub async fn put(&self, request: api::PutRequest) -> EtcdResult<api::PutResponse> {
        match self.change(Change::Put(request)).await? {
            Answer::Put(response) => Ok(response),
            _ => Err(odd_answer()),
        }
    }

    /// Deletes a key, or all of a range. `who` asks for it.
    ///
    /// # Errors
    /// The request breaks a rule of etcd's, or this replica does not lead.
    pub async fn delete_range(
        &self,
        who: &str,
        request: api::DeleteRangeRequest,
    ) -> EtcdResult<api::DeleteRangeResponse> {
        let change = self.check(Change::DeleteRange(request))?;
        match self.propose(who, change).await? {
            Answer::DeleteRange(response) => Ok(response),
            _ => Err(odd_answer()),
        }
    }

    /// Carries out a transaction. One that can change nothing writes no entry. `who` asks for it.
    ///
    /// # Errors
    /// The request breaks a rule of etcd's, or this replica does not lead.
    pub async fn txn(&self, who: &str, request: api::TxnRequest) -> EtcdResult<api::TxnResponse> {
        if quorate_etcd::only_reads(&request) {
            self.node.barrier().await?;
            return self.read_txn(request).await;
        }
        let change = match self.check(Change::Txn(request))? {
            Change::Txn(request) if quorate_etcd::may_answer_long(&request) => {
                return self.long_txn(who, request).await;
            }
            change => change,
        };
        match self.propose(who, change).await? {
            Answer::Txn(response) => Ok(response),
            _ => Err(odd_answer()),
        }
    }

    /// Reads a key or a range, from the rows as they are applied here.
    ///
    /// # Errors
    /// The request breaks a rule of etcd's, too many ranges are being read, or the disk failed.
    pub async fn range(&self, request: api::RangeRequest) -> EtcdResult<api::RangeResponse> {
        quorate_etcd::check_range(&request)?;
        let counts = self.node.consensus().store().machine().etcd_counts();
        let look = |rows: &dyn Rows| quorate_etcd::range(rows, counts, &request);
        let found = if request.range_end.is_empty() {
            self.read(look)
        } else {
            self.search(look).await
        };
        Ok(found??)
    }

    /// Carries out a transaction that can change nothing, on the rows as they are applied here.
    ///
    /// # Errors
    /// The request breaks a rule of etcd's, too many ranges are being read, or the disk failed.
    pub async fn read_txn(&self, request: api::TxnRequest) -> EtcdResult<api::TxnResponse> {
        self.check(Change::Txn(request.clone()))?;
        let counts = self.node.consensus().store().machine().etcd_counts();
        let look = |rows: &dyn Rows| quorate_etcd::read_txn(rows, counts, &request);
        Ok(self.search(look).await??)
    }
}
