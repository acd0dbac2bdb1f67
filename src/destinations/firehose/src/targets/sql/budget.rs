//! Limits on the time and the input of a connection. Each `COPY` renews them, so they do not limit a
//! load that makes progress.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use isthmus_outbound::transfer_time;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The client buffers a message of any length, and users choose the server.
const RECEIVED_BYTES_MAX: usize = 64 << 20;

pub(super) struct Budget {
    received: AtomicUsize,
    /// When the server has the current statement's data at the latest.
    sent_at: watch::Sender<Instant>,
}

impl Budget {
    pub(super) fn new() -> Budget {
        Budget { received: AtomicUsize::new(0), sent_at: watch::Sender::new(Instant::now()) }
    }

    /// For a statement with `bytes` of data.
    pub(super) fn renew(&self, bytes: usize) {
        self.received.store(0, Relaxed);
        self.sent_at.send_replace(Instant::now() + transfer_time(bytes));
    }

    /// Waits until a statement has taken `limit`, not counting its transfer.
    pub(super) async fn stalled(&self, limit: Duration) {
        let mut sent_at = self.sent_at.subscribe();
        loop {
            let deadline = *sent_at.borrow_and_update() + limit;
            if timeout_at(deadline, sent_at.changed()).await.is_err() {
                return;
            }
        }
    }
}

/// A reader that fails when it has used up the budget.
pub(super) struct Limited<R>(pub(super) R, pub(super) Arc<Budget>);

impl<R: AsyncRead + Unpin> AsyncRead for Limited<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.1.received.load(Relaxed) > RECEIVED_BYTES_MAX {
            return Poll::Ready(Err(io::Error::other("the server's response is too long")));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        self.1.received.fetch_add(buffer.filled().len() - before, Relaxed);
        Poll::Ready(Ok(()))
    }
}
