//! Rows of the state and their legal transitions.

mod analysis;
pub mod channel;
pub mod compaction;
mod event;
pub mod index;
mod job;
pub mod milvus_name;
mod node;
pub mod restore;
pub mod schema;
pub mod segment;
mod stream_positions;

pub use analysis::Analysis;
pub use channel::Channel;
pub use compaction::{Compaction, CompactionStage};
pub use event::EventKind;
pub use index::{IndexBuild, IndexFiles};
pub use job::{Holder, JobStage};
pub use node::{DataNode, INDEX_NODE_IDS, Presence, node_label};
pub use segment::{Level, Segment, SegmentState};
pub use stream_positions::StreamPositions;
