//! Sends the leader's history with its entries and snapshots, so that a follower compares it before it accepts them.
//! Earlier releases skip the field.

use std::sync::Arc;

use bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_meta::pb::{History, HistoryTrailer};

use crate::machine::SharedHistory;

/// Returns a function that appends the history to the first message of a stream, and again when it has changed.
pub(super) fn trailing(history: SharedHistory) -> impl FnMut(Bytes) -> Bytes {
    let mut sent = Arc::default();
    move |message| {
        let current = history.load();
        if current.epochs.is_empty() || Arc::ptr_eq(&current, &sent) {
            return message;
        }
        sent = Arc::clone(&current);
        let history = Some(History::clone(&sent));
        [&message, &HistoryTrailer { history }.encode_to_vec()[..]]
            .concat()
            .into()
    }
}

/// The history that follows a message, if one does.
pub(crate) fn trailer_of(message: &[u8]) -> Result<Option<History>, DecodeError> {
    Ok(HistoryTrailer::decode(message)?.history)
}
