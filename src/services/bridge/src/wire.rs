//! A connection to another broker: buffers in both directions, and heartbeats.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use isthmus_outbound::{Stream, transfer_time};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, timeout_at};

use crate::end::Failure;
use crate::message::Message;

const READ_BYTES: usize = 64 << 10;

/// Buffers that a large message has grown beyond this are released once they are empty.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// How long the other side may be silent before heartbeats are agreed on.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a destination may take for its next confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(60);

/// The most that kernels and proxies are assumed to buffer. Beyond it, writes show the progress.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// What a slow link may add to the time between two confirmations of `batch`.
pub(crate) fn longest_transfer(batch: &[Message]) -> Duration {
    buffered_transfer(batch.iter().map(Message::bytes).max().unwrap_or(0))
}

/// How long `bytes` may stay in buffers on a slow link.
pub(crate) fn buffered_transfer(bytes: usize) -> Duration {
    transfer_time(bytes.min(BUFFERED_BYTES_MAX))
}

/// A buffered connection. Nothing happens unless [`Wire::exchange`] is awaited.
pub struct Wire {
    stream: Stream,
    /// What has arrived. The protocol removes what it has decoded.
    pub(crate) input: BytesMut,
    /// What is to be sent. The protocol only appends.
    pub output: Vec<u8>,
    written: usize,
    needs_flush: bool,
    heartbeat: &'static [u8],
    heartbeat_interval: Duration,
    heartbeat_at: Instant,
    heartbeats: u64,
    silence_max: Duration,
    read_at: Instant,
    progress_at: Instant,
    /// How long a message that was written may still be in buffers on its way.
    pub(crate) transfer: Duration,
    /// Whether the server only replies to heartbeats, which then wait behind that message.
    pub(crate) has_pings: bool,
}

impl Wire {
    /// Takes over an open connection.
    pub fn new(stream: Stream) -> Wire {
        let now = Instant::now();
        Wire {
            stream,
            input: BytesMut::new(),
            output: Vec::new(),
            written: 0,
            needs_flush: false,
            heartbeat: &[],
            heartbeat_interval: HANDSHAKE_TIMEOUT,
            heartbeat_at: now + HANDSHAKE_TIMEOUT,
            heartbeats: 0,
            silence_max: HANDSHAKE_TIMEOUT,
            read_at: now,
            progress_at: now,
            transfer: Duration::ZERO,
            has_pings: false,
        }
    }

    /// Sends `heartbeat` twice in each `timeout`, and fails after three of them in silence.
    pub(crate) fn keep_alive(&mut self, heartbeat: &'static [u8], timeout: Duration) {
        (self.heartbeat, self.heartbeats) = (heartbeat, 0);
        (self.heartbeat_interval, self.silence_max) = (timeout / 2, timeout * 3);
        self.heartbeat_at = Instant::now() + self.heartbeat_interval;
    }

    /// Sends a heartbeat now, and returns its number, counted from 1.
    pub(crate) fn send_heartbeat(&mut self) -> u64 {
        self.output.extend_from_slice(self.heartbeat);
        self.heartbeat_at = Instant::now() + self.heartbeat_interval;
        self.heartbeats += 1;
        self.heartbeats
    }

    /// Writes, and reads if `reads`. Returns when some bytes have moved or a heartbeat was due.
    /// Cancel safe.
    pub async fn exchange(&mut self, reads: bool) -> Result<(), Failure> {
        let now = Instant::now();
        if now >= self.heartbeat_at {
            self.send_heartbeat();
        }
        if !reads {
            self.read_at = now;
        }
        let silence_max =
            self.silence_max + if self.has_pings { self.transfer } else { Duration::ZERO };
        match timeout_at(self.heartbeat_at, poll_fn(|cx| self.poll_io(cx, reads))).await {
            Ok(moved) => {
                moved.map_err(|error| Failure::temporary(format!("connection lost: {error}")))
            }
            Err(_) if self.read_at.elapsed() < silence_max => Ok(()),
            Err(_) => {
                let seconds = silence_max.as_secs();
                Err(Failure::temporary(format!("the server has been silent for {seconds} s")))
            }
        }
    }

    /// Waits until all output is sent.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        while self.needs_flush || !self.output.is_empty() {
            self.exchange(false).await?;
        }
        Ok(())
    }

    /// A batch begins, or part of it was confirmed.
    pub(crate) fn note_progress(&mut self) {
        self.progress_at = Instant::now();
    }

    /// Fails if the server answers heartbeats, but neither reads messages nor confirms them.
    pub(crate) fn check_progress(&self) -> Result<(), Failure> {
        let timeout = CONFIRM_TIMEOUT + self.transfer;
        if self.progress_at.elapsed() < timeout {
            return Ok(());
        }
        Err(Failure::temporary(format!("no confirmation within {} s", timeout.as_secs())))
    }

    fn poll_io(&mut self, cx: &mut Context<'_>, reads: bool) -> Poll<io::Result<()>> {
        let wrote = self.write(cx);
        // A server that closes the connection says why first, so what it sent comes before the error.
        if reads && self.read(cx)? || wrote? { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if self.input.is_empty() && self.input.try_reclaim(KEPT_BYTES_MAX) {
            self.input = BytesMut::new();
        }
        self.input.reserve(READ_BYTES);
        match pin!(self.stream.read_buf(&mut self.input)).poll(cx)? {
            Poll::Ready(0) => Err(io::Error::other("closed by the server")),
            Poll::Ready(_) => {
                self.read_at = Instant::now();
                Ok(true)
            }
            Poll::Pending => Ok(false),
        }
    }

    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        while self.written < self.output.len() {
            match Pin::new(&mut self.stream).poll_write(cx, &self.output[self.written..])? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(bytes) => {
                    self.written += bytes;
                    self.needs_flush = true;
                    if bytes > self.heartbeat.len() {
                        self.note_progress();
                    }
                    // On a slow link, the answer to a heartbeat waits behind a large batch.
                    if bytes >= 1024 {
                        self.read_at = self.progress_at;
                    }
                }
                Poll::Pending => return Ok(false),
            }
        }
        self.output.clear();
        self.output.shrink_to(KEPT_BYTES_MAX);
        self.written = 0;
        let flushed = self.needs_flush && Pin::new(&mut self.stream).poll_flush(cx)?.is_ready();
        self.needs_flush &= !flushed;
        Ok(flushed)
    }
}
