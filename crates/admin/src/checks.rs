//! Consistency checks, in which every replica hashes its state at the same log index. Operators request them, and the
//! leader starts one periodically. The replicas compare the hashes, and one that differs from the majority takes itself
//! out of service.

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Epoch;
use quorate_leadership::{ApiError, Result};
use quorate_meta::command::{Command, encode_entry, unfenced};
use quorate_meta::pb;
use quorate_meta::text::hex;
use quorate_replica::machine::{CheckError, table_name};
use quorate_rpc::proto::quorate::admin::{
    GetCheckRequest, GetCheckResponse, MarkCheckRequest, MarkCheckResponse, TableHash,
};

use crate::admin::Admin;

/// The longest delay before a new leader's first check, so that checks run even if leaders change often.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(600);
/// How long a periodic check waits for the hashes before the next one is scheduled anyway.
const HASH_TIMEOUT: Duration = Duration::from_secs(3600);
/// The default timeout of `GetCheck`.
const CHECK_TIMEOUT_MS: u32 = 30_000;

fn table_hash(table: &quorate_raft_store::TableHash) -> TableHash {
    TableHash {
        name: table_name(table.table),
        rows: table.rows,
        hash: hex(&table.hash),
    }
}

impl Admin {
    /// Appends a check marker to the log. Every replica hashes its whole state when it applies the marker.
    ///
    /// # Errors
    /// This replica is not the leader, or has no quorum.
    pub async fn mark_check(&self, _: MarkCheckRequest) -> Result<MarkCheckResponse> {
        let index = self.propose_check(pb::MarkCheck::default()).await?;
        Ok(MarkCheckResponse { index })
    }

    /// Proposes a check marker and returns its log index.
    async fn propose_check(&self, marker: pb::MarkCheck) -> Result<u64> {
        let epoch = self.node.epoch()?;
        let command = Command::MarkCheck(marker);
        let entry = encode_entry(vec![unfenced(epoch.clock.stamp(), command)]);
        let timeout = self.node.settings().propose_timeout;
        Ok(self.node.consensus().propose(entry, timeout).await?.index)
    }

    /// Returns the hashes that this replica computed at a check marker.
    ///
    /// # Errors
    /// The request times out because the index has no marker or this replica is behind, the check was skipped in favor
    /// of later ones, or the state is unreadable.
    pub async fn get_check(&self, request: GetCheckRequest) -> Result<GetCheckResponse> {
        let timeout_ms = match request.timeout_ms {
            0 => CHECK_TIMEOUT_MS,
            ms => ms,
        };
        let machine = self.node.consensus().store().machine();
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        let result = machine
            .checks()
            .wait(request.index, timeout)
            .await
            .ok_or_else(|| {
                ApiError::NotReady(format!(
                    "no check at index {} within {timeout_ms} ms; this replica's applied index: {}",
                    request.index,
                    machine.applied_index()
                ))
            })?;
        let state = match &result.state {
            Ok(state) => state,
            Err(why @ CheckError::Skipped) => return Err(ApiError::Overloaded(why.to_string())),
            Err(CheckError::Unreadable(why)) => return Err(ApiError::Internal(why.clone())),
        };
        Ok(GetCheckResponse {
            index: result.index,
            digest: hex(&result.digest),
            state_hash: hex(&state.hash),
            rows: state.rows,
            violations: result.violations.clone(),
            tables: state.tables.iter().map(table_hash).collect(),
        })
    }
}

/// Starts a consistency check at every interval until the epoch ends.
pub(crate) async fn run(admin: Arc<Admin>, epoch: Arc<Epoch>) {
    let interval = admin.settings.load().check_interval;
    let mut pause = interval.min(FIRST_CHECK_DELAY);
    loop {
        let round = async {
            tokio::time::sleep(pause).await;
            hash(&admin).await
        };
        tokio::select! {
            biased;
            () = epoch.cancel.cancelled() => return,
            round = round => if let Err(error) = round {
                tracing::warn!(%error, "failed to start the replica consistency check");
            },
        }
        pause = interval;
    }
}

async fn hash(admin: &Admin) -> Result<()> {
    let marker = pb::MarkCheck {
        in_background: true,
    };
    let index = admin.propose_check(marker).await?;
    let checks = admin.node.consensus().store().machine().checks();
    let found = checks.wait(index, HASH_TIMEOUT).await;
    tracing::debug!(
        index,
        hashed = found.is_some(),
        "hashing the full state for a consistency check"
    );
    Ok(())
}
