//! An HTTP/2 server (RFC 9113) for ports that receive thousands of small requests per second.
//!
//! Work is batched: all frames from one read are processed before any request starts, and all ready responses are sent
//! in one write. A port can also take complete requests on a fast path and serve them in batches across connections
//! ([`FastPath`]).
//!
//! A request's `:authority` may be any string, because clients send whatever endpoint they were configured with. If it
//! is not a valid host and port, it is passed to the service as the `host` header.
//!
//! Server push, priorities and CONNECT are not supported.

#![allow(unexpected_cfgs, reason = "cargo fuzz sets `fuzzing`")]

mod alive;
mod allowance;
mod body;
mod call;
mod connection;
mod fast_path;
mod frame;
#[cfg(fuzzing)]
pub mod fuzzing;
mod head;
mod hpack;
mod link;
mod output;
mod protocol;
mod reason;
#[cfg(test)]
mod seeded;
mod settings;
mod stream;
#[cfg(test)]
mod tests;

pub use body::{BodyError, RequestBody};
pub use connection::{ConnectionError, serve};
pub use fast_path::{FastPath, FastRequest, FastResponse, Reply};
pub use frame::PREFACE;
pub use reason::Reason;
pub use settings::Settings;
