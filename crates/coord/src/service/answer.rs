//! Responses whose size the request does not bound: size limits, and building large responses without blocking other
//! requests.

use std::time::Duration;

use prost::Message;
use quorate_leadership::ResponseBudget;
use quorate_meta::{CollectionId, SegmentId, State};
use tokio::sync::SemaphorePermit;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};

/// Largest page of a listing in bytes. It also fits into an answer over HTTP.
const PAGE_BYTES_MAX: usize = quorate_rpc::json::ANSWER_BYTES_MAX - 1024;
/// Long answers that are made at a time. Each is in memory twice when it is encoded.
pub const LONG_ANSWERS_MAX: usize = 2;
/// How long a call waits until others have made their long answers.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);
/// Rows handled at a time, which takes well below a millisecond.
pub(super) const SLICE: usize = 500;

/// What to do about a listing that is too long as a whole.
pub(super) const IN_PAGES: &str = "set a limit to request it in pages";

/// The messages of a listing: all of them, or a page.
pub(super) struct Listing<M> {
    messages: Vec<M>,
    room: ResponseBudget,
    /// None: it comes as a whole.
    limit: Option<usize>,
    more: bool,
}

impl<M: Message> Listing<M> {
    /// A page of `limit` messages, or with 0 all of them. `advice` is for a whole that is too long.
    pub(super) fn new(limit: u32, advice: &'static str) -> Self {
        let limit = (limit > 0).then_some(limit as usize);
        Self {
            messages: Vec::new(),
            room: match limit {
                Some(_) => ResponseBudget::new(PAGE_BYTES_MAX, ""),
                None => ResponseBudget::of_whole(advice),
            },
            limit,
            more: false,
        }
    }

    /// Takes the rows of the page from those that were asked for, and one more, which shows that the page is not the
    /// last.
    pub(super) fn choose<T>(&self, rows: impl Iterator<Item = T>) -> Vec<T> {
        match self.limit {
            Some(limit) => rows.take(limit.saturating_add(1)).collect(),
            None => rows.collect(),
        }
    }

    /// Whether the page is full, although there is another row.
    pub(super) fn is_full(&mut self) -> bool {
        self.more |= Some(self.messages.len()) == self.limit;
        self.more
    }

    /// Adds the message of the next row. When it does not fit any more, the next page begins with it.
    ///
    /// # Errors
    /// The whole gets too long.
    pub(super) fn add(&mut self, message: M) -> Result<()> {
        match self.limit {
            None => self.room.take(&message)?,
            Some(_) if !self.room.fits(&message) => {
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
    /// Waits for a permit to make a long answer. An answer from few rows needs none.
    ///
    /// # Errors
    /// Others take too long to make theirs.
    pub(super) async fn long_answer_permit(
        &self,
        rows: usize,
    ) -> Result<Option<SemaphorePermit<'_>>> {
        if rows <= SLICE {
            return Ok(None);
        }
        match tokio::time::timeout(TURN_TIMEOUT, self.long_answers.acquire()).await {
            Ok(Ok(turn)) => Ok(Some(turn)),
            Ok(Err(_)) | Err(_) => Err(ApiError::Overloaded(format!(
                "the limit of {LONG_ANSWERS_MAX} concurrent large responses is reached"
            ))),
        }
    }

    /// Ids of all segments of a collection, dropped ones included.
    pub(super) fn segments_of(&self, collection: CollectionId) -> Vec<SegmentId> {
        let before_all = SegmentId(i64::MIN);
        let state = self.state();
        state.segment_ids_of(collection, before_all).collect()
    }

    /// Calls `look` for a long list in slices. Each slice sees the state as it is then. Between two slices,
    /// others can use the state and the thread.
    ///
    /// # Errors
    /// The first error of `look`.
    pub(crate) async fn in_slices<T>(
        &self,
        items: &[T],
        mut look: impl FnMut(&State, &[T]) -> Result<()>,
    ) -> Result<()> {
        let mut slices = items.chunks(SLICE);
        while let Some(slice) = slices.next() {
            look(&self.state(), slice)?;
            if slices.len() > 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// A listing with a message for each row, made in slices.
    ///
    /// # Errors
    /// The first error of `make`, or the whole gets too long.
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

    /// A message for each item, in their order, made in slices.
    ///
    /// # Errors
    /// The first error of `make`, or the answer gets too long.
    pub(super) async fn answer_each<T, M: Message>(
        &self,
        items: &[T],
        room: &mut ResponseBudget,
        make: impl Fn(&State, &T) -> Result<M>,
    ) -> Result<Vec<M>> {
        let mut messages = Vec::with_capacity(items.len());
        self.in_slices(items, |state, slice| {
            for item in slice {
                let message = make(state, item)?;
                room.take(&message)?;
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
        // The page ends where it gets too long, and skips nothing.
        assert_eq!(page(3, &[large, large, 1]), (1, true));
        assert_eq!(page(3, &[2 * large, 1, 1]), (1, true));
    }
}
