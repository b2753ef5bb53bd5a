//! The etcd server: what the requests of etcd's v3 API do on this replica.
//!
//! `quorate-etcd` decides what they do, from rows on disk alone. A change is one command on the log. A read uses the
//! rows as they are applied here; callers that need the newest rows wait for the log first.

mod command;
mod error;
mod expiry;
mod history;
mod import;
mod kv;
mod leases;
mod loops;
mod maintenance;
mod metrics;
mod queue;
mod server;
mod settings;
mod snapshot;
mod txn;
mod watch;

pub use command::change_as_leader;
pub use error::{EtcdError, EtcdResult, client_status, no_leader, permission_denied};
pub use import::IMPORTS_MAX;
pub use metrics::METRICS;
pub use server::{EtcdServer, RANGES_MAX};
pub use settings::EtcdSettings;
pub use snapshot::EtcdSnapshotStream;
pub use watch::{STREAM_WATCHES_MAX, WatchAnswers};
