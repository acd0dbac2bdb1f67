//! The read buffer of a connection.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};

use super::Fault;
use crate::net::ReadHalf;

/// The buffer size of an idle connection.
const SMALL: usize = 1024;

/// The buffer size of a busy connection.
const LARGE: usize = 256 * 1024;

/// A waiting connection gives up its large buffer if that means copying at most so many bytes.
const REST_MAX: usize = 4096;

thread_local! {
    /// The large buffer that was given up last on this thread. It is still in the processor's
    /// cache, which a buffer for each of many connections would not be.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The reading half of a connection and its buffer.
pub(crate) struct Input {
    reader: ReadHalf,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// Whether it has given up a large buffer, so that `buffer` holds only the unprocessed bytes.
    needs_large: bool,
}

impl Input {
    pub(crate) fn new(reader: ReadHalf) -> Input {
        Input { reader, buffer: vec![0; SMALL], start: 0, end: 0, needs_large: false }
    }

    /// Reads once. Cancelling it loses nothing.
    pub(crate) async fn read(&mut self) -> Result<(), Fault> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        match poll_fn(|context| self.poll_read(context)).await {
            Ok(0) => Err(Fault::Closed("")),
            Ok(n) => {
                self.end += n;
                // The buffer was filled, so more data is probably waiting.
                if self.end == self.buffer.len() && self.end < LARGE {
                    self.buffer.resize((self.buffer.len() * 4).min(LARGE), 0);
                }
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(Fault::Closed("")),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads behind the unprocessed bytes, which must be at the start of the buffer.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if std::mem::take(&mut self.needs_large) {
            let mut large = SPARE.take();
            large.resize(LARGE, 0);
            large[..self.end].copy_from_slice(self.bytes());
            self.buffer = large;
        }
        // The rest is part of a message that is larger than the buffer. The buffer grows with the
        // bytes that have arrived, not with an announced length.
        if self.end * 2 > self.buffer.len() {
            self.buffer.resize(self.buffer.len() * 4, 0);
        }
        let mut room = ReadBuf::new(&mut self.buffer[self.end..]);
        let read = Pin::new(&mut self.reader).poll_read(context, &mut room);
        let read = read.map_ok(|()| room.filled().len());
        if read.is_pending() && self.buffer.len() == LARGE && self.end <= REST_MAX {
            let rest = self.bytes().to_vec();
            SPARE.set(std::mem::replace(&mut self.buffer, rest));
            self.needs_large = true;
        }
        read
    }

    /// The unprocessed bytes.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Removes the first `n` bytes.
    pub(crate) fn consume(&mut self, n: usize) {
        self.start += n;
    }

    /// Reads until `find` returns a result, and removes the number of bytes that it tells.
    pub(crate) async fn until<T>(
        &mut self,
        mut find: impl FnMut(&[u8]) -> Result<Option<(T, usize)>, Fault>,
    ) -> Result<T, Fault> {
        loop {
            if let Some((found, used)) = find(self.bytes())? {
                self.consume(used);
                return Ok(found);
            }
            self.read().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncWriteExt, DuplexStream};

    use super::*;

    /// A connection that has read and processed so much that its buffer is large.
    async fn busy() -> (Input, DuplexStream) {
        let (ours, mut broker) = tokio::io::duplex(4 * LARGE);
        let mut input = Input::new(Box::new(ours));
        arrive(&mut input, &mut broker, &vec![b'-'; LARGE / 4 + 1]).await;
        input.consume(input.bytes().len());
        assert_eq!(input.buffer.len(), LARGE);
        (input, broker)
    }

    async fn arrive(input: &mut Input, broker: &mut DuplexStream, bytes: &[u8]) {
        let all = input.bytes().len() + bytes.len();
        broker.write_all(bytes).await.expect("open");
        while input.bytes().len() < all {
            input.read().await.expect("open");
        }
    }

    /// Begins a read for which nothing arrives, and cancels it.
    async fn wait(input: &mut Input) {
        assert!(tokio::time::timeout(Duration::from_secs(1), input.read()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_share_a_buffer_and_keep_their_unprocessed_bytes() {
        let ((mut first, mut to_first), (mut second, mut to_second)) = (busy().await, busy().await);
        wait(&mut second).await;
        arrive(&mut first, &mut to_first, b"done;begun").await;
        first.consume(5);
        let shared = first.buffer.as_ptr();
        wait(&mut first).await;
        assert_eq!(first.buffer, b"begun");

        arrive(&mut second, &mut to_second, b"something else").await;
        assert_eq!((second.bytes(), second.buffer.as_ptr()), (&b"something else"[..], shared));
        // The second still has the buffer, so the first needs a new one.
        arrive(&mut first, &mut to_first, b" and ended").await;
        assert_eq!(first.bytes(), b"begun and ended");
        assert_eq!(second.bytes(), b"something else");
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_larger_than_the_buffer_arrives_in_parts() {
        let (mut input, mut broker) = busy().await;
        let message: Vec<u8> = (0..3 * LARGE).map(|at| (at % 251) as u8).collect();
        for part in message.chunks(REST_MAX) {
            arrive(&mut input, &mut broker, part).await;
            wait(&mut input).await;
        }
        assert!(input.bytes() == message);
    }
}
