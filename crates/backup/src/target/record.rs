//! A cluster's record at a target: `cluster-CLUSTER-NUMBER.piece`. Its name marks the target as the cluster's, and its
//! content says which other clusters this one replaces.

use std::collections::BTreeMap;

use object_store::ObjectStoreExt;
use serde::{Deserialize, Serialize};

use super::{RecordName, Target};
use crate::error::{BackupError, with_stall_timeout};

const FORMAT: u32 = 1;
const RECORD_BYTES_MAX: u64 = 1 << 20;

/// The content of a record, in JSON. It is not encrypted, so that a listing needs no key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterRecord {
    format: u32,
    /// The cluster and log index that this cluster was restored from.
    pub restored_from: Option<(String, u64)>,
    /// The last known log index of each ancestor, and of each cluster that an operator declared replaced. A cluster
    /// that has advanced beyond that index is still running, and does not count as replaced.
    pub replaces: BTreeMap<String, u64>,
}

impl ClusterRecord {
    pub fn new(restored_from: Option<(String, u64)>, replaces: BTreeMap<String, u64>) -> Self {
        Self {
            format: FORMAT,
            restored_from,
            replaces,
        }
    }
}

impl Target {
    pub(crate) async fn write_record(
        &self,
        name: &RecordName,
        record: &ClusterRecord,
    ) -> Result<(), BackupError> {
        let json = serde_json::to_vec_pretty(record).expect("a record has only strings as keys");
        self.put(&name.to_string(), json.into()).await
    }

    /// Reads a record. A corrupt record, or one in a newer format, is treated as replacing no cluster. That can make
    /// the history ambiguous, but never selects the wrong cluster.
    pub(crate) async fn read_record(
        &self,
        name: &RecordName,
    ) -> Result<ClusterRecord, BackupError> {
        let json = self.get(&name.to_string(), RECORD_BYTES_MAX).await?;
        let record = json.and_then(|json| serde_json::from_slice::<ClusterRecord>(&json).ok());
        Ok(record.filter(|it| it.format == FORMAT).unwrap_or_default())
    }

    pub(crate) async fn has_record(&self, name: &RecordName) -> Result<bool, BackupError> {
        let name = name.to_string();
        let checking = async {
            match self.store.head(&self.path(&name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(false),
                found => found.map(|_| true),
            }
        };
        with_stall_timeout("read", &self.place_of(&name), checking).await
    }
}
