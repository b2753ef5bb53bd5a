//! Runs a part of the benchmark on a thread of its own, as if it were another process.

use anyhow::Result;
use tokio::runtime::{Builder, Handle, Runtime};

/// A runtime with one thread. Dropping it ends its tasks.
pub(super) struct Apart {
    runtime: Option<Runtime>,
    handle: Handle,
}

impl Apart {
    pub(super) fn start(name: &str) -> Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(name)
            .enable_all()
            .build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for Apart {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
