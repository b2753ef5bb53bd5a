//! `quorate snapshot status`: verifies a snapshot file, reads every record and summarizes the contents.

use std::collections::BTreeSet;
use std::ffi::OsString;

use super::{SnapshotView, access};
use crate::answer::CommandOutput;
use crate::cmd::progress::Progress;
use crate::error::CliError;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Snapshot file: a path, or s3://, az:// or gs://bucket/key
    file: String,
    #[command(flatten)]
    access: access::Args,
}

#[cfg(test)]
impl Args {
    pub(super) fn of(file: String) -> Self {
        Self {
            file,
            access: access::Args::default(),
        }
    }
}

pub(super) async fn run(
    args: Args,
    options: &BTreeSet<OsString>,
) -> Result<CommandOutput, CliError> {
    let file = args.access.load(options)?.file(&args.file, false).await?;
    // The system's directory for temporary files: `TMPDIR`.
    let scratch = tempfile::tempdir()?;
    let mut progress = Progress::new("reading", "bytes");
    let mut bytes = 0;
    let (summary, rows) = file
        .scan(scratch.path(), |done, total| {
            bytes = total;
            progress.at(done, total);
        })
        .await?;
    drop(progress);
    let view = SnapshotView::new(file.display_name(), bytes, &summary, Some(&rows));
    CommandOutput::new(&view, view.text())
}
