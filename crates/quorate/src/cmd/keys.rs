//! `quorate keys`: the size of the etcd keyspace by prefix, its clients, and single keys.

mod old_from;
mod reader;
mod text;

use quorate_meta::byte_text::unescape;
use quorate_rpc::proto::quorate::keys::{GetKeyRequest, GetKeyResponse, ListKeysRequest};
use quorate_server::describe_value;
use serde_json::Value;

use super::source::Source;
use crate::answer::CommandOutput;
use crate::context::Context;
use crate::error::CliError;
pub(crate) use old_from::with_start;
use reader::{KeysReader, Topic};

#[derive(Debug, clap::Args)]
#[command(mut_args = |arg| { let is_option = !arg.is_positional(); arg.global(is_option) })]
pub(crate) struct Args {
    /// Short for `keys usage PREFIX`
    prefix: Option<String>,
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten, next_help_heading = "Without a Quorate cluster")]
    source: Source,
}

impl Args {
    pub(crate) fn needs_cluster(&self) -> bool {
        !self.source.is_given()
    }
}

#[derive(Debug, clap::Args)]
struct Prefix {
    /// Only keys with this prefix. Write a backslash as \\, and any byte as \xNN
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the largest prefixes and keys, their growth, the size of the history, and the quotas (the default)
    Usage(Prefix),
    /// Show the clients that write most, and where
    Writers(Prefix),
    /// Show who watches which keys, and how far each watcher lags
    Watchers(Prefix),
    /// Show leases and their clients
    Leases(Prefix),
    /// Show who holds each lock or election, and who waits
    Locks(Prefix),
    /// List one level of keys, without values
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        prefix: Prefix,
        /// Continue at this name, as printed below the previous page
        #[arg(
            long,
            default_value = "",
            hide_default_value = true,
            value_name = "NAME"
        )]
        start: String,
        /// Number of entries
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Show the stored revisions of a key, and the type of a Milvus or Kubernetes value
    #[command(alias = "get")]
    Show(ShowArgs),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("with_value").args(["value", "raw"]).multiple(true))]
struct ShowArgs {
    /// The key. Write a backslash as \\, and any byte as \xNN
    key: String,
    /// Also show its value: Milvus's as fields, and any other as with --raw
    #[arg(long)]
    value: bool,
    /// Also show the first 64 KiB of its value, escaped and not decoded
    #[arg(long)]
    raw: bool,
    /// The revision of that value. Default: the current one
    #[arg(long, requires = "with_value", value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let is_short = args.prefix.is_some();
    let command = match (args.prefix, args.command) {
        (prefix, None) => Command::Usage(Prefix {
            prefix: prefix.unwrap_or_default(),
        }),
        (None, Some(command)) => command,
        (Some(prefix), Some(_)) => {
            return Err(CliError::usage(format!("unexpected argument {prefix}"))
                .hint("put a prefix after the subcommand, as in `quorate keys list PREFIX`"));
        }
    };
    if args.source.is_given() && matches!(command, Command::Writers(_) | Command::Watchers(_)) {
        let problem = "only a running Quorate cluster records writers and watchers";
        return Err(CliError::usage(problem).hint(
            "with --from or --from-file, use `keys usage`, `list`, `show`, `leases` or `locks`",
        ));
    }
    let reader = KeysReader::new(context, args.source.open(context).await?);
    match command {
        Command::Usage(Prefix { prefix }) => {
            let usage = reader.usage(&prefix).await?;
            let text = text::usage(&usage, is_short);
            reader.output(&usage, text, Topic::Usage).await
        }
        Command::Writers(Prefix { prefix }) => {
            let activity = reader.activity(prefix).await?;
            CommandOutput::new(&activity, text::writers(&activity))
        }
        Command::Watchers(Prefix { prefix }) => {
            let activity = reader.activity(prefix).await?;
            CommandOutput::new(&activity, text::watchers(&activity))
        }
        Command::Leases(Prefix { prefix }) => {
            let found = reader.leases(prefix).await?;
            reader
                .output(&found, text::leases(&found), Topic::Leases)
                .await
        }
        Command::Locks(Prefix { prefix }) => {
            let found = reader.leases(prefix).await?;
            reader
                .output(&found, text::locks(&found), Topic::Leases)
                .await
        }
        Command::List {
            prefix: Prefix { prefix },
            start,
            limit,
        } => {
            let request = ListKeysRequest {
                prefix: prefix.clone(),
                from: start,
                limit,
            };
            let page = reader.list(request).await?;
            reader
                .output(&page, text::level(&prefix, &page), Topic::Level)
                .await
        }
        Command::Show(args) => show(&reader, args).await,
    }
}

async fn show(reader: &KeysReader<'_>, args: ShowArgs) -> Result<CommandOutput, CliError> {
    let (key, wants_value) = (&args.key, args.value || args.raw);
    let request = GetKeyRequest {
        key: key.clone(),
        value: wants_value,
        revision: args.revision.unwrap_or(0),
    };
    let mut found = reader.key(request).await?;
    if found.revisions.is_empty() && found.value.is_none() {
        let problem = match reader.lists_deleted_keys() {
            true => anyhow::anyhow!("key {key} does not exist, and has no stored revisions"),
            false => anyhow::anyhow!("key {key} does not exist"),
        };
        return Err(CliError::failed(problem).hint("`quorate keys list PREFIX` lists keys"));
    }
    describe_for_old_replica(key, &mut found);
    let text = text::key(&found, wants_value, args.raw);
    let mut output = reader.output(&found, text, Topic::Revisions).await?;
    // Scripts get the fields as JSON, not as a string that contains JSON.
    if let Some(fields) = output.json.pointer_mut("/content/fields")
        && let Some(Ok(parsed)) = fields.as_str().map(serde_json::from_str::<Value>)
    {
        *fields = parsed;
    }
    Ok(output)
}

/// A replica of an earlier release returns only the escaped value.
fn describe_for_old_replica(key: &str, found: &mut GetKeyResponse) {
    if found.content.is_none()
        && !found.is_value_cut
        && let Some((key, value)) = unescape(key).zip(found.value.as_deref().and_then(unescape))
    {
        found.content = describe_value(&key, &value, true);
    }
}
