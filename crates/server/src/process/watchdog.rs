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
/// Longest time without a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Time between two heartbeats.
const SIGN_INTERVAL: Duration = Duration::from_millis(250);

/// The second process. It ends when this value is dropped, or when this process ends.
pub(crate) struct Watchdog {
    line: OwnedFd,
    _process: Child,
}

impl Watchdog {
    /// Starts the second process. If that fails, the log says so, and the ports are served all the same.
    pub(crate) fn start() -> Option<Arc<Self>> {
        let started = Self::spawn().inspect_err(|error| {
            tracing::warn!(%error, "failed to start the watchdog: if this replica hangs, etcd clients will keep waiting for it");
        });
        started.ok().map(Arc::new)
    }

    fn spawn() -> io::Result<Self> {
        let (line, other_end) = pair()?;
        let process = Command::new("/proc/self/exe")
            .arg0("quorate")
            .arg(SUBCOMMAND)
            // It needs none of the environment's secrets.
            .env_clear()
            .stdin(Stdio::from(other_end))
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self {
            line,
            _process: process,
        })
    }

    /// Sends heartbeats until the second process has ended.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut signs = tokio::time::interval(SIGN_INTERVAL);
        signs.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last_sent, mut last_stall) = (Instant::now(), Duration::ZERO);
        loop {
            signs.tick().await;
            if let Err(error) = tell(&self.line, None) {
                tracing::warn!(%error, "the watchdog exited: if this replica hangs, etcd clients will keep waiting for it");
                return;
            }
            let stalled = std::mem::replace(&mut last_sent, Instant::now()).elapsed();
            if stalled > SILENCE_MAX / 2 {
                last_stall = stalled;
            }
            if let Some(connections) = closed_connections(&self.line) {
                tracing::warn!(connections, stalled = ?last_stall, "this process stalled, and the watchdog closed its client connections");
            }
        }
    }

    /// Gives the second process a caller's socket. Without it, this connection stays open when the first one hangs.
    pub(crate) fn add_connection(&self, caller: BorrowedFd<'_>) {
        if let Err(error) = tell(&self.line, Some(caller)) {
            tracing::debug!(%error, "failed to register a connection with the watchdog");
        }
    }
}

/// Two connected sockets that keep messages apart.
fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let family = AddressFamily::UNIX;
    Ok(socketpair(
        family,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    )?)
}

/// How many connections the second process has closed, if it has reported any since the last call.
fn closed_connections(line: &OwnedFd) -> Option<u64> {
    let mut count = [0; 8];
    let (_, bytes) = recv(line, &mut count, RecvFlags::DONTWAIT).ok()?;
    (bytes == count.len()).then(|| u64::from_le_bytes(count))
}

/// Sends a heartbeat, with a caller's socket or without. Never waits: a full buffer has heartbeats enough.
fn tell(line: &OwnedFd, caller: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut beside = SendAncillaryBuffer::new(&mut space);
    if let Some(caller) = &caller {
        let caller = std::slice::from_ref(caller);
        beside.push(SendAncillaryMessage::ScmRights(caller));
    }
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    match sendmsg(line, &[IoSlice::new(&[1])], &mut beside, flags) {
        Err(rustix::io::Errno::AGAIN) if caller.is_none() => Ok(()),
        sent => Ok(sent.map(drop)?),
    }
}
