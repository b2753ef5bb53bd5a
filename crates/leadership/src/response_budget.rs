//! Limits the size of a response that the request does not bound.

use prost::Message;
use quorate_rpc::MAX_ENCODE_BYTES;

use crate::error::{ApiError, Result};

/// The maximum size of a response that the client can request in parts.
pub const PART_BYTES_MAX: usize = 64 << 20;

/// The bytes left for the messages of an answer.
pub struct ResponseBudget {
    bytes: usize,
    left: usize,
    /// What to do about an answer that is too long.
    advice: &'static str,
}

impl ResponseBudget {
    /// For an answer that can be asked for in parts.
    pub fn of_part(advice: &'static str) -> Self {
        Self::new(PART_BYTES_MAX, advice)
    }

    /// For an answer that comes as a whole.
    pub fn of_whole(advice: &'static str) -> Self {
        Self::new(MAX_ENCODE_BYTES, advice)
    }

    /// For a response of at most `bytes`.
    pub fn new(bytes: usize, advice: &'static str) -> Self {
        Self {
            bytes,
            left: bytes,
            advice,
        }
    }

    /// Takes room for a message, and returns whether there was enough. The first one always fits, so that a caller
    /// who continues after the last message makes progress.
    pub fn fits(&mut self, message: &impl Message) -> bool {
        // Its tag and length take room, too.
        let bytes = message.encoded_len() + 6;
        let fits = bytes <= self.left || self.left == self.bytes;
        self.left = self.left.saturating_sub(bytes);
        fits
    }

    /// Takes room for a message.
    ///
    /// # Errors
    /// There is none: the answer would get too long.
    pub fn take(&mut self, message: &impl Message) -> Result<()> {
        if self.fits(message) {
            return Ok(());
        }
        Err(ApiError::Invalid(format!(
            "the response exceeds {} MiB; {}",
            self.bytes >> 20,
            self.advice
        )))
    }
}

#[cfg(test)]
mod tests {
    use quorate_rpc::proto::milvus::common::Status;

    use super::*;

    fn message(bytes: usize) -> Status {
        Status {
            reason: "x".repeat(bytes),
            ..Default::default()
        }
    }

    #[test]
    fn an_answer_is_refused_where_it_gets_too_long() {
        let mut room = ResponseBudget::new(1 << 20, "ask for less");
        for _ in 0..10 {
            assert_eq!(room.take(&message(100_000)), Ok(()));
        }
        let refused = room.take(&message(100_000));
        assert!(refused.is_err_and(|error| error.to_string().contains("1 MiB; ask for less")));
    }

    #[test]
    fn a_part_has_one_message_at_least() {
        let mut room = ResponseBudget::new(1000, "");
        assert!(room.fits(&message(2000)));
        assert!(!room.fits(&message(1)));
    }
}
