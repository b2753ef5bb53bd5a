//! Handles Ctrl-C during a migration: either cuts over, or stops so that the migration can be resumed.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::mirror::QUIET;
use crate::error::CliError;

/// How far a migration is, which decides what a signal does.
#[derive(Debug, Default)]
pub(super) struct Stage {
    /// Clients can move over as soon as the source is idle.
    pub(super) move_over: CancellationToken,
    follows: AtomicBool,
    copied: AtomicU64,
}

impl Stage {
    /// Notes how many keys are copied. The number does not fall while all keys are compared again.
    pub(super) fn copied(&self, keys: u64) {
        self.copied.fetch_max(keys, Ordering::Relaxed);
    }

    /// Everything is copied and changes follow: the next signal lets clients move over.
    pub(super) fn complete(&self) {
        self.follows.store(true, Ordering::Relaxed);
    }

    /// Waits for the signal that ends the command, and says what it leaves. A signal that comes while changes follow
    /// lets clients move over instead.
    pub(super) async fn stopped(&self) -> CliError {
        match self.ending().await {
            Ok(()) => {
                let copied = self.copied.load(Ordering::Relaxed);
                CliError::failed(anyhow::anyhow!("interrupted after copying {copied} keys"))
            }
            Err(error) => error.into(),
        }
    }

    async fn ending(&self) -> io::Result<()> {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if !self.follows.load(Ordering::Relaxed) || self.move_over.is_cancelled() {
                return Ok(());
            }
            self.move_over.cancel();
            quorate_runtime::stderr::tell!(
                "cutting over once the source has had no writes for {} s; press Ctrl-C again to exit without \
                 cutting over",
                QUIET.as_secs()
            );
        }
    }
}
