//! `quorate nodes`: lists and drains data nodes.

pub(crate) mod drain;

use quorate_rpc::proto::quorate::admin::Node;
use quorate_rpc::proto::quorate::node::{Speed, Speeds};
use serde::Serialize;

use super::pages;
use crate::answer::{CommandOutput, TableColumn, bytes, format_table, format_timestamp, or_dash};
use crate::context::Context;
use crate::error::CliError;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List data nodes with their channels, jobs and last heartbeat
    List,
    /// Move all work off a data node and stop assigning work to it
    ///
    /// Its channels are reassigned one at a time, then its jobs. It stays drained until `quorate nodes undrain`, or
    /// until its process restarts.
    Drain(drain::Args),
    /// Resume assigning work to a drained data node
    Undrain {
        /// Data node id, from `quorate nodes list`
        #[arg(value_name = "ID")]
        node: i64,
    },
}

#[derive(Debug, Serialize)]
struct NodeView {
    id: i64,
    address: String,
    /// `all`; of the nodes of a Milvus `data` or `index`.
    role: String,
    /// The id by which its Milvus knows it; 0: it is not a Milvus node.
    server_id: i64,
    session: String,
    version: String,
    registered_at: u64,
    channels: u32,
    /// Compactions and index builds.
    jobs: u32,
    /// When it was drained; 0: it is not.
    drained_at: u64,
    heartbeat_age_ms: u64,
    buffered_rows: u64,
    buffered_bytes: u64,
    /// Why the leader cannot call it, or what keeps it from writing rows out; empty when nothing is wrong.
    problem: String,
    /// Whose certificate its port shows; empty: the port has no TLS.
    certificate: String,
    /// What takes it much longer than others, or than before; empty: nothing does.
    slow: String,
    speeds: SpeedsView,
}

/// How fast a data node works, by kind of work; `None`: it has done little of it of late, or does not tell.
#[derive(Debug, Serialize)]
struct SpeedsView {
    insert: Option<SpeedView>,
    store_write: Option<SpeedView>,
    compaction: Option<SpeedView>,
    index_build: Option<SpeedView>,
}

#[derive(Debug, Serialize)]
struct SpeedView {
    count: u64,
    latency_us: u64,
    p99_us: u64,
    bytes_per_second: u64,
    /// In the hours before; 0: not known yet.
    usual_latency_us: u64,
    usual_bytes_per_second: u64,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<CommandOutput, CliError> {
    match command {
        Command::List => list(context).await,
        Command::Drain(args) => drain::drain(context, args).await,
        Command::Undrain { node } => drain::undrain(context, node).await,
    }
}

/// How far a data node is drained.
fn drained(node: &NodeView) -> &'static str {
    match (node.drained_at, node.channels, node.jobs) {
        (0, ..) => "no",
        (_, 0, 0) => "yes",
        _ => "in progress",
    }
}

fn role(node: &NodeView) -> String {
    match node.server_id {
        0 => or_dash(&node.role),
        id => format!("{} (ServerID {id})", node.role),
    }
}

/// How long one piece of such work takes.
fn latency(speed: Option<&SpeedView>) -> String {
    let told = speed.map(|speed| format!("{:.1} ms", speed.latency_us as f64 / 1000.0));
    or_dash(told.unwrap_or_default())
}

/// What keeps a data node from its work, or slows it down.
fn trouble(node: &NodeView) -> String {
    match (node.problem.as_str(), node.slow.as_str()) {
        ("", "") => or_dash(""),
        ("", slow) => format!("slow: {slow}"),
        (problem, _) => problem.to_owned(),
    }
}

async fn list(context: &Context) -> Result<CommandOutput, CliError> {
    let nodes = pages::nodes(&context.viewer()?).await?;
    let nodes: Vec<NodeView> = nodes.into_iter().map(view_of).collect();
    let columns = [
        TableColumn::Number("node"),
        TableColumn::Text("address"),
        TableColumn::Text("role"),
        TableColumn::Number("channels"),
        TableColumn::Number("jobs"),
        TableColumn::Text("drained"),
        TableColumn::Number("heartbeat"),
        TableColumn::Number("buffered rows"),
        TableColumn::Number("buffered"),
        TableColumn::Number("insert"),
        TableColumn::Number("store write"),
        TableColumn::Text("registered"),
        TableColumn::Text("version"),
        TableColumn::Text("certificate"),
        TableColumn::Text("problem"),
    ];
    let rows = nodes.iter().map(|node| {
        vec![
            node.id.to_string(),
            node.address.clone(),
            role(node),
            node.channels.to_string(),
            node.jobs.to_string(),
            drained(node).to_owned(),
            format!("{:.1} s ago", node.heartbeat_age_ms as f64 / 1000.0),
            node.buffered_rows.to_string(),
            bytes(node.buffered_bytes),
            latency(node.speeds.insert.as_ref()),
            latency(node.speeds.store_write.as_ref()),
            format_timestamp(node.registered_at),
            node.version.clone(),
            or_dash(&node.certificate),
            trouble(node),
        ]
    });
    let text = format_table(&columns, rows);
    CommandOutput::new(&nodes, text)
}

fn speeds_view(speeds: Speeds) -> SpeedsView {
    let view = |speed: Speed| SpeedView {
        count: speed.count,
        latency_us: speed.latency_us,
        p99_us: speed.p99_us,
        bytes_per_second: speed.bytes_per_second,
        usual_latency_us: speed.usual_latency_us,
        usual_bytes_per_second: speed.usual_bytes_per_second,
    };
    SpeedsView {
        insert: speeds.insert.map(view),
        store_write: speeds.store_write.map(view),
        compaction: speeds.compaction.map(view),
        index_build: speeds.index_build.map(view),
    }
}

fn view_of(node: Node) -> NodeView {
    NodeView {
        id: node.id,
        address: node.address,
        role: node.role,
        server_id: node.server_id,
        session: node.session,
        version: node.version,
        registered_at: node.registered_at,
        channels: node.channels,
        jobs: node.jobs,
        drained_at: node.drained_at,
        heartbeat_age_ms: node.heartbeat_age_ms,
        buffered_rows: node.buffered_rows,
        buffered_bytes: node.buffered_bytes,
        problem: node.problem,
        certificate: node.certificate,
        slow: node.slow,
        speeds: speeds_view(node.speeds.unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn nodes_are_listed_with_their_load() {
        let cluster = FakeCluster::start(1).await;
        let answer = run(&cluster.context(), Command::List).await.unwrap();
        assert_eq!(answer.json[0]["id"], 7);
        let write = &answer.json[0]["speeds"]["store_write"];
        assert_eq!(write["latency_us"], 412_000, "{write}");
        let slow = "slow: 412 ms to write a file";
        for told in ["1.0 KiB", "data (ServerID 5)", "412.0 ms", slow] {
            assert!(answer.text.contains(told), "{}", answer.text);
        }
    }
}
