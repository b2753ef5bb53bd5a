//! Copies bytes between sockets without a buffer for each connection.
//!
//! Bytes leave the source's receive queue only after the destination has taken them. So a slow reader holds no memory
//! in this process, and TCP's flow control reaches the sender.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::tcp::{ReadHalf, WriteHalf};

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; 64 << 10]);
}

/// Copies until `from` ends, then closes `to` for writing. Calls `on_progress` after each piece.
pub(crate) async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    on_progress: impl Fn(),
) -> io::Result<()> {
    while poll_fn(|cx| BUFFER.with_borrow_mut(|buffer| poll_piece(cx, &mut from, &mut to, buffer)))
        .await?
        > 0
    {
        on_progress();
    }
    to.shutdown().await
}

fn poll_piece(
    cx: &mut Context<'_>,
    from: &mut ReadHalf<'_>,
    to: &mut WriteHalf<'_>,
    buffer: &mut [u8],
) -> Poll<io::Result<usize>> {
    let available = ready!(from.poll_peek(cx, &mut ReadBuf::new(buffer)))?;
    if available == 0 {
        return Poll::Ready(Ok(0));
    }
    let written = ready!(Pin::new(to).poll_write(cx, &buffer[..available]))?;
    let mut left = written;
    while left > 0 {
        match from.try_read(&mut buffer[..left])? {
            0 => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            read => left -= read,
        }
    }
    Poll::Ready(Ok(written))
}
