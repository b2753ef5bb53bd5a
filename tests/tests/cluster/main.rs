//! The real binary, from outside: what replicas and data nodes answer, what they survive, what
//! they refuse.

#![allow(clippy::unwrap_used)]

mod access;
mod altered;
mod annotations;
mod backup;
mod balance;
mod certificates;
mod clocks;
mod clustering;
mod columns;
mod console;
mod crowds;
mod etcd_locks;
mod etcd_paths;
mod etcd_port;
mod etcd_users;
mod events;
mod folders;
mod forward;
mod full_disk;
mod greedy_callers;
mod handoff;
mod health;
mod history;
mod http;
mod impossible;
mod indexes;
mod leaderless;
mod lost_lines;
mod members;
mod milvus_compaction;
mod milvus_indexes;
mod milvus_methods;
mod milvus_mode;
mod milvus_move;
mod milvus_owned;
mod milvus_releases;
mod moves;
mod odd_inputs;
mod odd_requests;
mod own_reads;
mod reasons;
mod released;
mod relocation;
mod repeats;
mod restart;
mod restore;
mod scarcity;
mod secured;
mod settings;
mod snapshot;
mod tellers;
mod tombstones;
mod transfer;
