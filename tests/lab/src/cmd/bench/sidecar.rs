//! `quorate-lab bench sidecar`.

use std::time::Duration;

use quorate::answer::CommandOutput;
use quorate::{CliError, Exit};

use crate::bench::sidecar::{self, CLIENTS, CONNECTIONS, Options};

const ADDED_PERCENT_MAX: f64 = 10.0;
const MEGABYTES_MAX: f64 = 30.0;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Duration of the load
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Round trip between the sidecar and the replicas, in milliseconds
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=500))]
    round_trip: u64,
}

pub(crate) async fn run(args: Args) -> Result<CommandOutput, CliError> {
    let options = Options {
        load_time: Duration::from_secs(args.seconds),
        round_trip: Duration::from_millis(args.round_trip),
    };
    let report = sidecar::run(&options).await?;
    let added = (report.sidecar_us / report.direct_us - 1.0) * 100.0;
    let megabytes = report.resident_bytes as f64 / 1e6;
    let text = format!(
        "one client's put: {:.0} µs at the leader, {:.0} µs through the sidecar: {added:+.1} % (goal: {ADDED_PERCENT_MAX})\n\
         memory with {CONNECTIONS} connections: {megabytes:.1} MB (goal: {MEGABYTES_MAX})\n\
         {CLIENTS} clients for {} s: {:.0} puts/s, {} errors, {} resets (goal: none)",
        report.direct_us,
        report.sidecar_us,
        args.seconds,
        report.puts_per_s,
        report.errors,
        report.resets
    );
    let is_met = added <= ADDED_PERCENT_MAX
        && megabytes <= MEGABYTES_MAX
        && report.resets == 0
        && report.errors == 0;
    Ok(CommandOutput::new(&report, text)?.exit_unless(is_met, Exit::Failed))
}
