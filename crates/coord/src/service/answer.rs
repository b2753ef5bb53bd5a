//! Responses whose size the request does not bound: size limits, and building large responses without blocking other
//! requests.

use std::time::Duration;

use prost::Message;
use quorate_leadership::ResponseBudget;
use quorate_meta::{CollectionId, SegmentId, State};
use tokio::sync::SemaphorePermit;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};

/// The maximum size of a page in bytes, chosen so that a page also fits into an HTTP response.
const PAGE_BYTES_MAX: usize = quorate_rpc::json::ANSWER_BYTES_MAX - 1024;
/// The maximum number of large responses that are built concurrently. Encoding doubles the memory of each.
pub const LONG_ANSWERS_MAX: usize = 2;
/// How long a request waits for a permit to build a large response.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of rows that are processed without yielding. They take well under a millisecond.
pub(super) const SLICE: usize = 500;

/// The advice in the error for an unpaginated listing that is too large.
pub(super) const IN_PAGES: &str = "set a limit to request it in pages";

/// The messages of a listing: all of them, or a page.
pub(super) struct Listing<M> {
    messages: Vec<M>,
    budget: ResponseBudget,
    /// The page size, or `None` for an unpaginated listing.
    limit: Option<usize>,
    more: bool,
}

impl<M: Message> Listing<M> {
    /// Starts a page of `limit` messages, or an unpaginated listing if `limit` is 0. `advice` ends the size error.
    pub(super) fn new(limit: u32, advice: &'static str) -> Self {
        let limit = (limit > 0).then_some(limit as usize);
        Self {
            messages: Vec::new(),
            budget: match limit {
                Some(_) => ResponseBudget::new(PAGE_BYTES_MAX, ""),
                None => ResponseBudget::of_whole(advice),
            },
            limit,
            more: false,
        }
    }

    /// Collects the rows for the page, plus one more that reveals whether another page follows.
    pub(super) fn choose<T>(&self, rows: impl Iterator<Item = T>) -> Vec<T> {
        match self.limit {
            Some(limit) => rows.take(limit.saturating_add(1)).collect(),
            None => rows.collect(),
        }
    }

    /// Whether the page is full. Call it only when another row exists, because a full page then sets `more`.
    pub(super) fn is_full(&mut self) -> bool {
        self.more |= Some(self.messages.len()) == self.limit;
        self.more
    }

    /// Adds a message. If it does not fit, a page ends before it, and an unpaginated listing fails.
    pub(super) fn add(&mut self, message: M) -> Result<()> {
        match self.limit {
            None => self.budget.take(&message)?,
            Some(_) if !self.budget.fits(&message) => {
                self.more = true;
                return Ok(());
            }
            Some(_) => {}
        }
        self.messages.push(message);
        Ok(())
    }

    /// The messages, and whether there are more.
    pub(super) fn end(self) -> (Vec<M>, bool) {
        (self.messages, self.more)
    }
}

impl Coordinator {
    /// Waits for a permit to build a large response, or fails with `Overloaded`. Small responses need no permit.
    pub(super) async fn long_answer_permit(
        &self,
        rows: usize,
    ) -> Result<Option<SemaphorePermit<'_>>> {
        if rows <= SLICE {
            return Ok(None);
        }
        match tokio::time::timeout(PERMIT_TIMEOUT, self.long_answers.acquire()).await {
            Ok(Ok(permit)) => Ok(Some(permit)),
            Ok(Err(_)) | Err(_) => Err(ApiError::Overloaded(format!(
                "the limit of {LONG_ANSWERS_MAX} concurrent large responses is reached"
            ))),
        }
    }

    /// The IDs of all segments of a collection, including dropped ones.
    pub(super) fn segments_of(&self, collection: CollectionId) -> Vec<SegmentId> {
        let before_all = SegmentId(i64::MIN);
        let state = self.state();
        state.segment_ids_of(collection, before_all).collect()
    }

    /// Calls `visit` for each slice of `items`, and stops at the first error. The state lock and the thread are
    /// released between slices, so each slice may see a newer state.
    pub(crate) async fn in_slices<T>(
        &self,
        items: &[T],
        mut visit: impl FnMut(&State, &[T]) -> Result<()>,
    ) -> Result<()> {
        let mut slices = items.chunks(SLICE);
        while let Some(slice) = slices.next() {
            visit(&self.state(), slice)?;
            if slices.len() > 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Fills `listing` with a message for each row, yielding between slices.
    pub(super) async fn list_each<T, M: Message>(
        &self,
        rows: &[T],
        mut listing: Listing<M>,
        make: impl Fn(&State, &T) -> Result<M>,
    ) -> Result<(Vec<M>, bool)> {
        self.in_slices(rows, |state, slice| {
            for row in slice {
                if listing.is_full() {
                    break;
                }
                listing.add(make(state, row)?)?;
            }
            Ok(())
        })
        .await?;
        Ok(listing.end())
    }

    /// Builds a message for each item in order, yielding between slices. Fails if the messages exceed `budget`.
    pub(super) async fn answer_each<T, M: Message>(
        &self,
        items: &[T],
        budget: &mut ResponseBudget,
        make: impl Fn(&State, &T) -> Result<M>,
    ) -> Result<Vec<M>> {
        let mut messages = Vec::with_capacity(items.len());
        self.in_slices(items, |state, slice| {
            for item in slice {
                let message = make(state, item)?;
                budget.take(&message)?;
                messages.push(message);
            }
            Ok(())
        })
        .await?;
        Ok(messages)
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
    fn a_listing_comes_as_a_whole_or_in_pages() {
        let page = |limit, sizes: &[usize]| {
            let mut listing = Listing::new(limit, "");
            for size in listing.choose(sizes.iter()) {
                if !listing.is_full() {
                    assert_eq!(listing.add(message(*size)), Ok(()));
                }
            }
            let (messages, more) = listing.end();
            (messages.len(), more)
        };
        let large = 3 << 20;
        assert_eq!(page(0, &[large, large, 1]), (3, false));
        assert_eq!(page(2, &[1, 1]), (2, false));
        assert_eq!(page(2, &[1, 1, 1, 1]), (2, true));
        // The page ends at the first message that does not fit, even if a later one would.
        assert_eq!(page(3, &[large, large, 1]), (1, true));
        assert_eq!(page(3, &[2 * large, 1, 1]), (1, true));
    }
}
