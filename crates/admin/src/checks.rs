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

/// The first comparison of a new leader comes after this time at the latest, in case leaders change often.
const FIRST: Duration = Duration::from_secs(600);
/// How long hashing may take before the next round is due all the same.
const HASH_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long a check may take.
const CHECK_TIMEOUT_MS: u32 = 30_000;

fn table_hash(table: &quorate_raft_store::TableHash) -> TableHash {
    TableHash {
        name: table_name(table.table),
        rows: table.rows,
        hash: hex(&table.hash),
    }
}

impl Admin {
    /// Puts a marker into the log at which every replica hashes its whole state.
    ///
    /// # Errors
    /// This replica does not lead, or has no quorum.
    pub async fn mark_check(&self, _: MarkCheckRequest) -> Result<MarkCheckResponse> {
        let index = self.propose_check(pb::MarkCheck::default()).await?;
        Ok(MarkCheckResponse { index })
    }

    /// Proposes such a marker, which says how to hash, and returns its index.
    async fn propose_check(&self, marker: pb::MarkCheck) -> Result<u64> {
        let epoch = self.node.epoch()?;
        let command = Command::MarkCheck(marker);
        let entry = encode_entry(vec![unfenced(epoch.clock.stamp(), command)]);
        let timeout = self.node.settings().propose_timeout;
        Ok(self.node.consensus().propose(entry, timeout).await?.index)
    }

    /// This replica's hashes at a marked index.
    ///
    /// # Errors
    /// They do not come in time: the index was not marked, or this replica is behind. Or the check gave way to later ones.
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

/// Marks an entry at each interval until the epoch ends.
pub(crate) async fn run(admin: Arc<Admin>, epoch: Arc<Epoch>) {
    let interval = admin.settings.load().check_interval;
    let mut pause = interval.min(FIRST);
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
