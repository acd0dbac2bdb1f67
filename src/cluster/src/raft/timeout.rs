//! openraft's timeouts, from which a request can exempt itself.
//!
//! openraft abandons a vote request after its shortest election timeout, and has no setting for that.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::error::Elapsed;

thread_local! {
    /// Whether the future that was just polled is waiting in [`instead_of_openrafts`].
    static IS_EXEMPT: Cell<bool> = const { Cell::new(false) };
}

/// Limits `request` to `limit`, and suspends openraft's enclosing timeout meanwhile.
pub(crate) async fn instead_of_openrafts<T>(
    limit: Duration,
    request: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let mut request = pin!(tokio::time::timeout(limit, request));
    poll_fn(|cx| {
        let polled = request.as_mut().poll(cx);
        IS_EXEMPT.set(polled.is_pending());
        polled
    })
    .await
}

/// A timeout that does not expire while its future is exempt.
#[derive(Debug)]
pub struct Timeout<F>(pub(super) Pin<Box<tokio::time::Timeout<F>>>);

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        IS_EXEMPT.set(false);
        // tokio polls the future before the timer, also after the deadline.
        match self.0.as_mut().poll(cx) {
            Poll::Ready(Err(_)) if IS_EXEMPT.get() => Poll::Pending,
            polled => polled,
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::AsyncRuntime;
    use tokio::time::sleep;

    use super::*;
    use crate::raft::runtime::Runtime;

    #[tokio::test(start_paused = true)]
    async fn only_an_exempt_request_outlasts_the_timeout() {
        let seconds = Duration::from_secs;
        let exempt = |takes| instead_of_openrafts(seconds(5), sleep(seconds(takes)));
        assert_eq!(Runtime::timeout(seconds(1), exempt(4)).await, Ok(Ok(())));
        assert!(matches!(Runtime::timeout(seconds(1), exempt(6)).await, Ok(Err(_))));
        assert!(Runtime::timeout(seconds(1), sleep(seconds(2))).await.is_err());
    }
}
