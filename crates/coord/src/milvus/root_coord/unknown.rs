//! Drops a collection that Milvus no longer has, on an operator's request. This never happens automatically, because
//! the same state results when Milvus's keys are lost, and then the collection must be kept.

use quorate_etcd::KeyValue;
use quorate_leadership::Consistency::Linearizable;
use quorate_meta::command::{Command, CommandOutcome};
use quorate_meta::{CollectionId, RejectReason, pb};
use quorate_rpc::proto::quorate::collection::{DropCollectionRequest, DropCollectionResponse};

use super::{RootCoordError, TIMEOUT};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::milvus::messages::DELETED;
use crate::milvus::table::HISTORY;
use crate::milvus::{MilvusKeys, found_by, keys_below, session_address, table};
use crate::service::collections::find;

impl Coordinator {
    /// Drops one of Milvus's collections, after verifying that Milvus does not have it. Dropping one that does not
    /// exist succeeds.
    ///
    /// # Errors
    /// Milvus has the collection or never owned it, that cannot be verified, or this replica is not the leader.
    pub async fn drop_unknown_collection(
        &self,
        request: DropCollectionRequest,
    ) -> Result<DropCollectionResponse> {
        let scope = self.scope()?;
        let row = find(
            &*self.node.read(Linearizable).await?,
            &request.name,
            request.id,
        )
        .cloned();
        let Some(row) = row else {
            return Ok(DropCollectionResponse { dropped: false });
        };
        let obstacle = match self.settings().mode.milvus_owns(&row) {
            true => self.trace_in_milvus(row.id).await?,
            false => {
                Some("it does not belong to Milvus; drop it without --force-unknown".to_owned())
            }
        };
        if let Some(obstacle) = obstacle {
            let text = format!(
                "collection {} ({}) was not dropped: {obstacle}",
                row.name, row.id
            );
            return Err(ApiError::Rejected(RejectReason::IllegalState, text));
        }
        // Milvus never reuses an ID, so it cannot create this collection between the check and the drop.
        let command = Command::DropCollection(pb::DropCollection { id: row.id });
        match scope.propose_unfenced_outcome(command).await? {
            CommandOutcome::Done(_) => Ok(DropCollectionResponse { dropped: true }),
            CommandOutcome::Already(_) => Ok(DropCollectionResponse { dropped: false }),
            CommandOutcome::Rejected(reason, detail) => Err(ApiError::Rejected(reason, detail)),
        }
    }

    /// Why Milvus may still have this collection; `None` if it does not.
    async fn trace_in_milvus(&self, id: i64) -> Result<Option<String>> {
        let unreadable = |error| ApiError::NotReady(format!("cannot read Milvus's keys: {error}"));
        let keys = MilvusKeys::new(self.settings().mode.root_path());
        // Under a wrong root path, every collection would look unknown.
        let registered = found_by(self).await.map_err(unreadable)?;
        if !registered.is_some_and(|key| key.starts_with(&keys.session(""))) {
            let text = "this cluster is not registered as the DataCoord under quorate.milvus.rootPath, so it cannot \
                        verify that Milvus lacks the collection; see the alarms in `quorate status`";
            return Ok(Some(text.to_owned()));
        }
        for table in [table::COLLECTIONS, table::EARLY_COLLECTIONS] {
            for prefix in [keys.below(table), keys.below(&format!("{HISTORY}/{table}"))] {
                let found = keys_below(self, prefix).await.map_err(unreadable)?;
                if let Some(key) = live_key(&found, id) {
                    return Ok(Some(format!(
                        "Milvus still has it, in the key {key}; use Milvus's drop_collection"
                    )));
                }
            }
        }
        // A running RootCoord serves collections from memory, even if their keys are lost.
        let session = keys.session("rootcoord");
        let sessions = keys_below(self, session.clone())
            .await
            .map_err(unreadable)?;
        let active = sessions.iter().find(|kv| kv.key == session.as_bytes());
        let Some(address) = active.and_then(|kv| session_address(&kv.value)) else {
            return Ok(None);
        };
        let described = self
            .root_coord
            .describe_collection(&address, CollectionId(id), TIMEOUT);
        Ok(match described.await {
            Err(RootCoordError::NoCollection) => None,
            Ok(_) => Some(
                "its key is missing, but Milvus's RootCoord still serves it; restore the key before Milvus restarts, \
                 or use Milvus's drop_collection"
                    .to_owned(),
            ),
            Err(error) => Some(format!("cannot ask {error}; retry when it responds or its session has expired")),
        })
    }
}

/// The newest of these keys for a collection, unless it is a tombstone. Its value is not decoded, because a corrupt key
/// is one to restore.
fn live_key(found: &[KeyValue], id: i64) -> Option<String> {
    let versions = found.iter().filter_map(|kv| {
        let key = std::str::from_utf8(&kv.key).ok()?;
        let (_, name) = key.rsplit_once('/')?;
        let (collection, timestamp) = name.split_once("_ts").unwrap_or((name, "0"));
        let version = (timestamp.parse::<u64>().ok()?, kv.value != DELETED, key);
        (collection.parse() == Ok(id)).then_some(version)
    });
    let (_, is_live, key) = versions.max()?;
    is_live.then(|| key.to_owned())
}
