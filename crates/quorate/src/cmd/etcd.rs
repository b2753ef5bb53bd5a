//! `quorate etcd`: runs a replica from etcd's command line. The binary does the same under the name `etcd`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;

use quorate_server::config::etcd::{FLAGS, Invocation, Translation, VERSION, translate};
use quorate_server::config::{Config, Origin, Running, Source};

use crate::answer::CommandOutput;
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
        [program, flags @ ..]
            if Path::new(program)
                .file_name()
                .is_some_and(|name| name == NAME) =>
        {
            flags
        }
        [_, command, flags @ ..] if command == NAME => flags,
        _ => return None,
    };
    let start = ["quorate", NAME, "--"].map(OsString::from);
    Some([&start, flags].concat())
}

impl Args {
    /// The level of `--log-level`. [`run`] reports any error.
    pub(crate) fn log_level(&self) -> Option<&'static str> {
        let variables: Vec<_> = std::env::vars_os().collect();
        match translate(&self.flags, &variables) {
            Ok(Invocation::Run(translation)) => Some(translation.log_level),
            _ => None,
        }
    }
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
    let config = settings.config();
    reject_etcd_data(&config, translation.wal_dir.as_deref())?;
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

/// Starting empty beside etcd's data would look like data loss to the clients.
fn reject_etcd_data(config: &Config, wal_dir: Option<&Path>) -> Result<(), CliError> {
    let has_wal = |directory: &Path| {
        let mut files = std::fs::read_dir(directory).into_iter().flatten().flatten();
        files.any(|file| {
            file.path()
                .extension()
                .is_some_and(|extension| extension == "wal")
        })
    };
    let member = config.data_dir.join("member");
    let database = member.join("snap/db");
    let found = if member.exists() {
        &config.data_dir
    } else if let Some(wal_dir) = wal_dir.filter(|directory| has_wal(directory)) {
        wal_dir
    } else {
        return Ok(());
    };
    let tls = match (&config.client_tls.cert, &config.client_tls.ca) {
        (None, _) => "",
        (Some(_), None) => " --tls-ca CA_FILE",
        (Some(_), Some(_)) => " --tls-ca CA_FILE --tls-cert CLIENT_CERT --tls-key CLIENT_KEY",
    };
    Err(CliError::failed(anyhow::anyhow!(
        "{} contains etcd's data, which Quorate does not open or change. To import it, stop etcd and its clients, start \
         Quorate with an empty --data-dir, and run `quorate migrate etcd --from-file {} --endpoints {}{tls}`",
        found.display(),
        database.display(),
        config.client_addr(),
    )))
}
