//! A range in key order that is read while its client receives it. It serves both Range and RangeStream.
//!
//! A list reads from one view of the store, so later writes, compactions and snapshots do not affect it. Between two
//! chunks it holds only that view.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_etcd::{RangeCursor, Rows, api};
use quorate_leadership::ApiError;
use quorate_raft_store::HeldView;
use quorate_raft_store::runtime::run_blocking;
use quorate_replica::machine::EtcdRows;
use tokio::time::Instant;

use crate::error::EtcdResult;
use crate::server::{EtcdServer, unreadable};

/// Size of a chunk.
pub const CHUNK_BYTES: usize = 512 << 10;
/// How long a client may take to receive a list, plus one second for each MiB. The view keeps disk space from being
/// reclaimed, so a client that is slow but never stalls needs a limit, too.
pub const LIST_TIMEOUT: Duration = Duration::from_secs(300);

/// The chunks of a range that are not read yet. Each is an encoded `RangeResponse`.
pub struct List {
    server: Arc<EtcdServer>,
    view: HeldView,
    cursor: RangeCursor,
    deadline: Instant,
}

impl EtcdServer {
    /// Opens a list on the state that this replica has applied, and reads its first chunk, of about `bytes`.
    ///
    /// # Errors
    /// The request is invalid, too many ranges are being read, or the disk failed.
    pub async fn list(
        self: &Arc<Self>,
        request: api::RangeRequest,
        bytes: usize,
    ) -> EtcdResult<(Vec<u8>, List)> {
        quorate_etcd::check_range(&request)?;
        let _turn = self.turn().await?;
        run_blocking(|| {
            let view = self.node.consensus().store().hold_view();
            let view = view.map_err(unreadable)?;
            let cursor = read(&view, |rows| RangeCursor::new(rows, request))??;
            let mut list = List {
                server: self.clone(),
                view,
                cursor,
                deadline: Instant::now() + LIST_TIMEOUT,
            };
            Ok((list.read_chunk(bytes)?, list))
        })
    }
}

impl List {
    /// The header of the response, which contains only the revision.
    pub fn header(&self) -> Option<api::ResponseHeader> {
        self.cursor.header()
    }

    /// Whether the last chunk has been read.
    pub fn is_done(&self) -> bool {
        self.cursor.is_done()
    }

    /// Whether the client has taken longer than [`LIST_TIMEOUT`] allows.
    pub fn is_late(&self) -> bool {
        Instant::now() > self.deadline
    }

    /// The encoded size of all remaining chunks, or `None` if it exceeds `bytes_max`.
    ///
    /// # Errors
    /// Too many ranges are being read, or the disk failed.
    pub async fn remaining_bytes(&self, bytes_max: usize) -> EtcdResult<Option<usize>> {
        let _turn = self.server.turn().await?;
        let counts = self.server.counts();
        let measure = |rows: &dyn Rows| self.cursor.remaining_bytes(rows, counts, bytes_max);
        run_blocking(|| read(&self.view, measure))
    }

    /// Reads the next chunk. Once it is polled, the caller must poll it to its end or drop it, because other lists wait
    /// behind it.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn next_chunk(&mut self) -> EtcdResult<Vec<u8>> {
        let server = self.server.clone();
        let turn = server.chunks.acquire().await;
        let _turn = turn.map_err(|closed| ApiError::Internal(closed.to_string()))?;
        run_blocking(|| self.read_chunk(CHUNK_BYTES))
    }

    fn read_chunk(&mut self, bytes: usize) -> EtcdResult<Vec<u8>> {
        let counts = self.server.counts();
        let chunk = read(&self.view, |rows| self.cursor.read(rows, counts, bytes))?;
        if !self.is_done() {
            self.deadline += Duration::from_micros(chunk.len() as u64);
        }
        Ok(chunk)
    }
}

fn read<T>(view: &HeldView, look: impl FnOnce(&dyn Rows) -> io::Result<T>) -> EtcdResult<T> {
    view.read(|view| look(&EtcdRows(view))).map_err(unreadable)
}
