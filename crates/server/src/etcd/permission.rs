//! Checks a request's keys against the key prefixes of the client's role, or the permissions of its user.

use quorate_etcd::{KeyBounds, NamesKeys};
use quorate_etcd_server::permission_denied;
use tonic::{Request, Status};

use super::EtcdServices;

impl EtcdServices {
    /// Rejects a request that names keys outside the client's key bounds.
    pub(super) fn check_keys<R: NamesKeys>(&self, request: &Request<R>) -> Result<(), Status> {
        self.check_within(&self.gate.key_bounds(request)?, request.get_ref())
    }

    /// Rejects a message that names a key outside `bounds`, or a lease to which such a key is attached.
    pub(super) fn check_within(
        &self,
        bounds: &KeyBounds,
        message: &impl NamesKeys,
    ) -> Result<(), Status> {
        if bounds.is_all() {
            return Ok(());
        }
        let replica = self.host.member()?;
        let mut is_within = message.keeps_to(bounds);
        if let Some(access) = message.lease_access(bounds) {
            for lease in message.leases() {
                let keeps = replica.etcd().lease_keeps_to(lease, bounds, access);
                is_within &= keeps.map_err(|error| error.to_grpc())?;
            }
        }
        is_within.then_some(()).ok_or_else(permission_denied)
    }
}
