//! Ends a term so that clients only have to reconnect (ADR 50).
//!
//! Every step has a deadline, and none waits longer for a blocked engine.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::HandOverError;
use crate::driver::Driver;
use crate::engine::{Engine, Input};

/// How long consumers may take to acknowledge and commit.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long each later step may take.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The commit may take another second for each so many bytes: non-durable queues have no budget.
const COMMIT_BYTES_PER_S: u64 = 16 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The time for the last responses to pass the standbys, which stop forwarding at the election.
const CLOSE_TIME: Duration = Duration::from_millis(100);
const CLOSE_TIME_PER_SESSION: Duration = Duration::from_micros(20);

/// Clones share it.
#[derive(Clone)]
pub(crate) struct Barrier {
    driver: Weak<dyn Driver>,
    lock: Arc<Mutex<()>>,
}

/// Keeps this node from beginning a term. Dropping it cancels an unfinished handover.
pub(crate) struct Closed {
    driver: Weak<dyn Driver>,
    /// Whether a forced handover has failed to store what was in memory.
    pub(crate) has_failed: bool,
    _lock: OwnedMutexGuard<()>,
}

impl Drop for Closed {
    fn drop(&mut self) {
        if let Some(driver) = self.driver.upgrade() {
            driver.submit(Input::Inspect(Box::new(Engine::cancel_handover)));
        }
    }
}

impl Barrier {
    pub(crate) fn new(driver: Weak<dyn Driver>) -> Barrier {
        Barrier { driver, lock: Arc::default() }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.lock.try_lock().is_err()
    }

    /// Ends the term. If `is_forced`, a failed step is only logged.
    pub(crate) async fn close(&self, is_forced: bool) -> Result<Closed, HandOverError> {
        let lock = Arc::clone(&self.lock).lock_owned().await;
        let mut closed =
            Closed { driver: Weak::clone(&self.driver), has_failed: false, _lock: lock };
        match self.end_term(is_forced).await {
            // There is no term to end, as in a drained cluster.
            Ok(()) | Err(HandOverError::NotLeader) => {}
            Err(error) if is_forced => {
                tracing::warn!("transient messages may be lost: {error}");
                closed.has_failed = true;
            }
            Err(error) => return Err(error),
        }
        Ok(closed)
    }

    async fn end_term(&self, is_forced: bool) -> Result<(), HandOverError> {
        let begin = |step: &str| tracing::debug!(step, "handing over");
        begin("drain");
        self.wait_until(DRAIN_TIMEOUT, Engine::drain).await;
        begin("flush");
        if !self.wait_until(COMMIT_TIMEOUT, Engine::flush).await && !is_forced {
            return Err(HandOverError::SlowCommits);
        }
        begin("seal");
        let sealed = timeout(COMMIT_TIMEOUT, self.ask(move |engine| engine.seal(is_forced))).await;
        let sealed = sealed.ok().flatten().ok_or(HandOverError::SlowCommits)??;
        let closed_at =
            Instant::now() + CLOSE_TIME + CLOSE_TIME_PER_SESSION * sealed.sessions as u32;
        begin("commit");
        let is_committed = move |engine: &mut Engine| engine.ledger().admits(sealed.end);
        let limit = COMMIT_TIMEOUT + Duration::from_secs(sealed.bytes / COMMIT_BYTES_PER_S);
        if !self.wait_until(limit, is_committed).await {
            return Err(HandOverError::SlowCommits);
        }
        begin("close");
        sleep_until(closed_at).await;
        begin("transfer");
        Ok(())
    }

    /// The same for a node that stops without a successor. It serves all but deliveries meanwhile.
    pub(crate) async fn prepare_to_stop(&self) {
        self.wait_until(DRAIN_TIMEOUT, Engine::drain).await;
        timeout(DRAIN_TIMEOUT, self.ask(Engine::log_watermarks)).await.ok();
        self.wait_until(CLOSE_TIME, |engine| engine.is_quiet()).await;
    }

    /// Lets a single node answer its last requests, so that [`Engine::stop`] finds all messages in
    /// their queues.
    pub(crate) async fn flush(&self) {
        self.wait_until(COMMIT_TIMEOUT, Engine::flush).await;
    }

    /// Ends the term of a member that stops while it still leads, if that would save anything.
    pub(crate) async fn close_if_needed(&self) {
        let is_needed = timeout(COMMIT_TIMEOUT, self.ask(|engine| engine.should_seal())).await;
        if is_needed == Ok(Some(true)) {
            self.close(true).await.ok();
        }
    }

    /// Returns whether `step` has succeeded in time.
    async fn wait_until(
        &self,
        limit: Duration,
        step: impl Fn(&mut Engine) -> bool + Copy + Send + 'static,
    ) -> bool {
        let poll = async move {
            while !self.ask(step).await.unwrap_or(true) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(limit, poll).await.is_ok()
    }

    async fn ask<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Engine) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.driver.upgrade()?.submit(Input::Inspect(Box::new(|it| drop(sender.send(step(it))))));
        receiver.await.ok()
    }
}
