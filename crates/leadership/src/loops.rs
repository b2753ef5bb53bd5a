//! Runs an epoch's background loops, including the two that this crate defines.

pub(crate) mod time;
mod timestamps;

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_runtime::tasks::run_restarting_until;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::epoch::Epoch;
use crate::node::Node;

type Loop = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The loops that run for as long as an epoch lasts.
pub struct Loops {
    cancel: CancellationToken,
    loops: Vec<(&'static str, Handle, Loop)>,
}

impl Loops {
    pub(crate) fn new(node: &Arc<Node>, epoch: &Arc<Epoch>) -> Self {
        let mut loops = Self {
            cancel: epoch.cancel.clone(),
            loops: Vec::new(),
        };
        loops.add("time", node, epoch, time::run);
        loops.add("timestamps", node, epoch, timestamps::run);
        loops
    }

    /// Adds a loop that is called with its subsystem (`owner`) and the subsystem's `state` for this epoch. A loop that
    /// panics is restarted, so it must keep no essential state of its own.
    pub fn add<O, S, F>(
        &mut self,
        name: &'static str,
        owner: &Arc<O>,
        state: &Arc<S>,
        run: impl Fn(Arc<O>, Arc<S>) -> F + Send + Sync + 'static,
    ) where
        O: Send + Sync + 'static,
        S: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.add_on(&Handle::current(), name, owner, state, run);
    }

    /// Like [`add`](Self::add), for a loop that runs in another runtime.
    pub fn add_on<O, S, F>(
        &mut self,
        runtime: &Handle,
        name: &'static str,
        owner: &Arc<O>,
        state: &Arc<S>,
        run: impl Fn(Arc<O>, Arc<S>) -> F + Send + Sync + 'static,
    ) where
        O: Send + Sync + 'static,
        S: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (owner, state) = (owner.clone(), state.clone());
        let run = move || run(owner.clone(), state.clone()).boxed();
        self.loops.push((name, runtime.clone(), Box::new(run)));
    }

    pub(crate) fn spawn(self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for (name, runtime, run) in self.loops {
            let cancel = self.cancel.clone();
            let running = async move {
                run_restarting_until(name, &cancel, run).await;
            };
            tasks.spawn_on(running, &runtime);
        }
        tasks
    }
}
