//! Cluster membership.

mod condition;
mod url;

pub use condition::Condition;
pub use url::Url;
