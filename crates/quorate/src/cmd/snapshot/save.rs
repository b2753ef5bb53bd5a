//! `quorate snapshot save`: streams one replica's state to a file or to stdout.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorate_meta::text::format_duration;
use quorate_raft_store::SnapshotReceiver;
use quorate_rpc::Client;
use quorate_rpc::proto::quorate::admin::{SaveSnapshotRequest, SaveSnapshotResponse};
use tonic::{Status, Streaming};

use super::target::Target;
use super::{SnapshotView, access, at_ms};
use crate::answer::CommandOutput;
use crate::cmd::progress::Progress;
use crate::cmd::{admin, refused, within};
use crate::context::Context;
use crate::error::{CliError, Exit};
use crate::shutdown;

/// How long a replica may take to begin: it may have to catch up first.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(90);
/// How long it may take for one frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output file: a path, s3://, az:// or gs://bucket/key, or `-` for stdout. An existing file is replaced once the new
    /// one is complete
    file: String,
    /// Include at least this log index, waiting for the replica to apply it if necessary
    #[arg(long, default_value_t = 0, value_name = "INDEX")]
    min_index: u64,
    #[command(flatten)]
    access: access::Args,
}

#[derive(serde::Serialize)]
struct Saved {
    #[serde(flatten)]
    view: SnapshotView,
    encrypted: bool,
}

pub(super) async fn run(
    context: &Context,
    args: Args,
    options: &BTreeSet<OsString>,
) -> Result<CommandOutput, CliError> {
    let access = args.access.load(options)?;
    let encrypted = !access.keys.key_id().is_empty();
    let shared_port = access
        .config
        .etcd_addr()
        .filter(|_| access.config.etcd_client_api);
    let context =
        context.with_default_endpoint(shared_port.unwrap_or_else(|| access.config.client_addr()));
    let target = Target::at(&args.file, access).await?;
    let client = context.client()?;
    let cancel = shutdown::token(false)?;
    let Source {
        address: replica,
        first,
        messages,
    } = begin(&client, args.min_index).await?;
    let mut progress = Progress::new("saving", "bytes");
    let (mut receiver, mut received) = (SnapshotReceiver::default(), 0);
    let frames = Box::pin(frames(messages).take_until(cancel.cancelled()));
    let bytes = target
        .write(first.bytes_estimate, frames, |frame| match frame {
            Some(frame) => {
                receiver.push(frame)?;
                received += frame.len() as u64;
                progress.at(received, first.bytes_estimate);
                Ok(())
            }
            None if receiver.is_complete() => Ok(()),
            None if cancel.is_cancelled() => Err(io::Error::other("interrupted")),
            None => Err(io::Error::other(
                "the replica stopped sending; try another one",
            )),
        })
        .await
        .map_err(|error| error.context(format!("snapshot of {replica}")))?;
    drop(progress);
    if first.stale_as_of_ms != 0 {
        warn_of_stale_state(&replica, first.stale_as_of_ms);
    }
    if first.has_backup_key && !encrypted {
        quorate_runtime::stderr::tell!(
            "warning: the cluster encrypts its backups, but this snapshot is not encrypted; to encrypt it, save it \
             again with a replica's --config, or with --encryption-key-file"
        );
    }
    let encryption = if encrypted {
        "encrypted"
    } else {
        "not encrypted"
    };
    let view = SnapshotView::new(target.place(), bytes, &receiver.finish()?, None);
    let text = format!(
        "saved from {replica}\nthe snapshot is {encryption}\n\n{}",
        view.text()
    );
    if matches!(target, Target::Stdout(_)) {
        quorate_runtime::stderr::tell!("{text}");
        return Ok(CommandOutput::silent());
    }
    CommandOutput::new(&Saved { view, encrypted }, text)
}

/// A replica that has begun to send its state.
struct Source {
    address: String,
    first: SaveSnapshotResponse,
    messages: Streaming<SaveSnapshotResponse>,
}

async fn open(client: &Client, address: &str, min_index: u64) -> Result<Source, CliError> {
    let opening = async {
        let request = within(SaveSnapshotRequest { min_index }, BEGIN_TIMEOUT);
        let replica = client.channel_to(address).await?;
        let mut messages = admin(replica)
            .save_snapshot(request)
            .await
            .map_err(refused)?
            .into_inner();
        let first = next(&mut messages)
            .await
            .map_err(refused)?
            .unwrap_or_default();
        Ok::<_, CliError>(Source {
            address: address.to_owned(),
            first,
            messages,
        })
    };
    opening
        .await
        .map_err(|error| error.context(format!("cannot get a snapshot from {address}")))
}

/// The first replica of those given whose state is current; without one, that with the newest state.
async fn begin(client: &Client, min_index: u64) -> Result<Source, CliError> {
    let mut failed = CliError::usage("no endpoint was given");
    let mut newest: Option<(u64, String)> = None;
    let mut addresses = client.endpoints().into_iter().peekable();
    while let Some(address) = addresses.next() {
        match open(client, &address, min_index).await {
            Ok(source) => {
                let as_of_ms = source.first.stale_as_of_ms;
                let is_best = addresses.peek().is_none()
                    && newest.as_ref().is_none_or(|(ms, _)| *ms <= as_of_ms);
                if as_of_ms == 0 || is_best {
                    return Ok(source);
                }
                newest = newest.max(Some((as_of_ms, address)));
            }
            // A rejection says more than another replica that is down.
            Err(error) if error.exit() == Exit::Unavailable && failed.exit() == Exit::Failed => {}
            Err(error) => failed = error,
        }
    }
    match newest {
        Some((_, address)) => open(client, &address, min_index).await,
        None => Err(failed),
    }
}

fn warn_of_stale_state(replica: &str, as_of_ms: u64) {
    let now_ms = UNIX_EPOCH
        .elapsed()
        .map_or(0, |since| since.as_secs() * 1000);
    quorate_runtime::stderr::tell!(
        "warning: no replica reached a leader, so the snapshot may lack acknowledged writes; it has the state of {replica} \
         as of {}, {} ago",
        at_ms(as_of_ms),
        format_duration(now_ms.saturating_sub(as_of_ms))
    );
}

async fn next(
    messages: &mut Streaming<SaveSnapshotResponse>,
) -> Result<Option<SaveSnapshotResponse>, Status> {
    tokio::time::timeout(FRAME_TIMEOUT, messages.message())
        .await
        .unwrap_or_else(|_| {
            Err(Status::deadline_exceeded(format!(
                "no data received for {} s",
                FRAME_TIMEOUT.as_secs()
            )))
        })
}

fn frames(messages: Streaming<SaveSnapshotResponse>) -> impl Stream<Item = io::Result<Bytes>> {
    futures::stream::unfold(Some(messages), |messages| async move {
        let mut messages = messages?;
        match next(&mut messages).await {
            Ok(Some(message)) => Some((Ok(message.frame), Some(messages))),
            Ok(None) => None,
            Err(status) => Some((Err(io::Error::other(status.message().to_owned())), None)),
        }
    })
}
