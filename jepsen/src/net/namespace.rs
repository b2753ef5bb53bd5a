//! The harness's own network and mount namespaces. In the machine's, a firewall such as Docker's would drop the bridge's
//! packets.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::lab::is_root;

/// `isolate.sh` mounts this file over `/etc/resolv.conf`. It exists only inside the namespaces.
pub(super) const RESOLV_CONF: &str = "/run/quorate-faults/resolv.conf";

/// Runs this program again in new namespaces, unless it is already in them. Call it before any output or other effect.
///
/// # Errors
/// This is not root, or `isolate.sh` cannot be run.
pub fn isolate(kit: &Path) -> Result<()> {
    if Path::new(RESOLV_CONF).exists() {
        return Ok(());
    }
    if !is_root()? {
        bail!("this creates network namespaces, which needs root; run it as root");
    }
    let own = std::env::current_exe().context("this process has no executable")?;
    let script = kit.join("isolate.sh");
    let error = Command::new(&script)
        .arg(own)
        .args(std::env::args_os().skip(1))
        .exec();
    Err(error).with_context(|| format!("cannot run {}", script.display()))
}
