//! etcd's API on a whole cluster: what its clients see while replicas come and go.

#![allow(clippy::unwrap_used)]

mod archive;
mod client;
mod crowds;
mod gateway;
mod leases;
mod many;
mod migrate;
mod release;
mod restore;
mod snapshot;
mod transactions;
mod watches;
