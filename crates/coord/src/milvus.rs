//! Quorate as the DataCoord and IndexCoord of Milvus 2.3.5, whose metadata is in this cluster's etcd keyspace.
//!
//! - `settings.rs`: the [`Mode`], and what depends on it.
//! - `ownership.rs`: restrictions on what operators can do to Milvus's collections.
//! - `session.rs`: registers the leader in Milvus's session keys, and tracks Milvus's nodes.
//! - `nodes.rs`: requests to those nodes. Data nodes receive their channels through etcd keys.
//! - `root_coord.rs`: what only RootCoord knows: timestamps and collections.
//! - `stuck.rs`: alarms for work that is stuck on Milvus's nodes.
//! - `migrate.rs`: takes over the metadata of Milvus's own DataCoord, and rolls that back.
//! - `source.rs`: what the doctor reads. The doctor and Milvus's key layout are in `quorate-milvus`.

mod calls;
pub(crate) mod deltalogs;
mod from_keys;
pub(crate) mod import;
mod index_nodes;
pub(crate) mod late_deletes;
mod migrate;
mod nodes;
mod obstacles;
mod ownership;
mod prefix_copy;
mod properties;
mod registration;
pub(crate) mod root_coord;
pub(crate) mod session;
mod settings;
mod source;
mod store;
pub(crate) mod stuck;
mod to_keys;

use quorate_milvus::{keys, messages, release, stored};

pub(crate) use calls::{
    delete_below, found_by, keys_below, keys_between, names_below, settle_changes, unregister,
    write_registration,
};
pub(crate) use from_keys::{decode, taken_index, taken_segment};
pub(crate) use keys::{
    LEASE, MilvusKeys, NodeSession, is_registered, running_nodes, server_id, session_address, table,
};
pub(crate) use messages::{CollectionInfo, FieldIndex, PartitionInfo};
pub(crate) use nodes::MilvusNodes;
pub(crate) use obstacles::{find_strangers, has_collections, has_metadata};
pub(crate) use ownership::Operation;
pub(crate) use prefix_copy::PrefixCopy;
pub(crate) use registration::{Registration, put, register};
pub use root_coord::{GrpcRootCoord, RootClock, RootCoord, RootCoordError};
pub use settings::{BucketAccess, MilvusConfig, Mode};
pub(crate) use store::to_storage_config;
pub(crate) use stored::SegmentKeys;
pub(crate) use to_keys::{index_key, segment_keys};
