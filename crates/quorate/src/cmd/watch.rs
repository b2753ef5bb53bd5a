//! `quorate watch`: lists the segments that readers should load, then streams changes, one event per line.

use std::time::Duration;

use quorate_rpc::proto::quorate::handoff::handoff_client::HandoffClient;
use quorate_rpc::proto::quorate::handoff::watch_response::Event;
use quorate_rpc::proto::quorate::handoff::{Change, Segment, WatchRequest, WatchResponse};
use quorate_rpc::{Client, ClientError, MAX_DECODE_BYTES};
use serde::Serialize;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use super::{collection_id, refused, within};
use crate::answer::{CommandOutput, OutputFormat};
use crate::context::Context;
use crate::error::CliError;

/// A live replica sends an event every 5 s.
const SILENCE: Duration = Duration::from_secs(15);
/// How long a replica may take to begin.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time the stream is opened again, and continues where it was.
const STREAM_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Pause before the next replica is asked.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only segments of this collection, by name or id
    collection: Option<String>,
    /// Resume after the event with this token. Default: start by listing all segments
    #[arg(long, value_name = "TOKEN")]
    from: Option<String>,
}

/// One line.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct View {
    /// The token by which `--from` continues after this event; empty in a listing.
    token: String,
    #[serde(flatten)]
    event: EventView,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum EventView {
    /// Earlier events no longer count: a listing follows.
    Begin { reason: String },
    /// Segments to load.
    Listing {
        collection_id: i64,
        load: Vec<SegmentView>,
    },
    /// The listing is complete.
    Listed,
    /// What changes in one step.
    Change {
        collection_id: i64,
        load: Vec<SegmentView>,
        reload: Vec<i64>,
        release: Vec<i64>,
        collection_dropped: bool,
        dropped_partition_ids: Vec<i64>,
        dropped_channels: Vec<String>,
    },
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct SegmentView {
    id: i64,
    partition_id: i64,
    channel: String,
    level: i32,
    rows: i64,
}

impl From<Segment> for SegmentView {
    fn from(segment: Segment) -> Self {
        Self {
            id: segment.id,
            partition_id: segment.partition_id,
            channel: segment.channel,
            level: segment.level,
            rows: segment.rows,
        }
    }
}

/// Why a stream has ended.
enum Ended {
    /// stdout is closed.
    Unread,
    /// Another replica may continue.
    Lost(Status),
    /// It would fail everywhere.
    Failed(CliError),
}

impl From<Status> for Ended {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => {
                Self::Failed(refused(status))
            }
            _ => Self::Lost(status),
        }
    }
}

/// A reader that follows the replicas, one at a time.
struct Reader {
    client: Client,
    request: WatchRequest,
    output: OutputFormat,
    /// When a replica last sent something.
    heard: Instant,
}

pub(crate) async fn run(
    context: &Context,
    args: Args,
    output: OutputFormat,
) -> Result<CommandOutput, CliError> {
    let client = context.viewer()?;
    let request = WatchRequest {
        collection_id: collection_id(&client, args.collection.as_deref()).await?,
        token: args.from.unwrap_or_default(),
    };
    let endpoints = client.endpoints();
    let mut reader = Reader {
        client,
        request,
        output,
        heard: Instant::now(),
    };
    let mut lacking = 0;
    for endpoint in endpoints.iter().cycle() {
        let lost = match reader.follow(endpoint).await {
            Ended::Unread => break,
            Ended::Failed(error) => return Err(error),
            Ended::Lost(status) => status,
        };
        // During an upgrade, another replica may have the method.
        lacking = if lost.code() == Code::Unimplemented {
            lacking + 1
        } else {
            0
        };
        if lacking == endpoints.len() {
            return Err(refused(lost));
        }
        if reader.heard.elapsed() >= context.timeout() {
            let error = CliError::unavailable(ClientError::Refused(lost));
            let token = &reader.request.token;
            return Err(if token.is_empty() {
                error
            } else {
                error.hint(format!("resume with --from {token}"))
            });
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(CommandOutput::silent())
}

impl Reader {
    /// Prints the events of a replica until its stream ends.
    async fn follow(&mut self, endpoint: &str) -> Ended {
        let Err(ended) = self.print_all(endpoint).await;
        ended
    }

    async fn print_all(&mut self, endpoint: &str) -> Result<std::convert::Infallible, Ended> {
        let silent = |_| Status::unavailable(format!("{endpoint} is not responding"));
        let replica = self.client.channel_to(endpoint).await;
        let replica = replica.map_err(|error| match error {
            ClientError::Refused(login) => login,
            error => Status::unavailable(error.to_string()),
        })?;
        let mut replica = HandoffClient::new(replica).max_decoding_message_size(MAX_DECODE_BYTES);
        let watching = replica.watch(within(self.request.clone(), STREAM_TIMEOUT));
        let mut events = timeout(BEGIN_TIMEOUT, watching)
            .await
            .map_err(silent)??
            .into_inner();
        loop {
            let next = timeout(SILENCE, events.message()).await.map_err(silent)??;
            let Some(message) = next else {
                return Err(Status::unavailable(format!("{endpoint} closed the stream")).into());
            };
            self.heard = Instant::now();
            // Empty within a listing, which cannot be continued.
            self.request.token.clone_from(&message.token);
            if let Some(Event::Pulse(pulse)) = &message.event {
                if pulse.leaderless_ms > 0 {
                    let problem = format!("{endpoint} has no leader, so it cannot report changes");
                    quorate_runtime::stderr::tell!("warning: {problem}");
                    return Err(Status::unavailable(problem).into());
                }
                continue;
            }
            let Some(view) = view_of(message) else {
                continue;
            };
            let text = text_of(&view);
            let answer = CommandOutput::new(&view, text).map_err(Ended::Failed)?;
            if !answer.print_line(self.output).map_err(Ended::Failed)? {
                return Err(Ended::Unread);
            }
        }
    }
}

/// None for events that are not shown, such as those of a newer release.
fn view_of(message: WatchResponse) -> Option<View> {
    let all = |segments: Vec<Segment>| segments.into_iter().map(SegmentView::from).collect();
    let event = match message.event? {
        Event::Begin(begin) => EventView::Begin {
            reason: begin.reason,
        },
        Event::Listing(listing) => EventView::Listing {
            collection_id: listing.collection_id,
            load: all(listing.segments),
        },
        Event::Listed(_) => EventView::Listed,
        Event::Change(change) => {
            let Change {
                collection_id,
                load,
                reload,
                release,
                collection_dropped,
                dropped_partition_ids,
                dropped_channels,
            } = change;
            EventView::Change {
                collection_id,
                load: all(load),
                reload,
                release,
                collection_dropped,
                dropped_partition_ids,
                dropped_channels,
            }
        }
        Event::Pulse(_) => return None,
    };
    Some(View {
        token: message.token,
        event,
    })
}

fn text_of(view: &View) -> String {
    let text = match &view.event {
        EventView::Begin { reason } if reason.is_empty() => "begin".to_owned(),
        EventView::Begin { reason } => format!("begin again: {reason}"),
        EventView::Listing {
            collection_id,
            load,
        } => format!("collection {collection_id}: load {}", segments(load)),
        EventView::Listed => "listed".to_owned(),
        EventView::Change {
            collection_id,
            load,
            reload,
            release,
            collection_dropped,
            dropped_partition_ids,
            dropped_channels,
        } => {
            let mut steps = Vec::new();
            if *collection_dropped {
                steps.push("dropped".to_owned());
            }
            let partitions = dropped_partition_ids.iter();
            steps.extend(partitions.map(|id| format!("partition {id} dropped")));
            let channels = dropped_channels.iter();
            steps.extend(channels.map(|name| format!("channel {name} dropped")));
            if !load.is_empty() {
                steps.push(format!("load {}", segments(load)));
            }
            for (verb, ids) in [("reload", reload), ("release", release)] {
                if !ids.is_empty() {
                    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
                    steps.push(format!("{verb} {}", ids.join(" ")));
                }
            }
            format!("collection {collection_id}: {}", steps.join(", "))
        }
    };
    if view.token.is_empty() {
        text
    } else {
        format!("{text}  [{}]", view.token)
    }
}

/// `7 (30 rows) 8 (deletes)`
fn segments(all: &[SegmentView]) -> String {
    let told = all.iter().map(|segment| match segment.level {
        1 => format!("{} (deletes)", segment.id),
        _ => format!("{} ({} rows)", segment.id, segment.rows),
    });
    told.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_for_people_and_for_scripts() {
        let change = Change {
            collection_id: 1000,
            load: vec![Segment {
                id: 7,
                level: 2,
                rows: 30,
                ..Default::default()
            }],
            release: vec![5, 6],
            ..Default::default()
        };
        let view = view_of(WatchResponse {
            token: "c/812.0".to_owned(),
            event: Some(Event::Change(change)),
        });
        let view = view.unwrap();
        assert_eq!(
            text_of(&view),
            "collection 1000: load 7 (30 rows), release 5 6  [c/812.0]"
        );
        let json = serde_json::to_value(&view).unwrap();
        assert_eq!(json["event"], "change");
        assert_eq!(json["load"][0]["id"], 7);
        assert_eq!(json["token"], "c/812.0");
    }
}
