//! `quorate snapshot save`: asks one replica for its state and writes it into a file, or to stdout.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorate_raft_store::SnapshotReceiver;
use quorate_rpc::Client;
use quorate_rpc::proto::quorate::admin::{SaveSnapshotRequest, SaveSnapshotResponse};
use tonic::{Status, Streaming};

use super::SnapshotView;
use super::target::Target;
use crate::answer::CommandAnswer;
use crate::cmd::progress::Progress;
use crate::cmd::{admin, refused, within};
use crate::context::Context;
use crate::error::CliError;
use crate::shutdown;

/// How long a replica may take to begin: it may have to catch up first.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(90);
/// How long it may take for one frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File to write: a path, file:///path, s3://bucket/key, or `-` for stdout. An existing file is replaced once the
    /// new one is complete
    file: String,
    /// Save a state that includes the log up to this index; wait for the replica if it is not there yet
    #[arg(long, default_value_t = 0, value_name = "INDEX")]
    min_index: u64,
}

pub(super) async fn run(context: &Context, args: Args) -> Result<CommandAnswer, CliError> {
    let target = Target::at(&args.file)?;
    let client = context.client()?;
    let cancel = shutdown::token(false)?;
    let (mut messages, replica) = begin(&client, args.min_index).await?;
    let first = next(&mut messages).await.map_err(refused)?;
    let bytes_estimate = first.map_or(0, |first| first.bytes_estimate);
    let mut progress = Progress::new("saving", "bytes");
    let (mut receiver, mut received) = (SnapshotReceiver::default(), 0);
    let frames = Box::pin(frames(messages).take_until(cancel.cancelled()));
    let bytes = target
        .write(frames, |frame| match frame {
            Some(frame) => {
                receiver.push(frame)?;
                received += frame.len() as u64;
                progress.at(received, bytes_estimate);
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
    let view = SnapshotView::new(target.place(), bytes, &receiver.finish()?, None);
    let text = format!("saved from {replica}\n\n{}", view.text());
    if matches!(target, Target::Stdout) {
        quorate_runtime::stderr::tell!("{text}");
        return Ok(CommandAnswer::silent());
    }
    CommandAnswer::new(&view, text)
}

/// The first replica of those given that sends its state, and its address.
async fn begin(
    client: &Client,
    min_index: u64,
) -> Result<(Streaming<SaveSnapshotResponse>, String), CliError> {
    let mut failed = None;
    for address in client.endpoints() {
        let request = within(SaveSnapshotRequest { min_index }, BEGIN_TIMEOUT);
        let asked = async {
            let replica = client.channel_to(&address).await?;
            let answer = admin(replica).save_snapshot(request).await;
            answer.map_err(refused).map(tonic::Response::into_inner)
        };
        match asked.await {
            Ok(messages) => return Ok((messages, address)),
            Err(error) => failed = Some(error.context(format!("{address} sends no snapshot"))),
        }
    }
    Err(failed.unwrap_or_else(|| CliError::usage("no replica was named")))
}

async fn next(
    messages: &mut Streaming<SaveSnapshotResponse>,
) -> Result<Option<SaveSnapshotResponse>, Status> {
    tokio::time::timeout(FRAME_TIMEOUT, messages.message())
        .await
        .unwrap_or_else(|_| {
            Err(Status::deadline_exceeded(format!(
                "nothing came for {} s",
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
