//! Reads a range in chunks, so that its size does not decide how much memory it needs.

use std::io;
use std::ops::ControlFlow;

use prost::Message;

use super::gathered::{is_filtered, is_in_key_order, passes};
use super::{PART_KEYS, WireKey, header, revision};
use crate::api::{RangeRequest, RangeResponse, ResponseHeader};
use crate::counts::RangeCounts;
use crate::key_range::KeyRange;
use crate::log::Head;
use crate::refusal::{EtcdRefusal, into_refusal};
use crate::rows::{Rows, VisibleRows};
use crate::versions::{self, KeyRow, each_live, each_past};

/// Bytes of keys and values that one part of a past revision covers.
const PART_BYTES: usize = if cfg!(test) { 30 } else { 128 << 10 };

/// A position in the response to a Range. The chunks, merged as protobuf messages are, equal that response without its
/// header. Only the last chunk has `more` and `count`, and only it can be empty.
///
/// Every method must get the same unchanged rows as [`new`](Self::new).
#[derive(Clone, Debug)]
pub struct RangeCursor {
    request: RangeRequest,
    head: Head,
    revision: i64,
    /// The keys that are not read yet; `None` after the last chunk.
    rest: Option<KeyRange>,
    /// How many more keys the request's limit allows.
    allowed: u64,
    /// Keys before `rest`, including those that a filter has left out.
    passed: u64,
    /// The keys behind the request's limit, and the number of those before them.
    next_page: Option<(KeyRange, u64)>,
}

impl RangeCursor {
    /// Whether a cursor can read this request: its response is in the order in which keys are stored.
    pub fn supports(request: &RangeRequest) -> bool {
        is_in_key_order(request)
    }

    /// Whether etcd's RangeStream accepts this request. If not, returns etcd's error message.
    pub fn check_stream(request: &RangeRequest) -> Result<(), &'static str> {
        if !Self::supports(request) {
            return Err("RangeStream does not support custom sort orders");
        }
        if is_filtered(request) {
            return Err("RangeStream does not support revision filters");
        }
        Ok(())
    }

    /// A cursor before the first key of a request that it [supports](Self::supports).
    pub fn new(rows: &dyn Rows, request: RangeRequest) -> io::Result<Result<Self, EtcdRefusal>> {
        if !Self::supports(&request) {
            let error = "only a range in key order can be read in chunks";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, error));
        }
        let head = versions::head(rows)?;
        into_refusal(revision(&head, &request).map(|revision| Self {
            head,
            revision,
            rest: Some(KeyRange::new(&request.key, &request.range_end)),
            allowed: match request.limit {
                ..=0 => u64::MAX,
                limit => limit.unsigned_abs(),
            },
            passed: 0,
            next_page: None,
            request,
        }))
    }

    /// The header of the response.
    pub fn header(&self) -> Option<ResponseHeader> {
        header(&self.head)
    }

    /// Whether the last chunk has been read.
    pub fn is_done(&self) -> bool {
        self.rest.is_none()
    }

    /// Reads the next chunk, an encoded `RangeResponse`. It ends with the key that takes it to `bytes` or more.
    pub fn read(
        &mut self,
        rows: &dyn Rows,
        counts: &RangeCounts,
        bytes: usize,
    ) -> io::Result<Vec<u8>> {
        // Most ranges are short, but one that has filled a chunk will probably fill the next.
        let mut chunk = match self.passed {
            0 => Vec::new(),
            _ => Vec::with_capacity(bytes + bytes / 8),
        };
        let (_, end) = self.advance(rows, counts, bytes, &mut |key| key.write(&mut chunk))?;
        end.encode_raw(&mut chunk);
        Ok(chunk)
    }

    /// The encoded size of all remaining chunks, or `None` if it exceeds `bytes_max`. It reads no large value.
    pub fn remaining_bytes(
        &self,
        rows: &dyn Rows,
        counts: &RangeCounts,
        bytes_max: usize,
    ) -> io::Result<Option<usize>> {
        let beyond = bytes_max.saturating_add(1);
        let (bytes, end) = self
            .clone()
            .advance(rows, counts, beyond, &mut |_| Ok(()))?;
        Ok(Some(bytes + end.encoded_len()).filter(|bytes| *bytes <= bytes_max))
    }

    /// Moves over one chunk, and passes its keys to `take`. Returns their bytes, and the chunk without them.
    fn advance(
        &mut self,
        rows: &dyn Rows,
        counts: &RangeCounts,
        bytes_max: usize,
        take: &mut dyn FnMut(&WireKey<'_>) -> io::Result<()>,
    ) -> io::Result<(usize, RangeResponse)> {
        let Some(rest) = self.rest.take() else {
            return Ok((0, RangeResponse::default()));
        };
        let (head, revision) = (self.head, self.revision);
        let rows = &VisibleRows::new(rows, &head)?;
        let (mut bytes, mut more) = (0, false);
        if !self.request.count_only {
            each_in_order(rows, &head, revision, &rest, &mut |row| {
                self.passed += 1;
                if is_filtered(&self.request) && !passes(&self.request, &row.metadata()?) {
                    return Ok(ControlFlow::Continue(()));
                }
                if self.allowed == 0 {
                    more = true;
                    return Ok(ControlFlow::Break(()));
                }
                self.allowed -= 1;
                let key = WireKey::new(row, self.request.keys_only)?;
                take(&key)?;
                bytes = key.written_len().saturating_add(bytes);
                if self.allowed == 0 {
                    self.next_page = Some((rest.split_behind(row.key).1, self.passed));
                }
                if bytes < bytes_max || rest.single().is_some() {
                    return Ok(ControlFlow::Continue(()));
                }
                self.rest = Some(rest.split_behind(row.key).1);
                Ok(ControlFlow::Break(()))
            })?;
        }
        let count = if self.rest.is_some() {
            0
        } else if more || self.request.count_only {
            let keys = KeyRange::new(&self.request.key, &self.request.range_end);
            let count = counts.count(rows, &head, revision, &keys)?;
            if let Some((next_page, before)) = &self.next_page {
                counts.remember(&head, revision, next_page, count.saturating_sub(*before));
            }
            count
        } else {
            self.passed
        };
        let end = RangeResponse {
            more,
            count: count as i64,
            ..RangeResponse::default()
        };
        Ok((bytes, end))
    }
}

/// Keys as they were at `revision`, in key order.
pub(crate) fn each_in_order(
    rows: &dyn Rows,
    head: &Head,
    revision: i64,
    keys: &KeyRange,
    each: &mut dyn FnMut(KeyRow<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    if revision == head.revision {
        return each_live(rows, keys, each);
    }
    // Unchanged keys and replaced versions are in different tables, which are merged part by part.
    let mut rest = Some(keys.clone());
    while let Some(range) = rest.take() {
        let (mut part, mut unchanged) = (range.clone(), Vec::new());
        let (mut looked_at, mut bytes) = (0, 0);
        each_live(rows, &range, |row| {
            let metadata = row.metadata()?;
            looked_at += 1;
            bytes += row.size(&metadata)?;
            if metadata.mod_revision <= revision {
                unchanged.push((row.key.to_vec(), row.row().to_vec()));
            }
            if range.single().is_some() || (looked_at < PART_KEYS && bytes < PART_BYTES as u64) {
                return Ok(ControlFlow::Continue(()));
            }
            let (until, behind) = range.split_behind(row.key);
            (part, rest) = (until, Some(behind));
            Ok(ControlFlow::Break(()))
        })?;
        let mut unchanged = unchanged.iter().peekable();
        let mut flow = ControlFlow::Continue(());
        each_past(rows, &part, revision, |past| {
            while flow.is_continue()
                && let Some((key, row)) = unchanged.next_if(|(key, _)| key.as_slice() < past.key)
            {
                flow = each(KeyRow::new(key, row, rows))?;
            }
            if flow.is_continue() {
                flow = each(past)?;
            }
            Ok(flow)
        })?;
        while flow.is_continue()
            && let Some((key, row)) = unchanged.next()
        {
            flow = each(KeyRow::new(key, row, rows))?;
        }
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}
