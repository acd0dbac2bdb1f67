//! HTTP/2 in front of a [`Handler`], by the crate `h2`.
//!
//! Each request runs in a task of its own, with a handler that no other request uses
//! meanwhile. So callers, sessions and long polls behave as over as many HTTP/1.1 connections.

mod exchange;
mod kept_open;
#[cfg(test)]
mod tests;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream};
use isthmus_broker::{Closing, Stream};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use self::kept_open::KeptOpen;
use crate::common::transport::{HEAD_BYTES_MAX, HEAD_TIMEOUT, Handler, IDLE_MAX, LINGER};

/// How a client's first bytes begin.
pub(crate) const PREFACE_START: &[u8] = b"PRI * HTTP/2";

/// Concurrent requests on a connection. SDKs open another connection for more.
const STREAMS_MAX: u32 = 64;

/// What a client may send of a body before the handler reads it.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;

/// What is buffered of a response beyond its reservation.
const SEND_BUFFER_BYTES: usize = 128 << 10;

/// Serves a connection until the client closes it, is idle for too long, or `closing` is requested
/// and the current requests are answered. See [`Budgets`](crate::common::budget::Budgets) for
/// `first_streams`.
pub(crate) async fn serve<H: Handler>(
    mut stream: Stream,
    template: H,
    first_streams: Arc<Semaphore>,
    closing: Closing,
) {
    let (tasks, idle) = (JoinSet::new(), Vec::new());
    let mut requests = Requests { template, first_streams, tasks, idle, is_known: false };
    if let Err(error) = requests.accept(&mut stream, closing).await {
        // Clients that disconnect or time out are normal.
        tracing::debug!(%error, "HTTP/2 connection ended");
    }
    drop(timeout(LINGER, stream.shutdown()).await);
    drop(stream);
    // As over HTTP/1.1, operations finish although their client has left.
    while requests.tasks.join_next().await.is_some() {}
}

/// The requests of one connection.
struct Requests<H> {
    template: H,
    first_streams: Arc<Semaphore>,
    /// Each returns its handler, and whether the connection must close.
    tasks: JoinSet<(H, bool)>,
    /// Handlers, and since when they are idle. The last one is reused first, so that those of a
    /// burst expire.
    idle: Vec<(H, Instant)>,
    /// A request had a valid signature.
    is_known: bool,
}

impl<H: Handler> Requests<H> {
    async fn accept(&mut self, stream: &mut Stream, closing: Closing) -> Result<(), h2::Error> {
        let handshake = Builder::new()
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .initial_window_size(STREAM_WINDOW_BYTES)
            // Room for all streams, or those that wait for memory would block the one that has it.
            .initial_connection_window_size(2 * STREAMS_MAX * STREAM_WINDOW_BYTES)
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            // The overhead of tiny frames, which windows do not count.
            .data_frame_budget(STREAM_WINDOW_BYTES as usize)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .handshake(KeptOpen(stream));
        let mut connection =
            timeout(HEAD_TIMEOUT, handshake).await.map_err(|_| Reason::SETTINGS_TIMEOUT)??;
        let (mut closing, mut active_at) = (closing.requested(), Instant::now());
        let (mut must_close, mut is_closing) = (false, false);
        loop {
            let idle_until = active_at + if is_closing { LINGER } else { self.idle_max() };
            tokio::select! {
                biased;
                Some(finished) = self.tasks.join_next() => {
                    // A panic ends the connection, as it does over HTTP/1.1.
                    let (handler, closes) = finished.map_err(|_| Reason::INTERNAL_ERROR)?;
                    self.put_back(handler);
                    must_close |= closes;
                }
                () = &mut closing, if !must_close => must_close = true,
                accepted = connection.accept() => match accepted.transpose()? {
                    Some((request, respond)) => self.start(request, respond),
                    None if must_close => return Ok(()),
                    None => break,
                },
                // After `accept` has written the response: some SDKs read nothing after a GOAWAY.
                () = ready(()), if must_close && !is_closing => {
                    connection.graceful_shutdown();
                    is_closing = true;
                }
                () = sleep_until(idle_until), if self.tasks.is_empty() => match is_closing {
                    true => return Ok(()),
                    false => must_close = true,
                },
            }
            active_at = Instant::now();
        }
        drop(connection);
        // The JavaScript SDK sends a GOAWAY as soon as a response begins, and loses the events that
        // its application has not read yet if the server closes first.
        let mut discarded = sink();
        tokio::select! {
            () = closing => {}
            _ = timeout(self.idle_max(), copy(stream, &mut discarded)) => {}
        }
        Ok(())
    }

    fn idle_max(&self) -> Duration {
        if self.is_known { IDLE_MAX } else { HEAD_TIMEOUT }
    }

    fn start(&mut self, request: hyper::Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        // `h2` no longer counts a stream that the client has reset, but its operation may still run.
        if self.tasks.len() >= 2 * STREAMS_MAX as usize {
            return respond.send_reset(Reason::REFUSED_STREAM);
        }
        let needs_permit = !self.is_known && !self.tasks.is_empty();
        let permit = needs_permit.then(|| Arc::clone(&self.first_streams).try_acquire_owned());
        let Ok(permit) = permit.transpose() else {
            return respond.send_reset(Reason::REFUSED_STREAM);
        };
        let handler = self.idle.pop().map_or_else(|| self.template.sibling(), |(idle, _)| idle);
        #[expect(clippy::disallowed_methods, reason = "a panic fails just this request")]
        self.tasks.spawn(async move {
            let must_close = exchange::serve(&handler, request, respond, permit).await;
            (handler, must_close)
        });
    }

    fn put_back(&mut self, handler: H) {
        let now = Instant::now();
        self.is_known = self.is_known || handler.has_caller();
        let expired = self.idle.partition_point(|(_, since)| now - *since >= IDLE_MAX);
        self.idle.drain(..expired);
        self.idle.push((handler, now));
    }
}
