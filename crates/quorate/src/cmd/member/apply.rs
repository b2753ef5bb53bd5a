//! `quorate member apply`: observes the replicas and makes the next change, until they are the listed members. It keeps
//! no state, so it can be interrupted and repeated.

use std::time::Duration;

use futures::future::join_all;
use quorate_rpc::proto::quorate::admin::{
    AddMemberRequest, InitRequest, PromoteMemberRequest, RemoveMemberRequest, Replica,
    TransferLeaderRequest,
};
use quorate_rpc::{Client, socket};
use quorate_runtime::stderr::tell;
use serde::Serialize;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::observe::{find_mistake, observe};
use super::plan::{A_LEADER, Change, Desired, Rivals, Step, forecast, next_step};
use super::{CALL_TIMEOUT, parse_list, timed, update_request};
use crate::answer::CommandOutput;
use crate::cmd::survey::{REPLICA_TIMEOUT, is_rejection};
use crate::cmd::{admin, refused};
use crate::context::{Context, DEFAULT_ENDPOINT};
use crate::error::{CliError, Exit};
use crate::shutdown;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A wait is reported once it has lasted this long, and a changed reason at most this often.
const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// The command gives up on a cluster that is down, or cannot restart, only if that lasts longer than an election.
const SETTLE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Host of each replica that should be a voter, or PEER=CLIENT; all other members are removed
    #[arg(long, required = true, value_name = "HOST,…")]
    members: Vec<String>,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Only remove the members that are not listed; do not form the cluster or add members
    #[arg(long)]
    remove_only: bool,
    /// Form a cluster even if --endpoints does not respond. With --remove-only: succeed if there is no leader, unless a
    /// replica knows a member to remove
    #[arg(long)]
    skip_if_down: bool,
    /// First check that the listed replicas can restart one at a time, from the last to the first, without losing the
    /// quorum
    #[arg(long, requires = "remove_only")]
    before_restart: bool,
    /// How long to wait for replicas to start and catch up: seconds, or a duration such as 30m
    #[arg(long, default_value_t = 600, value_name = "SECONDS", value_parser = crate::cli::duration::seconds(1..=u64::MAX))]
    wait_timeout: u64,
}

#[derive(Debug, Serialize)]
struct Report {
    dry_run: bool,
    /// "done", "skipped" or "waiting".
    outcome: &'static str,
    /// The changes that were made, or would be.
    changes: Vec<ChangeView>,
    waiting_for: Option<String>,
}

#[derive(Debug, Serialize)]
struct ChangeView {
    action: &'static str,
    peer_address: Option<String>,
    description: String,
}

fn view_of(change: &Change) -> ChangeView {
    let (action, replica, before, after) = match change {
        Change::Form => ("form", None, "form the cluster", ""),
        Change::AddLearner(it) => ("add", Some(it), "add ", " as a learner"),
        Change::Promote(it) => ("promote", Some(it), "promote ", " to a voter"),
        Change::Update(it) => ("update", Some(it), "record that a member has moved to ", ""),
        Change::TransferLeader(it) => ("transfer", Some(it), "transfer leadership to ", ""),
        Change::Remove(it) => ("remove", Some(it), "remove ", ""),
        Change::RemoveLost(it) => ("remove", Some(it), "remove ", ", which has lost its data"),
    };
    let peer_address = replica.map(|it| it.peer_address.clone());
    let description = format!(
        "{before}{}{after}",
        peer_address.as_deref().unwrap_or_default()
    );
    ChangeView {
        action,
        peer_address,
        description,
    }
}

pub(super) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let mut members = parse_list(&args.members)?;
    let restarts = members.iter().rev().filter(|_| args.before_restart);
    let restarts = restarts.map(|(peer, _)| peer.clone()).collect();
    members.sort();
    let listed: Vec<String> = members.iter().map(|(_, client)| client.clone()).collect();
    // The default endpoint may be an unrelated local cluster.
    let given = context
        .endpoints()
        .iter()
        .filter(|address| *address != DEFAULT_ENDPOINT);
    let addresses: Vec<String> = listed.iter().chain(given).cloned().collect();
    let desired = Desired {
        members,
        add_only: false,
        remove_only: args.remove_only,
        skip_if_down: args.skip_if_down,
        restarts,
    };
    let client = match context.with_endpoints_from("--members", listed).client() {
        // Before a first install, the certificates may not exist yet.
        Err(_) if args.remove_only && args.skip_if_down && are_closed(&addresses).await => {
            return report(&desired, args.dry_run, &[], Step::Skip);
        }
        client => client?,
    };
    if let Some(target) = context.target().get().filter(|_| !args.remove_only)
        && let Some(mistake) = find_mistake(target, &desired.members).await
    {
        return Err(CliError::failed(anyhow::Error::msg(mistake)).hint("correct --members"));
    }
    let (changes, last) = match args.dry_run {
        true => forecast(&desired, observe(&client, &addresses).await?.0),
        false => {
            // The first process of a container ignores signals that it does not handle, and would outlive its Job.
            let (stop, timeout) = (
                shutdown::token(false)?,
                Duration::from_secs(args.wait_timeout),
            );
            let outcome = stop
                .run_until_cancelled(converge(&client, &desired, &addresses, timeout))
                .await;
            let interrupted = || {
                CliError::failed(anyhow::anyhow!("interrupted"))
                    .hint("repeat the command to continue")
            };
            outcome.ok_or_else(interrupted)??
        }
    };
    report(&desired, args.dry_run, &changes, last)
}

/// Whether none of these addresses accepts a connection.
async fn are_closed(addresses: &[String]) -> bool {
    let attempts = addresses.iter().map(async |address| {
        let connecting = tokio::time::timeout(REPLICA_TIMEOUT, socket::connect(address, None));
        matches!(connecting.await, Ok(Ok(_)))
    });
    !join_all(attempts).await.contains(&true)
}

/// Makes the members of a new cluster voters, also those that have lost their data since.
pub(in crate::cmd) async fn complete(
    client: &Client,
    members: Vec<(String, String)>,
    timeout: Duration,
) -> Result<(), CliError> {
    let listed = members.iter().map(|(_, client)| client.clone());
    let addresses = Vec::from_iter(listed.chain(client.endpoints()));
    let desired = Desired {
        members,
        add_only: true,
        ..Desired::default()
    };
    match converge(client, &desired, &addresses, timeout).await?.1 {
        Step::Reject(reason) => Err(CliError::failed(anyhow::Error::msg(reason))),
        Step::Wait(reason) => Err(CliError::unavailable(anyhow::anyhow!(
            "timed out waiting for {reason}"
        ))
        .hint("repeat the command to continue")),
        _ => Ok(()),
    }
}

/// Makes changes until none is left or `timeout` is over. Returns them, and the step that follows.
async fn converge(
    client: &Client,
    desired: &Desired,
    addresses: &[String],
    timeout: Duration,
) -> Result<(Vec<Change>, Step), CliError> {
    let (began, mut changes, mut previous) = (Instant::now(), Vec::new(), None);
    let (mut announced, mut reported, mut reported_at) = (None, String::new(), began);
    let (mut follow_up, mut rivals, mut changed_at) = (None, Rivals::default(), began);
    loop {
        let (observed, outage) = observe(client, addresses).await?;
        let step = follow_up.take().unwrap_or(next_step(desired, &observed));
        let step = rivals.check(&observed, step);
        let is_repeated = previous.replace(step.clone()).as_ref() == Some(&step);
        if !is_repeated {
            changed_at = Instant::now();
        }
        let is_settled = changed_at.elapsed() >= SETTLE_TIME || began.elapsed() >= timeout;
        let reason = match step {
            // The replicas respond at different moments, so one that has just joined can look empty once.
            Step::Change(_, Change::RemoveLost(lost)) if !is_repeated => {
                format!("{} to confirm that it has no data", lost.client_address)
            }
            // Changes can succeed without end, if another command with a different list reverts them.
            Step::Change(at, change)
                if !is_repeated && !changes.is_empty() && began.elapsed() >= timeout =>
            {
                format!("{at} to {}", view_of(&change).description)
            }
            Step::Change(at, change) => {
                let description = view_of(&change).description;
                if announced.replace(change.clone()).as_ref() != Some(&change) {
                    tell!("next: {description}");
                    reported_at = Instant::now();
                }
                match send(client, desired, &at, &change).await {
                    Ok(next) if changes.last() != Some(&change) => {
                        follow_up = next.map(|next| Step::Change(at, next));
                        changes.push(change);
                        continue;
                    }
                    Ok(_) => "the leader to report the change".to_owned(),
                    Err(status)
                        if is_rejection(&status) || status.code() == Code::InvalidArgument =>
                    {
                        return Err(refused(status).context(format!("cannot {description}")));
                    }
                    Err(status) => format!("{at} to {description} ({})", status.message()),
                }
            }
            Step::Skip if !is_settled => format!("{A_LEADER} ({outage})"),
            Step::RejectRestart(_) if !is_settled => "the replicas to be ready".to_owned(),
            Step::Wait(what) if what == A_LEADER => format!("{what} ({outage})"),
            Step::Wait(reason) => reason,
            last => return Ok((changes, last)),
        };
        if began.elapsed() >= timeout {
            return Ok((changes, Step::Wait(reason)));
        }
        if reason != reported && reported_at.elapsed() >= NOTICE_DELAY {
            tell!("waiting for {reason}");
            (reported, reported_at) = (reason, Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends a change once. After a failure, the next observation shows what remains to be done. An addition returns
/// the promotion, which the leader makes even if this command ends, unless the feature level is below 7.
async fn send(
    client: &Client,
    desired: &Desired,
    at: &str,
    change: &Change,
) -> Result<Option<Change>, Status> {
    let sending = async {
        let channel = client.channel_to(at).await;
        let mut admin = admin(channel.map_err(|error| Status::unavailable(error.to_string()))?);
        match change.clone() {
            Change::Form => {
                let members = desired.replicas();
                admin.init(timed(InitRequest { members })).await?;
            }
            Change::AddLearner(mut it) => {
                let request = AddMemberRequest {
                    peer_address: it.peer_address.clone(),
                    client_address: it.client_address.clone(),
                    promote: true,
                };
                it.node_id = admin.add_member(timed(request)).await?.get_ref().node_id;
                return Ok(Some(Change::Promote(it)));
            }
            Change::Promote(Replica { node_id, .. }) => {
                let request = PromoteMemberRequest { node_id };
                admin.promote_member(timed(request)).await?;
            }
            Change::Update(it) => drop(admin.update_member(update_request(it)).await?),
            Change::TransferLeader(Replica { node_id, .. }) => {
                let request = TransferLeaderRequest { node_id };
                admin.transfer_leader(timed(request)).await?;
            }
            Change::Remove(Replica { node_id, .. })
            | Change::RemoveLost(Replica { node_id, .. }) => {
                let request = RemoveMemberRequest { node_id };
                admin.remove_member(timed(request)).await?;
            }
        }
        Ok(None)
    };
    let late = |_| Status::deadline_exceeded(format!("no response within {CALL_TIMEOUT:?}"));
    let sent = tokio::time::timeout(CALL_TIMEOUT, sending).await;
    sent.map_err(late)?
}

fn report(
    desired: &Desired,
    dry_run: bool,
    changes: &[Change],
    last: Step,
) -> Result<CommandOutput, CliError> {
    let changes: Vec<ChangeView> = changes.iter().map(view_of).collect();
    let is_forecast = dry_run && !changes.is_empty();
    let (outcome, waiting_for, summary) = match last {
        Step::Reject(reason) => return Err(CliError::failed(anyhow::Error::msg(reason))),
        Step::RejectRestart(reason) => {
            return Err(CliError::failed(anyhow::Error::msg(reason)).hint(
                "repair those replicas first; if this restart is the repair, skip the check (helm: --no-hooks)",
            ));
        }
        Step::Skip => (
            "skipped",
            None,
            "there is no leader; the members were neither checked nor changed".to_owned(),
        ),
        Step::Wait(reason) if dry_run => (
            "waiting",
            Some(reason.clone()),
            format!("would wait for {reason}"),
        ),
        Step::Wait(reason) => {
            let summary = format!("timed out waiting for {reason}; repeat the command to continue");
            ("waiting", Some(reason), summary)
        }
        _ if is_forecast => ("done", None, "nothing was changed (--dry-run)".to_owned()),
        _ if desired.remove_only => (
            "done",
            None,
            "there is no member other than the listed ones".to_owned(),
        ),
        _ => (
            "done",
            None,
            format!(
                "the members are as listed; voters: {}",
                desired.members.len()
            ),
        ),
    };
    // Changes that were made have been printed one by one.
    let forecast = changes.iter().filter(|_| dry_run);
    let lines = forecast.map(|change| format!("would {}", change.description));
    let text = lines.chain([summary]).collect::<Vec<_>>().join("\n");
    let is_complete = waiting_for.is_none();
    let output = CommandOutput::new(
        &Report {
            dry_run,
            outcome,
            changes,
            waiting_for,
        },
        text,
    )?;
    Ok(output.exit_unless(is_complete, Exit::Unavailable))
}
