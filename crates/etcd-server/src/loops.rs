//! The etcd server's background loops, which run on the leader.

pub(crate) mod history;
pub(crate) mod leases;
pub(crate) mod quotas;
pub(crate) mod token_key;
