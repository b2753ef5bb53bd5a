//! The watchdog process. It has no runtime, logging or settings, and uses only sockets.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendFlags, recvmsg, send};

use super::SILENCE_MAX;

/// How long to wait for a message before checking whether the heartbeat is overdue.
const POLL_TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 100_000_000,
};
const NO_WAIT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 0,
};
/// Time between two checks for closed connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The result of waiting for a message from the main process.
enum Message {
    Nothing,
    /// A heartbeat, optionally with a client's socket.
    Heartbeat(Option<OwnedFd>),
    /// The main process has exited.
    Exited,
}

/// Runs the watchdog until the main process exits. Standard input must be a socket connected to the main process.
pub fn run() -> ExitCode {
    match watch(&io::stdin(), SILENCE_MAX) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn watch(control: &impl AsFd, silence_max: Duration) -> io::Result<()> {
    let mut clients: Vec<TcpStream> = Vec::new();
    let (mut last_heartbeat, mut last_sweep) = (Instant::now(), Instant::now());
    loop {
        match receive(control)? {
            Message::Nothing => {}
            Message::Heartbeat(client) => {
                last_heartbeat = Instant::now();
                clients.extend(client.map(TcpStream::from));
            }
            Message::Exited => return Ok(()),
        }
        if last_heartbeat.elapsed() > silence_max && !clients.is_empty() {
            // The main process logs the count when it resumes.
            let count = (clients.len() as u64).to_le_bytes();
            let _ = send(control, &count, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
            for client in clients.drain(..) {
                // The connection may already be closed.
                let _ = client.shutdown(Shutdown::Both);
            }
        } else if last_sweep.elapsed() > SWEEP_INTERVAL {
            remove_closed(&mut clients);
            last_sweep = Instant::now();
        }
    }
}

fn receive(control: &impl AsFd) -> io::Result<Message> {
    let mut fd = [PollFd::new(control, PollFlags::IN)];
    match poll(&mut fd, Some(&POLL_TIMEOUT)) {
        Ok(0) | Err(Errno::INTR) => return Ok(Message::Nothing),
        Ok(_) => {}
        Err(error) => return Err(error.into()),
    }
    let mut payload = [0];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut parts = [IoSliceMut::new(&mut payload)];
    let received = recvmsg(control, &mut parts, &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    if received.bytes == 0 {
        return Ok(Message::Exited);
    }
    // Also `None` if this process has run out of file descriptors.
    let client = ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
        _ => None,
    });
    Ok(Message::Heartbeat(client))
}

fn remove_closed(clients: &mut Vec<TcpStream>) {
    let fds = clients
        .iter()
        .map(|client| PollFd::new(client, PollFlags::empty()));
    let mut fds: Vec<PollFd<'_>> = fds.collect();
    if poll(&mut fds, Some(&NO_WAIT)).is_err() {
        return;
    }
    let closed = PollFlags::HUP | PollFlags::ERR;
    let are_closed = fds.iter().map(|fd| fd.revents().intersects(closed));
    let are_closed: Vec<bool> = are_closed.collect();
    let mut are_closed = are_closed.into_iter();
    clients.retain(|_| !are_closed.next().unwrap_or(false));
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;
    use std::thread;

    use super::*;
    use crate::process::watchdog::{closed_connections, pair, send_heartbeat};

    /// Returns the client's and the server's end of a new connection.
    fn connect() -> (TcpStream, TcpStream) {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let caller = TcpStream::connect(port.local_addr().unwrap()).unwrap();
        (caller, port.accept().unwrap().0)
    }

    #[test]
    fn callers_are_let_go_when_there_is_no_sign_of_life() {
        let (line, other_end) = pair().unwrap();
        let (mut caller, accepted) = connect();
        send_heartbeat(&line, Some(accepted.as_fd())).unwrap();
        let watching = thread::spawn(move || watch(&other_end, Duration::from_millis(300)));
        // Only the watchdog can make this read return, because `accepted` stays open.
        assert_eq!(caller.read(&mut [0]).unwrap(), 0);
        assert_eq!(closed_connections(&line), Some(1));
        drop((accepted, line));
        watching.join().unwrap().unwrap();
    }

    #[test]
    fn a_connection_that_has_ended_is_forgotten() {
        let (_caller, accepted) = connect();
        let (_other, other_accepted) = connect();
        let mut held = vec![accepted.try_clone().unwrap(), other_accepted];
        remove_closed(&mut held);
        assert_eq!(held.len(), 2);
        accepted.shutdown(Shutdown::Both).unwrap();
        remove_closed(&mut held);
        assert_eq!(held.len(), 1);
    }
}
