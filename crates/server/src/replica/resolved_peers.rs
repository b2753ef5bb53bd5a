//! Remembers across restarts which IP addresses the members' names resolved to, so that a replica can start while DNS
//! is down. The file is only a hint: it is not synced, and is ignored if it cannot be read.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quorate_replica::links::GrpcLinks;
use quorate_replica::transport::MemberLinks;

use super::host::Host;

/// The file's name in the data directory. Each line is `HOST:PORT IP:PORT`.
const FILE: &str = "resolved-peers";

type Resolved = BTreeMap<String, SocketAddr>;

/// Reads the saved socket address of each peer address.
pub(crate) fn read(directory: &Path) -> Resolved {
    let text = std::fs::read_to_string(directory.join(FILE)).unwrap_or_default();
    let entry = |line: &str| {
        let (address, socket) = line.split_once(' ')?;
        Some((address.to_owned(), socket.parse().ok()?))
    };
    text.lines().filter_map(entry).collect()
}

fn write(directory: &Path, resolved: &Resolved) -> std::io::Result<()> {
    let lines = resolved
        .iter()
        .map(|(address, socket)| format!("{address} {socket}\n"));
    let temporary = directory.join(format!("{FILE}.tmp"));
    std::fs::write(&temporary, lines.collect::<String>())?;
    std::fs::rename(temporary, directory.join(FILE))
}

/// Rewrites the file whenever a member responds at another IP address.
pub(crate) async fn keep_current(host: &Arc<Host>, links: &GrpcLinks) -> Infallible {
    let (mut changes, mut written) = (links.changes(), Resolved::new());
    loop {
        let resolved = links.resolved();
        if resolved != written && host.check_files().await.is_none() {
            written = resolved.clone();
            let directory = host.data_dir().path().to_owned();
            let outcome = tokio::task::spawn_blocking(move || write(&directory, &resolved)).await;
            if let Ok(Err(error)) = outcome {
                tracing::warn!(%error, "failed to save the members' IP addresses; a restart will need DNS");
            }
        }
        // This cannot fail, because `links` holds the sender.
        let _ = changes.changed().await;
    }
}
