//! `quorate config`: shows and validates a replica's settings without starting it, and reloads running replicas.

mod check;
mod reload;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use quorate_rpc::proto::quorate::collection::Collection;
use quorate_server::config::{self, ConfigError, Override, Running, Source};
use serde::Serialize;

use super::describe;
use crate::answer::{CommandOutput, TableColumn, format_table};
use crate::context::Context;
use crate::error::CliError;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Validate a replica's configuration or Milvus's milvus.yaml, and list settings that have no effect
    Check(CheckArgs),
    /// Show each setting's value and source, and whether changing it requires a restart
    Show(ShowArgs),
    /// Reload the settings on every replica, and show what changed
    Reload,
}

#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Configuration file (YAML); same as --config
    file: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    /// Include the overrides of this collection, by name or id; they are read from the cluster
    #[arg(long)]
    collection: Option<String>,
    #[command(flatten)]
    settings: Settings,
}

/// The flags by which a replica is given its settings.
#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    /// Configuration file (YAML); environment variables and flags override it
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory for the Raft log, state and snapshots (quorate.dataDir)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Listen address for gRPC and HTTP clients (quorate.listen.client)
    #[arg(long, value_name = "HOST:PORT")]
    client_listen: Option<String>,
    /// Listen address for other replicas (quorate.listen.peer)
    #[arg(long, value_name = "HOST:PORT")]
    peer_listen: Option<String>,
    /// Listen address for health probes and metrics (quorate.listen.health)
    #[arg(long, value_name = "HOST:PORT")]
    health_listen: Option<String>,
    /// Set any setting as key=value; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
}

pub(super) fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err("expected key=value".to_owned()),
    }
}

impl Settings {
    /// The settings a replica starts with. Variables in `options` belong to the command line, and are no settings.
    pub(crate) fn load(&self, options: &BTreeSet<OsString>) -> Result<Running, ConfigError> {
        Running::start(Source {
            file: self.config.clone(),
            variables: variables(options).collect(),
            overrides: self.overrides(),
        })
    }

    fn overrides(&self) -> Vec<Override> {
        let flags = [
            ("--data-dir", "quorate.dataDir", &self.data_dir),
            (
                "--client-listen",
                "quorate.listen.client",
                &self.client_listen,
            ),
            ("--peer-listen", "quorate.listen.peer", &self.peer_listen),
            (
                "--health-listen",
                "quorate.listen.health",
                &self.health_listen,
            ),
        ];
        let named = flags.into_iter().filter_map(|(flag, key, value)| {
            Some(Override {
                flag,
                key: key.to_owned(),
                value: value.clone()?,
            })
        });
        let set = self.set.iter().map(|(key, value)| Override {
            flag: "--set",
            key: key.clone(),
            value: value.clone(),
        });
        named.chain(set).collect()
    }
}

/// The environment without the variables that only the command line reads.
pub(super) fn variables(
    options: &BTreeSet<OsString>,
) -> impl Iterator<Item = (OsString, OsString)> {
    std::env::vars_os().filter(|(name, _)| !options.contains(name) || config::is_stand_in(name))
}

pub(crate) async fn run(
    context: &Context,
    command: Command,
    options: &BTreeSet<OsString>,
) -> Result<CommandOutput, CliError> {
    match command {
        Command::Check(args) => {
            let file = args.file.as_deref().or(args.settings.config.as_deref());
            check::run(file, variables(options), &args.settings.overrides())
        }
        Command::Show(args) => {
            let own = match &args.collection {
                Some(name) => Some(describe(&context.viewer()?, name).await?),
                None => None,
            };
            show(&args.settings, own.as_ref(), options)
        }
        Command::Reload => reload::run(context).await,
    }
}

#[derive(Debug, Serialize)]
struct SettingView {
    key: String,
    value: String,
    from: String,
    variable: String,
    /// A change takes effect only after a restart.
    needs_restart: bool,
}

/// With a collection, its own settings replace those of the cluster.
fn show(
    settings: &Settings,
    collection: Option<&Collection>,
    options: &BTreeSet<OsString>,
) -> Result<CommandOutput, CliError> {
    let (loaded, problems) = config::read(
        settings.config.as_deref(),
        variables(options),
        &settings.overrides(),
    );
    if let Some(problem) = problems.into_iter().next() {
        return Err(
            CliError::usage(problem.to_string()).hint("`quorate config check` lists all problems")
        );
    }
    let mut views: Vec<SettingView> = loaded
        .settings()
        .map(|setting| SettingView {
            key: setting.key.to_owned(),
            value: setting.value,
            from: setting.origin.to_string(),
            variable: config::variable(setting.key),
            needs_restart: setting.needs_restart,
        })
        .collect();
    if let Some(collection) = collection {
        for pair in &collection.properties {
            let own = SettingView {
                key: pair.key.clone(),
                value: pair.value.clone(),
                from: format!("collection {}", collection.name),
                variable: String::new(),
                needs_restart: false,
            };
            match views.iter_mut().find(|view| view.key == own.key) {
                Some(view) => *view = own,
                None => views.push(own),
            }
        }
    }
    let columns = ["key", "value", "source", "takes effect"].map(TableColumn::Text);
    let rows = views.iter().map(|view| {
        let counts = match view.needs_restart {
            true => "after a restart",
            false => "immediately",
        };
        let cells = [view.key.as_str(), &view.value, &view.from, counts];
        cells.map(str::to_owned).into()
    });
    let text = format_table(&columns, rows);
    CommandOutput::new(&views, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn a_collections_own_settings_stand_in_the_place_of_the_clusters() {
        let cluster = FakeCluster::start(1).await;
        let size = "dataCoord.segment.maxSize";
        cluster.set_properties("docs", &[(size, "64MB"), ("collection.ttl.seconds", "60")]);
        let show = |collection: Option<&str>| {
            Command::Show(ShowArgs {
                collection: collection.map(str::to_owned),
                settings: Settings {
                    config: None,
                    data_dir: None,
                    client_listen: None,
                    peer_listen: None,
                    health_listen: None,
                    set: vec![(size.to_owned(), "1GB".to_owned())],
                },
            })
        };
        for (collection, value, from) in [
            (None, "1GB", "--set"),
            (Some("docs"), "64MB", "collection docs"),
        ] {
            let options = std::env::vars_os().map(|(name, _)| name).collect();
            let answer = run(&cluster.context(), show(collection), &options).await;
            let json = answer.unwrap().json;
            let settings = json.as_array().unwrap();
            let of = |key: &str| settings.iter().find(|setting| setting["key"] == key);
            let found = of(size).unwrap();
            assert_eq!(
                (&found["value"], &found["from"]),
                (&value.into(), &from.into())
            );
            let ttl = of("collection.ttl.seconds");
            assert_eq!(ttl.is_some(), collection.is_some());
        }
    }
}
