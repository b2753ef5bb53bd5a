//! Maintenance requests about this replica's copy of the whole keyspace.

use quorate_etcd::{KeysHash, api, log};
use quorate_meta::feature;

use super::EtcdResult;
use crate::server::EtcdServer;

impl EtcdServer {
    /// The store's revisions and size.
    ///
    /// # Errors
    /// The disk failed.
    pub fn head(&self) -> EtcdResult<log::Head> {
        self.read(quorate_etcd::head)
    }

    /// The header for answers that this replica makes from its own rows.
    pub(super) fn header(&self) -> EtcdResult<api::ResponseHeader> {
        Ok(api::ResponseHeader {
            revision: self.head()?.revision,
            ..Default::default()
        })
    }

    /// A hash of all keys as they were at a revision, equal on every replica. Revision 0 is the newest.
    ///
    /// # Errors
    /// The revision is forgotten or lies in the future, or the disk failed.
    pub async fn hash(&self, revision: i64) -> EtcdResult<KeysHash> {
        let hash = self.search(|rows| quorate_etcd::hash(rows, revision));
        let mut found = hash.await??;
        // JSON omits a 0, and clients then take the hash for missing.
        if self.node.state().feature_level() >= feature::ETCD_SEEDED_HASH {
            found.hash = found.hash.wrapping_add(1);
        }
        Ok(found)
    }
}
