//! Supervised tasks, so that no work stops while its status looks normal (ADR 49).
//!
//! | Kind | After a panic |
//! |---|---|
//! | [`critical`] | the process ends |
//! | [`restarting`] | the work begins again, with backoff |
//! | [`reported`] | the task's owner gets an error, as from any task |
//! | [`contain`] | the caller gets an error, and can put its own worker into a failed state |
//!
//! Every panic is logged and recorded under its task's name, for findings and metrics.

mod failures;
mod injection;

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_backoff::backoff;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::Instant;

pub use self::failures::{Failures, Panic, failures};

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Supervised work that has not started yet.
#[must_use]
pub struct Task<T = ()>(BoxFuture<'static, T>);

impl<T: Send + 'static> Task<T> {
    /// Starts it on the current runtime.
    pub fn spawn(self) -> JoinHandle<T> {
        tokio::spawn(self.0)
    }

    /// Starts it on another runtime.
    pub fn spawn_on(self, runtime: &Handle) -> JoinHandle<T> {
        runtime.spawn(self.0)
    }

    /// Starts it in a set, which aborts it when dropped.
    pub fn spawn_in(self, tasks: &mut JoinSet<T>) -> AbortHandle {
        tasks.spawn(self.0)
    }
}

/// Runs `work` in the current task, and turns a panic into an error.
pub fn contain<'a, T: 'a>(
    name: &'static str,
    work: impl Future<Output = T> + Send + 'a,
) -> BoxFuture<'a, Result<T, Panic>> {
    contain_boxed(name, Box::pin(work))
}

fn contain_boxed<'a, T: 'a>(
    name: &'static str,
    mut work: BoxFuture<'a, T>,
) -> BoxFuture<'a, Result<T, Panic>> {
    let mut injected = injection::watch(name);
    Box::pin(poll_fn(move |cx| {
        let polled = catch_unwind(AssertUnwindSafe(|| {
            let is_due = injected.as_mut().is_some_and(|due| due.as_mut().poll(cx).is_ready());
            assert!(!is_due, "a test has injected this panic");
            work.as_mut().poll(cx)
        }));
        match polled {
            Ok(polled) => polled.map(Ok),
            Err(payload) => Poll::Ready(Err(failures::record(name, &*payload))),
        }
    }))
}

/// Work that the node cannot do without. It may end when the node stops.
pub fn critical(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Task {
    let work = contain(name, work);
    Task(Box::pin(async move {
        if work.await.is_err() {
            tracing::error!(task = name, "a critical task has failed; stopping immediately");
            std::process::abort();
        }
    }))
}

/// As [`critical`], for work that runs until it is aborted.
pub fn endless(name: &'static str, work: impl Future + Send + 'static) -> Task {
    critical(name, async {
        work.await;
        panic!("it has ended unexpectedly");
    })
}

/// Work that `start` can begin anew. It ends when one run completes.
pub fn restarting<F: Future<Output = ()> + Send + 'static>(
    name: &'static str,
    mut start: impl FnMut() -> F + Send + 'static,
) -> Task {
    Task(Box::pin(async move {
        let mut backoff = Backoff::default();
        while contain(name, start()).await.is_err() {
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }))
}

/// Work that is short, or whose owner notices its end.
pub fn reported<T: 'static>(
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let work = contain(name, work);
    Task(Box::pin(async {
        work.await.unwrap_or_else(|it| resume_unwind(Box::new(it.to_string())))
    }))
}

/// The pauses before restarts. They double while the failures continue.
#[derive(Debug, Default)]
pub struct Backoff {
    /// The latest pause, and its end.
    last: Option<(Duration, Instant)>,
}

impl Backoff {
    /// How long to wait after a failure.
    pub fn next_pause(&mut self) -> Duration {
        let recent = self.last.filter(|(_, restarted_at)| restarted_at.elapsed() < PAUSE_MAX);
        let pause = recent.map_or(PAUSE_MIN, |(pause, _)| backoff(pause, 1, PAUSE_MAX));
        self.last = Some((pause, Instant::now() + pause));
        pause
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use isthmus_test_support::alone::run_alone;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_worker_restarts_with_backoff_until_it_completes() {
        let (began, mut runs) = (Instant::now(), 0);
        let worker = restarting("worker", move || {
            runs += 1;
            async move { assert!(runs > 8, "run {runs}") }
        });
        worker.spawn().await.expect("it completes");
        assert_eq!(began.elapsed().as_secs(), 1 + 2 + 4 + 8 + 16 + 32 + 60 + 60);
        assert_eq!(failures()["worker"].count, 8);
    }

    #[tokio::test]
    async fn the_owner_of_a_reported_task_gets_the_panic() {
        let ended = reported::<()>("request", async { panic!("as it must") }).spawn().await;
        assert!(ended.is_err_and(|error| error.is_panic()));
        assert_eq!(failures()["request"].count, 1);
    }

    #[tokio::test]
    async fn an_endless_task_that_ends_stops_the_process() {
        match run_alone("tests::an_endless_task_that_ends_stops_the_process") {
            Some(ended) => assert_eq!(ended.status.signal(), Some(6), "{ended:?}"),
            None => drop(endless("loop", async {}).spawn().await),
        }
    }
}
