//! `quorate compactions`: lists running, finished and planned compactions.

mod plan;

use quorate_rpc::proto::quorate::admin::{Compaction, ListCompactionsRequest};
use serde::Serialize;

use super::{collection_id, pages};
use crate::answer::{CommandOutput, TableColumn, format_table, format_timestamp, or_dash};
use crate::context::Context;
use crate::error::CliError;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List pending and running compactions
    List {
        /// Only this collection, by name or id
        #[arg(long)]
        collection: Option<String>,
        /// Include recently finished compactions
        #[arg(long)]
        all: bool,
    },
    /// Show which compactions would run next, their benefit, and what blocks them
    Plan {
        /// Only this collection, by name or id
        #[arg(long)]
        collection: Option<String>,
    },
}

#[derive(Debug, Serialize)]
struct TaskView {
    plan_id: i64,
    trigger_id: i64,
    kind: String,
    state: String,
    collection_id: i64,
    partition_id: i64,
    channel: String,
    inputs: Vec<i64>,
    targets: Vec<i64>,
    outputs: Vec<i64>,
    node_id: i64,
    attempt: u32,
    started_at: u64,
    ended_at: u64,
    fail_reason: String,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<CommandOutput, CliError> {
    match command {
        Command::List { collection, all } => list(context, collection, all).await,
        Command::Plan { collection } => plan::run(context, collection).await,
    }
}

async fn list(
    context: &Context,
    collection: Option<String>,
    all: bool,
) -> Result<CommandOutput, CliError> {
    let client = context.viewer()?;
    let request = ListCompactionsRequest {
        collection_id: collection_id(&client, collection.as_deref()).await?,
        include_ended: all,
        ..Default::default()
    };
    let tasks = pages::compactions(&client, request).await?;
    let tasks: Vec<TaskView> = tasks.into_iter().map(view_of).collect();
    let text = if tasks.is_empty() {
        "there are no compactions".to_owned()
    } else {
        text_of(&tasks)
    };
    CommandOutput::new(&tasks, text)
}

fn view_of(task: Compaction) -> TaskView {
    TaskView {
        plan_id: task.plan_id,
        trigger_id: task.trigger_id,
        kind: task.kind,
        state: task.state,
        collection_id: task.collection_id,
        partition_id: task.partition_id,
        channel: task.channel,
        inputs: task.inputs,
        targets: task.targets,
        outputs: task.outputs,
        node_id: task.node_id,
        attempt: task.attempt,
        started_at: task.started_at,
        ended_at: task.ended_at,
        fail_reason: task.fail_reason,
    }
}

fn ids(ids: &[i64]) -> String {
    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
    or_dash(ids.join(","))
}

fn partition(id: i64) -> String {
    match id {
        // L0 deletes can be for any partition.
        id if id < 0 => "all".to_owned(),
        id => id.to_string(),
    }
}

fn text_of(tasks: &[TaskView]) -> String {
    let columns = [
        TableColumn::Number("plan"),
        TableColumn::Text("kind"),
        TableColumn::Text("state"),
        TableColumn::Text("channel"),
        TableColumn::Number("partition"),
        TableColumn::Text("inputs"),
        TableColumn::Text("outputs or targets"),
        TableColumn::Number("node"),
        TableColumn::Number("attempt"),
        TableColumn::Text("started"),
        TableColumn::Text("finished"),
        TableColumn::Text("problem"),
    ];
    let rows = tasks.iter().map(|task| {
        let outputs = if task.outputs.is_empty() {
            &task.targets
        } else {
            &task.outputs
        };
        vec![
            task.plan_id.to_string(),
            task.kind.clone(),
            task.state.clone(),
            task.channel.clone(),
            partition(task.partition_id),
            ids(&task.inputs),
            ids(outputs),
            match task.node_id {
                0 => "-".to_owned(),
                id => id.to_string(),
            },
            task.attempt.to_string(),
            format_timestamp(task.started_at),
            or_dash(format_timestamp(task.ended_at)),
            or_dash(&task.fail_reason),
        ]
    });
    format_table(&columns, rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn tasks_are_listed_and_ended_ones_when_asked_for() {
        let cluster = FakeCluster::start(1).await;
        let list = |all| Command::List {
            collection: Some("docs".to_owned()),
            all,
        };
        let live = run(&cluster.context(), list(false)).await.unwrap();
        assert_eq!(live.json.as_array().unwrap().len(), 1);
        assert_eq!(live.json[0]["state"], "executing");
        let all = run(&cluster.context(), list(true)).await.unwrap();
        assert_eq!(all.json.as_array().unwrap().len(), 2);
        assert!(all.text.contains("disk full"), "{}", all.text);
    }
}
