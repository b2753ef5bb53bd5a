//! The `quorate-lab` command: clusters of real processes, used at random while they break ([`soak`]) or measured
//! ([`mod@bench`]). Whoever only runs Quorate needs none of it, so it is a binary of its own.
//!
//! The commands in `cmd` turn arguments into a call of this crate and lay out its report. Options that every command
//! takes, answers and exit codes are those of `quorate`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod bench;
mod cmd;
pub mod soak;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use quorate::tool::{self, Global};

/// Try Quorate out on this machine: random use while processes are killed, and measurements.
#[derive(Debug, Parser)]
#[command(name = "quorate-lab", version, propagate_version = true)]
struct Args {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Use a cluster at random while its processes are killed, and check that no row is lost or wrong
    Soak(cmd::soak::Args),
    /// Measure a cluster
    #[command(subcommand)]
    Bench(cmd::bench::Command),
}

/// All commands and options.
pub fn command() -> clap::Command {
    tool::with_fitting_help(Args::command())
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let Args { global, command } = tool::parse(command());
    tool::run(&global, async |context| match command {
        Command::Soak(args) => cmd::soak::run(&context, args).await,
        Command::Bench(command) => cmd::bench::run(command).await,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn help_shows_what_has_a_use() {
        let help = |words: &[&str]| {
            let words = ["quorate-lab"].iter().chain(words).chain(&["--help"]);
            let shown = command().try_get_matches_from(words).unwrap_err();
            shown.to_string()
        };
        assert!(!help(&["bench", "api"]).contains("--endpoints"));
        assert!(help(&["soak"]).contains("--endpoints"));
    }
}
