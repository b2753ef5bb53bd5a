//! `quorate status`: queries every discoverable replica for its own status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use quorate_meta::text::format_duration;
use quorate_rpc::proto::quorate::admin::{PeerStatus, Port, StatusRequest, StatusResponse};
use quorate_rpc::{Client, ClientError, causes_of};
use serde::Serialize;
use tonic::{Code, Status};

use super::running_out::{self, RunningOutView};
use super::{admin, within};
use crate::answer::{
    CommandOutput, TableColumn, format_pairs, format_table, format_timestamp, or_dash,
};
use crate::contact::Target;
use crate::context::Context;
use crate::error::{CliError, Exit};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Exit with code 0 if the cluster is serving, even if alarms are active
    #[arg(long)]
    serving: bool,
    /// Accepted as in etcdctl; all members are always shown
    #[arg(long = "cluster", hide = true)]
    _cluster: bool,
}

/// How long one replica may take to answer.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(3);

/// What a leader says of itself while no majority writes its entries.
const STALLED: &str = "stalled";

/// For a client URL of `quorate etcd`, which is closed while the replica cannot serve.
pub(super) const UNREACHABLE_HINT: &str = "A replica without a quorum closes its etcd port; its log and /readyz say so. \
    If a majority of the replicas is lost permanently, stop a surviving one and run `quorate recover`.";

/// One replica, or an address at which none answered.
#[derive(Debug, Serialize)]
struct ReplicaView {
    client_address: String,
    /// Where etcd's clients reach it; empty when they don't, and while it does not answer.
    etcd_address: String,
    reachable: bool,
    /// Whether the member that the others know at this address answers, and not a replica without its data.
    takes_part: bool,
    error: Option<String>,
    /// What is at an endpoint that is not a replica's client port.
    #[serde(skip_serializing_if = "Option::is_none")]
    mistake: Option<String>,
    health: String,
    health_reason: String,
    node_id: u64,
    peer_address: String,
    role: String,
    leading: bool,
    voter: bool,
    term: u64,
    leader_id: u64,
    last_log_index: u64,
    committed_index: u64,
    applied_index: u64,
    snapshot_index: u64,
    purged_index: u64,
    digest: String,
    disk_free_bytes: u64,
    alarms: Vec<String>,
    version: String,
    supported_feature_level: u32,
    /// Who can reach what; empty from older releases.
    ports: Vec<PortView>,
    /// Its connections to the other members; empty from older releases.
    peers: Vec<PeerView>,
    /// Its quorate.cluster.autoReplace.
    auto_replace: bool,
}

#[derive(Debug, Serialize)]
struct PeerView {
    node_id: u64,
    /// None while there is no connection.
    round_trip_ms: Option<f64>,
    /// Why requests cannot be sent to it.
    problem: Option<String>,
}

impl PeerView {
    fn of(peer: PeerStatus) -> Self {
        Self {
            node_id: peer.node_id,
            round_trip_ms: (peer.round_trip_us > 0).then(|| peer.round_trip_us as f64 / 1000.0),
            problem: Some(peer.problem).filter(|problem| !problem.is_empty()),
        }
    }

    fn text(&self) -> String {
        match self.round_trip_ms {
            Some(ms) => format!("{}: {ms:.1} ms", self.node_id),
            None => format!("{}: -", self.node_id),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
struct PortView {
    purpose: String,
    address: String,
    tls: bool,
    /// Who is let in, and for what.
    admits: String,
    /// Whether any client that reaches it may change and drop everything.
    open: bool,
}

/// The cluster as its replicas describe it.
#[derive(Debug, Serialize)]
struct ClusterView {
    cluster_id: String,
    /// Whether a leader serves, and writes complete.
    serving: bool,
    /// Why it does not serve.
    reason: Option<String>,
    term: u64,
    leader: Option<LeaderView>,
    replicas: Vec<ReplicaView>,
    collections: u64,
    segments: u64,
    /// How many of `segments` are dropped.
    dropped_segments: u64,
    channels: u64,
    data_nodes: u64,
    index_nodes: u64,
    feature_level: u32,
    /// How current the backup is; none without a backup target or a leader.
    backup: Option<BackupView>,
    /// Where the cluster was restored from; none if it was formed empty.
    origin: Option<OriginView>,
    /// Problems that need action.
    attention: Vec<String>,
    /// What runs out within 30 days; empty while no leader serves.
    running_out: Vec<RunningOutView>,
}

#[derive(Debug, Serialize)]
struct BackupView {
    target: String,
    restorable_index: u64,
    lag_ms: u64,
    problem: String,
    encrypted: bool,
    /// When a test restore last succeeded.
    verified_ms: Option<u64>,
    verification_problem: String,
}

impl BackupView {
    fn text(&self) -> String {
        let state = match self.lag_ms {
            0 if self.problem.is_empty() => "current".to_owned(),
            0 => "needs attention".to_owned(),
            lag_ms => format!("{} behind", format_duration(lag_ms)),
        };
        let encrypted = if self.encrypted { ", encrypted" } else { "" };
        match self.problem.as_str() {
            "" => format!("{state}{encrypted}, in {}", self.target),
            problem => format!("{state}{encrypted}, in {}: {problem}", self.target),
        }
    }

    fn verified(&self) -> String {
        let at = self
            .verified_ms
            .map_or_else(|| "never".to_owned(), |ms| format_timestamp(ms << 18));
        match self.verification_problem.as_str() {
            "" => at,
            problem => format!("{at}; the last attempt did not succeed: {problem}"),
        }
    }
}

#[derive(Debug, Serialize)]
struct OriginView {
    /// Empty if an earlier release restored it.
    cluster_id: String,
    index: u64,
    drill: bool,
}

impl OriginView {
    fn text(&self) -> String {
        let source = match self.cluster_id.as_str() {
            "" => "restored".to_owned(),
            id => format!("restored from cluster {id} at log index {}", self.index),
        };
        match self.drill {
            true => format!("{source}, as a drill: it makes no backups"),
            false => source,
        }
    }
}

#[derive(Debug, Serialize)]
struct LeaderView {
    node_id: u64,
    client_address: String,
}

/// What each address answered.
pub(super) type Answers = BTreeMap<String, Result<StatusResponse, String>>;

/// Asks the given addresses, and every replica these name, each once.
pub(super) async fn ask_all(client: &Client) -> Answers {
    survey(client).await.0
}

/// Like [`ask_all`], but fails with the cluster's error if it rejects the client's credentials.
pub(super) async fn ask_all_admitted(client: &Client) -> Result<Answers, CliError> {
    match survey(client).await {
        (answers, Some(rejection)) if answers.values().all(Result::is_err) => {
            Err(ClientError::Refused(rejection).into())
        }
        (answers, _) => Ok(answers),
    }
}

/// The answers, and a rejection of the client's credentials if there was one.
async fn survey(client: &Client) -> (Answers, Option<Status>) {
    let mut rejection = None;
    let mut answers = Answers::new();
    let mut known_nodes = BTreeSet::new();
    let mut to_ask: BTreeSet<String> = client.endpoints().into_iter().collect();
    // The clusters at the given addresses. A member's listed address may have passed to another one.
    let mut clusters: Option<BTreeSet<String>> = None;
    while !to_ask.is_empty() {
        let asked = join_all(to_ask.iter().map(|address| request_status(client, address))).await;
        let given = || {
            asked
                .iter()
                .flatten()
                .map(|it| it.cluster_id.clone())
                .collect()
        };
        let clusters = clusters.get_or_insert_with(given);
        for (address, answer) in std::mem::take(&mut to_ask).into_iter().zip(asked) {
            if let Err(status) = &answer
                && matches!(
                    status.code(),
                    Code::Unauthenticated | Code::PermissionDenied
                )
            {
                rejection = Some(status.clone());
            }
            let answer = answer.map_err(|status| status.message().to_owned());
            let answer = answer.and_then(|status| match &status.cluster_id {
                id if id.is_empty() || clusters.contains(id) => Ok(status),
                id => Err(format!("a replica of cluster {id} has this address")),
            });
            if let Ok(status) = &answer {
                // A replica reached under a second name is the same replica.
                if status.node_id != 0 && !known_nodes.insert(status.node_id) {
                    continue;
                }
            }
            answers.insert(address, answer);
        }
        for status in answers.values().flatten() {
            for replica in &status.replicas {
                let address = &replica.client_address;
                let unknown = !known_nodes.contains(&replica.node_id);
                if unknown && !address.is_empty() && !answers.contains_key(address) {
                    to_ask.insert(address.clone());
                }
            }
        }
    }
    (answers, rejection)
}

/// Whether a server has responded, but rejects the credentials or lacks the method.
pub(super) fn is_rejection(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented
    )
}

pub(super) async fn request_status(
    client: &Client,
    address: &str,
) -> Result<StatusResponse, Status> {
    let ask = async {
        let replica = client.channel_to(address).await;
        let replica = replica.map_err(|error| match error {
            ClientError::Refused(status) => status,
            error => Status::unavailable(root_of(&error)),
        })?;
        let request = within(StatusRequest {}, REPLICA_TIMEOUT);
        Ok(admin(replica).status(request).await?.into_inner())
    };
    let late = || Status::unavailable(format!("no response within {REPLICA_TIMEOUT:?}"));
    tokio::time::timeout(REPLICA_TIMEOUT, ask)
        .await
        .unwrap_or_else(|_| Err(late()))
}

/// The cause at the root, which for a connection is what the system says.
pub(super) fn root_of(error: &(dyn std::error::Error + 'static)) -> String {
    causes_of(error).last().unwrap_or(error).to_string()
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let client = context.client()?;
    let mut view = view_of(ask_all_admitted(&client).await?);
    if let Some(target) = context.target().get() {
        name_wrong_endpoints(&mut view, target).await;
    }
    if view.serving {
        view.running_out = running_out::ask(&client, REPLICA_TIMEOUT).await;
    }
    let text = text_of(&view);
    let is_well = args.serving || view.attention.is_empty();
    let answer = CommandOutput::new(&view, text)?.exit_unless(is_well, Exit::Attention);
    Ok(answer.exit_unless(view.serving, Exit::Unavailable))
}

/// Says what is at the endpoints that are no member's, if others are right. If none is, the whole command fails.
async fn name_wrong_endpoints(view: &mut ClusterView, target: &Target) {
    if view.replicas.iter().all(|one| !one.reachable) {
        return;
    }
    let strangers = view.replicas.iter_mut();
    let strangers = strangers.filter(|one| !one.reachable && one.peer_address.is_empty());
    let strangers = strangers.filter(|one| target.client.endpoints().contains(&one.client_address));
    join_all(strangers.map(|one| async {
        one.mistake = target.mistake_at(&one.client_address).await;
    }))
    .await;
}

fn view_of(answers: Answers) -> ClusterView {
    let best = answers
        .values()
        .flatten()
        .max_by_key(|status| (status.leading, status.term, status.applied_index))
        .cloned()
        .unwrap_or_default();
    // The one that leads in the highest term: an older leader may not know of it yet.
    let leading = answers
        .iter()
        .filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)))
        .filter(|(_, status)| status.leading)
        .max_by_key(|(_, status)| status.term);
    let leader = leading.map(|(address, status)| LeaderView {
        node_id: status.node_id,
        client_address: address.clone(),
    });
    let reason = match leading {
        // It answers reads, but no write completes.
        Some((_, status)) if status.health == STALLED => Some(told(status)),
        Some(_) => None,
        None => Some(why_not(&answers, &best)),
    };
    let mut replicas: Vec<ReplicaView> = answers
        .iter()
        .map(|(address, answer)| replica_view(address, answer, &best))
        .collect();
    replicas.sort_by(|a, b| (a.node_id, &a.client_address).cmp(&(b.node_id, &b.client_address)));
    let reason = reason.map(|reason| lost_quorum(&replicas).unwrap_or(reason));
    let remarks = replicas
        .iter()
        .flat_map(|replica| remarks(replica, reason.is_none(), true));
    let attention = remarks.filter(|remark| remark.wants_action);
    let attention = attention.map(|remark| remark.text).collect();
    ClusterView {
        term: answers
            .values()
            .flatten()
            .map(|s| s.term)
            .max()
            .unwrap_or(0),
        serving: reason.is_none(),
        reason,
        leader,
        replicas,
        cluster_id: best.cluster_id,
        collections: best.collections,
        segments: best.segments,
        dropped_segments: best.dropped_segments,
        channels: best.channels,
        data_nodes: best.data_nodes,
        index_nodes: best.index_nodes,
        feature_level: best.feature_level,
        backup: best.backup.map(|it| BackupView {
            target: it.target,
            restorable_index: it.restorable_index,
            lag_ms: it.lag_ms,
            problem: it.problem,
            encrypted: it.encrypted,
            verified_ms: Some(it.verified_ms).filter(|ms| *ms > 0),
            verification_problem: it.verification_problem,
        }),
        origin: best.origin.map(|it| OriginView {
            cluster_id: it.cluster_id,
            index: it.index,
            drill: it.drill,
        }),
        attention,
        running_out: Vec::new(),
    }
}

/// Something that is not as it should be.
struct Remark {
    text: String,
    /// It does not resolve automatically.
    wants_action: bool,
}

/// What is wrong with a replica. Without a leader, the text leaves out its health: all replicas give the same reason.
fn remarks(replica: &ReplicaView, is_serving: bool, with_health: bool) -> Vec<Remark> {
    let address = &replica.client_address;
    // `--endpoints` may name others.
    let is_member = !replica.peer_address.is_empty();
    let remark = |text: String, wants_action| Remark { text, wants_action };
    let mut remarks = Vec::new();
    if let Some(mistake) = &replica.mistake {
        return vec![remark(format!("{mistake}; correct --endpoints"), false)];
    }
    match (&replica.error, replica.health.as_str()) {
        (Some(error), _) => {
            remarks.push(remark(
                format!("{address} is not responding: {error}"),
                is_member,
            ));
        }
        (None, _) if is_member && !replica.takes_part => {
            let node = replica.node_id;
            let remedy = match (is_serving, replica.auto_replace) {
                // Without a quorum, no member can be removed.
                (false, _) => String::new(),
                (true, true) => {
                    ": the leader replaces it, unless the alarm replacement-stopped says why not"
                        .to_owned()
                }
                (true, false) => format!(
                    ": run `quorate member remove {node}`, then add the replica again with `quorate member add`"
                ),
            };
            let text =
                format!("{address} was node {node}, but its data directory is now empty{remedy}");
            remarks.push(remark(text, true));
        }
        (None, "" | "ready") => {}
        (None, health) if with_health => {
            let passes = matches!(health, "starting" | "catching-up" | "stopping");
            let reason = &replica.health_reason;
            let text = format!("{address} is not ready: {health}: {reason}");
            remarks.push(remark(text, is_member && !passes));
        }
        (None, _) => {}
    }
    let alarms = replica.alarms.iter();
    remarks.extend(alarms.map(|alarm| remark(format!("{address}: {alarm}"), true)));
    remarks
}

/// The reason and the remedy, if so many voters have lost their data that the others are no quorum.
fn lost_quorum(replicas: &[ReplicaView]) -> Option<String> {
    let voters = || replicas.iter().filter(|replica| replica.voter);
    let lost = voters().filter(|it| it.reachable && !it.takes_part).count();
    let survivor = voters()
        .filter(|it| it.takes_part)
        .max_by_key(|it| (it.term, it.last_log_index))?;
    let all = voters().count();
    (lost > 0 && all - lost <= all / 2).then(|| {
        format!(
            "no-quorum: {lost} of {all} voters have lost their data, so no member can be replaced. Bring their volumes \
             back, or stop {}, run `quorate recover` on it, start it, and add the others with `quorate member apply`",
            survivor.client_address
        )
    })
}

/// Why the cluster does not serve, as far as the answers show.
fn why_not(answers: &Answers, best: &StatusResponse) -> String {
    if answers.values().all(Result::is_err) {
        return "no replica is reachable".to_owned();
    }
    match best.health.as_str() {
        // From an older release, or one that has just heard of a leader.
        "" | "ready" | "catching-up" => "no leader is serving".to_owned(),
        _ => told(best),
    }
}

/// What a replica that is not ready says of itself.
fn told(status: &StatusResponse) -> String {
    format!("{}: {}", status.health, status.health_reason)
}

fn replica_view(
    address: &str,
    answer: &Result<StatusResponse, String>,
    best: &StatusResponse,
) -> ReplicaView {
    let status = answer.clone().unwrap_or_default();
    let member = best.replicas.iter().find(|replica| {
        if status.node_id == 0 {
            replica.client_address == address
        } else {
            replica.node_id == status.node_id
        }
    });
    ReplicaView {
        client_address: address.to_owned(),
        etcd_address: status.etcd_address,
        reachable: answer.is_ok(),
        takes_part: member.is_some_and(|member| member.node_id == status.node_id),
        error: answer.as_ref().err().cloned(),
        mistake: None,
        health: status.health,
        health_reason: status.health_reason,
        node_id: member.map_or(status.node_id, |member| member.node_id),
        peer_address: member.map_or_else(String::new, |member| member.peer_address.clone()),
        voter: member.is_some_and(|member| member.voter),
        role: status.role,
        leading: status.leading,
        term: status.term,
        leader_id: status.leader_id,
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        snapshot_index: status.snapshot_index,
        purged_index: status.purged_index,
        digest: status.digest,
        disk_free_bytes: status.disk_free_bytes,
        alarms: status.alarms,
        version: status.version,
        supported_feature_level: status.supported_feature_level,
        ports: status.ports.into_iter().map(port_view).collect(),
        peers: status.peers.into_iter().map(PeerView::of).collect(),
        auto_replace: status.auto_replace,
    }
}

fn port_view(port: Port) -> PortView {
    PortView {
        purpose: port.purpose,
        address: port.address,
        tls: port.tls,
        admits: port.admits,
        open: port.open,
    }
}

/// Who can reach what: one row for all replicas that say the same.
fn ports_of(replicas: &[ReplicaView]) -> String {
    let mut alike: BTreeMap<(&str, bool, &str), Vec<&str>> = BTreeMap::new();
    for port in replicas.iter().flat_map(|replica| &replica.ports) {
        let kind = (&*port.purpose, port.tls, &*port.admits);
        alike.entry(kind).or_default().push(&port.address);
    }
    if alike.is_empty() {
        return String::new();
    }
    let columns = ["port", "TLS", "accepts", "listens on"].map(TableColumn::Text);
    let rows = alike.into_iter().map(|((purpose, tls, admits), mut on)| {
        // Most replicas listen on the same addresses.
        on.sort_unstable();
        on.dedup();
        let tls = if tls { "yes" } else { "no" };
        let row = [purpose, tls, admits, &on.join(", ")];
        row.map(str::to_owned).into()
    });
    format!("\n{}\n", format_table(&columns, rows))
}

fn text_of(view: &ClusterView) -> String {
    let leader = match &view.leader {
        Some(leader) => format!("replica {} at {}", leader.node_id, leader.client_address),
        None => "none".to_owned(),
    };
    let is_spare = |replica: &&ReplicaView| replica.peer_address.is_empty();
    let replicas = || view.replicas.iter().filter(|one| one.mistake.is_none());
    let answering = replicas().filter(|one| one.reachable);
    let answering = answering
        .filter(|one| one.takes_part || is_spare(one))
        .count();
    let mut summary = vec![
        ("cluster", or_dash(&view.cluster_id)),
        (
            "state",
            match &view.reason {
                None => "serving".to_owned(),
                Some(reason) => format!("not serving: {reason}"),
            },
        ),
        (
            "replicas",
            format!("{answering} of {} reachable", replicas().count()),
        ),
        ("leader", leader),
    ];
    // Without a cluster there is nothing to count.
    if !view.cluster_id.is_empty() {
        summary.extend([
            ("term", view.term.to_string()),
            ("collections", view.collections.to_string()),
            (
                "segments",
                match view.dropped_segments {
                    0 => view.segments.to_string(),
                    dropped => format!("{} ({dropped} dropped)", view.segments),
                },
            ),
            ("channels", view.channels.to_string()),
            ("data nodes", view.data_nodes.to_string()),
        ]);
        if view.index_nodes > 0 {
            summary.push(("index nodes", view.index_nodes.to_string()));
        }
    }
    summary.extend(view.origin.as_ref().map(|origin| ("origin", origin.text())));
    if let Some(backup) = &view.backup {
        summary.extend([
            ("backup", backup.text()),
            ("last verified", backup.verified()),
        ]);
    }
    let summary = format_pairs(summary);
    let columns = [
        TableColumn::Number("replica"),
        TableColumn::Text("address"),
        TableColumn::Text("role"),
        TableColumn::Number("term"),
        TableColumn::Number("applied"),
        TableColumn::Number("committed"),
        TableColumn::Number("last log"),
        TableColumn::Number("snapshot"),
        TableColumn::Text("version"),
        TableColumn::Text("round trip to"),
    ];
    let rows = replicas().map(|replica| {
        let mut row = vec![
            or_dash(if replica.node_id == 0 {
                String::new()
            } else {
                replica.node_id.to_string()
            }),
            replica.client_address.clone(),
        ];
        match &replica.error {
            Some(_) => row.push("DOWN".to_owned()),
            None => row.extend([
                match (replica.leading, replica.role.as_str()) {
                    (false, "leader") => "leader (not serving)".to_owned(),
                    (_, role) => role.to_owned(),
                },
                replica.term.to_string(),
                replica.applied_index.to_string(),
                replica.committed_index.to_string(),
                replica.last_log_index.to_string(),
                replica.snapshot_index.to_string(),
                replica.version.clone(),
                or_dash(Vec::from_iter(replica.peers.iter().map(PeerView::text)).join(", ")),
            ]),
        }
        row
    });
    let mut text = format!(
        "{summary}\n\n{}\n{}",
        format_table(&columns, rows),
        ports_of(&view.replicas)
    );
    let remarks = view
        .replicas
        .iter()
        .flat_map(|one| remarks(one, view.serving, view.serving));
    for remark in remarks {
        text.push('\n');
        text.push_str(&remark.text);
    }
    if view.replicas.iter().all(|one| !one.reachable) {
        text.push('\n');
        text.push_str(UNREACHABLE_HINT);
    }
    for line in running_out::lines(&view.running_out) {
        text.push('\n');
        text.push_str(&line);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn every_replica_is_found_from_one_and_the_dead_are_shown() {
        let cluster = FakeCluster::start(2).await.with_dead_replica().await;
        let context = cluster.context_of(0);
        let answer = run(&context, Args::default()).await.unwrap();
        assert_eq!(answer.exit, Some(Exit::Attention));
        let attention = answer.json["attention"].as_array().unwrap();
        assert_eq!(attention.len(), 1, "{attention:?}");
        let serves = run(
            &context,
            Args {
                serving: true,
                ..Args::default()
            },
        )
        .await
        .unwrap();
        assert_eq!(serves.exit, None);
        let replicas = answer.json["replicas"].as_array().unwrap();
        assert_eq!(replicas.len(), 3);
        let reachable: Vec<bool> = replicas
            .iter()
            .map(|replica| replica["reachable"].as_bool().unwrap())
            .collect();
        assert_eq!(reachable, [true, true, false]);
        assert_eq!(answer.json["leader"]["node_id"], 1);
        assert_eq!(replicas[2]["node_id"], 3);
        assert!(answer.text.contains("2 of 3 reachable"), "{}", answer.text);
        assert!(answer.text.contains("DOWN"), "{}", answer.text);
        let ports = &replicas[0]["ports"];
        assert_eq!(ports[0]["open"], true, "{ports:#}");
        assert!(answer.text.contains("everybody"), "{}", answer.text);
    }

    #[tokio::test]
    async fn a_replica_reached_under_two_names_is_shown_once() {
        let cluster = FakeCluster::start(1).await;
        let address = cluster.address(0).replace("127.0.0.1", "localhost");
        let endpoints = vec![cluster.address(0), address];
        let answer = run(
            &Context::for_endpoints(endpoints, REPLICA_TIMEOUT),
            Args::default(),
        )
        .await
        .unwrap();
        assert_eq!(answer.exit, None);
        assert_eq!(answer.json["replicas"].as_array().unwrap().len(), 1);
    }

    #[tokio::test]
    async fn with_nobody_there_it_says_so_and_counts_nothing() {
        let cluster = FakeCluster::start(0).await.with_dead_replica().await;
        let answer = run(&cluster.context(), Args::default()).await.unwrap();
        assert_eq!(answer.exit, Some(Exit::Unavailable));
        assert!(
            answer.text.contains("no replica is reachable"),
            "{}",
            answer.text
        );
        assert!(!answer.text.contains("collections"), "{}", answer.text);
    }

    #[tokio::test]
    async fn what_runs_out_is_shown_once_and_is_no_fault() {
        let cluster = FakeCluster::start(1).await;
        cluster.runs_out("token", "the token ends in 5 days");
        // It has an alarm, too.
        cluster.runs_out("certificate", "the certificate ends in 5 days");
        let answer = run(&cluster.context(), Args::default()).await.unwrap();
        assert_eq!(answer.exit, None);
        assert_eq!(answer.json["running_out"].as_array().unwrap().len(), 2);
        let last = answer.text.lines().last().unwrap();
        assert_eq!(last, "running out: the token ends in 5 days");
        assert!(!answer.text.contains("certificate"), "{}", answer.text);
    }

    #[tokio::test]
    async fn without_a_leader_the_cluster_is_unavailable() {
        let cluster = FakeCluster::start(1).await;
        cluster.depose();
        let answer = run(&cluster.context(), Args::default()).await.unwrap();
        assert_eq!(answer.exit, Some(Exit::Unavailable));
        assert!(answer.json["leader"].is_null());
    }
}
