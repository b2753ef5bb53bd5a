//! The health port: there a process says how it is, to probes and to Prometheus. Replicas and data nodes answer in the
//! same words.
//!
//! The port has no TLS and asks for no token, because nothing can be changed there, and it tells no rows.

mod port;
mod recorder;

pub use port::{CONNECTIONS_MAX, ProbeReport, Probed, probe_routes, serve};
pub use recorder::{metrics_text, start_recording};
