//! `quorate-lab soak`: a cluster is used at random while its processes are killed, and its rows are compared with
//! those that should be there.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate::answer::{CommandAnswer, bytes, format_pairs};
use quorate::{CliError, Context, Exit, find_object_store, shutdown};
use quorate_local_cluster::S3Process;

use crate::soak::{self, Breaks, CALL_TIMEOUT, MethodReport, Options, Report, Visited};

/// Time between two kills when it is not given.
const KILL_EVERY_S: u64 = 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Minutes to go on
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=1440))]
    minutes: u64,
    /// Seed of all random choices. Default: a new one, which is printed
    #[arg(long)]
    seed: Option<u64>,
    /// Parquet file to take rows from; its column id gets new values. Default: sample rows with embeddings
    #[arg(long)]
    file: Option<PathBuf>,
    /// Number of collections to use at the same time
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=16))]
    collections: u8,
    /// Seconds between two kills; 0: kill nothing. Default: 20, or 0 with --odd
    #[arg(long, value_name = "SECONDS")]
    kill_every: Option<u64>,
    /// Number of additional clients that call every method with odd values
    #[arg(long, value_name = "CLIENTS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=64))]
    odd: u8,
    /// Keep objects in an S3 server that sometimes fails, instead of a folder
    #[arg(long)]
    s3: bool,
    /// Binary of that S3 server. Default: quorate-s3 beside this binary
    #[arg(long, value_name = "FILE")]
    s3_server: Option<PathBuf>,
    /// Use the cluster at --endpoints, and kill none of its processes
    ///
    /// Its setting quorate.gc.condemnGrace must be 6 s or more. SIGTERM ends the random part early; all replicas and
    /// data nodes must be running then.
    #[arg(long, conflicts_with_all = ["s3", "s3_server", "kill_every", "odd"])]
    existing: bool,
    /// Object store of that cluster, if it is not the one that the cluster names; implies --existing
    #[arg(long, value_name = "URL", conflicts_with_all = ["s3", "s3_server", "kill_every", "odd"])]
    object_store: Option<String>,
    /// Folder for the cluster, kept afterwards. Default: a temporary one
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl Args {
    fn breaks(&self) -> Breaks {
        let default = if self.odd > 0 { 0 } else { KILL_EVERY_S };
        let seconds = self.kill_every.unwrap_or(default);
        let s3_server = || self.s3_server.clone().unwrap_or_else(S3Process::binary);
        Breaks {
            kill_every: (seconds > 0).then(|| Duration::from_secs(seconds)),
            odd: self.odd,
            s3_server: self.s3.then(s3_server),
        }
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandAnswer, CliError> {
    let seed = args.seed.unwrap_or_else(rand::random);
    let breaks = args.breaks();
    let options = Options {
        minutes: args.minutes,
        seed,
        file: args.file,
        collections: args.collections,
        folder: args.data_dir,
    };
    let report = match args.existing || args.object_store.is_some() {
        false => soak::run(&options, &breaks).await.map_err(CliError::from),
        true => visit(context, &options, args.object_store.as_deref()).await,
    };
    let report = report.map_err(|error| error.hint(format!("the seed was {seed}")))?;
    let text = text_of(&report);
    Ok(CommandAnswer::new(&report, text)?.exit_unless(report.ok, Exit::Failed))
}

async fn visit(
    context: &Context,
    options: &Options,
    object_store: Option<&str>,
) -> Result<Report, CliError> {
    let stop = shutdown::token(true)?;
    let context = context.with_min_timeout(CALL_TIMEOUT);
    let client = context.client()?;
    let visited = Visited {
        object_store: find_object_store(&client, object_store).await?,
        commands: context.commands(),
        client,
        stop,
    };
    Ok(soak::visit(options, visited).await?)
}

fn text_of(report: &Report) -> String {
    let mut rows = vec![("seed", report.seed.to_string())];
    rows.extend(
        report
            .counts
            .iter()
            .map(|(what, count)| (*what, count.to_string())),
    );
    let faults = report.odd.iter().filter_map(MethodReport::fault);
    rows.extend(faults.map(|fault| ("", fault)));
    let mut reasons: BTreeMap<&str, usize> = BTreeMap::new();
    for reason in &report.failed_compactions {
        *reasons.entry(reason).or_default() += 1;
    }
    rows.push((
        "compactions that failed",
        report.failed_compactions.len().to_string(),
    ));
    rows.extend(
        reasons
            .iter()
            .map(|(reason, count)| ("", format!("{count} × {reason}"))),
    );
    rows.push((
        "objects in the end",
        format!("{}, {}", report.objects, bytes(report.bytes)),
    ));
    rows.push(("time to settle", format!("{} ms", report.settled_ms)));
    let result = if report.ok {
        "no look saw a wrong row or missed an object; no orphan is left".to_owned()
    } else {
        format!("WRONG\n{}", report.violations.join("\n"))
    };
    format!("{}\n\n{result}", format_pairs(rows))
}
