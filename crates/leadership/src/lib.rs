//! Leadership: what every subsystem needs to read and write the replicated state.
//!
//! Each replica has one [`Node`]: its Raft node, the proposer and read barriers. While the replica is the leader, the
//! node has an [`Epoch`]: the term, timestamps, IDs and fenced proposals. The DataCoord, the etcd server and the backup
//! are [`Subsystem`]s: each creates its own state and loops when an epoch begins, and drops them when it ends. The next
//! leader needs none of that state.

mod clock;
mod clock_faults;
mod clock_gap;
mod consistency;
mod downtime;
mod epoch;
mod error;
mod ids;
mod lifecycle;
mod loops;
mod metrics;
mod node;
mod physical;
mod proposer;
mod read_barriers;
mod response_budget;
mod restore;
mod settings;
pub mod snapshots;
mod uncancelable;

pub use clock::TimestampAllocator;
pub use clock_gap::clocks_behind_ms;
pub use consistency::Consistency;
pub use epoch::Epoch;
pub use error::{ApiError, Result};
pub use ids::IdAllocator;
pub use lifecycle::Subsystem;
pub use loops::Loops;
pub use loops::time::{correct_clocks, follow_clocks};
pub use metrics::METRICS;
pub use node::Node;
pub use proposer::{ProposeTimes, Proposer};
pub use response_budget::{PART_BYTES_MAX, ResponseBudget};
pub use restore::revisions_to_skip;
pub use settings::LeadershipSettings;
pub use uncancelable::uncancelable;
