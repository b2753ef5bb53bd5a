//! `quorate etcd`: runs a replica from etcd's command line. The binary does the same under the name `etcd`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;

use quorate_server::config::etcd::{FLAGS, Invocation, Translation, VERSION, translate};
use quorate_server::config::{Origin, Running, Source};
use quorate_server::takeover::take_over;

use crate::answer::CommandOutput;
use crate::cli::log::LogSettings;
use crate::error::CliError;
use crate::release::Release;

const NAME: &str = "etcd";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// etcd 3.5's flags; `quorate etcd --help` lists them
    #[arg(
        value_name = "FLAGS",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    flags: Vec<OsString>,
}

/// The command line for clap, if it is an etcd command line. `--` keeps clap from reading etcd's flags as its own.
pub(crate) fn as_subcommand(words: &[OsString]) -> Option<Vec<OsString>> {
    let flags = match words {
        [program, flags @ ..] if is_named_etcd(program) => flags,
        [_, command, flags @ ..] if command == NAME => flags,
        _ => return None,
    };
    let start = ["quorate", NAME, "--"].map(OsString::from);
    Some([&start, flags].concat())
}

impl Args {
    /// The log that the flags ask for. [`run`] reports any error.
    pub(crate) fn log(&self) -> LogSettings {
        let variables: Vec<_> = std::env::vars_os().collect();
        let (level, is_json) = match translate(&self.flags, &variables) {
            Ok(Invocation::Run(translation)) => (translation.log_level, translation.logs_json),
            _ => ("info", None),
        };
        LogSettings {
            level,
            is_json: is_json.unwrap_or_else(|| {
                std::env::args_os()
                    .next()
                    .is_some_and(|program| is_named_etcd(&program))
            }),
        }
    }
}

fn is_named_etcd(program: &OsString) -> bool {
    Path::new(program)
        .file_name()
        .is_some_and(|name| name == NAME)
}

/// `options` are the variables that the command line reads itself.
pub(crate) async fn run(
    args: Args,
    options: &BTreeSet<OsString>,
    release: Release,
) -> Result<CommandOutput, CliError> {
    let variables: Vec<_> = super::config::variables(options).collect();
    let translation = match translate(&args.flags, &variables)
        .map_err(|error| CliError::usage(error.to_string()))?
    {
        Invocation::Help => return Ok(CommandOutput::text(help())),
        Invocation::Version => {
            return Ok(CommandOutput::text(format!(
                "etcd Version: {VERSION}\nQuorate Version: {release}"
            )));
        }
        Invocation::Run(translation) => translation,
    };
    let source = Source {
        file: None,
        variables,
        overrides: translation.settings.clone(),
    };
    let settings = Running::start(source).map_err(|error| CliError::usage(error.to_string()))?;
    if let Some(error) = settings.tolerated().first() {
        return Err(CliError::usage(error.to_string()));
    }
    if translation.print_only {
        return Ok(CommandOutput::text(as_file(&settings, &translation)));
    }
    take_over(&settings.config(), translation.wal_dir.as_deref())
        .await
        .map_err(CliError::failed)?;
    if let Some(ignored) = ignored(&translation) {
        tracing::info!("{ignored}");
    }
    for warning in &translation.warnings {
        tracing::warn!("{warning}");
    }
    super::server::serve(settings, false, release).await
}

fn help() -> String {
    let mut text =
        "Run a Quorate replica from etcd 3.5's flags, ETCD_* variables or configuration file.\n\n\
                    Usage: quorate etcd [FLAGS]\n       etcd [FLAGS]\n"
            .to_owned();
    for flag in FLAGS {
        let (effect, details) = flag.describe();
        text.push_str(&format!("\n  {}\n      {effect}: {details}", flag.name));
    }
    let all = crate::cli::command();
    let examples = all.find_subcommand(NAME).and_then(|it| it.get_after_help());
    text.extend(examples.map(|examples| format!("\n\n{examples}")));
    text
}

fn ignored(translation: &Translation) -> Option<String> {
    let flags = translation.ignored.join(", ");
    (!flags.is_empty()).then(|| format!("etcd flags without effect in Quorate: {flags}"))
}

/// The settings that differ from the defaults, as a configuration file.
fn as_file(settings: &Running, translation: &Translation) -> String {
    let notes = ignored(translation)
        .into_iter()
        .chain(translation.warnings.iter().cloned());
    let given = settings
        .list()
        .into_iter()
        .filter(|setting| setting.origin != Origin::Default);
    // A JSON string is also a YAML string.
    let lines = given.map(|setting| {
        format!(
            "{}: {}",
            setting.key,
            serde_json::Value::from(setting.value)
        )
    });
    let lines: Vec<String> = notes.map(|note| format!("# {note}")).chain(lines).collect();
    lines.join("\n")
}
