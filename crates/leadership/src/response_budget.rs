//! Limits the size of a response that the request does not bound.

use prost::Message;
use quorate_rpc::MAX_ENCODE_BYTES;

use crate::error::{ApiError, Result};

/// The maximum size of a response that the client can request in parts.
pub const PART_BYTES_MAX: usize = 64 << 20;

/// Tracks how many bytes a response has left for further messages.
pub struct ResponseBudget {
    bytes: usize,
    left: usize,
    /// Appended to the error when the response is too large.
    advice: &'static str,
}

impl ResponseBudget {
    /// A budget for a response that the client can request in parts.
    pub fn of_part(advice: &'static str) -> Self {
        Self::new(PART_BYTES_MAX, advice)
    }

    /// A budget for a response that cannot be split.
    pub fn of_whole(advice: &'static str) -> Self {
        Self::new(MAX_ENCODE_BYTES, advice)
    }

    /// A budget of `bytes`. If it is exceeded, the error message ends with `advice`.
    pub fn new(bytes: usize, advice: &'static str) -> Self {
        Self {
            bytes,
            left: bytes,
            advice,
        }
    }

    /// Charges a message to the budget, and returns whether it fit. The first message always fits, so that a paginating
    /// client makes progress.
    pub fn fits(&mut self, message: &impl Message) -> bool {
        // Allow for the field's tag and length prefix.
        let bytes = message.encoded_len() + 6;
        let fits = bytes <= self.left || self.left == self.bytes;
        self.left = self.left.saturating_sub(bytes);
        fits
    }

    /// Charges a message to the budget.
    ///
    /// # Errors
    /// The message does not fit.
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
        let mut budget = ResponseBudget::new(1 << 20, "ask for less");
        for _ in 0..10 {
            assert_eq!(budget.take(&message(100_000)), Ok(()));
        }
        let rejected = budget.take(&message(100_000));
        assert!(rejected.is_err_and(|error| error.to_string().contains("1 MiB; ask for less")));
    }

    #[test]
    fn a_part_has_one_message_at_least() {
        let mut budget = ResponseBudget::new(1000, "");
        assert!(budget.fits(&message(2000)));
        assert!(!budget.fits(&message(1)));
    }
}
