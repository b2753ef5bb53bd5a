//! Groups the commands by task in `quorate --help`.

use clap::Command;

/// Headings and their commands, in display order. The descriptions come from the commands themselves.
const GROUPS: &[(&str, &[&str])] = &[
    ("Getting started", &["dev", "demo"]),
    (
        "Run servers",
        &["server", "etcd", "sidecar", "datanode", "init", "config"],
    ),
    (
        "Manage the cluster",
        &["status", "member", "leader", "nodes", "clock"],
    ),
    ("Back up and migrate", &["snapshot", "recover", "migrate"]),
    ("Control access", &["certs", "tokens", "whoami", "audit"]),
    (
        "Monitor and troubleshoot",
        &[
            "doctor", "console", "keys", "events", "history", "check", "inspect", "debug",
        ],
    ),
    (
        "Work with data",
        &[
            "collections",
            "partitions",
            "index",
            "ingest",
            "search",
            "verify",
            "delete",
            "meta",
        ],
    ),
    (
        "Manage segments and storage",
        &[
            "segments",
            "channels",
            "watch",
            "flush",
            "compact",
            "compactions",
            "gc",
        ],
    ),
    ("Other", &["completions", "man", "version"]),
];

/// Replaces the flat list of commands in the top-level help with [`GROUPS`].
pub(super) fn with_grouped_help(command: Command) -> Command {
    let header = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let shown = || command.get_subcommands().filter(|one| !one.is_hide_set());
    let width = shown().map(|one| one.get_name().len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        let mut lines = String::new();
        for name in *names {
            // The replica-only build lacks some commands.
            if let Some(one) = shown().find(|one| one.get_name() == *name) {
                let about = one.get_about().map(ToString::to_string).unwrap_or_default();
                lines.push_str(&format!("  {literal}{name:width$}{literal:#}  {about}\n"));
            }
        }
        if !lines.is_empty() {
            template.push_str(&format!("{header}{heading}:{header:#}\n{lines}\n"));
        }
    }
    template.push_str("Run `quorate help COMMAND` for details of a command.\n\n");
    template.push_str(&format!("{header}Options:{header:#}\n"));
    template.push_str("{options}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let command = crate::cli::command();
        let shown = command.get_subcommands().filter(|one| !one.is_hide_set());
        let mut shown: Vec<&str> = shown.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        if cfg!(not(feature = "reference")) {
            grouped.retain(|name| shown.contains(name));
        }
        shown.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, shown);
    }

    #[test]
    #[cfg(feature = "reference")]
    fn help_mentions_etcd_and_starts_with_the_first_steps() {
        let help = crate::cli::command().render_help().to_string();
        let (introduction, rest) = help.split_once("Getting started:\n").unwrap();
        assert!(introduction.contains("etcd v3 API"), "{help}");
        assert!(rest.starts_with("  dev "), "{help}");
        assert_eq!(help.matches("Run a data node").count(), 1, "{help}");
        assert!(rest.contains("--endpoints"), "{help}");
    }
}
