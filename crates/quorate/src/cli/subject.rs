//! Lets a command's main argument be written with or without its option name: `compact NAME` and
//! `compact --collection NAME`, or `watch NAME` and `watch --collection NAME`. Each command declares only one form.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ErrorKind};

/// Option names, and the commands whose main argument they name. `gc pause` is absent: a bare number there is more
/// likely a duration than a collection.
const SUBJECTS: &[(&str, &[&str])] = &[
    (
        "collection",
        &[
            "channels list",
            "collections drop",
            "collections restore",
            "collections set",
            "collections show",
            "collections unset",
            "compact",
            "compactions list",
            "compactions plan",
            "delete",
            "index create",
            "index list",
            "partitions list",
            "search",
            "segments list",
            "watch",
        ],
    ),
    ("config", &["config show", "server"]),
    ("data-dir", &["inspect", "recover"]),
    (
        "name",
        &[
            "collections create",
            "index drop",
            "index restore",
            "index show",
            "partitions create",
            "partitions drop",
            "partitions restore",
            "tokens create",
            "tokens revoke",
        ],
    ),
    ("out", &["certs", "certs list", "man"]),
    ("to", &["leader transfer"]),
];

/// The command line in the form that its command declares; `None` if clap rejected it for another reason.
pub(super) fn translate(
    words: &[OsString],
    root: &Command,
    error: &clap::Error,
) -> Option<Vec<OsString>> {
    let rejected = rejected_word(error)?;
    let (path, command) = command_of(words, root);
    let (name, _) = SUBJECTS.iter().find(|(_, all)| all.contains(&&*path))?;
    let option = format!("--{name}");
    let is_declared = command
        .get_arguments()
        .any(|it| it.get_long() == Some(name));
    let with_value = format!("{option}=");
    let rewrite = |at: usize| {
        let word = words[at].to_str()?;
        let replacement = match is_declared {
            true if word == rejected && !word.starts_with('-') => vec![&*option, word],
            false if word == option => vec![],
            false => vec![word.strip_prefix(&with_value)?],
            true => return None,
        };
        let mut words = words.to_vec();
        words.splice(at..=at, replacement.into_iter().map(Into::into));
        Some(words)
    };
    // The same word may also be a command's name or another option's value.
    let is_accepted = |words: &Vec<OsString>| match root.clone().try_get_matches_from(words) {
        Ok(_) => true,
        Err(error) => matches!(
            error.kind(),
            ErrorKind::MissingRequiredArgument | ErrorKind::DisplayHelp
        ),
    };
    (1..words.len()).rev().filter_map(rewrite).find(is_accepted)
}

fn rejected_word(error: &clap::Error) -> Option<String> {
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        // `certs DIR`
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => return None,
    };
    error.get(kind).map(ToString::to_string)
}

/// The command that these words run, with its full name.
fn command_of<'a>(words: &[OsString], root: &'a Command) -> (String, &'a Command) {
    let (mut names, mut at) = (Vec::new(), root);
    for word in words.iter().skip(1) {
        if let Some(inner) = at.find_subcommand(word) {
            names.push(inner.get_name());
            at = inner;
        }
    }
    (names.join(" "), at)
}

#[cfg(all(test, feature = "reference"))]
mod tests {
    use super::*;

    #[test]
    fn each_listed_command_declares_exactly_one_form() {
        let root = crate::cli::command();
        for (name, paths) in SUBJECTS {
            for path in *paths {
                let words = ["quorate"].into_iter().chain(path.split(' '));
                let words: Vec<OsString> = words.map(Into::into).collect();
                let (found, command) = command_of(&words, &root);
                assert_eq!(found, *path);
                let has_option = command
                    .get_arguments()
                    .any(|it| it.get_long() == Some(name));
                assert_ne!(has_option, command.get_positionals().count() > 0, "{path}");
            }
        }
    }
}
