//! `quorate config reload`: makes every replica reload its settings.

use std::time::Duration;

use futures::future::join_all;
use quorate_membership::verdict::ReplicaVerdict;
use quorate_rpc::Client;
use quorate_rpc::proto::quorate::admin::{
    ChangedSetting, ReloadConfigRequest, ReloadConfigResponse,
};
use serde::Serialize;

use crate::answer::CommandOutput;
use crate::cmd::survey;
use crate::context::Context;
use crate::error::{CliError, Exit};

/// How long one replica may take.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(10);

/// What one replica answered, or why it did not.
#[derive(Debug, Serialize)]
struct ReplicaView {
    client_address: String,
    node_id: u64,
    error: Option<String>,
    changed: Vec<ChangeView>,
    problems: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ChangeView {
    key: String,
    from: String,
    to: String,
    origin: String,
    needs_restart: bool,
}

pub(super) async fn run(context: &Context) -> Result<CommandOutput, CliError> {
    let client = context.client()?;
    let verdict = survey::verdict(&client).await?;
    let views = join_all(verdict.started().map(|it| one(&client, it))).await;
    let is_wrong = views.iter().any(|view| !view.problems.is_empty());
    let is_silent = views.is_empty() || views.iter().any(|view| view.error.is_some());
    let text: Vec<String> = views.iter().map(text_of).collect();
    let answer = CommandOutput::new(&views, text.join("\n"))?;
    Ok(answer
        .exit_unless(!is_silent, Exit::Unavailable)
        .exit_unless(!is_wrong, Exit::Failed))
}

async fn one(client: &Client, replica: &ReplicaVerdict) -> ReplicaView {
    let send = async |mut admin: survey::Admin, request| admin.reload_config(request).await;
    let answer = match &replica.report.status {
        Ok(_) => {
            survey::ask(
                client,
                replica,
                ReloadConfigRequest {},
                REPLICA_TIMEOUT,
                send,
            )
            .await
        }
        Err(error) => Err(error.clone()),
    };
    let (answer, error) = match answer {
        Ok(answer) => (answer, None),
        Err(error) => (ReloadConfigResponse::default(), Some(error)),
    };
    ReplicaView {
        client_address: replica.report.address.clone(),
        node_id: replica.id(),
        error,
        changed: answer.changed.into_iter().map(change_view).collect(),
        problems: answer.problems,
    }
}

fn change_view(changed: ChangedSetting) -> ChangeView {
    ChangeView {
        key: changed.key,
        from: changed.from,
        to: changed.to,
        origin: changed.origin,
        needs_restart: changed.needs_restart,
    }
}

fn text_of(view: &ReplicaView) -> String {
    let mut lines = vec![match view.node_id {
        0 => format!("replica at {}", view.client_address),
        node => format!("replica {node} at {}", view.client_address),
    }];
    lines.extend(
        view.error
            .iter()
            .map(|error| format!("  no response: {error}")),
    );
    lines.extend(
        view.problems
            .iter()
            .map(|problem| format!("  invalid: {problem}")),
    );
    if !view.problems.is_empty() {
        lines.push("  nothing was changed".to_owned());
    }
    lines.extend(view.changed.iter().map(|change| {
        let ChangeView {
            key,
            from,
            to,
            origin,
            ..
        } = change;
        match change.needs_restart {
            true => format!("  after a restart: {key} {to} ({origin}); until then {from}"),
            false => format!("  changed: {key} {to} ({origin}); was {from}"),
        }
    }));
    if lines.len() == 1 {
        lines.push("  no settings changed".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn each_replica_says_what_changed_and_what_is_wrong() {
        let cluster = FakeCluster::start(2).await;
        let answer = run(&cluster.context()).await.unwrap();
        assert_eq!(answer.exit, Some(Exit::Failed));
        for line in [
            "  after a restart: quorate.raft.heartbeat 2 (q.yaml:3); until then 1",
            "  changed: dataCoord.gc.interval 2 (q.yaml:3); was 1",
            "  invalid: q.yaml:3: nonsense",
        ] {
            assert!(
                answer.text.lines().any(|one| one == line),
                "{}",
                answer.text
            );
        }
        assert_eq!(answer.json[0]["changed"][0]["needs_restart"], true);

        let cluster = FakeCluster::start(1).await.with_dead_replica().await;
        let answer = run(&cluster.context()).await.unwrap();
        assert_eq!(answer.exit, Some(Exit::Unavailable));
    }
}
