//! Lowers the priority of threads that read, compress or verify snapshots. Unlike writes, this work does not block
//! clients.
//!
//! Invariant: a thread with lowered priority does no other work, because its priority cannot be raised again.

use std::cell::Cell;
use std::sync::LazyLock;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::io;
use rustix::process::{getpid, getpriority_process, setpriority_process};

/// Added to the niceness of this process. With more, a snapshot would not get to its end while all processors are busy.
const NICENESS: i32 = 9;
/// The same for threads that serve calls. While processors are short, these get less than half as much time as
/// Raft, which needs little.
const NICENESS_OF_CALLS: i32 = 4;
/// A yield that takes longer has let more than one write pass: the CPUs are saturated.
const SLOW_YIELD: Duration = Duration::from_millis(1);
/// After such a yield, a thread does not yield for this many times as long.
const YIELD_BACKOFF: u32 = 4;

thread_local! {
    static NEXT_YIELD: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// What the process was started with: `nice`, or `Nice=` of a unit. Its first thread keeps it longest.
static OWN_NICENESS: LazyLock<io::Result<i32>> =
    LazyLock::new(|| getpriority_process(Some(getpid())));

/// Yields this processor to whoever waits for it.
///
/// Linux lets a thread go on until its next tick, up to 4 ms later, whatever its priority: a write, which
/// goes through a dozen threads, would wait as often. Call it every tenth of a millisecond or so.
///
/// On saturated CPUs, each yield forfeits a whole time slice, and a replica would wait many times longer for its
/// snapshot. So slow yields take at most a fifth of the time.
pub(super) fn let_pass() {
    let started = Instant::now();
    if NEXT_YIELD.get().is_some_and(|next| started < next) {
        return;
    }
    thread::yield_now();
    let took = started.elapsed();
    NEXT_YIELD.set((took > SLOW_YIELD).then(|| started + took * (1 + YIELD_BACKOFF)));
}

/// Lowers the priority of this thread below that of everything ordinary on this machine, for good.
pub fn lower_thread_priority() {
    lower(NICENESS);
}

/// Gives this thread a lower priority than those of Raft and the log, for good. It matters while processors are
/// short.
pub fn lower_call_thread_priority() {
    lower(NICENESS_OF_CALLS);
}

/// On Linux each thread has a niceness of its own.
fn lower(by: i32) {
    let lowered = OWN_NICENESS.and_then(|own| setpriority_process(None, own + by));
    if let Err(error) = lowered {
        tracing::debug!(%error, "failed to lower a thread's priority");
    }
}

/// Runs work on a thread of its own with low priority. A runtime that shuts down waits for it.
pub(super) fn run_low_priority(name: &'static str, work: impl FnOnce() + Send + 'static) {
    let work = move || {
        lower_thread_priority();
        // Whoever waits for the work finds that it was given up.
        quorate_runtime::tasks::once_thread(name, work);
    };
    tokio::task::spawn_blocking(move || {
        let thread = thread::Builder::new().name(name.into()).spawn(work);
        match thread.map(JoinHandle::join) {
            // A panic has been logged already.
            Ok(_) => {}
            Err(error) => tracing::error!(%error, %name, "cannot start a thread"),
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The highest there is.
    const NICENESS_MAX: i32 = 19;

    #[test]
    fn a_process_that_is_nice_has_threads_that_are_nicer() {
        let own = getpriority_process(Some(getpid())).expect("a process has a niceness") + 1;
        setpriority_process(Some(getpid()), own).expect("everybody may be nicer");
        for (lower, by) in [
            (lower_call_thread_priority as fn(), 4),
            (lower_thread_priority, 9),
        ] {
            let lowered = thread::spawn(move || {
                lower();
                getpriority_process(None)
            });
            let niceness = lowered.join().expect("the thread ends well");
            assert_eq!(niceness, Ok((own + by).min(NICENESS_MAX)));
        }
    }
}
