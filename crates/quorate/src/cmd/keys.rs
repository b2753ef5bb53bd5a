//! `quorate keys`: the size of the etcd keyspace by prefix, its clients, and single keys.

mod text;

use std::time::Duration;

use quorate_rpc::proto::quorate::keys::keys_client::KeysClient;
use quorate_rpc::proto::quorate::keys::{
    GetActivityRequest, GetKeyRequest, GetUsageRequest, ListKeysRequest, ListLeasesRequest,
};
use quorate_rpc::{Client, Retry};
use serde::Serialize;

use crate::answer::CommandOutput;
use crate::context::Context;
use crate::error::CliError;

/// Counting a large keyspace takes this long at most.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Default, clap::Args)]
struct Prefix {
    /// Only keys with this prefix. Write a backslash as \\, and any byte as \xNN
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the largest and fastest-growing prefixes, the size of the history, and the quotas (the default)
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
        from: String,
        /// Number of entries
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Show the stored revisions of a key
    #[command(alias = "get")]
    Show {
        /// The key. Write a backslash as \\, and any byte as \xNN
        key: String,
        /// Also show the first 64 KiB of its value, escaped
        #[arg(long)]
        value: bool,
        /// The revision of that value. Default: the current one
        #[arg(long, requires = "value", value_parser = clap::value_parser!(i64).range(1..))]
        revision: Option<i64>,
    },
}

/// Sends a request of the Keys service.
macro_rules! ask {
    ($client:expr, $method:ident, $request:expr) => {{
        let (client, request): (Client, _) = ($client, $request);
        let call = client.call(Retry::Idempotent, |replica| {
            let request = request.clone();
            async move { KeysClient::new(replica).$method(request).await }
        });
        call.await?
    }};
}

fn output<T: Serialize>(
    response: &T,
    text: impl Fn(&T) -> String,
) -> Result<CommandOutput, CliError> {
    CommandOutput::new(response, text(response))
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    match args.command.unwrap_or(Command::Usage(Prefix::default())) {
        Command::Usage(Prefix { prefix }) => {
            // This finds out quickly that no replica responds, or that the prefix is not allowed.
            let probe = ListKeysRequest {
                prefix: prefix.clone(),
                limit: 1,
                ..ListKeysRequest::default()
            };
            ask!(context.viewer()?, list_keys, probe);
            let client = context.with_min_timeout(COUNT_TIMEOUT).patient_viewer()?;
            output(
                &ask!(client, get_usage, GetUsageRequest { prefix }),
                text::usage,
            )
        }
        Command::Writers(Prefix { prefix }) => output(
            &ask!(
                context.client()?,
                get_activity,
                GetActivityRequest { prefix }
            ),
            text::writers,
        ),
        Command::Watchers(Prefix { prefix }) => output(
            &ask!(
                context.client()?,
                get_activity,
                GetActivityRequest { prefix }
            ),
            text::watchers,
        ),
        Command::Leases(Prefix { prefix }) => output(
            &ask!(context.client()?, list_leases, ListLeasesRequest { prefix }),
            text::leases,
        ),
        Command::Locks(Prefix { prefix }) => output(
            &ask!(context.client()?, list_leases, ListLeasesRequest { prefix }),
            text::locks,
        ),
        Command::List {
            prefix: Prefix { prefix },
            from,
            limit,
        } => {
            let request = ListKeysRequest {
                prefix: prefix.clone(),
                from,
                limit,
            };
            output(&ask!(context.viewer()?, list_keys, request), |page| {
                text::level(&prefix, page)
            })
        }
        Command::Show {
            key,
            value,
            revision,
        } => {
            let request = GetKeyRequest {
                key: key.clone(),
                value,
                revision: revision.unwrap_or(0),
            };
            let found = ask!(context.viewer()?, get_key, request);
            if found.revisions.is_empty() {
                let problem =
                    anyhow::anyhow!("key {key} does not exist, and has no stored revisions");
                return Err(CliError::failed(problem).hint("`quorate keys list PREFIX` lists keys"));
            }
            output(&found, |found| text::key(found, value))
        }
    }
}
