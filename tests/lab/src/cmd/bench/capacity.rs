//! `quorate-lab bench capacity`.

use quorate::CliError;
use quorate::answer::{CommandAnswer, TableColumn, format_table};

use crate::bench::capacity::{self, Options, Report};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of collections; at most one for each channel
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    collections: u32,
    /// Number of channels, spread over the collections
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=100_000))]
    channels: u32,
    /// Number of data nodes. They only answer, and store nothing
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    nodes: u32,
    /// Number of flushed segments, spread over the channels
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(0..=10_000_000))]
    segments: u32,
    /// Seconds for each measurement
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

pub(crate) async fn run(args: Args) -> Result<CommandAnswer, CliError> {
    let report = capacity::run(&Options {
        collections: args.collections.min(args.channels) as usize,
        channels: args.channels as usize,
        nodes: args.nodes as usize,
        segments: args.segments as usize,
        seconds: args.seconds,
    })
    .await?;
    CommandAnswer::new(&report, text_of(&report))
}

fn text_of(report: &Report) -> String {
    let (goals, work) = (&report.goals, &report.work);
    let columns = [
        TableColumn::Text("what"),
        TableColumn::Number("measured"),
        TableColumn::Number("goal"),
    ];
    let row = |what: &str, measured: String, goal: String| vec![what.to_owned(), measured, goal];
    let ms = |ms: f64| format!("{ms:.1} ms");
    let cpu = |ms: f64| format!("{:.1} %", ms / 10.0);
    let rows = [
        row(
            "all channels assigned, from the first WatchChannels on",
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
            "GetSegmentInfo a second",
            format!("{:.0}", report.reads_per_s),
            format!("{:.0}", goals.reads_per_s),
        ),
        row(
            "a server that only answers, a second",
            format!("{:.0}", report.echoes_per_s),
            String::new(),
        ),
        row(
            "the one as a part of the other",
            format!("{:.2}", report.reads_ratio),
            String::new(),
        ),
        row(
            "a processor for the leader, with heartbeats only",
            cpu(report.resting.leader_ms_per_s),
            String::new(),
        ),
        row(
            "while all channels tick, too",
            cpu(report.ticking.leader_ms_per_s),
            String::new(),
        ),
        row(
            "while segments are flushed, compacted and asked for, too",
            cpu(work.processor.leader_ms_per_s),
            String::new(),
        ),
        row(
            "the leader's processor time for one channel's tick",
            format!("{:.0} µs", report.tick_us),
            String::new(),
        ),
    ];
    let mut text = format!(
        "{} replicas, {} data nodes that only answer, and the callers together on {} CPUs:\n\
         {} collections with {} channels and {} segments; {} s for each measurement.\n\
         {:.0} channels ticked a second. Meanwhile there were {} flushes, {} calls for segments, and {} compactions,\n\
         up to {} at a time.\n\n{}",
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
    if report.failed > 0 {
        text.push_str(&format!("\n\n{} calls of data nodes failed", report.failed));
    }
    if !report.one_leader {
        text.push_str(
            "\n\nthe cluster lost its leader meanwhile: measure again, with less on this machine",
        );
    }
    text
}
