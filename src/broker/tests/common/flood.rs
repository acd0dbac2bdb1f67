//! A client that always has more to send, without the memory for it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::io::ReadBuf;
use tokio::task::coop;

/// Zeros that the broker is still to read.
#[derive(Default)]
pub(crate) struct Flood {
    left: AtomicUsize,
    piece_bytes: AtomicUsize,
}

impl Flood {
    /// Each piece counts for tokio as a read of a socket does.
    pub(crate) fn begin(&self, bytes: usize, piece_bytes: usize) {
        self.left.store(bytes, Ordering::Relaxed);
        self.piece_bytes.store(piece_bytes, Ordering::Relaxed);
    }

    pub(crate) fn left(&self) -> usize {
        self.left.load(Ordering::Relaxed)
    }

    pub(crate) fn poll_read(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<()> {
        let mut polled = Poll::Pending;
        while buf.remaining() > 0
            && self.left() > 0
            && let Poll::Ready(budget) = coop::poll_proceed(cx)
        {
            budget.made_progress();
            let len =
                self.piece_bytes.load(Ordering::Relaxed).min(buf.remaining()).min(self.left());
            buf.initialize_unfilled_to(len);
            buf.advance(len);
            self.left.fetch_sub(len, Ordering::Relaxed);
            polled = Poll::Ready(());
        }
        polled
    }
}
