//! Filtering by age and kind, pagination and `--follow`, shared by `quorate events` and `quorate audit`.

use std::time::Duration;

use quorate_rpc::ClientError;
use serde::Serialize;

use crate::answer::{CommandOutput, OutputFormat};
use crate::error::CliError;

/// Entries that are shown unless something else is asked for.
const LIMIT: u32 = 100;
/// Time between two looks for new entries.
const POLL: Duration = Duration::from_secs(1);

/// Which entries to show.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Selection {
    /// Show at most this many entries, the newest. Default: 100, unless --since is given
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: Option<u32>,
    /// Only entries newer than this, for example 30m or 7d
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) since: Option<u64>,
    /// Only these kinds: for events, the `kind` column; for the audit trail, the first word of `action`
    #[arg(long, value_name = "KIND,…", value_delimiter = ',')]
    pub(crate) kind: Vec<String>,
    /// Stream new entries, one per line, until interrupted
    #[arg(short, long)]
    pub(crate) follow: bool,
}

/// Reads a time such as `30m`.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    Ok(time.as_secs().max(1))
}

/// What a page is asked for by. The fields are those of the requests.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) limit: u32,
    pub(super) before: u64,
    pub(super) from: u64,
    pub(super) since_seconds: u64,
    pub(super) kinds: Vec<String>,
}

/// A page of entries, the newest first.
pub(super) struct Page<T> {
    pub(super) entries: Vec<T>,
    pub(super) more: bool,
    /// The number of the next entry that there will be.
    pub(super) next: u64,
}

/// An entry as it is shown.
pub(super) trait Entry: Serialize {
    fn number(&self) -> u64;

    /// The entry in one line.
    fn line(&self) -> String;
}

impl Selection {
    /// The chosen entries, the newest first, and the number of the entry that will follow them.
    pub(super) async fn list<T: Entry>(
        &self,
        ask: &impl AsyncFn(Wanted) -> Result<Page<T>, ClientError>,
    ) -> Result<(Vec<T>, u64), CliError> {
        let usual = if self.since.is_some() {
            u32::MAX
        } else {
            LIMIT
        };
        let wanted = Wanted {
            limit: self.limit.unwrap_or(usual),
            before: 0,
            from: 0,
            since_seconds: self.since.unwrap_or(0),
            kinds: self.kind.clone(),
        };
        all(wanted, ask).await
    }

    /// Prints the chosen entries, the oldest first, and then each new one. Ends when stdout is closed.
    pub(super) async fn follow<T: Entry>(
        &self,
        output: OutputFormat,
        ask: &impl AsyncFn(Wanted) -> Result<Page<T>, ClientError>,
    ) -> Result<CommandOutput, CliError> {
        let (mut entries, mut next) = self.list(ask).await?;
        loop {
            for entry in entries.iter().rev() {
                if !CommandOutput::new(entry, entry.line())?.print_line(output)? {
                    return Ok(CommandOutput::silent());
                }
            }
            tokio::time::sleep(POLL).await;
            let wanted = Wanted {
                limit: u32::MAX,
                before: 0,
                from: next,
                since_seconds: 0,
                kinds: self.kind.clone(),
            };
            let (new, upto) = all(wanted, ask).await?;
            // A replica that answers without a leader may know less than the last one.
            (entries, next) = (new, next.max(upto));
        }
    }
}

/// Asks for page after page.
async fn all<T: Entry>(
    mut wanted: Wanted,
    ask: &impl AsyncFn(Wanted) -> Result<Page<T>, ClientError>,
) -> Result<(Vec<T>, u64), CliError> {
    let limit = wanted.limit;
    let mut page = ask(wanted.clone()).await?;
    let (mut all, next) = (Vec::new(), page.next);
    loop {
        // An empty page would be asked for again and again.
        let gets_on = !page.entries.is_empty();
        all.append(&mut page.entries);
        let left = limit.saturating_sub(u32::try_from(all.len()).unwrap_or(u32::MAX));
        let oldest = all.last().map_or(0, Entry::number);
        if !page.more || !gets_on || left == 0 || oldest == 0 {
            return Ok((all, next));
        }
        (wanted.before, wanted.limit) = (oldest, left);
        page = ask(wanted.clone()).await?;
    }
}
