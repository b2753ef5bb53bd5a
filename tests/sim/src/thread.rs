//! Each run has its own thread, so that no thread-local state leaks into it.
//!
//! Invariant: a panic anywhere on the thread fails the run and ends it, even if it is caught.

use std::cell::RefCell;
use std::panic::{self, PanicHookInfo};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Once};
use std::time::Duration;

use tokio::runtime::{Builder, RngSeed};
use tokio::sync::Notify;

/// Real time after which a run counts as stuck: some task spins while simulated time stands still.
const REAL_TIME_MAX: Duration = Duration::from_secs(120);
/// How often a run gets that time again while its simulated time advances. An unoptimized build needs this.
const EXTENSIONS_MAX: u32 = 4;

type Tell = Box<dyn Fn(String)>;

thread_local! {
    static ON_PANIC: RefCell<Option<Tell>> = const { RefCell::new(None) };
}

/// Calls `tell` with the text of each panic on this thread. tokio could end a runtime after a panic, but then it drops
/// tasks while none may wake another, which aborts the whole process.
fn on_panic(tell: Tell) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic: &PanicHookInfo<'_>| {
            print(panic);
            let text = panic.payload_as_str().unwrap_or("no text");
            // The variable may be destroyed already when a thread ends.
            let _ = ON_PANIC.try_with(|tell| {
                if let Some(tell) = &*tell.borrow() {
                    tell(format!("panicked: {text}"));
                }
            });
        }));
    });
    ON_PANIC.set(Some(tell));
}

/// Runs `work` in simulated time, with random numbers that follow from `seed`.
///
/// # Errors
/// Something panicked, or it did not end.
pub(super) fn on_a_thread<T, F, Fut>(seed: u64, work: F) -> Result<T, String>
where
    T: Send + 'static,
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = T>,
{
    let (done, ended) = channel();
    let has_advanced = Arc::new(AtomicBool::new(false));
    let advances = Arc::clone(&has_advanced);
    let thread = std::thread::Builder::new().name(format!("seed-{seed}"));
    let started = thread.spawn(move || {
        let (panicked, stop) = (done.clone(), Arc::new(Notify::new()));
        let stopped = Arc::clone(&stop);
        on_panic(Box::new(move |text| {
            // The receiver is gone if the run was given up.
            drop(panicked.send(Err(text)));
            stop.notify_one();
        }));
        quorate_raft_store::runtime::seed_thread(seed);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // Simulated time advances when every task waits.
            .on_thread_park(move || advances.store(true, Ordering::Relaxed))
            .rng_seed(RngSeed::from_bytes(&seed.to_be_bytes()))
            .build()
            .expect("a runtime without I/O needs nothing from the system");
        runtime.block_on(async {
            tokio::select! {
                biased;
                result = work() => drop(done.send(Ok(result))),
                () = stopped.notified() => {}
            }
        });
    });
    let mut extensions = 0;
    let result = loop {
        match ended.recv_timeout(REAL_TIME_MAX) {
            Err(RecvTimeoutError::Timeout)
                if extensions < EXTENSIONS_MAX && has_advanced.swap(false, Ordering::Relaxed) =>
            {
                extensions += 1
            }
            result => break result,
        }
    };
    let waited = REAL_TIME_MAX * (extensions + 1);
    match (started, result) {
        (_, Ok(result)) => result,
        (Err(error), _) => Err(format!("no thread can be had: {error}")),
        (_, Err(RecvTimeoutError::Timeout)) => Err(format!("stuck: not done in {waited:?}")),
        (_, Err(RecvTimeoutError::Disconnected)) => Err("the run ended without a word".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_any_task_fails_the_run() {
        let failed = on_a_thread(1, || async {
            let task = tokio::spawn(async { panic!("on purpose") });
            task.await.is_err()
        });
        assert_eq!(failed, Err("panicked: on purpose".to_owned()));
        assert_eq!(on_a_thread(1, || async { 7 }), Ok(7));
    }

    #[test]
    fn a_panic_ends_the_run() {
        let (held, let_go) = channel::<()>();
        let failed = on_a_thread(1, || async move {
            let _held = held;
            tokio::spawn(async { panic!("on purpose") });
            std::future::pending::<()>().await;
        });
        assert!(failed.is_err());
        assert_eq!(
            let_go.recv_timeout(REAL_TIME_MAX),
            Err(RecvTimeoutError::Disconnected)
        );
    }
}
