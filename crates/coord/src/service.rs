//! Request handlers: each decodes a request, proposes a command or reads the state, and responds. They are plain
//! methods of [`Coordinator`](crate::Coordinator), to which the server's gRPC services delegate.

mod answer;
mod assign;
mod channels;
mod cluster;
pub(crate) mod collections;
mod compaction;
mod dropped;
mod flush;
mod gc;
mod handoff;
mod index;
pub(crate) mod info;
mod listings;
mod measures;
mod node_store;
mod nodes;
mod reasons;
pub(crate) mod save;
mod segment_state;
mod statistics;
mod system_info;
mod ticks;

pub use handoff::HandoffStream;

/// Limits on what one request may hold, explained in `docs/limits.md`.
pub mod limits {
    pub use super::POSITIONS_MAX;
    pub use super::answer::LONG_ANSWERS_MAX;
    pub use super::assign::{GRANTED_MAX, IDS_MAX, ITEMS_MAX, TIMESTAMPS_MAX};
    pub use super::channels::CHANNELS_WATCHED_MAX;
    pub use super::collections::{DIM_MAX, FIELDS_MAX, NAME_BYTES_MAX, SCHEMA_BYTES_MAX};
    pub use super::handoff::WATCHES_MAX;
    pub use super::info::SEGMENTS_MAX;
    pub use super::save::{FILES_MAX, ROW_RANGES_MAX};
    pub use super::segment_state::DROPS_MAX;
    pub use crate::milvus::import::BULK_INSERTS_MAX;
}

use quorate_meta::validation::InvalidFact;
use quorate_meta::{DataNodeId, SegmentId};
use quorate_rpc::proto::milvus::common::{self, MsgBase};
use quorate_rpc::status;

use crate::error::{ApiError, Result};

/// The maximum number of segment or channel positions in one request.
pub const POSITIONS_MAX: usize = 10_000;

/// Rejects a request with more than `max` items, to bound its cost.
fn at_most(max: usize, count: usize, what: &str) -> Result<()> {
    if count > max {
        return Err(ApiError::Invalid(format!(
            "{count} {what} in one request; at most {max} are allowed"
        )));
    }
    Ok(())
}

fn segment_ids(ids: &[i64]) -> Vec<SegmentId> {
    ids.iter().copied().map(SegmentId).collect()
}

/// The data node that a request names as its sender.
pub(crate) fn source_of(base: Option<&MsgBase>) -> Option<DataNodeId> {
    base.and_then(|base| DataNodeId::unless_zero(base.source_id))
}

/// Returns success, or an error if an invalid part of the request was skipped.
fn taken_but(skipped: Option<InvalidFact>) -> Result<common::Status> {
    match skipped {
        None => Ok(status::ok()),
        Some(problem) => Err(ApiError::Invalid(problem.to_string())),
    }
}
