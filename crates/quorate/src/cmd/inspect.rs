//! `quorate inspect`: summarizes the data directory of a stopped replica without modifying it.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_coord::wire;
use quorate_meta::SegmentId;
use quorate_raft_store::{Inspection, LogReport, StateMachine, term_of};
use quorate_replica::machine::MetaMachine;
use serde::Serialize;

use super::segments;
use super::snapshot::{TableView, hex};
use crate::answer::{CommandOutput, TableColumn, bytes, format_pairs, format_table, or_dash};
use crate::error::{CliError, Exit};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Data directory of the replica
    dir: PathBuf,
    #[command(subcommand)]
    what: Option<What>,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Show one segment with its binlogs
    Segment {
        /// Segment id
        id: i64,
    },
}

#[derive(Debug, Serialize)]
struct MemberView {
    node_id: u64,
    peer_address: String,
    client_address: String,
    voter: bool,
}

#[derive(Debug, Serialize)]
struct LogView {
    first_index: u64,
    last_index: u64,
    last_term: u64,
    entries: u64,
    bytes: u64,
    purged_index: u64,
    committed_index: u64,
    vote_term: u64,
    /// Whom the vote was for; 0 = no vote.
    voted_for: u64,
}

#[derive(Debug, Serialize)]
struct FolderView {
    dir: String,
    cluster_id: String,
    node_id: u64,
    format_version: u32,
    log: Option<LogView>,
    /// Why the replica would not start with its log.
    log_error: Option<String>,
    applied_index: u64,
    applied_term: u64,
    digest: String,
    state_hash: String,
    rows: u64,
    tables: Vec<TableView>,
    members: Vec<MemberView>,
}

pub(crate) fn run(args: &Args) -> Result<CommandOutput, CliError> {
    let folder = Inspection::open(&args.dir)
        .and_then(|opened| opened.replay(Arc::new(MetaMachine::new())))
        .map_err(CliError::failed)?;
    match args.what {
        None => {
            let view = view_of(args, &folder)?;
            Ok(CommandOutput::new(&view, text_of(&view))?
                .exit_unless(view.log_error.is_none(), Exit::Failed))
        }
        Some(What::Segment { id }) => segment(&folder, id),
    }
}

fn segment(folder: &Inspection, id: i64) -> Result<CommandOutput, CliError> {
    let machine = MetaMachine::new();
    let found = folder.with_view(|view| {
        machine.load(view)?;
        let state = machine.read();
        let Some(segment) = state.segment(SegmentId(id)) else {
            return Ok(None);
        };
        let files = wire::read_files(view, segment.id)?;
        Ok(Some(wire::to_listed_segment(&state, segment, &files)))
    })?;
    segments::shown(
        found.ok_or_else(|| CliError::failed(anyhow::anyhow!("segment {id} does not exist")))?,
        None,
    )
}

fn log_of(report: &LogReport) -> LogView {
    let index = |id: &Option<quorate_raft_store::LogId>| id.as_ref().map_or(0, |id| id.index);
    let stats = &report.stats;
    let voted = report.vote.as_ref().map(|vote| vote.leader_id);
    LogView {
        first_index: stats.first,
        last_index: index(&stats.last),
        last_term: stats.last.as_ref().map_or(0, term_of),
        entries: stats.entries,
        bytes: stats.bytes,
        purged_index: index(&report.purged),
        committed_index: index(&report.committed),
        vote_term: voted.map_or(0, |leader| leader.term),
        voted_for: voted.map_or(0, |leader| leader.voted_for.0),
    }
}

fn view_of(args: &Args, folder: &Inspection) -> Result<FolderView, CliError> {
    let identity = folder.identity();
    let applied = folder.applied();
    let hash = folder.hash()?;
    let membership = applied.membership.membership();
    let members = membership.nodes().map(|(id, member)| MemberView {
        node_id: id.0,
        peer_address: member.peer_addr.clone(),
        client_address: member.client_addr.clone(),
        voter: membership.voter_ids().any(|voter| voter == *id),
    });
    Ok(FolderView {
        dir: args.dir.display().to_string(),
        cluster_id: identity.cluster_id.clone(),
        node_id: identity.node_id.0,
        format_version: identity.format_version,
        log: folder.log().ok().map(log_of),
        log_error: folder.log().err().map(ToString::to_string),
        applied_index: applied.index().unwrap_or(0),
        applied_term: applied.log_id.as_ref().map_or(0, term_of),
        digest: hex(&applied.digest),
        state_hash: hex(&hash.hash),
        rows: hash.rows,
        tables: hash.tables.iter().map(TableView::from).collect(),
        members: members.collect(),
    })
}

fn text_of(view: &FolderView) -> String {
    let mut facts = vec![
        ("cluster", view.cluster_id.clone()),
        ("replica", view.node_id.to_string()),
    ];
    if let Some(log) = &view.log {
        facts.extend([
            (
                "log",
                format!(
                    "{} entries from {} to {} (term {}), {}",
                    log.entries,
                    log.first_index,
                    log.last_index,
                    log.last_term,
                    bytes(log.bytes)
                ),
            ),
            ("committed", log.committed_index.to_string()),
            (
                "vote",
                format!("for replica {} in term {}", log.voted_for, log.vote_term),
            ),
        ]);
    }
    facts.extend([
        (
            "applied",
            format!("{} (term {})", view.applied_index, view.applied_term),
        ),
        ("state hash", view.state_hash.clone()),
    ]);
    let members = view.members.iter().map(|member| {
        vec![
            member.node_id.to_string(),
            or_dash(&member.peer_address),
            or_dash(&member.client_address),
            if member.voter { "yes" } else { "no" }.to_owned(),
        ]
    });
    let columns = [
        TableColumn::Number("member"),
        TableColumn::Text("peer address"),
        TableColumn::Text("client address"),
        TableColumn::Text("vote"),
    ];
    let mut text = format!(
        "{}\n\n{}\n\n{}",
        format_pairs(facts),
        format_table(&columns, members),
        TableView::list(&view.tables)
    );
    if let Some(error) = &view.log_error {
        text.push_str(&format!("\n\nthe replica would NOT start: {error}"));
    }
    text
}
