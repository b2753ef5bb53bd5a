//! `quorate member` and `quorate leader`: membership changes and leadership transfer.

mod apply;
mod observe;
mod plan;

use std::time::Duration;

use quorate_rpc::channel::check_address;
use quorate_rpc::proto::quorate::admin::{
    AddMemberRequest, FindMembersRequest, PromoteMemberRequest, RemoveMemberRequest, Replica,
    TransferLeaderRequest, UpdateMemberRequest,
};
use quorate_rpc::{Client, ClientError, Retry};
use serde::Serialize;
use tokio::time::Instant;

use super::status::{Answers, ask_all_admitted, is_rejection, request_status};
use super::{admin, refused, within};
use crate::answer::{CommandOutput, TableColumn, format_table, or_dash};
use crate::context::Context;
use crate::error::{CliError, Exit};

/// Time between two tries to promote a learner that has not caught up.
const PROMOTE_INTERVAL: Duration = Duration::from_millis(500);
/// How long one such call may take: the leader itself waits some seconds for a learner.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the replicas with their roles and applied indexes
    List,
    /// Make the listed replicas the members: form the cluster, or add and remove members one at a time
    Apply(apply::Args),
    /// Add a replica that was started with an empty data directory
    Add(AddArgs),
    /// Promote a learner to a voter once it has caught up
    Promote {
        /// Node id of the replica, from `quorate member list`
        node: u64,
    },
    /// Update the addresses of a replica that has moved
    Update {
        /// Node id of the replica, from `quorate member list`
        node: u64,
        /// New peer address and client address
        #[arg(value_name = "PEER=CLIENT", value_parser = parse)]
        member: (String, String),
    },
    /// Recover a cluster that has no leader because a majority of its replicas changed addresses
    Relocate {
        /// New peer address and client address of each replica; at least a majority is required
        #[arg(value_name = "PEER=CLIENT", value_parser = parse, required = true)]
        members: Vec<(String, String)>,
    },
    /// Permanently remove a replica from the cluster
    Remove {
        /// Node id of the replica, from `quorate member list`
        node: u64,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Peer address and client address of the replica
    #[arg(value_name = "PEER=CLIENT", value_parser = parse)]
    member: (String, String),
    /// Add it as a learner (non-voting); promote it later with `member promote`
    #[arg(long)]
    learner: bool,
    /// How long to wait for it to catch up: seconds, or a duration such as 30m. On timeout, it remains a learner
    #[arg(long, default_value_t = 600, value_parser = crate::cli::duration::seconds(1..=u64::MAX))]
    catch_up_timeout: u64,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum LeaderCommand {
    /// Make another replica the leader
    Transfer {
        /// Node id of the new leader. Default: the replica with the most up-to-date log
        #[arg(long, value_name = "NODE")]
        to: Option<u64>,
    },
}

fn parse(text: &str) -> Result<(String, String), String> {
    let Some((peer, client)) = text.split_once('=') else {
        return Err("expected PEER=CLIENT, for example 10.0.0.4:13334=10.0.0.4:13333".to_owned());
    };
    for address in [peer, client] {
        check_address(address).map_err(|error| error.to_string())?;
    }
    Ok((peer.to_owned(), client.to_owned()))
}

#[derive(Debug, Serialize)]
struct MemberView {
    node_id: u64,
    voter: bool,
    leads: bool,
    reachable: bool,
    peer_address: String,
    client_address: String,
    applied_index: u64,
    last_log_index: u64,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<CommandOutput, CliError> {
    // Not for `apply`: errors are diagnosed for the endpoints of the first client, and it has its own.
    let client = || context.client();
    match command {
        Command::List => list(&client()?).await,
        Command::Apply(args) => apply::run(context, args).await,
        Command::Add(args) => add(&client()?, args).await,
        Command::Promote { node } => {
            promote(&client()?, node).await?;
            CommandOutput::new(
                &serde_json::json!({ "node_id": node, "voter": true }),
                format!("node {node} is now a voter"),
            )
        }
        Command::Update { node, member } => {
            update(&client()?, node, &member).await?;
            CommandOutput::new(
                &serde_json::json!({ "node_id": node, "peer_address": member.0, "client_address": member.1 }),
                format!(
                    "updated the addresses of node {node} to {}={}",
                    member.0, member.1
                ),
            )
        }
        Command::Relocate { members } => relocate(context, &members).await,
        Command::Remove { node } => remove(&client()?, node).await,
    }
}

pub(crate) async fn run_leader(
    context: &Context,
    command: LeaderCommand,
) -> Result<CommandOutput, CliError> {
    let LeaderCommand::Transfer { to } = command;
    let client = context.client()?;
    // Without a target, a blind retry could hand leadership on once more.
    let retry = match to {
        Some(_) => Retry::Idempotent,
        None => Retry::IfNotApplied,
    };
    let request = TransferLeaderRequest {
        node_id: to.unwrap_or(0),
    };
    let reply = client
        .call(retry, |leader| async move {
            let request = within(request, CALL_TIMEOUT);
            admin(leader).transfer_leader(request).await
        })
        .await?;
    CommandOutput::new(
        &serde_json::json!({ "leader": reply.node_id }),
        format!("node {} is the leader", reply.node_id),
    )
}

async fn list(client: &Client) -> Result<CommandOutput, CliError> {
    let answers = ask_all_admitted(client).await?;
    let members = members_of(&answers);
    let known = !members.is_empty();
    let columns = [
        TableColumn::Number("node"),
        TableColumn::Text("role"),
        TableColumn::Text("peer address"),
        TableColumn::Text("client address"),
        TableColumn::Number("applied"),
        TableColumn::Number("last log"),
    ];
    let rows = members.iter().map(|member| {
        let role = match (member.reachable, member.leads, member.voter) {
            (false, _, true) => "voter, unreachable",
            (false, _, false) => "learner, unreachable",
            (true, true, _) => "leader",
            (true, false, true) => "voter",
            (true, false, false) => "learner",
        };
        let number = |value: u64| {
            or_dash(if member.reachable {
                value.to_string()
            } else {
                String::new()
            })
        };
        vec![
            member.node_id.to_string(),
            role.to_owned(),
            member.peer_address.clone(),
            member.client_address.clone(),
            number(member.applied_index),
            number(member.last_log_index),
        ]
    });
    let text = if known {
        format_table(&columns, rows)
    } else {
        let reasons: Vec<String> = answers
            .iter()
            .filter_map(|(address, answer)| Some(format!("{address}: {}", answer.as_ref().err()?)))
            .collect();
        format!("no cluster member responded\n{}", reasons.join("\n"))
    };
    Ok(CommandOutput::new(&members, text)?.exit_unless(known, Exit::Unavailable))
}

/// The members, as the replica that is furthest ahead lists them.
fn members_of(answers: &Answers) -> Vec<MemberView> {
    let statuses = || answers.values().flatten();
    let Some(best) = statuses().max_by_key(|s| (s.leading, s.term, s.applied_index)) else {
        return Vec::new();
    };
    best.replicas
        .iter()
        .map(|member| {
            let own = statuses().find(|status| status.node_id == member.node_id);
            MemberView {
                node_id: member.node_id,
                voter: member.voter,
                leads: own.is_some_and(|status| status.leading),
                reachable: own.is_some(),
                peer_address: member.peer_address.clone(),
                client_address: member.client_address.clone(),
                applied_index: own.map_or(0, |status| status.applied_index),
                last_log_index: own.map_or(0, |status| status.last_log_index),
            }
        })
        .collect()
}

async fn add(client: &Client, args: AddArgs) -> Result<CommandOutput, CliError> {
    let (peer_address, client_address) = args.member;
    let request = AddMemberRequest {
        peer_address,
        client_address,
        promote: false,
    };
    let reply = client
        .call(Retry::Idempotent, |leader| {
            let request = within(request.clone(), CALL_TIMEOUT);
            async move { admin(leader).add_member(request).await }
        })
        .await?;
    let node = reply.node_id;
    let mut voter = reply.voter;
    if !voter && !args.learner {
        voter = promote_when_caught_up(client, node, args.catch_up_timeout).await?;
    }
    let text = if voter {
        format!("added node {node} as a voter")
    } else {
        format!("added node {node} as a learner; promote it with `quorate member promote {node}`")
    };
    let value = serde_json::json!({ "node_id": node, "voter": voter });
    Ok(CommandOutput::new(&value, text)?.exit_unless(voter || args.learner, Exit::Failed))
}

/// Tries until the learner has caught up, or the time for that is over.
async fn promote_when_caught_up(
    client: &Client,
    node: u64,
    timeout_s: u64,
) -> Result<bool, CliError> {
    let deadline = Instant::now() + Duration::from_secs(timeout_s);
    let mut last = String::new();
    loop {
        match promote(client, node).await {
            Ok(()) => return Ok(true),
            Err(error) if error.refusal() != Some(tonic::Code::FailedPrecondition) => {
                return Err(error.into());
            }
            Err(error) => {
                let reason = error.to_string();
                if Instant::now() >= deadline {
                    quorate_runtime::stderr::tell!("{reason}");
                    return Ok(false);
                }
                if reason != last {
                    quorate_runtime::stderr::tell!("{reason}");
                    last = reason;
                }
            }
        }
        tokio::time::sleep(PROMOTE_INTERVAL).await;
    }
}

async fn promote(client: &Client, node: u64) -> Result<(), ClientError> {
    client
        .call(Retry::Idempotent, |leader| async move {
            let request = within(PromoteMemberRequest { node_id: node }, CALL_TIMEOUT);
            admin(leader).promote_member(request).await
        })
        .await?;
    Ok(())
}

async fn update(
    client: &Client,
    node: u64,
    (peer_address, client_address): &(String, String),
) -> Result<(), ClientError> {
    let request = UpdateMemberRequest {
        node_id: node,
        peer_address: peer_address.clone(),
        client_address: client_address.clone(),
    };
    client
        .call_within(CALL_TIMEOUT, Retry::Idempotent, |leader| {
            let request = within(request.clone(), CALL_TIMEOUT);
            async move { admin(leader).update_member(request).await }
        })
        .await?;
    Ok(())
}

/// Tells each replica where the others are, so that one can be elected, and has that one correct the list of
/// members.
async fn relocate(
    context: &Context,
    members: &[(String, String)],
) -> Result<CommandOutput, CliError> {
    let addresses = members.iter().map(|(_, client)| client.clone()).collect();
    let client = context
        .with_endpoints_from("member relocate", addresses)
        .client()?;
    let mut replicas = Vec::new();
    for (peer_address, client_address) in members {
        let status = request_status(&client, client_address)
            .await
            .map_err(|status| {
                let error = match is_rejection(&status) {
                    true => refused(status),
                    false => CliError::unavailable(anyhow::anyhow!("{}", status.message())).hint(
                        "start it with its new addresses, or omit it if the others form a majority",
                    ),
                };
                error.context(format!("the replica at {client_address}"))
            })?;
        replicas.push(Replica {
            node_id: status.node_id,
            peer_address: peer_address.clone(),
            client_address: client_address.clone(),
            ..Replica::default()
        });
    }
    for replica in &replicas {
        let request = FindMembersRequest {
            members: replicas.clone(),
        };
        let mut asked = admin(client.channel_to(&replica.client_address).await?);
        let told = asked.find_members(within(request, CALL_TIMEOUT)).await;
        told.map_err(|status| {
            CliError::failed(anyhow::anyhow!(
                "the replica at {}: {}",
                replica.client_address,
                status.message()
            ))
        })?;
    }
    for replica in &replicas {
        let moved = (replica.peer_address.clone(), replica.client_address.clone());
        update(&client, replica.node_id, &moved).await?;
    }
    list(&client).await
}

async fn remove(client: &Client, node: u64) -> Result<CommandOutput, CliError> {
    let removed = client
        .call(Retry::Idempotent, |leader| async move {
            let request = within(RemoveMemberRequest { node_id: node }, CALL_TIMEOUT);
            admin(leader).remove_member(request).await
        })
        .await;
    match removed {
        Ok(_) => {}
        // An earlier attempt of this very call did it, and its answer got lost.
        Err(ClientError::RefusedAfterUnknown(status)) if status.code() == tonic::Code::NotFound => {
        }
        Err(error) => return Err(error.into()),
    }
    CommandOutput::new(
        &serde_json::json!({ "removed": node }),
        format!("removed node {node}; its process exits automatically"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn members_are_listed_with_the_unreachable_among_them() {
        let cluster = FakeCluster::start(2).await.with_dead_replica().await;
        let answer = list(&cluster.context_of(0).client().unwrap())
            .await
            .unwrap();
        let members = answer.json.as_array().unwrap();
        assert_eq!(members.len(), 3);
        assert_eq!(members[0]["leads"], true);
        assert_eq!(members[2]["reachable"], false);
        assert!(answer.text.contains("unreachable"), "{}", answer.text);
    }

    #[test]
    fn a_member_is_two_addresses() {
        assert_eq!(parse("a:1=b:2"), Ok(("a:1".to_owned(), "b:2".to_owned())));
        for text in ["a:1", "a:1=b", "=", ""] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
