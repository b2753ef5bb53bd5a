//! The applied position while entries are applied. Every batch copies and stores it, but its membership rarely changes.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::AppliedState;
use crate::codec::{self, proto};
use crate::types::{LogId, StoredMembership};

/// An [`AppliedState`] that is cheap to clone and to encode.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    pub(crate) log_id: Option<LogId>,
    pub(crate) digest: [u8; 32],
    /// The membership, and its encoding as a field of [`proto::StateMeta`].
    membership: Arc<(StoredMembership, Vec<u8>)>,
}

impl Position {
    pub(crate) fn new(applied: AppliedState) -> Self {
        let field = proto::StateMeta {
            membership: Some(codec::put_stored_membership(&applied.membership)),
            ..Default::default()
        };
        Self {
            log_id: applied.log_id,
            digest: applied.digest,
            membership: Arc::new((applied.membership, field.encode_to_vec())),
        }
    }

    pub(crate) fn index(&self) -> Option<u64> {
        self.log_id.map(|id| id.index)
    }

    pub(crate) fn to_applied(&self) -> AppliedState {
        AppliedState {
            log_id: self.log_id,
            membership: self.membership.0.clone(),
            digest: self.digest,
        }
    }

    /// Encodes it as a [`proto::StateMeta`]. Protobuf merges the fields of concatenated messages.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let rest = proto::StateMeta {
            applied: codec::put_opt_id(&self.log_id),
            membership: None,
            digest: Bytes::copy_from_slice(&self.digest),
        };
        let mut encoded = Vec::with_capacity(self.membership.1.len() + rest.encoded_len());
        encoded.extend_from_slice(&self.membership.1);
        rest.encode_raw(&mut encoded);
        encoded
    }
}
