//! A queue for expensive steps of a login, which keeps making progress under overload.
//!
//! In strict order of arrival, an overloaded node would serve only clients that are about to give
//! up. So a backlog is served from its newest end. Nobody is evicted, and `limits.connections_max`
//! bounds the length.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Shorter than clients' connection timeouts.
const BACKLOG_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct LoginQueue(Mutex<State>);

struct State {
    free: usize,
    arrivals: u64,
    /// By number of arrival. Dropping the sender admits the client.
    waiting: BTreeMap<u64, (Instant, oneshot::Sender<()>)>,
}

/// A client that waits or was admitted, until this is dropped.
pub(crate) struct Permit<'q> {
    queue: &'q LoginQueue,
    number: u64,
}

impl LoginQueue {
    /// Admits `permits` clients at a time.
    pub(crate) fn new(permits: usize) -> LoginQueue {
        LoginQueue(Mutex::new(State { free: permits, arrivals: 0, waiting: BTreeMap::new() }))
    }

    pub(crate) async fn acquire(&self) -> Permit<'_> {
        let (permit, admitted) = {
            let mut state = self.0.lock();
            state.arrivals += 1;
            let permit = Permit { queue: self, number: state.arrivals };
            if state.free > 0 {
                state.free -= 1;
                return permit;
            }
            let (admit, admitted) = oneshot::channel();
            state.waiting.insert(permit.number, (Instant::now(), admit));
            (permit, admitted)
        };
        admitted.await.unwrap_or_default();
        permit
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.0.lock();
        if state.waiting.remove(&self.number).is_some() {
            return;
        }
        match state.waiting.values().next().map(|(since, _)| since.elapsed() >= BACKLOG_AFTER) {
            None => state.free += 1,
            Some(false) => drop(state.waiting.pop_first()),
            Some(true) => drop(state.waiting.pop_last()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ten_times_the_capacity_does_not_lower_the_rate_of_logins() {
        let (queue, ms) = (LoginQueue::new(1), Duration::from_millis);
        let log_in = async || {
            let permit = queue.acquire().await;
            sleep(ms(100)).await;
            drop(permit);
            sleep(ms(200)).await;
        };
        let client = async |number: u64| {
            sleep(ms(number * 10)).await;
            timeout(ms(5000), log_in()).await.is_ok()
        };
        let results = join_all((0..3000).map(client)).await;
        // The clients arrive for 30 s.
        assert!(results.into_iter().filter(|is_ok| *is_ok).count() >= 300);
        let state = queue.0.lock();
        assert_eq!((state.free, state.waiting.len()), (1, 0));
    }
}
