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

/// How long it waits for a message before it checks the time.
const LOOK: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 100_000_000,
};
const AT_ONCE: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 0,
};
/// Time between two checks for ended connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// What the first process has sent.
enum PeerReport {
    Nothing,
    /// A heartbeat, perhaps with a caller's socket.
    Life(Option<OwnedFd>),
    /// The first process is gone.
    End,
}

/// Runs the second process until the first one ends. Standard input is connected to the first one.
pub fn run() -> ExitCode {
    match watch(&io::stdin(), SILENCE_MAX) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn watch(line: &impl AsFd, silence_max: Duration) -> io::Result<()> {
    let mut callers: Vec<TcpStream> = Vec::new();
    let (mut lived, mut swept) = (Instant::now(), Instant::now());
    loop {
        match listen(line)? {
            PeerReport::Nothing => {}
            PeerReport::Life(caller) => {
                lived = Instant::now();
                callers.extend(caller.map(TcpStream::from));
            }
            PeerReport::End => return Ok(()),
        }
        if lived.elapsed() > silence_max && !callers.is_empty() {
            // The first process logs it when it continues.
            let count = (callers.len() as u64).to_le_bytes();
            let _ = send(line, &count, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
            for caller in callers.drain(..) {
                // The connection may have ended already.
                let _ = caller.shutdown(Shutdown::Both);
            }
        } else if swept.elapsed() > SWEEP_INTERVAL {
            forget_the_gone(&mut callers);
            swept = Instant::now();
        }
    }
}

fn listen(line: &impl AsFd) -> io::Result<PeerReport> {
    let mut look = [PollFd::new(line, PollFlags::IN)];
    match poll(&mut look, Some(&LOOK)) {
        Ok(0) | Err(Errno::INTR) => return Ok(PeerReport::Nothing),
        Ok(_) => {}
        Err(error) => return Err(error.into()),
    }
    let mut sign = [0];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut beside = RecvAncillaryBuffer::new(&mut space);
    let mut parts = [IoSliceMut::new(&mut sign)];
    let heard = recvmsg(line, &mut parts, &mut beside, RecvFlags::CMSG_CLOEXEC)?;
    if heard.bytes == 0 {
        return Ok(PeerReport::End);
    }
    // `None` also if this process could take no further socket.
    let caller = beside.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
        _ => None,
    });
    Ok(PeerReport::Life(caller))
}

/// Drops connections that have ended.
fn forget_the_gone(callers: &mut Vec<TcpStream>) {
    let looks = callers
        .iter()
        .map(|caller| PollFd::new(caller, PollFlags::empty()));
    let mut looks: Vec<PollFd<'_>> = looks.collect();
    if poll(&mut looks, Some(&AT_ONCE)).is_err() {
        return;
    }
    let gone = PollFlags::HUP | PollFlags::ERR;
    let are_gone = looks.iter().map(|look| look.revents().intersects(gone));
    let are_gone: Vec<bool> = are_gone.collect();
    let mut are_gone = are_gone.into_iter();
    callers.retain(|_| !are_gone.next().unwrap_or(false));
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;
    use std::thread;

    use super::*;
    use crate::process::watchdog::{closed_connections, pair, tell};

    /// A caller's end of a connection, and the first process's.
    fn call() -> (TcpStream, TcpStream) {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let caller = TcpStream::connect(port.local_addr().unwrap()).unwrap();
        (caller, port.accept().unwrap().0)
    }

    #[test]
    fn callers_are_let_go_when_there_is_no_sign_of_life() {
        let (line, other_end) = pair().unwrap();
        let (mut caller, accepted) = call();
        tell(&line, Some(accepted.as_fd())).unwrap();
        let watching = thread::spawn(move || watch(&other_end, Duration::from_millis(300)));
        // Nothing but the watchdog can end this: `accepted` stays open.
        assert_eq!(caller.read(&mut [0]).unwrap(), 0);
        assert_eq!(closed_connections(&line), Some(1));
        drop((accepted, line));
        watching.join().unwrap().unwrap();
    }

    #[test]
    fn a_connection_that_has_ended_is_forgotten() {
        let (_caller, accepted) = call();
        let (_other, other_accepted) = call();
        let mut held = vec![accepted.try_clone().unwrap(), other_accepted];
        forget_the_gone(&mut held);
        assert_eq!(held.len(), 2);
        accepted.shutdown(Shutdown::Both).unwrap();
        forget_the_gone(&mut held);
        assert_eq!(held.len(), 1);
    }
}
