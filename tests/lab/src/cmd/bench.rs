//! `quorate-lab bench`: measures a cluster of real processes, started for it, or the work of one node.

mod api;
mod backup;
mod capacity;
mod compaction;
mod cost;
mod etcd;
mod milvus;
mod scale;
mod store;

use quorate::CliError;
use quorate::answer::CommandAnswer;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Calls per second and their latency: AssignSegmentID, AllocTimestamp and GetSegmentInfo, the last also at all replicas
    Api(api::Args),
    /// What continuous backup costs, how fast it is replayed, and how long `check --objects` takes
    Backup(backup::Args),
    /// What a cluster with many channels, data nodes and segments needs for its daily work
    Capacity(capacity::Args),
    /// Throughput of merging segments, compared with copying the same Parquet files
    Compaction(compaction::Args),
    /// Processor time that each call costs the replicas, compared with an earlier commit
    Cost(cost::Args),
    /// Memory, restart and snapshots of a cluster with many segments, and what each segment adds
    Scale(scale::Args),
    /// How long a large Milvus waits for its DataCoord when the leader is killed, and when all replicas are
    Milvus(milvus::Args),
    /// Replicated writes and linearizable reads, compared with etcd's
    Etcd(etcd::Args),
    /// Entries per second that a replica's log takes, compared with the syncs its disk can do
    Store(store::Args),
}

pub(crate) async fn run(command: Command) -> Result<CommandAnswer, CliError> {
    match command {
        Command::Api(args) => api::run(args).await,
        Command::Backup(args) => backup::run(&args).await,
        Command::Capacity(args) => capacity::run(args).await,
        Command::Compaction(args) => compaction::run(&args).await,
        Command::Cost(args) => cost::run(args).await,
        Command::Scale(args) => scale::run(args).await,
        Command::Milvus(args) => milvus::run(&args).await,
        Command::Etcd(args) => etcd::run(args).await,
        Command::Store(args) => store::run(args).await,
    }
}
