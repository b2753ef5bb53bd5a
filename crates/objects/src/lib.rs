//! Object store access and file metadata: opening a store, cluster ownership, the paths of binlogs and index files,
//! collection schemas and index parameters.
//!
//! This is all that a replica needs. The file contents (Parquet, Arrow, HNSW) are handled by `quorate-binlog` and
//! `quorate-index`.

mod address;
mod azure;
mod bucket;
pub mod check;
mod client;
mod credentials;
mod error;
mod google;
pub mod index_params;
pub mod open;
pub mod owner;
pub mod path;
mod s3;
pub mod schema;
pub mod store;

pub use error::BinlogError;
pub use index_params::{IndexParams, Metric};
pub use open::ObjectStoreConfig;
pub use owner::{OwnerMarker, StoreOwner};
pub use path::{COLUMN_STATS_FIELD, CentroidsPath, IndexPath, LogPath};
pub use schema::{Field, FieldType, Schema};
