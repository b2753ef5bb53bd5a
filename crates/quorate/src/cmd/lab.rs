//! `quorate soak` and `quorate bench`: replace this process with `quorate-lab`, passing the same arguments.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::CliError;

const LAB: &str = "quorate-lab";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Arguments for quorate-lab; see quorate-lab --help
    #[arg(
        value_name = "WORDS",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    _words: Vec<OsString>,
}

/// Returns only when there is no `quorate-lab`, or it can't be run.
pub(crate) fn take_over() -> CliError {
    let own = std::env::current_exe().unwrap_or_default();
    let beside = own.with_file_name(LAB);
    let lab = if beside.exists() {
        beside
    } else {
        PathBuf::from(LAB)
    };
    let mut command = Command::new(lab);
    command.args(std::env::args_os().skip(1));
    if let Some(path) = path_beginning_at(&own) {
        command.env("PATH", path);
    }
    let error = command.exec();
    if error.kind() == ErrorKind::NotFound {
        let missing = "soak and bench require quorate-lab, which was not found next to this program or on the PATH";
        let way_out =
            "unpack it from this release's quorate-lab-….tar.gz, or build it with make lab";
        return CliError::failed(anyhow::Error::msg(missing)).hint(way_out);
    }
    CliError::failed(error).context(format!("cannot run {LAB}"))
}

/// The `PATH` with this program's directory first, so that a `quorate-lab` from elsewhere uses this `quorate`.
fn path_beginning_at(own: &Path) -> Option<OsString> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).filter(|folder| !folder.as_os_str().is_empty());
    let all = own.parent().map(Path::to_owned).into_iter().chain(folders);
    std::env::join_paths(all).ok()
}
