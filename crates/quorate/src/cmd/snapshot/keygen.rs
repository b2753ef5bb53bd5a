//! `quorate snapshot keygen`: creates a key file for encrypted backups.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use crate::answer::CommandOutput;
use crate::error::CliError;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The file to create; it must not exist
    file: PathBuf,
}

pub(super) fn run(args: &Args) -> Result<CommandOutput, CliError> {
    let shown = args.file.display().to_string();
    let write = || {
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&args.file)?;
        writeln!(file, "{}", quorate_backup::generate_key())?;
        file.sync_all()
    };
    write().map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => CliError::failed(anyhow::anyhow!("{shown} already exists"))
            .hint("to rotate keys, create another file and add its line to this one"),
        _ => CliError::failed(error).context(format!("cannot write {shown}")),
    })?;
    let text = format!(
        "created {shown}\nKeep a copy outside the cluster and the backup target: nothing can be restored without it."
    );
    CommandOutput::new(&serde_json::json!({ "file": shown }), text)
}
