//! Checks a request's keys against the key prefixes to which the client's role is restricted.

use quorate_etcd::{KeyBounds, NamesKeys};
use quorate_etcd_server::permission_denied;
use tonic::{Request, Status};

use crate::grpc::Services;
use crate::metrics;

impl Services {
    /// The keys that a caller may use, as the layer that checks callers has noted them at the request.
    ///
    /// # Errors
    /// It has noted none, because the call's row in the table does not say that the method keeps to them.
    pub(crate) fn bounds_of<R>(&self, request: &Request<R>) -> Result<KeyBounds, Status> {
        if !self.host.config().access.enabled {
            return Ok(KeyBounds::all());
        }
        let noted = request.extensions().get::<KeyBounds>();
        noted.cloned().ok_or_else(permission_denied)
    }

    /// Refuses a request that names other keys than its caller may use.
    pub(super) fn check_keys<R: NamesKeys>(&self, request: &Request<R>) -> Result<(), Status> {
        self.check_within(&self.bounds_of(request)?, request.get_ref())
    }

    /// Refuses a message that names keys beyond these bounds, or a lease with such a key.
    pub(super) fn check_within(
        &self,
        bounds: &KeyBounds,
        message: &impl NamesKeys,
    ) -> Result<(), Status> {
        if bounds.is_all() {
            return Ok(());
        }
        let coordinator = self.host.coordinator()?;
        let mut is_within = message.keeps_to(bounds);
        for lease in message.leases() {
            let keeps = coordinator.etcd().lease_keeps_to(lease, bounds);
            is_within &= keeps.map_err(|error| error.to_grpc())?;
        }
        if is_within {
            return Ok(());
        }
        metrics::CALLERS_REFUSED.with(["role"]).increment(1);
        Err(permission_denied())
    }
}
