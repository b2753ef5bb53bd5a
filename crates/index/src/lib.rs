//! Index files over a field of a segment, packed into one object, read back and searched: over vectors
//! built with `hnsw_rs`, over scalars with `fst` and `roaring`.
//!
//! An index knows rows by their offset in the segment: the rows of its insert logs one after the
//! other, in the order of the log ids. Keys and deletes are the caller's business.
//!
//! Invariants:
//! - A file describes itself: its header names build, version, partition and segment, and has
//!   checksums of everything. A file that is cut, damaged or another one is an error that names
//!   the path; nothing of it reaches these libraries before the checksums hold.
//! - A distance is smaller for what is nearer, for every metric; see [`Distance::distance`].

mod bits;
mod build;
mod distance;
mod error;
mod file;
mod graph;
mod reader;
mod scalar;
mod scratch;
mod search;
mod space;
mod vectors;

pub use build::{BuiltIndex, INDEX_FILE, build};
pub use distance::Distance;
pub use error::IndexError;
pub use params::{IndexParams, IndexType, Metric, ParamsError, VectorParams};
pub use quorate_objects::index_params as params;
pub use reader::{Index, IndexFile, K_MAX};
pub use roaring::RoaringBitmap;
pub use scalar::ScalarIndex;
pub use search::{Hit, NearestSearch, SegmentHit, brute_force, search_segments};
pub use vectors::{Vector, Vectors};

#[cfg(test)]
mod tests;
