//! Advice for commands and options that Quorate lacks but that users try. clap's own suggestions go by spelling only.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::etcdctl;

/// Guesses, and the advice for each group.
const COMMANDS: &[(&[&str], &str)] = &[
    (
        &["backup", "backups", "save", "dump", "export"],
        "back up with `quorate snapshot save FILE`, or list the continuous backup with `quorate snapshot list`",
    ),
    (
        &["restore"],
        "restore a cluster with `quorate snapshot restore`, or a dropped collection with `quorate collections restore`",
    ),
    (
        &["alarm", "alarms", "alerts"],
        "`quorate status` lists the alarms, which clear when their cause is gone; `quorate doctor` says what to do",
    ),
    (
        &["defrag", "defragment"],
        "disk space is reclaimed automatically; `quorate keys` shows what uses it",
    ),
    (
        &["lease", "leases", "lock", "locks", "elect"],
        "list them with `quorate keys leases` or `quorate keys locks`; to take one, use etcdctl at the etcd port",
    ),
    (
        &["del", "txn"],
        "change etcd keys with etcdctl at the etcd port; `quorate keys` reads them",
    ),
    (
        &["auth", "user", "users", "role", "roles", "login"],
        "manage etcd's users with etcdctl at the etcd port, and log in with --user; for tokens, see `quorate tokens`",
    ),
    (
        &["make-mirror", "mirror", "import"],
        "copy an etcd cluster with `quorate migrate etcd`, or load Parquet files with `quorate ingest`",
    ),
    (
        &["start", "run", "serve", "up", "agent"],
        "run a replica with `quorate server`, or a local cluster with `quorate dev`",
    ),
    (
        &["stop", "down", "restart"],
        "stop a replica with SIGTERM or its service manager; `quorate member remove` removes it permanently",
    ),
    (
        &["join", "leave"],
        "use `quorate member add` or `quorate member remove`",
    ),
    (
        &["log", "logs"],
        "replicas log to stderr; `quorate events` lists the cluster's events, and `quorate debug` collects the logs",
    ),
    (
        &["metrics", "stats", "top"],
        "use `quorate history`, or /metrics at the health port",
    ),
    (&["info", "cluster", "ping"], "use `quorate status`"),
    (&["ui", "web", "dashboard"], "use `quorate console`"),
    (
        &["diagnose", "fsck", "repair"],
        "`quorate doctor` finds problems, and says how to fix them",
    ),
];

/// Replaces clap's suggestions if there is advice for the word that it rejected.
pub(super) fn improve(mut error: clap::Error) -> clap::Error {
    let text = |kind| error.get(kind).map(ToString::to_string);
    let tip = match error.kind() {
        // `member restore` is no guess at the top-level command.
        ErrorKind::InvalidSubcommand
            if text(ContextKind::Usage).is_some_and(|it| is_top_level(&it)) =>
        {
            text(ContextKind::InvalidSubcommand)
                .and_then(|word| for_command(&word).map(str::to_owned))
        }
        ErrorKind::InvalidSubcommand
            if text(ContextKind::Usage).is_some_and(|it| it.contains(" snapshot "))
                && let Some("create" | "take" | "new") =
                    text(ContextKind::InvalidSubcommand).as_deref() =>
        {
            for_command("save").map(str::to_owned)
        }
        ErrorKind::UnknownArgument => text(ContextKind::InvalidArg).and_then(|option| {
            let reason = etcdctl::unsupported(&option)?;
            Some(format!("etcdctl's {option} is not supported: {reason}"))
        }),
        _ => None,
    };
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    error
}

/// Whether a usage line, such as `Usage: quorate [OPTIONS] <COMMAND>`, names no command after the program.
fn is_top_level(usage: &str) -> bool {
    usage.split_whitespace().nth(2) == Some("[OPTIONS]")
}

fn for_command(word: &str) -> Option<&'static str> {
    let found = COMMANDS.iter().find(|(words, _)| words.contains(&word));
    found.map(|(_, tip)| *tip)
}

#[cfg(all(test, feature = "reference"))]
mod tests {
    use super::*;

    #[test]
    fn guesses_are_no_commands_and_the_advice_names_real_ones() {
        let root = crate::cli::command();
        for (guesses, tip) in COMMANDS {
            for guess in *guesses {
                assert!(root.find_subcommand(guess).is_none(), "{guess}");
            }
            for quoted in tip.split('`').filter_map(|it| it.strip_prefix("quorate ")) {
                let mut words = quoted.split(' ').filter(|word| *word != "FILE");
                let found = words.try_fold(&root, |at, word| at.find_subcommand(word));
                assert!(found.is_some(), "{quoted}");
            }
        }
    }
}
