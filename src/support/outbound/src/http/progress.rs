//! Timeouts for uploads that count from the last progress.
//!
//! Only writes to the socket are visible. The bytes then wait in the buffers of kernels and proxies,
//! so the timeout is extended by the time that they need on the slowest supported link.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::http::Extensions;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use tokio::time::{Instant, timeout};

use super::Origin;
use crate::{Error, Pending};

/// 100 kbit/s, less a fifth for headers and retransmissions.
const BYTES_PER_SECOND_MIN: u64 = 10_000;

/// How much of one request is assumed to fit into buffers.
const BUFFERED_BYTES_MAX: usize = 1 << 20;

/// The same for all requests to a server. It bounds the wait for a server that hangs.
const SHARED_BYTES_MAX: usize = 8 << 20;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long `bytes` take at 100 kbit/s, the slowest supported link.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes as u64).saturating_mul(1_000) / BYTES_PER_SECOND_MIN)
}

/// The progress of one connection.
#[derive(Debug, Default)]
pub(super) struct Progress {
    writes: AtomicUsize,
    watchers: AtomicUsize,
}

impl Progress {
    pub(super) fn note_write(&self) {
        self.writes.fetch_add(1, Relaxed);
    }

    /// Whether an [`Upload`] decides when the connection has stalled.
    pub(super) fn is_watched(&self) -> bool {
        self.watchers.load(Relaxed) > 0
    }
}

/// A client's uploads that have no response yet.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// The bytes that may be in buffers. Requests to one server share a link.
    buffered: Mutex<HashMap<Origin, usize>>,
    /// Whether the last large upload had a long silence, as behind a proxy that buffers all of it.
    has_large_buffers: AtomicBool,
}

impl Uploads {
    pub(super) fn start(&self, request: &mut Request<Bytes>) -> Result<Upload<'_>, Error> {
        let (origin, bytes) = (Origin::of(request.uri())?, request.body().len());
        *self.buffered().entry(origin.clone()).or_default() += bytes.min(BUFFERED_BYTES_MAX);
        let connection = capture_connection(request);
        Ok(Upload { all: self, origin, bytes, connection, progress: None })
    }

    fn buffered(&self) -> MutexGuard<'_, HashMap<Origin, usize>> {
        self.buffered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Upload<'u> {
    all: &'u Uploads,
    origin: Origin,
    bytes: usize,
    connection: CaptureConnection,
    progress: Option<Arc<Progress>>,
}

impl Upload<'_> {
    /// Waits for `response` until nothing can have moved for `pause`.
    pub(super) async fn unless_stalled<T>(
        mut self,
        pause: Duration,
        mut response: Pending<'_, T>,
    ) -> Result<T, Error> {
        let mut buffered = if self.all.has_large_buffers.load(Relaxed) { self.bytes } else { 0 };
        let (mut writes, mut written_at) = (0, Instant::now());
        let result = loop {
            let shared = self.all.buffered().get(&self.origin).copied().unwrap_or_default();
            buffered = buffered.max(shared.min(SHARED_BYTES_MAX));
            let allowed = pause.saturating_add(transfer_time(buffered));
            let left = allowed.saturating_sub(written_at.elapsed());
            if left.is_zero() {
                break Err(Error::TimedOut(pause.max(Duration::from_secs(allowed.as_secs()))));
            }
            if let Ok(response) = timeout(left.min(CHECK_INTERVAL), &mut response).await {
                break Ok(response?);
            }
            let latest = self.writes();
            if latest != writes {
                (writes, written_at) = (latest, Instant::now());
            }
        };
        if self.bytes > BUFFERED_BYTES_MAX {
            self.all.has_large_buffers.store(written_at.elapsed() > pause, Relaxed);
        }
        result
    }

    /// The number of writes to the request's connection, which the pool may still replace.
    fn writes(&mut self) -> usize {
        let mut extras = Extensions::new();
        if let Some(connected) = &*self.connection.connection_metadata() {
            connected.get_extras(&mut extras);
        }
        self.watch(extras.remove());
        self.progress.as_ref().map_or(0, |progress| progress.writes.load(Relaxed))
    }

    fn watch(&mut self, progress: Option<Arc<Progress>>) {
        if let Some(new) = &progress {
            new.watchers.fetch_add(1, Relaxed);
        }
        if let Some(old) = std::mem::replace(&mut self.progress, progress) {
            old.watchers.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        self.watch(None);
        let mut buffered = self.all.buffered();
        if let Some(bytes) = buffered.get_mut(&self.origin) {
            *bytes -= self.bytes.min(BUFFERED_BYTES_MAX);
            if *bytes == 0 {
                buffered.remove(&self.origin);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until an upload without visible progress times out.
    async fn patience(uploads: &Uploads, url: &str, bytes: usize) -> u64 {
        let mut request = Request::put(url).body(Bytes::from(vec![0; bytes])).expect("valid");
        let (upload, began) = (uploads.start(&mut request).expect("valid"), Instant::now());
        let never: Pending<'_, ()> = Box::pin(std::future::pending());
        upload.unless_stalled(Duration::from_secs(30), never).await.expect_err("no response");
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn requests_to_one_server_share_its_link() {
        let uploads = Uploads::default();
        let to = |url: &'static str| patience(&uploads, url, 100_000);
        assert_eq!(tokio::join!(to("http://a/"), to("http://a/"), to("http://b/")), (50, 50, 40));
        assert!(uploads.buffered().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_allows_for_a_proxy_that_buffers_everything() {
        let uploads = Uploads::default();
        assert_eq!(patience(&uploads, "http://a/", 5_000_000).await, 134);
        assert_eq!(patience(&uploads, "http://a/", 5_000_000).await, 530);
    }
}
