//! `quorate-lab bench etcd`.

use std::iter;
use std::path::PathBuf;
use std::time::Duration;

use quorate::answer::{CommandOutput, TableColumn, format_table};
use quorate::{CliError, Exit};
use serde_json::{Value, json};

use crate::bench::etcd::{
    self, Clusters, Options, Report, Side, auth, churn, deletions, keys, milvus,
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The `etcd` binary
    #[arg(long, default_value = "etcd", value_name = "FILE")]
    etcd: PathBuf,
    /// The `quorate` binary to measure. Default: the one next to this binary
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Number of rounds of each measurement, alternating between Quorate and etcd; medians are shown
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=100))]
    rounds: u8,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Run only the measurements with these numbers of clients: 1, 3, 6, 16, 64 or 1000
    #[arg(long, value_delimiter = ',', value_name = "N,…")]
    clients: Vec<u16>,
    /// Instead of etcd, compare with Quorate: the clients of one cluster log in as a user with a prefix role
    #[arg(long, conflicts_with_all = ["keys", "deletions", "churn", "segments"])]
    auth: bool,
    /// Instead, write this many 300-byte keys, and measure memory, restart time and snapshot time
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["rounds", "seconds", "clients"],
        value_parser = clap::value_parser!(u32).range(1..=100_000_000)
    )]
    keys: Option<u32>,
    /// Instead, delete many keys at once, and measure how long other clients' writes wait
    #[arg(long, conflicts_with_all = ["seconds", "clients", "keys"])]
    deletions: bool,
    /// Instead, measure memory when idle and during this many minutes of key, lease, watch and connection churn
    #[arg(
        long,
        value_name = "MINUTES",
        conflicts_with_all = ["rounds", "seconds", "clients", "keys", "deletions"],
        value_parser = clap::value_parser!(u64).range(1..=10_000)
    )]
    churn: Option<u64>,
    /// Instead, write Milvus's keys for this many segments, and measure a coordinator's listing and `quorate doctor`
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["rounds", "seconds", "clients", "keys", "deletions", "churn"],
        value_parser = clap::value_parser!(u32).range(1..=10_000_000)
    )]
    segments: Option<u32>,
}

pub(crate) async fn run(args: Args) -> Result<CommandOutput, CliError> {
    if let Some(keys) = args.keys {
        let report = keys::run(&keys::Options {
            etcd: args.etcd,
            binary: args.binary,
            keys,
        })
        .await?;
        let text = text_of_keys(&report);
        return CommandOutput::new(&report, text);
    }
    let clusters = Clusters {
        etcd: args.etcd,
        binary: args.binary,
    };
    if let Some(minutes) = args.churn {
        let report = churn::run(&clusters, Duration::from_secs(minutes * 60)).await?;
        let text = text_of_churn(&report);
        return CommandOutput::new(&report, text);
    }
    if let Some(segments) = args.segments {
        let report = milvus::run(&clusters, segments).await?;
        let text = text_of_milvus(&report);
        return CommandOutput::new(&report, text);
    }
    if args.deletions {
        let report = deletions::run(&clusters, args.rounds).await?;
        let text = text_of_deletions(&report);
        return CommandOutput::new(&report, text);
    }
    let options = Options {
        clusters,
        rounds: args.rounds,
        seconds: args.seconds,
        clients: args.clients,
    };
    if args.auth {
        let report = auth::run(&options).await?;
        let text = text_of(&report, ["with auth", "without"]);
        return Ok(CommandOutput::new(&json_of_auth(&report), text)?
            .exit_unless(report.errors() == 0, Exit::Failed));
    }
    let report = etcd::run(&options).await?;
    let text = text_of(&report, ["quorate", "etcd"]);
    Ok(CommandOutput::new(&report, text)?.exit_unless(report.errors() == 0, Exit::Failed))
}

/// The report, with its two sides named after what was compared.
fn json_of_auth(report: &Report) -> Value {
    let mut json = json!(report);
    let results = json["results"].as_array_mut().into_iter().flatten();
    for result in results.filter_map(Value::as_object_mut) {
        for (old, new) in [("quorate", "with_auth"), ("etcd", "without_auth")] {
            let side = result.remove(old).unwrap_or_default();
            result.insert(new.to_owned(), side);
        }
    }
    json
}

fn text_of_milvus(report: &milvus::Report) -> String {
    let figures = [
        "listing s",
        "slowest page s",
        "server MB",
        "doctor s",
        "doctor MB",
        "P99 ms before",
        "P99 ms during",
    ];
    let columns: Vec<_> = iter::once(TableColumn::Text("cluster"))
        .chain(figures.map(TableColumn::Number))
        .collect();
    let rows = [("Quorate", &report.quorate), ("etcd", &report.etcd)].map(|(name, it)| {
        let (listing, doctor) = (&it.listing, &it.doctor);
        let figures = [
            listing.seconds,
            listing.page_seconds,
            listing.memory_mb,
            doctor.seconds,
            doctor.memory_mb,
            doctor.calm_p99_ms,
            doctor.busy_p99_ms,
        ];
        iter::once(name.to_owned())
            .chain(figures.map(|it| format!("{it:.1}")))
            .collect()
    });
    let verdict = |holds: bool| if holds { "met" } else { "NOT met" };
    format!(
        "{} segments on {} CPUs; P99 is that of another client's puts and reads\n\n{}\n\n\
         goal of the listing, 10 s per page and half of etcd's time and memory: {}\n\
         goal of the doctor, two minutes, 1 GB and twice the P99: {}",
        report.segments,
        report.cpus,
        format_table(&columns, rows),
        verdict(report.listing_holds()),
        verdict(report.doctor_holds()),
    )
}

fn text_of_churn(report: &churn::Report) -> String {
    let figures = [
        "idle MB",
        "anonymous MB",
        "idle CPU %",
        "quarter 1 MB",
        "2",
        "3",
        "4",
    ];
    let columns: Vec<_> = iter::once(TableColumn::Text("cluster"))
        .chain(figures.map(TableColumn::Number))
        .collect();
    let rows = [("Quorate", &report.quorate), ("etcd", &report.etcd)].map(|(name, side)| {
        let idle = [side.idle_mb, side.idle_anonymous_mb, side.idle_cpu_percent];
        let figures = idle
            .into_iter()
            .chain(side.quarters_mb)
            .map(|it| format!("{it:.1}"));
        iter::once(name.to_owned()).chain(figures).collect()
    });
    let verdict = if report.holds() { "met" } else { "NOT met" };
    let table = format_table(&columns, rows);
    format!("{table}\n\ngoal: the last quarter exceeds the third by at most 5 %: {verdict}")
}

fn text_of(report: &Report, [first, second]: [&str; 2]) -> String {
    let columns = [
        TableColumn::Text("request"),
        TableColumn::Number("clients"),
        TableColumn::Number("value bytes"),
        TableColumn::Text("cluster"),
        TableColumn::Number("requests/s"),
        TableColumn::Number("ratio"),
        TableColumn::Number("goal"),
        TableColumn::Number("P50 ms"),
        TableColumn::Number("P99 ms"),
        TableColumn::Number("server CPU µs/req"),
        TableColumn::Number("client CPU µs/req"),
        TableColumn::Number("disk bytes/value byte"),
        TableColumn::Number("goal"),
        TableColumn::Number("errors"),
    ];
    let row = |labels: [&str; 4], [ratio, at_least, disk_at_most]: [String; 3], side: &Side| {
        let [call, clients, value_bytes, name] = labels;
        let disk = side.disk_per_value_byte.map(|disk| format!("{disk:.2}"));
        vec![
            call.to_owned(),
            clients.to_owned(),
            value_bytes.to_owned(),
            name.to_owned(),
            format!("{:.0}", side.calls_per_s),
            ratio,
            at_least,
            format!("{:.2}", side.p50_ms),
            format!("{:.2}", side.p99_ms),
            format!("{:.0}", side.server_us),
            format!("{:.0}", side.client_us),
            disk.unwrap_or_default(),
            disk_at_most,
            side.errors.to_string(),
        ]
    };
    let rows = report.results.iter().flat_map(|result| {
        let call = json!(result.call);
        let call = call.as_str().unwrap_or_default();
        let clients = result.clients.to_string();
        let bytes = result.value_bytes.to_string();
        let disk_at_most = result.disk_at_most.map(|limit| format!("{limit:.1}"));
        let [lowest, highest] = result.ratio_range;
        let ratios = [
            format!("{:.2} ({lowest:.2} to {highest:.2})", result.ratio),
            format!(
                "{:.1}{}",
                result.at_least,
                if result.holds() { "" } else { " NOT met" }
            ),
            disk_at_most.unwrap_or_default(),
        ];
        [
            row([call, &clients, &bytes, first], ratios, &result.quorate),
            row(["", "", "", second], Default::default(), &result.etcd),
        ]
    });
    let [before, after] = &report.load_average;
    format!(
        "three members per cluster and the clients share {} CPUs; medians of {} alternating rounds of {} s\n\
         disk bytes: those of the member that wrote most, over all rounds; values above 300 bytes are incompressible\n\
         load average: {before} before, {after} after\n\n\
         {}\n\n\
         geometric mean of the ratios: {:.2}; goals met: {} of {}; failed requests: {}",
        report.cpus,
        report.rounds,
        report.seconds,
        format_table(&columns, rows),
        report.mean_ratio(),
        report.results.iter().filter(|it| it.holds()).count(),
        report.results.len(),
        report.errors(),
    )
}

fn text_of_keys(report: &keys::Report) -> String {
    let columns = [
        TableColumn::Text("cluster"),
        TableColumn::Number("fill s"),
        TableColumn::Number("memory MB"),
        TableColumn::Number("anonymous MB"),
        TableColumn::Number("restart ms"),
        TableColumn::Number("snapshot MB"),
        TableColumn::Number("snapshot ms"),
    ];
    let row = |name: &str, stored: &keys::Stored| {
        vec![
            name.to_owned(),
            format!("{:.0}", stored.fill_s),
            format!("{:.0}", stored.memory_mb),
            format!("{:.0}", stored.anonymous_mb),
            format!("{:.0}", stored.restart_ms),
            format!("{:.0}", stored.snapshot_mb),
            format!("{:.0}", stored.snapshot_ms),
        ]
    };
    let rows = [row("quorate", &report.quorate), row("etcd", &report.etcd)];
    let verdict = if report.holds() { "met" } else { "NOT met" };
    format!(
        "{} keys of 300 bytes; three members and the clients share {} CPUs, one cluster at a time.\n\
         memory: resident size of the largest member when idle. anonymous: excluding mapped files.\n\
         restart: time until a killed follower serves a linearizable read.\n\n\
         {}\n\n\
         goal: at most {:.1} times etcd's anonymous memory; measured {:.2}: {verdict}",
        report.keys,
        report.cpus,
        format_table(&columns, rows),
        report.memory_at_most,
        report.memory_ratio,
    )
}

fn text_of_deletions(report: &deletions::Report) -> String {
    let columns = [
        TableColumn::Text("deleted"),
        TableColumn::Number("quorate ms"),
        TableColumn::Number("etcd ms"),
    ];
    let results = iter::once(&report.calm).chain(&report.results);
    let rows = results.map(|result| {
        vec![
            result.gone.to_owned(),
            format!("{:.0}", result.quorate_ms),
            format!("{:.0}", result.etcd_ms),
        ]
    });
    let [before, after] = &report.load_average;
    let verdict = match report.holds() {
        true => "met",
        false => "NOT met",
    };
    format!(
        "longest write latency of another client, median of {} rounds on {} CPUs\n\
         load average: {before} before, {after} after\n\n\
         {}\n\n\
         goal: exceeds etcd's latency by no more than the latency without deletions: {verdict}",
        report.rounds,
        report.cpus,
        format_table(&columns, rows),
    )
}
