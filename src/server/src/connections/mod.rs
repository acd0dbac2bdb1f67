//! The registry of open connections: it limits their number, spawns their tasks and closes them
//! when the server stops.

mod next;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use isthmus_broker::Closing;
use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

pub(crate) use next::Next;
use next::Stage;

/// How long aborted tasks may take to end.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The open connections. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Connections {
    shared: Arc<Shared>,
}

/// An idle connection has an entry in the table, and one among those that wait for `closing`: some
/// 40 bytes together. There may be hundreds of thousands.
#[derive(Debug)]
struct Shared {
    connections_max: usize,
    open: Mutex<Slab<Open>>,
    /// Notified when the last connection has ended.
    all_closed: Notify,
    /// Once this is requested, no more connections are accepted.
    closing: Closing,
    opened: AtomicU64,
    refused: AtomicU64,
}

/// A connection that is open.
#[derive(Debug)]
struct Open {
    /// Never used again, unlike its place in the table.
    serial: u64,
    /// `None` while the task is being spawned.
    task: Option<AbortHandle>,
}

/// The task of a connection. It has 24 bytes: with tokio's header that makes 128, and tokio rounds
/// the size of tasks up to a multiple of that.
struct Task {
    stage: Stage,
    /// Dropped last, also after a panic: draining waits for it.
    _registration: Box<Registration>,
}

/// Keeps a connection in the registry until it is dropped.
#[derive(Debug)]
struct Registration {
    shared: Arc<Shared>,
    number: usize,
}

impl Future for Task {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        loop {
            match this.stage.as_mut().poll(cx) {
                Poll::Pending => return Poll::Pending,
                // This drops the finished stage before the next one runs.
                Poll::Ready(Next(Some(next))) => this.stage = next,
                Poll::Ready(Next(None)) => return Poll::Ready(()),
            }
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut open = self.shared.open.lock();
        let task = open.remove(self.number);
        let is_last = open.is_empty();
        drop(open);
        drop(task);
        if is_last {
            self.shared.all_closed.notify_waiters();
        }
    }
}

/// Why a connection is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotAccepted {
    /// So many are open, which is the limit.
    TooMany(usize),
    /// The server stops.
    Stopping,
}

impl Connections {
    /// An empty registry for at most `connections_max` connections.
    pub(crate) fn new(connections_max: u32) -> Self {
        let shared = Shared {
            connections_max: connections_max as usize,
            open: Mutex::default(),
            all_closed: Notify::new(),
            closing: Closing::default(),
            opened: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Spawns a task that serves a connection, stage by stage.
    ///
    /// # Errors
    /// See [`NotAccepted`]. `serve` is dropped without a call then, which closes the socket that it
    /// holds.
    pub(crate) fn spawn<F>(&self, serve: impl FnOnce(Closing) -> F) -> Result<(), NotAccepted>
    where
        F: Future<Output: Into<Next>> + Send + 'static,
    {
        let shared = &self.shared;
        let mut open = shared.open.lock();
        if shared.closing.is_requested() {
            return Err(NotAccepted::Stopping);
        }
        if open.len() >= shared.connections_max {
            shared.refused.fetch_add(1, Ordering::Relaxed);
            return Err(NotAccepted::TooMany(shared.connections_max));
        }
        let serial = shared.opened.fetch_add(1, Ordering::Relaxed);
        let number = open.insert(Open { serial, task: None });
        drop(open);
        let registration = Box::new(Registration { shared: Arc::clone(shared), number });
        let stage = Box::pin(serve(shared.closing.clone()).map(Into::into));
        #[expect(clippy::disallowed_methods, reason = "a panic closes just this connection")]
        let task = tokio::spawn(Task { stage, _registration: registration }).abort_handle();
        // The task may have ended already, and another connection may have its place in the table.
        // It is not spawned under the lock because a runtime that shuts down drops it at once, and
        // its registration takes the lock.
        if let Some(open) = shared.open.lock().get_mut(number).filter(|o| o.serial == serial) {
            open.task = Some(task);
        }
        Ok(())
    }

    /// Asks every connection to close, waits up to `timeout`, aborts those that are left and
    /// returns how many that were. No connection is accepted any more.
    pub(crate) async fn drain(&self, timeout: Duration) -> usize {
        // A connection that is being accepted meanwhile is in the table when that is locked next,
        // or it is refused: both are decided under its lock.
        self.shared.closing.request();
        if tokio::time::timeout(timeout, self.all_closed()).await.is_ok() {
            return 0;
        }
        let left: Vec<Option<AbortHandle>> =
            self.shared.open.lock().iter().map(|(_, open)| open.task.clone()).collect();
        left.iter().flatten().for_each(AbortHandle::abort);
        // A task that never yields cannot be aborted; it must not keep the server from stopping.
        tokio::time::timeout(ABORT_TIMEOUT, self.all_closed()).await.ok();
        left.len()
    }

    async fn all_closed(&self) {
        loop {
            // Created before the check, so that a connection that closes in between is noticed.
            let closed = self.shared.all_closed.notified();
            if self.open() == 0 {
                return;
            }
            closed.await;
        }
    }

    /// Connections open.
    pub(crate) fn open(&self) -> usize {
        self.shared.open.lock().len()
    }

    /// Whether the next connection would be refused.
    pub(crate) fn is_full(&self) -> bool {
        self.open() >= self.shared.connections_max
    }

    /// Connections opened since the start.
    pub(crate) fn opened_total(&self) -> u64 {
        self.shared.opened.load(Ordering::Relaxed)
    }

    /// Connections refused since the start.
    pub(crate) fn refused_total(&self) -> u64 {
        self.shared.refused.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};
    use std::task::Poll;

    use super::*;

    #[tokio::test]
    async fn finished_stage_is_dropped_before_the_next_runs() {
        let connections = Connections::new(1);
        let state = Arc::new(());
        let (held, seen) = (Arc::clone(&state), Arc::downgrade(&state));
        let (tell, told) = tokio::sync::oneshot::channel();
        let spawned = connections.spawn(|_| {
            let mut next = Some(Next::new(async move {
                tell.send(seen.strong_count()).expect("the test listens");
                pending::<()>().await
            }));
            // Not an async block, which would drop what it has captured when it returns.
            poll_fn(move |_| {
                let _held = &held;
                Poll::Ready(next.take().expect("polled once"))
            })
        });
        assert_eq!(spawned, Ok(()));
        drop(state);
        assert_eq!(told.await, Ok(0));
        assert_eq!(connections.open(), 1);
    }

    #[tokio::test]
    async fn connections_beyond_the_limit_are_refused() {
        let connections = Connections::new(1);
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        assert_eq!(connections.spawn(|_| async { drop(ended.await) }), Ok(()));
        let refused = connections.spawn(|_| pending::<()>());
        assert_eq!(refused, Err(NotAccepted::TooMany(1)));
        assert_eq!((connections.open(), connections.opened_total()), (1, 1));
        assert_eq!(connections.refused_total(), 1);
        end.send(()).expect("serving");
        connections.all_closed().await;
        assert_eq!(connections.spawn(|_| pending::<()>()), Ok(()));
    }

    #[tokio::test]
    async fn drain_waits_for_connections_to_close() {
        let connections = Connections::new(10);
        for _ in 0..5 {
            assert_eq!(connections.spawn(Closing::requested), Ok(()));
        }
        assert_eq!(connections.drain(Duration::from_secs(30)).await, 0);
        assert_eq!(connections.spawn(|_| pending::<()>()), Err(NotAccepted::Stopping));
        assert_eq!((connections.open(), connections.refused_total()), (0, 0));
    }

    #[tokio::test]
    async fn drain_aborts_connections_after_the_timeout() {
        let connections = Connections::new(10);
        assert_eq!(connections.spawn(|_| pending::<()>()), Ok(()));
        assert_eq!(connections.spawn(Closing::requested), Ok(()));
        assert_eq!(connections.drain(Duration::from_millis(50)).await, 1);
        assert_eq!(connections.open(), 0);
    }

    #[tokio::test]
    async fn connection_that_panics_is_removed() {
        let connections = Connections::new(1);
        async fn serve() {
            panic!("a session's bug");
        }
        assert_eq!(connections.spawn(|_| serve()), Ok(()));
        connections.all_closed().await;
        assert_eq!(connections.open(), 0);
    }
}
