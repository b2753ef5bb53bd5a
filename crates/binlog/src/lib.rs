//! Log files of a segment: what they hold, how they are written and read back.
//!
//! A segment's rows are kept as one *insert log* per field, *stats logs* for the primary key and for all
//! columns, and *delta logs* for deletes, each a Parquet file of its own in the object store. This crate knows
//! files and columns only: it holds no state, talks to no coordinator and decides nothing.
//!
//! Invariants:
//! - A file describes itself: its metadata names collection, partition, segment, field and log id,
//!   and a checksum of its values. A reader refuses a file that does not match its own path.
//! - Reading is total: a cut, foreign or damaged file is an error that names the path, never a
//!   panic and never silently wrong values.

pub mod centroids;
pub mod column;
pub mod column_stats;
pub mod deletes;
pub mod delta;
mod file;
pub mod group;
pub mod insert;
mod multipart;
pub mod position;
pub mod ranges;
mod scalar;
pub mod stats;
pub mod store;
pub mod vector;

pub use centroids::Centroids;
pub use column::{ColumnData, FieldValue};
pub use column_stats::{ColumnStats, FieldStats};
pub use deletes::LatestDeletes;
pub use delta::DeltaRows;
pub use file::{EncodedLog, reencode_parquet};
pub use group::{LogGroup, NamedLog, SegmentLocation};
pub use insert::{InsertLog, ROW_ID_FIELD, TIMESTAMP_FIELD};
pub use quorate_objects::{
    BinlogError, COLUMN_STATS_FIELD, CentroidsPath, Field, FieldType, IndexPath, LogPath,
    ObjectStoreConfig, OwnerMarker, Schema, StoreOwner, open, owner, path, schema,
};
pub use ranges::RowSet;
pub use scalar::Scalar;
pub use stats::{PrimaryKey, PrimaryKeyStats};
pub use store::{BinlogStore, WriteObserver};
