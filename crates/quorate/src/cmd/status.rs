//! `quorate status`: shows the verdict on the cluster, and the status of each replica.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_membership::Phase;
use quorate_membership::verdict::{Kind, ReplicaVerdict, State, Verdict};
use quorate_meta::text::format_duration;
use quorate_rpc::proto::quorate::admin::{ClusterOrigin, PeerStatus, Port};
use serde::Serialize;

use super::running_out::{self, RunningOutView};
use super::survey::{self, REPLICA_TIMEOUT};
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

/// Members connect to one that has just started within this time.
const RECONNECT_TIME: Duration = Duration::from_millis(1200);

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
    ports: Vec<Port>,
    /// Its connections to the other members; empty from older releases.
    peers: Vec<PeerView>,
    /// Its quorate.cluster.autoReplace.
    auto_replace: bool,
    #[serde(flatten)]
    standing: Standing,
}

/// The fields that `status` and `member list` share.
#[derive(Debug, Serialize)]
pub(super) struct Standing {
    /// None if it is no member.
    pub phase: Option<&'static str>,
    pub moving_to: Option<String>,
    /// The replica through which it was asked.
    via: Option<String>,
    pub may_stop: bool,
    may_stop_reason: String,
}

impl Standing {
    pub(super) fn of(verdict: &Verdict, replica: &ReplicaVerdict) -> Self {
        let (may_stop, may_stop_reason) = verdict.may_stop(replica);
        Self {
            phase: replica.phase.map(Phase::name),
            moving_to: replica.moving_to.clone(),
            via: replica.report.via.clone(),
            may_stop,
            may_stop_reason,
        }
    }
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

/// The cluster as its replicas describe it.
#[derive(Debug, Serialize)]
struct ClusterView {
    cluster_id: String,
    /// Whether a leader serves, and writes complete.
    serving: bool,
    state: &'static str,
    /// Why the state is not "serving".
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
    origin: Option<ClusterOrigin>,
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

fn origin_text(origin: &ClusterOrigin) -> String {
    let source = match origin.cluster_id.as_str() {
        "" => "restored".to_owned(),
        id => format!("restored from cluster {id} at log index {}", origin.index),
    };
    match origin.drill {
        true => format!("{source}, as a drill: it makes no backups"),
        false => source,
    }
}

#[derive(Debug, Serialize)]
struct LeaderView {
    node_id: u64,
    client_address: String,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let client = context.client()?;
    let mut verdict = survey::verdict(&client).await?;
    if !verdict.broken_links().is_empty() {
        tokio::time::sleep(RECONNECT_TIME).await;
        verdict = survey::verdict(&client).await?;
    }
    let mut view = view_of(&verdict);
    if let Some(target) = context.target().get() {
        name_wrong_endpoints(&mut view, target).await;
    }
    if view.serving {
        let client = context.with_endpoints(verdict.endpoints()).client()?;
        view.running_out = running_out::ask(&client, REPLICA_TIMEOUT).await;
    }
    let text = text_of(&view, &verdict);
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

fn view_of(verdict: &Verdict) -> ClusterView {
    let best = verdict.cluster.clone();
    let leader = verdict.members().find(|it| Some(it.id()) == verdict.leader);
    let replicas = Vec::from_iter(verdict.replicas.iter().map(|it| replica_view(verdict, it)));
    let problems = verdict.problems().into_iter();
    let faults = problems.filter(|it| it.0 != Kind::Note).map(|it| it.1);
    let split = (verdict.state == State::Split).then(|| verdict.reason.clone());
    let attention = split.flatten().into_iter().chain(faults).collect();
    ClusterView {
        term: replicas.iter().map(|it| it.term).max().unwrap_or(0),
        serving: verdict.is_serving,
        state: verdict.state.names().0,
        reason: verdict.reason.clone(),
        leader: leader.map(|it| LeaderView {
            node_id: it.id(),
            client_address: it.report.address.clone(),
        }),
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
        origin: best.origin,
        attention,
        running_out: Vec::new(),
    }
}

fn replica_view(verdict: &Verdict, replica: &ReplicaVerdict) -> ReplicaView {
    let report = &replica.report;
    let status = report.status.clone().unwrap_or_default();
    ReplicaView {
        standing: Standing::of(verdict, replica),
        client_address: report.address.clone(),
        etcd_address: status.etcd_address,
        reachable: report.status.is_ok(),
        takes_part: replica.status().is_some(),
        error: report.status.as_ref().err().cloned(),
        mistake: None,
        health: status.health,
        health_reason: status.health_reason,
        node_id: replica.id(),
        peer_address: replica.member.peer_address.clone(),
        voter: replica.member.voter,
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
        ports: status.ports,
        peers: status.peers.into_iter().map(PeerView::of).collect(),
        auto_replace: status.auto_replace,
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

fn text_of(view: &ClusterView, verdict: &Verdict) -> String {
    let is_known = !matches!(verdict.state, State::CutOff | State::Unknown | State::Split);
    let leader = match &view.leader {
        Some(leader) => format!("replica {} at {}", leader.node_id, leader.client_address),
        None if is_known => "none".to_owned(),
        None => "unknown".to_owned(),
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
                Some(reason) => format!("{}: {reason}", verdict.state.names().1),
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
        let safe = replicas().filter(|it| it.takes_part && it.standing.may_stop);
        let safe = match &Vec::from_iter(safe.map(|it| it.node_id.to_string())).join(" or ")[..] {
            "" => "none".to_owned(),
            ids => format!("replica {ids}"),
        };
        summary.extend([
            ("seen from", verdict.viewpoint()),
            ("safe to stop", safe),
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
    summary.extend(view.origin.as_ref().map(|it| ("origin", origin_text(it))));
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
        let is_announced = replica.standing.phase == Some(Phase::Announced.name());
        let mut row = vec![
            or_dash(if replica.node_id == 0 {
                String::new()
            } else {
                replica.node_id.to_string()
            }),
            match is_announced {
                true => replica.peer_address.clone(),
                false => replica.client_address.clone(),
            },
        ];
        match &replica.error {
            Some(_) if is_announced => row.push("not started".to_owned()),
            Some(_) if is_known && verdict.leader != Some(replica.node_id) => {
                row.push("DOWN".to_owned())
            }
            Some(_) => row.push("unknown".to_owned()),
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
    let mut lines = Vec::from_iter(verdict.problems().into_iter().map(|it| it.1));
    for replica in &view.replicas {
        if let Some(mistake) = &replica.mistake {
            lines.retain(|line| !line.starts_with(&format!("{} ", replica.client_address)));
            lines.push(format!("{mistake}; correct --endpoints"));
        }
    }
    for line in lines
        .into_iter()
        .chain(running_out::lines(&view.running_out))
    {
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
