//! Revokes certificates, and lists the revoked ones.

use quorate_leadership::{ApiError, Consistency, Result};
use quorate_meta::command::Command;
use quorate_meta::pb;
use quorate_rpc::proto::quorate::admin::RevokedCertificate;

use crate::admin::Admin;
use crate::audit::trail_text;

impl Admin {
    /// The revoked certificates, in the order of their revocation.
    ///
    /// # Errors
    /// The read needs the leader, and this replica is not the leader.
    pub async fn revoked_certificates(
        &self,
        consistency: Consistency,
    ) -> Result<Vec<RevokedCertificate>> {
        let state = self.node.read(consistency).await?;
        let rows = state.revoked_certificates().iter().cloned();
        Ok(Vec::from_iter(rows.map(|it| RevokedCertificate {
            key_id: it.key_id,
            name: it.name,
            expires_ms: it.expires_ms,
        })))
    }

    /// Revokes every certificate with a public key.
    ///
    /// # Errors
    /// The key ID is malformed, too many are revoked, a member runs an older release, or this replica does not lead.
    pub async fn revoke_certificate(&self, certificate: RevokedCertificate) -> Result<()> {
        let epoch = self.node.epoch()?;
        let RevokedCertificate {
            key_id,
            name,
            expires_ms,
        } = certificate;
        if key_id.len() != 64
            || !key_id
                .bytes()
                .all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
            || expires_ms == 0
        {
            return Err(ApiError::Invalid(
                "a certificate needs an expiry, and a key ID of 64 lowercase hex digits".into(),
            ));
        }
        let row = pb::RevokedCertificate {
            key_id,
            name: trail_text(&name),
            expires_ms,
        };
        epoch
            .propose_unfenced_essential(Command::RevokeCertificate(row))
            .await
            .map(drop)
    }
}
