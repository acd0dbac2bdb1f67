//! Bounds memory use and log size: periodically pages out messages, writes a checkpoint that refers
//! to the pages, and purges the log before it.
//!
//! The steps of a round, each durable before the next:
//! 1. older messages are collected, a few pages per turn, and written to a page file; those of streams
//!    are written to segments;
//! 2. the ledger replaces their bodies with references to the pages, again a few pages per turn;
//! 3. a copy of the ledger is written as the checkpoint. It refers to the pages, and to the log
//!    entries that still hold the bodies of recent messages;
//! 4. earlier log entries are purged, and unreferenced page files are deleted.
//!
//! A round that only has to free memory ends after step 2 until the log has grown by twice the cost
//! of a checkpoint, and by several rounds. So checkpoints take a bounded share of the work.
//!
//! A round blocks on turns and on the disk, so it runs outside the async runtime, on a thread that
//! can be simulated.

mod pages;
mod round;
mod segments;

use std::collections::HashSet;
use std::io::{self, Write};
use std::sync::{Arc, Weak};
use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_core::{LogEntry, codec};
use isthmus_model::Encodings;
use isthmus_storage::fs::Pace;
use isthmus_storage::threads::{Receiver, Sender, Threads};
use isthmus_storage::{Error, SharedStorage};
use tokio::sync::watch;
use tokio::time::Instant;

use self::round::{Ended, Round};
use crate::blocking::blocking;
use crate::broker::OnFailure;
use crate::driver::Driver;
use crate::durable::Durable;
use crate::encryption::Encryption;
use crate::engine::{Due, Engine, Input};
use crate::numbers::PageNumbers;
use crate::pager::Pager;
use crate::pressure::Pressure;
use crate::rounds::{Latest, Rounds};
use crate::space::Space;

/// How often it is asked whether a round is due.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A log that has grown at all is followed by a round after this time, if there are page files:
/// what was consumed since the last one may have emptied them.
const TIDY_AFTER: Duration = Duration::from_secs(30);

/// The same where half of what was in pages is gone, or disk space is short.
const TIDY_SOON_AFTER: Duration = Duration::from_secs(1);

/// The pause after a round that has failed, as on a full disk; doubled each time, up to the maximum.
/// Each round writes again what the last one could not.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);

/// How often failed rounds are logged while they go on failing.
const SAY_EVERY: Duration = Duration::from_secs(60);

/// Bytes of bodies in one entry of a checkpoint, about.
pub(crate) const ENTRY_BYTES: u64 = 1 << 20;

/// Visiting a run of messages for a checkpoint costs about as much as writing this many bytes.
const RUN_COST_BYTES: u64 = 128;

/// While paging keeps up, a sync of the log waits for at most this much of a round.
const GENTLE: Pace = Pace { sync_bytes: 256 << 10, rest_percent: 100 };

/// When rounds are due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PagingOptions {
    /// Bytes in the log since the last checkpoint.
    pub checkpoint_after_bytes: u64,
    /// Bytes of messages in memory alone, about.
    pub unpaged_bytes_max: u64,
    /// Bytes of bodies in one page, about.
    pub page_bytes: u64,
    /// Bytes of one page file, about.
    pub file_bytes: u64,
    /// Bytes of the log that are kept, in a cluster, though a checkpoint holds what is in them: a
    /// node that lags by less is given the entries, one that lags by more a snapshot.
    pub log_kept_bytes: u64,
}

/// What the checkpointer works with.
pub(crate) struct Checkpointer {
    pub(crate) driver: Weak<dyn Driver>,
    pub(crate) storage: SharedStorage,
    pub(crate) pager: Arc<Pager>,
    pub(crate) encryption: Arc<Encryption>,
    pub(crate) pressure: Arc<Pressure>,
    pub(crate) space: Arc<Space>,
    pub(crate) encodings: Encodings,
    pub(crate) options: PagingOptions,
    /// Bytes of the checkpoint there is.
    pub(crate) last_bytes: u64,
    /// The format that the data directory states, or an earlier one.
    pub(crate) format: u32,
    pub(crate) numbers: Arc<PageNumbers>,
    /// True once the broker stops; gone if it was dropped.
    pub(crate) stop: watch::Receiver<bool>,
    /// Called if the disk cannot be relied on any more.
    pub(crate) on_failure: Arc<OnFailure>,
    /// In a cluster: how far the log is durable here.
    pub(crate) durable: Option<Arc<Durable>>,
    /// Dropped at the end, when nothing is written any more.
    pub(crate) running: Sender<()>,
    /// How rounds are executed.
    pub(crate) threads: Threads,
    /// The lock for writing page files and checkpoints.
    pub(crate) rounds: Rounds,
    /// The newest checkpoint.
    pub(crate) checkpoint: Arc<Latest>,
}

/// Rounds that have failed since the last one that did not.
#[derive(Default)]
struct Failures {
    count: u32,
    /// When the next round may begin.
    until: Option<Instant>,
    said_at: Option<Instant>,
}

impl Failures {
    fn are_any(&self) -> bool {
        self.until.is_some()
    }

    fn is_pausing(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }

    fn add(&mut self, error: &Error) {
        self.until = Some(Instant::now() + backoff(RETRY_AFTER, self.count, RETRY_AFTER_MAX));
        self.count = self.count.saturating_add(1);
        if self.said_at.is_none_or(|at| at.elapsed() >= SAY_EVERY) {
            self.said_at = Some(Instant::now());
            tracing::error!(%error, "writing a checkpoint failed; the log grows until one is written");
        }
    }

    fn end(&mut self) {
        if self.said_at.is_some() {
            tracing::info!("checkpoint writing has recovered");
        }
        *self = Failures::default();
    }
}

impl Checkpointer {
    /// Works until the driver is gone or the broker stops.
    pub(crate) async fn run(mut self) {
        let mut sparse = HashSet::new();
        let mut cost_bytes = self.last_bytes;
        let mut last = Instant::now();
        let mut paged_len = 0;
        let mut tidied_upto = 0;
        let mut urgent_at = 0;
        let mut busy_until = last;
        let mut purge_wanted = None;
        let mut failures = Failures::default();
        loop {
            tokio::select! {
                // In this order, so that a simulation replays.
                biased;
                () = tokio::time::sleep(LOOK_EVERY) => {}
                _ = self.stop.wait_for(|stop| *stop) => return,
                () = self.pressure.paging_is_due.notified() => {}
            }
            if failures.is_pausing() {
                continue;
            }
            let Some(driver) = self.driver.upgrade() else { return };
            let young_bytes = self.options.checkpoint_after_bytes / 2;
            let Some(due) = look(&driver, young_bytes).await else { return };
            let is_much = due.is_disk_short || due.paged_len < paged_len / 2;
            let after = if is_much { TIDY_SOON_AFTER } else { TIDY_AFTER };
            // A snapshot or a failed round leaves files behind although the log has not grown.
            let may_free = (due.is_disk_short && due.applied != tidied_upto)
                || (!self.pager.is_empty() && due.log_bytes > 0);
            let is_tidy = !may_free || last.elapsed() < after;
            // The round states the format, and the sooner the clearer is what an old release says.
            let is_tidy = is_tidy && sparse.is_empty() && due.format == self.format;
            purge_wanted =
                self.encryption.take_purge().or(purge_wanted).max(self.space.take_purge());
            let purge = purge_wanted.filter(|upto| *upto <= due.applied);
            let is_tidy = is_tidy && purge.is_none();
            let Some(logged_upto) = self.upto(due, is_tidy) else { continue };
            let logged_upto = logged_upto.max(purge.unwrap_or(0));
            let is_urgent = due.unpaged_bytes >= self.options.unpaged_bytes_max;
            let began = Instant::now();
            let is_behind = is_urgent
                && (began < busy_until || due.unpaged_bytes / 2 >= self.options.unpaged_bytes_max);
            let spacing = self.options.unpaged_bytes_max.saturating_mul(4).max(2 * cost_bytes);
            let with_checkpoint = !is_tidy
                || failures.are_any()
                || due.log_bytes >= self.checkpoint_after_bytes().min(spacing);
            if with_checkpoint {
                last = Instant::now();
            }
            let mut options = self.options;
            if self.space.status().is_full {
                options.log_kept_bytes = 0;
            }
            let round = Round {
                driver,
                storage: self.storage.clone(),
                pager: Arc::clone(&self.pager),
                encodings: self.encodings,
                options,
                numbers: Arc::clone(&self.numbers),
                sparse: std::mem::take(&mut sparse),
                is_urgent,
                purge_upto: purge.unwrap_or(0),
                pace: if is_behind { Pace { rest_percent: 0, ..Pace::default() } } else { GENTLE },
                stop: self.stop.clone(),
                checkpoint: Arc::clone(&self.checkpoint),
                durable: self.durable.clone(),
                threads: self.threads.clone(),
            };
            let permit = tokio::select! {
                // As above.
                biased;
                permit = self.rounds.permit() => permit,
                _ = self.stop.wait_for(|stop| *stop) => return,
            };
            // Not given up before it has ended, also if this task is.
            let running = self.running.clone();
            let outcome = blocking(&self.threads, "checkpoint", move || {
                let result = round.run(logged_upto, with_checkpoint);
                drop(round);
                drop(permit);
                drop(running);
                result
            });
            let Some(result) = outcome.await else { return };
            // A round that is due before then has no time for the gentle pace.
            busy_until = Instant::now() + began.elapsed() * if is_behind { 4 } else { 1 };
            if is_urgent
                && result.is_ok()
                && std::mem::replace(&mut urgent_at, due.applied) != due.applied
            {
                // As much may have arrived meanwhile.
                self.pressure.paging_is_due.notify_one();
            }
            match result {
                Ok(None) => {}
                Ok(Some(outcome)) => {
                    self.format = due.format;
                    tidied_upto = due.applied;
                    purge_wanted = purge_wanted.filter(|_| purge.is_none());
                    if failures.are_any() {
                        failures.end();
                        self.tell_paging_fails(false);
                    }
                    self.last_bytes = outcome.checkpoint_bytes;
                    cost_bytes = outcome.checkpoint_bytes + outcome.runs * RUN_COST_BYTES;
                    paged_len = outcome.paged_len;
                    sparse = outcome.sparse;
                }
                Err(Ended::Stopped) => return,
                Err(Ended::TooEarly) => {}
                Err(Ended::Storage(_)) if *self.stop.borrow() => return,
                Err(Ended::Storage(error)) if self.on_failure.is_repairable(&error) => {
                    self.fail(error);
                }
                Err(Ended::Storage(error)) if is_final(&error) => return self.fail(error),
                // The log still holds everything; the next one may have the room it needs.
                Err(Ended::Storage(error)) => {
                    failures.add(&error);
                    self.tell_paging_fails(true);
                }
            }
        }
    }

    /// Up to which entry messages go into pages, if a round is due.
    fn upto(&self, due: Due, is_tidy: bool) -> Option<u64> {
        if !due.is_committed {
            return None;
        }
        if due.unpaged_bytes >= self.options.unpaged_bytes_max {
            return Some(due.applied);
        }
        (due.log_bytes >= self.checkpoint_after_bytes() || !is_tidy).then_some(due.old_upto)
    }

    /// A checkpoint is worth its I/O only after a multiple of that has gone into the log.
    fn checkpoint_after_bytes(&self) -> u64 {
        self.options.checkpoint_after_bytes.max(4 * self.last_bytes)
    }

    fn tell_paging_fails(&self, fails: bool) {
        if let Some(driver) = self.driver.upgrade() {
            let tell = move |engine: &mut Engine| engine.set_paging_fails(fails);
            driver.submit(Input::Inspect(Box::new(tell)));
        }
    }

    /// The disk has failed or data is damaged: this node confirms nothing more.
    fn fail(&self, error: Error) {
        let on_failure = Arc::clone(&self.on_failure);
        let Some(driver) = self.driver.upgrade() else { return };
        driver.submit(Input::Inspect(Box::new(move |engine| on_failure.handle(engine, error))));
    }
}

/// Whether nothing can be relied on after `error`: what a failed sync was to make durable may be
/// lost and count as clean, and the directory is the log's as well; a page that is damaged holds
/// messages. A full disk loses nothing but the checkpoint.
pub(crate) fn is_final(error: &Error) -> bool {
    match error {
        Error::Io { action: "sync" | "sync directory", .. } => !error.is_disk_full(),
        Error::Corrupt { .. } => true,
        _ => false,
    }
}

async fn look(driver: &Arc<dyn Driver>, young_bytes: u64) -> Option<Due> {
    let (tell, told) = tokio::sync::oneshot::channel();
    driver.submit(Input::Inspect(Box::new(move |engine| {
        // Nobody listens any more only if this task is gone.
        tell.send(engine.due(young_bytes)).ok();
    })));
    told.await.ok()
}

/// Writes the entries of a checkpoint: each behind its length, four bytes, low ones first.
pub(crate) fn write_entries(
    entries: impl Iterator<Item = LogEntry>,
    out: &mut dyn Write,
    stop: &watch::Receiver<bool>,
) -> io::Result<()> {
    let mut payload = Vec::new();
    for entry in entries {
        if *stop.borrow() {
            return Err(io::Error::other("the broker stops"));
        }
        payload.clear();
        codec::encode(&entry, &mut payload);
        let len = u32::try_from(payload.len())
            .map_err(|_| io::Error::other("an entry of a checkpoint is larger than 4 GiB"))?;
        out.write_all(&len.to_le_bytes())?;
        out.write_all(&payload)?;
    }
    Ok(())
}

/// Runs `inspect` on the engine and waits for what it says; from a thread that may block.
pub(crate) fn ask<T: Send + 'static>(
    threads: &Threads,
    driver: &dyn Driver,
    inspect: impl FnOnce(&mut Engine) -> T + Send + 'static,
) -> Option<T> {
    put(threads, driver, inspect).recv().ok()
}

/// Has `inspect` run on the engine; what it says will be there.
fn put<T: Send + 'static>(
    threads: &Threads,
    driver: &dyn Driver,
    inspect: impl FnOnce(&mut Engine) -> T + Send + 'static,
) -> Receiver<T> {
    let (tell, told) = threads.channel();
    driver.submit(Input::Inspect(Box::new(move |engine| drop(tell.send(inspect(engine))))));
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rounds_that_fail_are_repeated_less_and_less_often() {
        let error = || Error::Io {
            action: "write",
            file: "checkpoint".to_owned(),
            offset: None,
            source: Arc::new(io::ErrorKind::StorageFull.into()),
        };
        let mut failures = Failures::default();
        assert!(!failures.is_pausing());
        for pause_s in [1, 2, 4, 5, 5] {
            failures.add(&error());
            tokio::time::advance(Duration::from_millis(pause_s * 1000 - 1)).await;
            assert!(failures.is_pausing(), "{pause_s}");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!failures.is_pausing(), "{pause_s}");
        }
        failures.end();
        failures.add(&error());
        assert_eq!(failures.until, Some(Instant::now() + RETRY_AFTER));
    }
}
