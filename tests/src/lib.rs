//! Helpers for tests of real processes: clusters, and an S3 server with faults.

pub mod cluster;
pub mod s3;
