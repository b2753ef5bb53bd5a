//! Prevents operators from changing what Milvus owns. The rules are a column of the RPC table (`quorate_rpc::calls`).

use quorate_meta::RejectReason;
use quorate_meta::model::channel::{belongs_to_root_coord, belongs_to_served_milvus};
use quorate_meta::pb::CollectionRow;
use quorate_meta::text::truncate;
use quorate_rpc::Call;

use super::Mode;
use crate::error::{ApiError, Result};

/// A request that is restricted on Milvus's collections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    CreateCollection,
    AlterCollection,
    DropCollection,
    RestoreCollection,
    CreatePartition,
    DropPartition,
    RestorePartition,
    DropIndex,
    RestoreIndex,
}

impl Operation {
    fn call(self) -> &'static Call {
        Call::to(match self {
            Self::CreateCollection => "/quorate.collection.v1.Collections/CreateCollection",
            Self::AlterCollection => "/quorate.collection.v1.Collections/AlterCollection",
            Self::DropCollection => "/quorate.collection.v1.Collections/DropCollection",
            Self::RestoreCollection => "/quorate.collection.v1.Collections/RestoreCollection",
            Self::CreatePartition => "/quorate.collection.v1.Collections/CreatePartition",
            Self::DropPartition => "/quorate.collection.v1.Collections/DropPartition",
            Self::RestorePartition => "/quorate.collection.v1.Collections/RestorePartition",
            Self::DropIndex => "/milvus.proto.data.DataCoord/DropIndex",
            Self::RestoreIndex => "/quorate.collection.v1.Collections/RestoreIndex",
        })
    }

    /// Checks this operation on one of Milvus's collections.
    fn on_milvus(self, collection: &str) -> Result<()> {
        match self.call().milvus_rejection(&truncate(collection)) {
            Some(error) => Err(ApiError::Rejected(RejectReason::IllegalState, error)),
            None => Ok(()),
        }
    }
}

impl Mode {
    /// Whether Milvus owns a collection. It still does at a replica that lacks the setting.
    pub(crate) fn milvus_owns(&self, collection: &CollectionRow) -> bool {
        belongs_to_served_milvus(collection)
            || (self.is_milvus() && belongs_to_root_coord(collection))
    }

    /// Checks an operation on a collection.
    ///
    /// # Errors
    /// Milvus owns the collection. The error names the Milvus call to use.
    pub(crate) fn allows(&self, operation: Operation, collection: &CollectionRow) -> Result<()> {
        match self.milvus_owns(collection) {
            true => operation.on_milvus(&collection.name),
            false => Ok(()),
        }
    }

    /// Checks an operation that would add a collection with this name.
    ///
    /// # Errors
    /// Quorate is Milvus's DataCoord, so every collection is Milvus's.
    pub(crate) fn allows_new(&self, operation: Operation, name: &str) -> Result<()> {
        match self {
            Self::Milvus(_) => operation.on_milvus(name),
            Self::Standalone => Ok(()),
        }
    }
}
