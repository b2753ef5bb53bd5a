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

/// Most positions in one request, of segments or channels.
pub const POSITIONS_MAX: usize = 10_000;

/// Refuses a request that names too many of something, because its cost grows with them.
fn at_most(most: usize, count: usize, what: &str) -> Result<()> {
    if count > most {
        return Err(ApiError::Invalid(format!(
            "{count} {what} in one request; at most {most} are allowed"
        )));
    }
    Ok(())
}

/// Ids of a request as segments.
fn segment_ids(ids: &[i64]) -> Vec<SegmentId> {
    ids.iter().copied().map(SegmentId).collect()
}

/// The data node that a request names as its sender.
pub(crate) fn source_of(base: Option<&MsgBase>) -> Option<DataNodeId> {
    base.and_then(|base| DataNodeId::unless_zero(base.source_id))
}

/// Success, or an error if something in the request was skipped because it is impossible.
fn taken_but(refused: Option<InvalidFact>) -> Result<common::Status> {
    match refused {
        None => Ok(status::ok()),
        Some(problem) => Err(ApiError::Invalid(problem.to_string())),
    }
}
