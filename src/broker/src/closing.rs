//! Asking connections to close.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use slab::Slab;

/// A gradual request closes at least this many connections at this interval.
const BATCH_MIN: usize = 50;
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// Asks all connections of a server to close in their protocol's way, once. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Closing(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The connections with a lower place among the wakers are asked.
    requested_below: AtomicUsize,
    /// Woken by the request. A connection that waits for it has 16 bytes here.
    wakers: Mutex<Slab<Waker>>,
}

impl Closing {
    /// Asks them.
    pub fn request(&self) {
        self.request_next(usize::MAX);
    }

    /// Asks them a few at a time, so that they do not all reconnect at once.
    pub async fn request_gradually(self, within: Duration) {
        let batches = (within.as_millis() / BATCH_INTERVAL.as_millis()).max(1) as usize;
        let batch = self.0.wakers.lock().len().div_ceil(batches).max(BATCH_MIN);
        while self.request_next(batch) {
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }

    /// Asks up to `count` more, and returns whether any are left.
    fn request_next(&self, count: usize) -> bool {
        let table = self.0.wakers.lock();
        let from = self.0.requested_below.load(Ordering::Acquire);
        let mut rest = table.iter().skip_while(|(place, _)| *place < from);
        let wakers = Vec::from_iter(rest.by_ref().take(count).map(|(_, waker)| waker.clone()));
        let next = rest.next().map(|(place, _)| place);
        self.0.requested_below.store(next.unwrap_or(usize::MAX), Ordering::Release);
        drop(table);
        wakers.into_iter().for_each(Waker::wake);
        next.is_some()
    }

    /// Whether they were asked.
    pub fn is_requested(&self) -> bool {
        self.0.requested_below.load(Ordering::Acquire) > 0
    }

    /// Completes when they are asked.
    pub fn requested(self) -> Requested {
        Requested { shared: self.0, registered: None }
    }
}

/// See [`Closing::requested`].
///
/// Every wake-up of a connection polls this, so it takes the lock of the table only where its waker
/// has changed. tokio's `Notified`, and with it a `CancellationToken`, takes a lock that all
/// connections share at each poll.
#[derive(Debug)]
pub struct Requested {
    shared: Arc<Shared>,
    /// Its place in the table of wakers, and the waker that it has left there.
    registered: Option<(u32, Waker)>,
}

impl Requested {
    fn is_due(&self) -> bool {
        let place = self.registered.as_ref().map_or(0, |(place, _)| *place as usize);
        place < self.shared.requested_below.load(Ordering::Acquire)
    }
}

impl Future for Requested {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        if this.is_due() {
            return Poll::Ready(());
        }
        if this.registered.as_ref().is_some_and(|(_, waker)| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        let waker = cx.waker().clone();
        let mut wakers = this.shared.wakers.lock();
        let place = match &this.registered {
            Some((place, _)) => {
                wakers[*place as usize] = waker.clone();
                *place
            }
            None => wakers.insert(waker.clone()) as u32,
        };
        drop(wakers);
        this.registered = Some((place, waker));
        // It may have been requested since the first look. The request wakes the wakers that it
        // finds after it has set the flag, so either it has found this one or the flag is seen here.
        match this.is_due() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }
}

impl Drop for Requested {
    fn drop(&mut self) {
        if let Some((place, _)) = self.registered.take() {
            let waker = self.shared.wakers.lock().remove(place as usize);
            // Outside of the lock: it may be the last reference to a task.
            drop(waker);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_gradual_request_spreads_many_connections_over_its_time() {
        let (closing, began) = (Closing::default(), tokio::time::Instant::now());
        let wait = |_| tokio::spawn(closing.clone().requested().map(move |()| began.elapsed()));
        let waiting = Vec::from_iter((0..4000).map(wait));
        tokio::time::sleep(Duration::from_millis(1)).await;
        closing.request_gradually(Duration::from_secs(2)).await;
        let mut per_second = [0; 2];
        for each in waiting {
            per_second[each.await.expect("it waits").as_secs() as usize] += 1;
        }
        assert_eq!(per_second, [2000; 2]);
    }

    #[tokio::test]
    async fn waiting_ends_with_the_request_and_leaves_nothing() {
        let closing = Closing::default();
        let waiting: Vec<_> = (0..3).map(|_| tokio::spawn(closing.clone().requested())).collect();
        while closing.0.wakers.lock().len() < waiting.len() {
            tokio::task::yield_now().await;
        }
        assert!(!closing.is_requested());
        closing.request();
        for each in waiting {
            each.await.expect("it waits");
        }
        closing.clone().requested().await;
        assert!(closing.0.wakers.lock().is_empty());
    }
}
