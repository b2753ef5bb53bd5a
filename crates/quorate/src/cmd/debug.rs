//! `quorate debug`: writes a debug bundle, a single JSON file for bug reports.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Parser;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_membership::verdict::{ReplicaVerdict, State};
use quorate_rpc::Client;
use quorate_rpc::proto::quorate::admin::{DiagnoseRequest, DiagnoseResponse};
use serde::Serialize;
use serde_json::Value;

use super::{
    audit, channels, collections, compactions, events, gc, history, index, member, nodes, segments,
    status, survey,
};
use crate::answer::{CommandOutput, OutputFormat, bytes};
use crate::cli::{Args as CommandLine, Command};
use crate::context::Context;
use crate::error::CliError;

/// How long one replica may take to say what it knows of itself.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the command may be silent while it waits for listings.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The setting that holds the S3 access key id. Replicas mask only the secret key.
const ACCESS_KEY: &str = "quorate.objectStore.accessKey";
/// Replaces the access key id.
const MASK: &str = "(not shown)";
/// A shorter id is masked only in the settings: it could be part of any word.
const MASKED_LENGTH_MIN: usize = 8;
/// Most segments in the file; [`LISTINGS`] has the same number.
const SEGMENTS_MAX: usize = 10_000;
/// Parts of the file, and the commands whose answers they are.
const LISTINGS: [(&str, &str); 13] = [
    ("status", "status"),
    ("members", "member list"),
    ("events", "events --limit 9000"),
    ("history", "history --since 1d --points 1440"),
    ("audit", "audit --limit 1000"),
    ("data_nodes", "nodes list"),
    ("collections", "collections list"),
    ("channels", "channels list"),
    ("segments", "segments list --limit 10000"),
    ("compactions", "compactions list --all"),
    ("planned_compactions", "compactions plan"),
    ("indexes", "index list"),
    ("garbage", "gc plan"),
];
/// What the file never has.
const LEFT_OUT: [&str; 3] = [
    "rows, and the values of keys and annotations",
    "secret settings and the S3 access key id",
    "settings, logs and metrics of data nodes",
];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output file; must not exist. Default: quorate-debug-TIME.json
    file: Option<PathBuf>,
}

/// The file.
#[derive(Debug, Serialize)]
struct Report {
    /// The release of this command.
    version: &'static str,
    /// When it was made, in seconds since the Unix epoch.
    made_at: u64,
    left_out: Vec<String>,
    #[serde(flatten)]
    listings: BTreeMap<&'static str, Value>,
    /// By client address.
    replicas: BTreeMap<String, ReplicaReport>,
}

/// What a replica says of itself.
#[derive(Debug, Serialize)]
struct ReplicaReport {
    settings: Vec<SettingView>,
    /// By lines, as the next one.
    metrics: Vec<String>,
    log: Vec<String>,
}

#[derive(Debug, Serialize)]
struct SettingView {
    key: String,
    value: String,
    from: String,
}

#[derive(Debug, Serialize)]
struct Written {
    file: PathBuf,
    bytes: u64,
    replicas: usize,
    left_out: Vec<String>,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let client = context.client()?;
    quorate_runtime::stderr::tell!("collecting settings, metrics and logs from the replicas …");
    let verdict = survey::verdict(&client).await?;
    if verdict.state == State::Unknown {
        let problem = anyhow::anyhow!("cannot write a debug bundle: no replica is reachable");
        return Err(CliError::unavailable(problem).hint("see `quorate status` for details"));
    }
    let mut left_out: Vec<String> = LEFT_OUT.map(str::to_owned).into();
    let client = &client;
    let told = verdict
        .started()
        .map(|it| async move { (it.report.address.clone(), diagnose(client, it).await) });
    let mut replicas = BTreeMap::new();
    for (address, told) in join_all(told).await {
        match told {
            Ok(told) => {
                replicas.insert(address, report_of(told));
            }
            Err(error) => left_out.push(format!("diagnostics of {address}: {error}")),
        }
    }
    let mut parts = BTreeMap::new();
    for (part, listed) in all_listings(context).await {
        match listed {
            Ok(answer) => {
                let count = answer.json.as_array().map_or(0, Vec::len);
                if part == "segments" && count == SEGMENTS_MAX {
                    left_out.push(format!("segments after the first {SEGMENTS_MAX}"));
                }
                parts.insert(part, answer.json);
            }
            Err(error) => left_out.push(format!("{part}: {error}")),
        }
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let made_at = since.map_or(0, |since| since.as_secs());
    let usual = || format!("quorate-debug-{made_at}.json").into();
    let file = args.file.unwrap_or_else(usual);
    let mut report = Report {
        version: env!("CARGO_PKG_VERSION"),
        made_at,
        left_out: left_out.clone(),
        listings: parts,
        replicas,
    };
    mask_access_keys(&mut report);
    let size = write(&file, &report).map_err(|error| {
        CliError::failed(error).context(format!("cannot write {}", file.display()))
    })?;
    let written = Written {
        bytes: size,
        replicas: report.replicas.len(),
        left_out,
        file,
    };
    let mut text = format!(
        "wrote {} ({}) with diagnostics from {} of {} replicas. It contains host, collection and client \
         names.\nNot included:",
        written.file.display(),
        bytes(size),
        written.replicas,
        verdict.started().count(),
    );
    for part in &written.left_out {
        text.push_str("\n- ");
        text.push_str(part);
    }
    CommandOutput::new(&written, text)
}

/// Runs all [`LISTINGS`] concurrently, and reports on stderr which ones are still running.
async fn all_listings(
    context: &Context,
) -> BTreeMap<&'static str, Result<CommandOutput, CliError>> {
    quorate_runtime::stderr::tell!("collecting cluster metadata …");
    let mut running: FuturesUnordered<_> = LISTINGS
        .into_iter()
        .map(|(part, words)| async move { (part, listing(context, words).await) })
        .collect();
    let mut done = BTreeMap::new();
    loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, running.next()).await {
            Ok(Some((part, listed))) => {
                done.insert(part, listed);
            }
            Ok(None) => return done,
            Err(_) => {
                let parts = LISTINGS.into_iter().map(|(part, _)| part);
                let left: Vec<&str> = parts.filter(|part| !done.contains_key(*part)).collect();
                quorate_runtime::stderr::tell!("still collecting {} …", left.join(", "));
            }
        }
    }
}

/// Masks each replica's S3 access key id in its settings, and wherever a log line or an error quotes it.
fn mask_access_keys(report: &mut Report) {
    let mut ids = Vec::new();
    for setting in report
        .replicas
        .values_mut()
        .flat_map(|replica| &mut replica.settings)
    {
        // A value in parentheses describes a setting that is not set.
        if setting.key == ACCESS_KEY && !setting.value.is_empty() && !setting.value.starts_with('(')
        {
            ids.push(std::mem::replace(&mut setting.value, MASK.to_owned()));
        }
    }
    for id in ids.iter().filter(|id| id.len() >= MASKED_LENGTH_MIN) {
        let logs = report
            .replicas
            .values_mut()
            .flat_map(|replica| &mut replica.log);
        for line in logs.chain(&mut report.left_out) {
            *line = line.replace(id.as_str(), MASK);
        }
        for part in report.listings.values_mut() {
            mask(part, id);
        }
    }
}

fn mask(value: &mut Value, id: &str) {
    match value {
        Value::String(text) => *text = text.replace(id, MASK),
        Value::Array(items) => items.iter_mut().for_each(|item| mask(item, id)),
        Value::Object(fields) => fields.values_mut().for_each(|field| mask(field, id)),
        _ => {}
    }
}

/// Writes the file for its owner alone, and returns its size in bytes.
fn write(path: &Path, report: &Report) -> std::io::Result<u64> {
    let mut options = File::options();
    let file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let mut writer = BufWriter::new(file);
    serde_json::to_writer_pretty(&mut writer, report)?;
    writer.write_all(b"\n")?;
    writer.flush()?;
    Ok(writer.get_ref().metadata()?.len())
}

async fn diagnose(client: &Client, replica: &ReplicaVerdict) -> Result<DiagnoseResponse, String> {
    let send = async |mut admin: survey::Admin, request| admin.diagnose(request).await;
    survey::ask(client, replica, DiagnoseRequest {}, REPLICA_TIMEOUT, send).await
}

fn report_of(told: DiagnoseResponse) -> ReplicaReport {
    let lines = |text: &str| text.lines().map(str::to_owned).collect();
    let settings = told.settings.into_iter().map(|setting| SettingView {
        key: setting.key,
        value: setting.value,
        from: setting.from,
    });
    ReplicaReport {
        settings: settings.collect(),
        metrics: lines(&told.metrics),
        log: lines(&told.log),
    }
}

/// The answer of another command, given by its words.
async fn listing(context: &Context, words: &str) -> Result<CommandOutput, CliError> {
    let words = ["quorate"].into_iter().chain(words.split(' '));
    let line = CommandLine::try_parse_from(words).map_err(CliError::failed)?;
    match line.command {
        Command::Status(args) => status::run(context, args).await,
        Command::Member(command) => member::run(context, command).await,
        Command::Events(selection) => events::run(context, selection, OutputFormat::Json).await,
        Command::History(args) => history::run(context, args).await,
        Command::Audit(selection) => audit::run(context, selection, OutputFormat::Json).await,
        Command::Nodes(command) => nodes::run(context, command).await,
        Command::Collections(command) => collections::run(context, command).await,
        Command::Channels(command) => channels::run(context, command).await,
        Command::Segments(command) => segments::run(context, command).await,
        Command::Compactions(command) => compactions::run(context, command).await,
        Command::Index(command) => index::run(context, command).await,
        Command::Gc(command) => gc::run(context, command).await,
        _ => Err(CliError::usage("not a listing command")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[test]
    fn the_access_key_id_is_masked_wherever_it_is_quoted() {
        let id = "EXAMPLEKEYID0001";
        let replica = ReplicaReport {
            settings: vec![SettingView {
                key: ACCESS_KEY.to_owned(),
                value: id.to_owned(),
                from: "--set".to_owned(),
            }],
            metrics: Vec::new(),
            log: vec![format!("WARN unknown key {id}")],
        };
        let mut report = Report {
            version: "0",
            made_at: 0,
            left_out: vec![format!("garbage: unknown key {id}")],
            listings: BTreeMap::from([("events", serde_json::json!([{ "text": id }]))]),
            replicas: BTreeMap::from([("a:1".to_owned(), replica)]),
        };
        mask_access_keys(&mut report);
        let text = serde_json::to_string(&report).unwrap();
        assert!(!text.contains(id), "{text}");
        assert_eq!(text.matches(MASK).count(), 4, "{text}");
    }

    #[tokio::test]
    async fn one_file_has_what_there_is_and_names_what_it_lacks() {
        let cluster = FakeCluster::start(2).await.with_dead_replica().await;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("report.json");
        let args = || Args {
            file: Some(file.clone()),
        };
        let answer = run(&cluster.context(), args()).await.unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        let report: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(report["segments"].as_array().unwrap().len(), 3);
        assert_eq!(report["events"].as_array().unwrap().len(), 2);
        let replicas = report["replicas"].as_object().unwrap();
        assert_eq!(replicas.len(), 2);
        let own = &replicas[&cluster.address(0)];
        assert_eq!(own["log"], serde_json::json!(["INFO started"]));
        let dead = cluster.address(2);
        assert!(answer.text.contains(&dead), "{}", answer.text);
        assert_eq!(report["left_out"], answer.json["left_out"]);
        assert!(
            run(&cluster.context(), args()).await.is_err(),
            "it is there"
        );
    }
}
