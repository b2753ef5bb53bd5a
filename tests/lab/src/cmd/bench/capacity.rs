//! `quorate-lab bench capacity`.

use quorate::answer::{CommandOutput, TableColumn, format_table};
use quorate::{CliError, Exit};

use crate::bench::capacity::{self, Options, Report};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of collections; at most one per channel
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    collections: u32,
    /// Number of channels, spread over the collections
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=100_000))]
    channels: u32,
    /// Number of data nodes. They are stubs that respond but store nothing
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    nodes: u32,
    /// Number of flushed segments, spread over the channels
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(0..=10_000_000))]
    segments: u32,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

pub(crate) async fn run(args: Args) -> Result<CommandOutput, CliError> {
    let report = capacity::run(&Options {
        collections: args.collections.min(args.channels) as usize,
        channels: args.channels as usize,
        nodes: args.nodes as usize,
        segments: args.segments as usize,
        seconds: args.seconds,
    })
    .await?;
    let output = CommandOutput::new(&report, text_of(&report))?;
    Ok(output.exit_unless(report.missed().is_empty(), Exit::Failed))
}

fn text_of(report: &Report) -> String {
    let (goals, work) = (&report.goals, &report.work);
    let columns = [
        TableColumn::Text("metric"),
        TableColumn::Number("measured"),
        TableColumn::Number("goal"),
    ];
    let row = |what: &str, measured: String, goal: String| vec![what.to_owned(), measured, goal];
    let ms = |ms: f64| format!("{ms:.1} ms");
    let cpu = |ms: f64| format!("{:.1} %", ms / 10.0);
    let rows = [
        row(
            "first WatchChannels to all channels assigned",
            format!("{:.1} s", report.assigned_s),
            format!("{:.0} s", goals.assigned_s),
        ),
        row(
            "time tick to FlushSegments, P50",
            ms(work.dispatch_p50_ms),
            String::new(),
        ),
        row(
            "time tick to FlushSegments, P99",
            ms(work.dispatch_p99_ms),
            ms(goals.dispatch_p99_ms),
        ),
        row(
            "AssignSegmentID, P50",
            ms(work.assign_p50_ms),
            ms(goals.assign_p50_ms),
        ),
        row(
            "AssignSegmentID, P99",
            ms(work.assign_p99_ms),
            ms(goals.assign_p99_ms),
        ),
        row(
            "bare gRPC server at the same time, P50",
            ms(work.probe_p50_ms),
            String::new(),
        ),
        row(
            "bare gRPC server at the same time, P99",
            ms(work.probe_p99_ms),
            String::new(),
        ),
        row(
            "memory of the largest replica",
            format!("{:.0} MB", report.memory_mb),
            format!("{:.0} MB", goals.memory_mb),
        ),
        row(
            "GetSegmentInfo, requests/s",
            format!("{:.0}", report.reads_per_s),
            format!("{:.0}", goals.reads_per_s),
        ),
        row(
            "bare gRPC server, requests/s",
            format!("{:.0}", report.echoes_per_s),
            String::new(),
        ),
        row(
            "ratio of GetSegmentInfo to the bare server",
            format!("{:.2}", report.reads_ratio),
            String::new(),
        ),
        row(
            "leader CPU, heartbeats only",
            cpu(report.resting.leader_ms_per_s),
            String::new(),
        ),
        row(
            "leader CPU, plus time ticks on all channels",
            cpu(report.ticking.leader_ms_per_s),
            String::new(),
        ),
        row(
            "leader CPU, plus flushes, compactions and assignments",
            cpu(work.processor.leader_ms_per_s),
            String::new(),
        ),
        row(
            "leader CPU time per channel time tick",
            format!("{:.0} µs", report.tick_us),
            String::new(),
        ),
    ];
    let mut text = format!(
        "{} replicas, {} stub data nodes and the clients share {} CPUs.\n\
         {} collections with {} channels and {} segments; {} s per measurement.\n\
         {:.0} channel time ticks per second, with {} flushes, {} segment assignments and {} compactions\n\
         (up to {} concurrent).\n\n\
         {}",
        report.replicas,
        report.nodes,
        report.cpus,
        report.collections,
        report.channels,
        report.segments,
        report.seconds,
        report.ticks_per_s,
        work.flushes,
        work.assigns,
        work.compactions,
        work.compactions_max,
        format_table(&columns, rows),
    );
    let missed = report.missed();
    if !missed.is_empty() {
        text.push_str(&format!("\n\nmissed goals: {}", missed.join(", ")));
    }
    if report.failed > 0 {
        text.push_str(&format!(
            "\n\n{} requests from data nodes failed",
            report.failed
        ));
    }
    if !report.one_leader {
        text.push_str(
            "\n\nthe cluster lost its leader during the run: reduce the load on this machine and run again",
        );
    }
    text
}
