//! An admitted request, which is authorized again whenever credentials have changed.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use http::Uri;
use parking_lot::Mutex;
use quorate_etcd::KeyBounds;
use quorate_etcd_server::{WatchBounds, permission_denied};
use quorate_rpc::status::not_applied;
use tokio::time::{Instant, sleep};
use tonic::{Code, Request, Status};

use super::gate::{Gate, Generation, RANGE, Stage};
use super::{AccessError, Presented};

/// How long a decision holds while the state does not change. Tokens expire, and the operator token is a file.
const RECHECK: Duration = Duration::from_millis(250);

/// Among the extensions of every request that has passed the authorization layer, unless any client may send it.
pub(crate) struct Admission {
    gate: Arc<Gate>,
    uri: Uri,
    client: Presented,
    decision: Mutex<Option<Decision>>,
    /// The key bounds that the handler has asked for last.
    used: Mutex<Option<KeyBounds>>,
}

struct Decision {
    generation: Generation,
    at: Instant,
    keys: KeyBounds,
}

impl Admission {
    pub(super) fn new(gate: Arc<Gate>, uri: Uri, client: Presented) -> Arc<Self> {
        Arc::new(Self {
            gate,
            uri,
            client,
            decision: Mutex::default(),
            used: Mutex::default(),
        })
    }

    pub(crate) fn of<R>(request: &Request<R>) -> Result<&Arc<Self>, Status> {
        request.extensions().get().ok_or_else(permission_denied)
    }

    /// Authorizes the request, unless the last decision still holds.
    pub(super) fn check(&self) -> Result<KeyBounds, AccessError> {
        let (generation, at) = (self.gate.generation(), Instant::now());
        let mut decision = self.decision.lock();
        let stage = match &*decision {
            Some(last) if last.generation == generation && at < last.at + RECHECK => {
                return Ok(last.keys.clone());
            }
            Some(_) => Stage::Admitted,
            None => Stage::New,
        };
        let keys = self.gate.check(self.uri.path(), &self.client, stage)?;
        Ok(decision
            .insert(Decision {
                generation,
                at,
                keys,
            })
            .keys
            .clone())
    }

    /// Records a rejection, and returns the error for the client.
    pub(super) fn reject(&self, error: &AccessError) -> Status {
        let status = error.to_status(self.uri.path());
        if *error != AccessError::Joining {
            self.gate
                .note_rejection(self.uri.path(), &self.client, status.code(), error.text());
        }
        status
    }

    /// Records that a handler has denied access. Of a forwarded request, the client's own replica does.
    pub(crate) fn note_denied(&self) {
        if !self.client.is_forwarded {
            self.gate.note_rejection(
                self.uri.path(),
                &self.client,
                Code::PermissionDenied,
                "permission denied",
            );
        }
    }

    /// Checks that the client may still have what its request has read.
    pub(super) fn check_read(&self) -> Result<(), Status> {
        let keys = self.check().map_err(|error| self.reject(&error))?;
        match &*self.used.lock() {
            Some(used) if !keys.is_all() && *used != keys => Err(not_applied(Status::unavailable(
                "the permissions have changed meanwhile; try again",
            ))),
            _ => Ok(()),
        }
    }

    /// The current key bounds of a long-running request, or the error that ends it.
    pub(crate) fn check_running(&self) -> Result<KeyBounds, Status> {
        self.check().map_err(|error| {
            let status = self.reject(&error);
            match error {
                // etcd's clients log in and resume only after this code.
                AccessError::NoUser
                | AccessError::InvalidUserToken
                | AccessError::Behind
                | AccessError::Joining => Status::unavailable(format!(
                    "credentials have changed; log in again ({})",
                    status.message()
                )),
                _ => Status::unauthenticated(status.message()),
            }
        })
    }

    /// Waits until the client would be rejected. It checks whenever it is polled.
    pub(super) async fn revoked(self: Arc<Self>) -> Status {
        let mut changes = self.gate.changes();
        let mut wakeups = pin!(async {
            loop {
                let is_changed = match &mut changes {
                    Some(changes) if !self.gate.is_enforced() => changes.changed().await.is_ok(),
                    _ => false,
                };
                if !is_changed {
                    sleep(2 * RECHECK).await;
                }
            }
        });
        poll_fn(|cx| {
            let _: Poll<()> = wakeups.as_mut().poll(cx);
            self.check_running()
                .err()
                .map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// The etcd keys that the client may watch, as its permissions change.
    pub(crate) fn watch_bounds(self: &Arc<Self>) -> WatchBounds {
        let (own, noting, mut seen) = (self.clone(), self.clone(), None);
        WatchBounds {
            changes: self.gate.changes(),
            refresh: Box::new(move || {
                let now = own.gate.generation();
                (seen.replace(now) != Some(now))
                    .then(|| own.check_running())
                    .transpose()
            }),
            on_denied: Box::new(move || noting.note_denied()),
        }
    }
}

impl Gate {
    /// The etcd keys that the client of a request may use now.
    pub(crate) fn key_bounds<R>(&self, request: &Request<R>) -> Result<KeyBounds, Status> {
        let Some(admission) = request.extensions().get::<Arc<Admission>>() else {
            // The fast path has just authorized it.
            let keys = request.extensions().get::<KeyBounds>().cloned();
            let keys = keys.or_else(|| (!self.is_enforced()).then(KeyBounds::all));
            return keys.ok_or_else(|| AccessError::NoUser.to_status(RANGE));
        };
        let keys = admission
            .check()
            .map_err(|error| error.to_status(admission.uri.path()))?;
        Ok(admission.used.lock().insert(keys).clone())
    }
}
