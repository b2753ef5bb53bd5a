//! Closes the connections of etcd clients and Milvus when this process hangs.
//!
//! A suspended process keeps its connections open, and client libraries wait on them for half a minute or more. A
//! second process therefore holds the same sockets and shuts them down when the main process stops sending heartbeats.

mod process;

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{
    AddressFamily, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketFlags,
    SocketType, recv, sendmsg, socketpair,
};
use tokio::process::{Child, Command};
use tokio::time::{Instant, MissedTickBehavior};

pub use process::run;

/// The first command-line argument of the watchdog process.
pub const SUBCOMMAND: &str = "watchdog";
/// The watchdog closes the client connections after this long without a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// A handle to the watchdog process, which exits when this value is dropped or the main process exits.
pub(crate) struct Watchdog {
    control: OwnedFd,
    _process: Child,
}

impl Watchdog {
    /// Starts the watchdog process. On failure, logs a warning and returns `None`; the replica runs without a watchdog.
    pub(crate) fn start() -> Option<Arc<Self>> {
        let started = Self::spawn().inspect_err(|error| {
            tracing::warn!(%error, "failed to start the watchdog: if this replica hangs, etcd clients will keep waiting for it");
        });
        started.ok().map(Arc::new)
    }

    fn spawn() -> io::Result<Self> {
        let (control, other_end) = pair()?;
        let process = Command::new("/proc/self/exe")
            .arg0("quorate")
            .arg(SUBCOMMAND)
            // The environment may contain secrets, and the watchdog needs nothing from it.
            .env_clear()
            .stdin(Stdio::from(other_end))
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self {
            control,
            _process: process,
        })
    }

    /// Sends heartbeats until the watchdog process exits.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last_sent, mut last_stall) = (Instant::now(), Duration::ZERO);
        loop {
            ticks.tick().await;
            if let Err(error) = send_heartbeat(&self.control, None) {
                tracing::warn!(%error, "the watchdog exited: if this replica hangs, etcd clients will keep waiting for it");
                return;
            }
            let stalled = std::mem::replace(&mut last_sent, Instant::now()).elapsed();
            if stalled > SILENCE_MAX / 2 {
                last_stall = stalled;
            }
            if let Some(connections) = closed_connections(&self.control) {
                tracing::warn!(connections, stalled = ?last_stall, "this process stalled, and the watchdog closed its client connections");
            }
        }
    }

    /// Passes a client's socket to the watchdog process. If that fails, the connection stays open during a hang.
    pub(crate) fn add_connection(&self, client: BorrowedFd<'_>) {
        if let Err(error) = send_heartbeat(&self.control, Some(client)) {
            tracing::debug!(%error, "failed to register a connection with the watchdog");
        }
    }
}

/// Creates a socket pair that preserves message boundaries.
fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let family = AddressFamily::UNIX;
    Ok(socketpair(
        family,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    )?)
}

/// The number of connections that the watchdog process has closed, if it has sent a new report.
fn closed_connections(control: &OwnedFd) -> Option<u64> {
    let mut count = [0; 8];
    let (_, bytes) = recv(control, &mut count, RecvFlags::DONTWAIT).ok()?;
    (bytes == count.len()).then(|| u64::from_le_bytes(count))
}

/// Sends a heartbeat, optionally with a client's socket, without blocking. If the buffer is full, a plain heartbeat is
/// dropped, because others are already queued.
fn send_heartbeat(control: &OwnedFd, client: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if let Some(client) = &client {
        let client = std::slice::from_ref(client);
        ancillary.push(SendAncillaryMessage::ScmRights(client));
    }
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    match sendmsg(control, &[IoSlice::new(&[1])], &mut ancillary, flags) {
        Err(rustix::io::Errno::AGAIN) if client.is_none() => Ok(()),
        sent => Ok(sent.map(drop)?),
    }
}
