//! Proves that the simulation finds bugs. It switches on each bug planted in the crates under test, and runs ordinary
//! seeds until one fails. `quorate-selftest [--jobs N] [BUG]...`, or `--list` for what each bug does.
//!
//! An environment variable chooses the bug, so the program starts itself again for each one.

use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;

use quorate_sim::runner::first_failure;
use quorate_sim::{Plan, run_copies, run_liveness, run_minority};

/// The variable that chooses a bug.
const CHOSEN: &str = "QUORATE_BUG";
/// The variable that makes the program look for one bug; its value is the number of jobs.
const SEEKING: &str = "QUORATE_SELFTEST_JOBS";
/// Most seeds that are run to find a bug.
const SEEDS_MAX: u64 = 60;
/// Seeds that must pass without a bug.
const SEEDS_SOUND: u64 = 10;
/// Characters that are shown of a violation.
const SHOWN: usize = 110;

const LIVENESS_BUGS: [&str; 3] = ["endless-transfer", "unchecked-removal", "invited-twice"];
const COPY_BUGS: [&str; 3] = ["copies-recognized", "forks-unchecked", "unnamed-history"];
const MINORITY_BUGS: [&str; 2] = ["learner-confirms", "two-of-five"];

/// Every planted bug, and what it does.
const BUGS: &[(&str, &str)] = &[
    ("unsynced-log", "the log is written and not synced"),
    ("removed-member-votes", "a removed member keeps its vote"),
    (
        "endless-transfer",
        "a leader sends heartbeats after a failed transfer",
    ),
    (
        "unchecked-removal",
        "a voter is removed although the others are no quorum",
    ),
    ("invited-twice", "an empty replica gets the ID of a learner"),
    ("kept-id", "a replica that has lost its disk keeps its ID"),
    (
        "unconfirmed-reads",
        "a leader reads without asking a quorum",
    ),
    (
        "learner-confirms",
        "a learner's request confirms the leader",
    ),
    (
        "two-of-five",
        "one follower's request confirms the leader of five voters",
    ),
    (
        "early-reads",
        "a follower reads before it has applied what the leader had",
    ),
    (
        "lease-unchecked",
        "a leader answers from memory when its lease has ended",
    ),
    (
        "lease-alone",
        "a leader answers from memory without asking a quorum",
    ),
    (
        "loops-outlive-leadership",
        "loops go on after leadership is lost",
    ),
    ("no-term-check", "apply takes commands of another term"),
    ("reused-ids", "a new leader gives out its predecessor's ids"),
    (
        "clock-forgets-bound",
        "a new leader's clock does not start at the bound",
    ),
    (
        "own-clock-alone",
        "a leader believes its own clock, and counts each jump at once",
    ),
    ("inherited-grants", "inherited segments take rows at once"),
    (
        "seal-forgets-grants",
        "a seal does not say how long grants run",
    ),
    (
        "compaction-in-two",
        "a compaction is applied in two commands",
    ),
    (
        "flush-before-checkpoint",
        "a flush is committed without its checkpoint",
    ),
    ("checkpoint-back", "checkpoints may go back"),
    (
        "forgotten-tokens",
        "request tokens are not loaded from a snapshot",
    ),
    ("lost-deletes", "deletes do not reach the segments they hit"),
    (
        "gc-before-tolerance",
        "unknown objects go before their tolerance",
    ),
    (
        "drained-node-gets-work",
        "a drained data node goes on getting channels",
    ),
    ("gc-without-grace", "dropped segments go without a grace"),
    (
        "forgotten-release",
        "a balanced channel is not released first",
    ),
    (
        "clustering-piecemeal",
        "outputs of a clustering become visible one by one",
    ),
    (
        "unmarked-stale-answers",
        "an answer from memory is not marked as stale",
    ),
    (
        "short-leases",
        "a new leader gives a lease less than its whole time",
    ),
    (
        "handlers-track-leases",
        "the leader misses a grant or revocation whose request was canceled",
    ),
    (
        "watch-gap",
        "a watch that begins in the past misses a change when it has caught up",
    ),
    (
        "archive-skips-entries",
        "a new leader does not archive what its predecessor left",
    ),
    (
        "archive-waits-until-full",
        "a piece of the log is archived only when it is full",
    ),
    (
        "copies-recognized",
        "a copy of a member acts as that member",
    ),
    (
        "forks-unchecked",
        "a follower accepts the entries of another history",
    ),
    (
        "unnamed-history",
        "histories are compared by terms and indexes alone",
    ),
];

/// Runs seeds until one fails, and prints the seed and the violation.
fn seek(jobs: usize) -> ExitCode {
    let plans: Vec<Plan> = (1..=SEEDS_MAX).map(Plan::of).collect();
    let plans = match std::env::var_os(CHOSEN) {
        Some(_) => &plans[..],
        None => &plans[..usize::try_from(SEEDS_SOUND).unwrap_or(1)],
    };
    // The parts without a workload are much shorter, so they are tried first for the bugs that they are meant to find.
    let first_failing =
        |part: fn(Plan) -> Vec<String>| plans.iter().position(|plan| !part(*plan).is_empty());
    let first = match std::env::var(CHOSEN).as_deref() {
        Ok(bug) if LIVENESS_BUGS.contains(&bug) => first_failing(run_liveness),
        Ok(bug) if COPY_BUGS.contains(&bug) => first_failing(run_copies),
        Ok(bug) if MINORITY_BUGS.contains(&bug) => first_failing(run_minority),
        _ => None,
    };
    let plans = first.map_or(plans, |at| &plans[at..=at]);
    if let Some(report) = first_failure(plans, jobs) {
        let first = report.violations.first().map_or("", String::as_str);
        println!("{}\t{first}", report.seed);
    }
    ExitCode::SUCCESS
}

/// Looks for a bug in another process. Returns the seed that found it and the violation.
fn hunt(bug: Option<&str>, jobs: usize) -> std::io::Result<Option<(String, String)>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.env(SEEKING, jobs.to_string()).env_remove(CHOSEN);
    if let Some(bug) = bug {
        command.env(CHOSEN, bug);
    }
    // A planted bug may fill standard error with panics.
    let told = command.stderr(Stdio::null()).output()?;
    if !told.status.success() {
        return Err(std::io::Error::other(format!("ended with {}", told.status)));
    }
    let told = String::from_utf8_lossy(&told.stdout);
    let found = told.lines().next().and_then(|line| line.split_once('\t'));
    Ok(found.map(|(seed, what)| (seed.to_owned(), what.chars().take(SHOWN).collect())))
}

fn run(jobs: usize, only: &[String]) -> std::io::Result<bool> {
    println!("{:<25} {:>4} {:>6}  found by", "bug", "seed", "time");
    let mut passed = true;
    let mut tell = |name: &str, bug: Option<&str>| {
        let started = Instant::now();
        let found = hunt(bug, jobs)?;
        let took = started.elapsed().as_secs();
        passed &= found.is_some() == bug.is_some();
        let (seed, what) = found.unwrap_or_else(|| match bug {
            Some(_) => ("-".into(), format!("NOT FOUND by {SEEDS_MAX} seeds")),
            None => (
                "-".into(),
                format!("nothing, by {SEEDS_SOUND} seeds, as it must be"),
            ),
        });
        println!("{name:<25} {seed:>4} {took:>4} s  {what}");
        std::io::Result::Ok(())
    };
    tell("none", None)?;
    for (bug, _) in BUGS {
        if only.is_empty() || only.iter().any(|name| name == bug) {
            tell(bug, Some(bug))?;
        }
    }
    Ok(passed)
}

fn main() -> ExitCode {
    if let Some(jobs) = std::env::var_os(SEEKING) {
        return seek(jobs.to_string_lossy().parse().unwrap_or(1));
    }
    let mut only: Vec<String> = std::env::args().skip(1).collect();
    if only.first().is_some_and(|argument| argument == "--list") {
        for (bug, what) in BUGS {
            println!("{bug:<25} {what}");
        }
        return ExitCode::SUCCESS;
    }
    let mut jobs = std::thread::available_parallelism().map_or(1, usize::from);
    if only.first().is_some_and(|argument| argument == "--jobs") {
        jobs = only.get(1).and_then(|jobs| jobs.parse().ok()).unwrap_or(1);
        only.drain(..2.min(only.len()));
    }
    if let Some(unknown) = only
        .iter()
        .find(|name| BUGS.iter().all(|(bug, _)| bug != name))
    {
        eprintln!("error: there is no bug {unknown}; there are");
        for (bug, what) in BUGS {
            eprintln!("    {bug:<25} {what}");
        }
        return ExitCode::from(2);
    }
    match run(jobs, &only) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
