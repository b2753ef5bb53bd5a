//! `quorate-lab bench`: benchmarks a temporary cluster of real processes, or the work of one node.

mod api;
mod backup;
mod capacity;
mod compaction;
mod cost;
mod etcd;
mod large;
mod milvus;
mod scale;
mod sidecar;
mod store;

use quorate::CliError;
use quorate::answer::CommandOutput;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Throughput and latency of AssignSegmentID, AllocTimestamp and GetSegmentInfo, including follower reads
    Api(api::Args),
    /// Overhead of continuous backup, replay speed, and the duration of `check --objects`
    Backup(backup::Args),
    /// Latency and CPU usage of a cluster with many channels, data nodes and segments
    Capacity(capacity::Args),
    /// Throughput of merging segments, compared with copying the same Parquet files
    Compaction(compaction::Args),
    /// CPU time per request on the replicas, compared with an earlier commit
    Cost(cost::Args),
    /// Memory, restart time and snapshot time with many segments, and the cost per segment
    Scale(scale::Args),
    /// DataCoord downtime for a large Milvus deployment after the leader, or every replica, is killed
    Milvus(milvus::Args),
    /// Replicated writes and linearizable reads, compared with etcd
    Etcd(etcd::Args),
    /// Fill rate of a large etcd keyspace, and the effect of updates, listings and maintenance on other clients
    Large(large::Args),
    /// Latency and memory of the sidecar, and its resets under load
    Sidecar(sidecar::Args),
    /// Append throughput of a replica's Raft log, compared with the sync rate of its disk
    Store(store::Args),
}

pub(crate) async fn run(command: Command) -> Result<CommandOutput, CliError> {
    match command {
        Command::Api(args) => api::run(args).await,
        Command::Backup(args) => backup::run(&args).await,
        Command::Capacity(args) => capacity::run(args).await,
        Command::Compaction(args) => compaction::run(&args).await,
        Command::Cost(args) => cost::run(args).await,
        Command::Scale(args) => scale::run(args).await,
        Command::Milvus(args) => milvus::run(&args).await,
        Command::Etcd(args) => etcd::run(args).await,
        Command::Large(args) => large::run(args).await,
        Command::Sidecar(args) => sidecar::run(args).await,
        Command::Store(args) => store::run(args).await,
    }
}
