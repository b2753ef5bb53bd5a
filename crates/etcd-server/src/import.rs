//! Imports keys from another store, preserving their revisions.
//!
//! Until the import completes, all other writes are rejected, because they would take revisions that belong to the
//! other store's changes.

use futures::future::join_all;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::log::{Head, Import};
use quorate_leadership::Consistency::Linearizable;
use quorate_meta::{RejectReason, feature};

use crate::command::{decode_answer, to_command};
use crate::error::EtcdResult;
use crate::server::EtcdServer;
use quorate_leadership::ApiError;

/// Most imports in one request: what one entry of the log takes.
pub const IMPORTS_MAX: usize = 256;

/// Why a copy of a store at `revision` cannot begin; none if it can, or has begun already.
fn obstacle(head: &Head, revision: i64) -> Option<String> {
    if head.keys > 0 && !head.is_closed {
        return Some(format!(
            "the keyspace already has {} keys, but a copy requires it to be empty; `etcdctl del --prefix \"\"` \
             deletes them all",
            head.keys
        ));
    }
    (revision < head.revision).then(|| {
        format!(
            "this cluster is at revision {} and the source at {revision}, but revisions cannot decrease; copy the \
             source into a new cluster",
            head.revision
        )
    })
}

impl EtcdServer {
    /// Refuses all changes but those of [`import`](Self::import) until the copy of another store is complete.
    /// That store is at `revision` or beyond.
    ///
    /// # Errors
    /// The store has keys or is at a later revision, or this replica does not lead.
    pub async fn begin_import(&self, revision: i64) -> EtcdResult<()> {
        self.node.barrier(Linearizable).await?;
        let head = self.head()?;
        if let Some(obstacle) = obstacle(&head, revision) {
            return Err(ApiError::Rejected(RejectReason::IllegalState, obstacle).into());
        }
        let nothing = Import {
            revision: head.revision,
            keeps_closed: true,
            ..Default::default()
        };
        self.import(vec![nothing]).await
    }

    /// Carries out imports, one after the other.
    ///
    /// # Errors
    /// An import does not follow the one before it, and then those after it fail, too; or this replica does not lead.
    pub async fn import(&self, mut imports: Vec<Import>) -> EtcdResult<()> {
        if imports.len() > IMPORTS_MAX {
            let problem = format!("a request can contain at most {IMPORTS_MAX} imports");
            return Err(ApiError::Invalid(problem).into());
        }
        let scope = self.scope()?;
        for auth in imports.iter_mut().filter_map(|import| import.auth.as_mut()) {
            self.require_level(feature::ETCD_AUTH, "users and roles")?;
            auth.strict = auth.enabled && self.supports_strict();
        }
        // They share an entry, in this order. If one is missing there, the next one does not fit.
        let imports = imports.into_iter().map(Change::Import);
        let replies =
            join_all(imports.map(|it| scope.epoch.propose_unfenced(to_command(it)))).await;
        for reply in replies {
            decode_answer(reply?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_needs_an_empty_store_or_one_that_waits_for_it() {
        let head = |keys, is_closed| Head {
            revision: 7,
            keys,
            is_closed,
            ..Default::default()
        };
        assert_eq!(obstacle(&head(0, false), 7), None);
        assert_eq!(obstacle(&head(3, true), 8), None);
        assert!(obstacle(&head(3, false), 8).is_some_and(|it| it.contains("3 keys")));
        assert!(obstacle(&head(0, false), 6).is_some_and(|it| it.contains("revision 7")));
    }
}
