//! The subsystem's state and settings.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use quorate_leadership::{ApiError, Consistency, Node, Result};
use quorate_meta::{State, Ts};
use tokio::runtime::Handle;

/// The settings of [`Admin`].
#[derive(Clone, Debug, PartialEq)]
pub struct AdminSettings {
    /// The interval between periodic consistency checks.
    pub check_interval: Duration,
    /// How long the request token of an annotation write is kept, so that a retry is recognized.
    pub request_token_ttl: Duration,
}

/// A replica's administration subsystem.
pub struct Admin {
    pub(crate) node: Arc<Node>,
    pub(crate) settings: ArcSwap<AdminSettings>,
    pub(crate) background: Handle,
}

impl Admin {
    /// Creates the subsystem, which runs once it is passed to [`Node::start`]. Its loops run in `background`.
    pub fn new(settings: AdminSettings, node: Arc<Node>, background: Handle) -> Arc<Self> {
        Arc::new(Self {
            node,
            settings: ArcSwap::from_pointee(settings),
            background,
        })
    }

    /// Replaces the settings.
    pub fn apply_settings(&self, settings: AdminSettings) {
        self.settings.store(Arc::new(settings));
    }

    /// The cluster's current time. Only the leader has a clock, so a stale read uses the clock bound in the log, and a
    /// follower read fails with `NotLeader` and is forwarded.
    pub(crate) fn now(&self, state: &State, consistency: Consistency) -> Result<Ts> {
        match consistency {
            Consistency::Linearizable | Consistency::Forwarded(_) => {
                Ok(self.node.epoch()?.clock.stamp())
            }
            Consistency::CaughtUp => Err(ApiError::NotLeader { hint: None }),
            Consistency::Stale(_) => Ok(state.clock_bound()),
        }
    }
}
