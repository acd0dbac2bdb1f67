//! One round: writes pages and a checkpoint, and removes the files that they replace.

use std::collections::{BTreeSet, HashSet};
use std::io::Write;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use isthmus_core::{Ledger, PagingScope};
use isthmus_model::Encodings;
use isthmus_storage::fs::Pace;
use isthmus_storage::pages;
use isthmus_storage::threads::Threads;
use isthmus_storage::{Error, SharedStorage, checkpoint, state_format};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{ENTRY_BYTES, PagingOptions, put, write_entries};
use crate::driver::Driver;
use crate::durable::Durable;
use crate::engine::{Engine, Input, Snapshot, point_of};
use crate::numbers::PageNumbers;
use crate::pager::Pager;
use crate::rounds::Latest;

/// How long a turn is waited for before it is asked whether there are still any.
const TIMEOUT: Duration = Duration::from_millis(20);

/// Bytes of live messages that one round moves out of sparse page files at the most.
const MOVED_BYTES_MAX: u64 = 64 << 20;

/// What a round needs; it may outlive the task that began it.
pub(super) struct Round {
    pub(super) driver: Arc<dyn Driver>,
    pub(super) storage: SharedStorage,
    pub(super) pager: Arc<Pager>,
    pub(super) encodings: Encodings,
    pub(super) options: PagingOptions,
    pub(super) numbers: Arc<PageNumbers>,
    /// Files that are to become empty.
    pub(super) sparse: HashSet<u64>,
    /// Entries up to this one are not kept for nodes that lag: their segments have an outdated key,
    /// or a node has no space for them.
    pub(super) purge_upto: u64,
    /// Whether memory is needed, so that all messages are paged.
    pub(super) is_urgent: bool,
    /// How fast to write: where memory is needed, as fast as the disk allows.
    pub(super) pace: Pace,
    pub(super) stop: watch::Receiver<bool>,
    pub(super) checkpoint: Arc<Latest>,
    pub(super) threads: Threads,
    pub(super) durable: Option<Arc<Durable>>,
}

/// The result of a checkpoint.
pub(super) struct Outcome {
    pub(super) checkpoint_bytes: u64,
    pub(super) sparse: HashSet<u64>,
    /// Runs of messages in the ledger.
    pub(super) runs: u64,
    /// Messages in pages.
    pub(super) paged_len: u64,
}

/// Why a round ended early.
#[derive(Debug)]
pub(super) enum Ended {
    /// The broker stops.
    Stopped,
    /// The term's own entry is on its way to the disk, and may never arrive.
    TooEarly,
    Storage(Error),
}

impl From<Error> for Ended {
    fn from(error: Error) -> Ended {
        Ended::Storage(error)
    }
}

impl Round {
    /// Pages out the messages of entries up to `logged_upto`, then writes a checkpoint if asked to.
    pub(super) fn run(
        &self,
        logged_upto: u64,
        with_checkpoint: bool,
    ) -> Result<Option<Outcome>, Ended> {
        let begun = Instant::now();
        let logged_upto =
            if self.is_urgent { self.ask(Engine::begin_paging)? } else { logged_upto };
        let wanted = Arc::new(PagingScope {
            logged_upto,
            files: self.sparse.clone(),
            page_bytes: self.options.page_bytes,
        });
        if let Err(ended) = self.page_out(&wanted) {
            // Only a checkpoint frees the files of consumed messages, and it may use the reserve.
            if matches!(&ended, Ended::Storage(error) if error.is_disk_full()) {
                self.write_checkpoint()?;
            }
            return Err(ended);
        }
        if self.is_urgent {
            self.ask(Engine::end_paging)?;
        }
        let paging_us = begun.elapsed().as_micros();
        let outcome = with_checkpoint.then(|| self.write_checkpoint()).transpose()?;
        tracing::debug!(paging_us, total_us = begun.elapsed().as_micros(), "round finished");
        Ok(outcome)
    }

    fn write_checkpoint(&self) -> Result<Outcome, Ended> {
        let Snapshot { ledger, index, term } = self.snapshot()?;
        if let Some(durable) = &self.durable
            && !durable.wait(index, || self.has_stopped())
        {
            return Err(Ended::Stopped);
        }
        let kept_from = ledger.logged_from().map_or(index, |first| (first - 1).min(index));
        #[cfg(debug_assertions)]
        if crate::planted::purges_log_first() {
            self.ask(move |engine| engine.checkpointed(index, kept_from, 0, 0))?;
        }
        let content =
            |out: &mut dyn Write| write_entries(ledger.entries(ENTRY_BYTES), out, &self.stop);
        state_format(&*self.storage, ledger.checkpoint_format())?;
        let meta = checkpoint::write_paced(&*self.storage, index, term, self.pace, content)?;
        self.checkpoint.set(point_of(&ledger, index, term));
        tracing::debug!(index, kept_from, bytes = meta.bytes, "checkpoint");
        let (kept_bytes, purge_upto) = (self.options.log_kept_bytes, self.purge_upto);
        let purge = move |engine: &mut Engine| {
            engine.checkpointed(index, kept_from, kept_bytes, purge_upto)
        };
        self.driver.submit(Input::Inspect(Box::new(purge)));
        Ok(Outcome {
            checkpoint_bytes: meta.bytes,
            sparse: self.tidy_up(&ledger, index)?,
            runs: ledger.run_count(),
            paged_len: ledger.paged_len(),
        })
    }

    /// Asks the engine; stopped if it is gone.
    pub(super) fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&mut Engine) -> T + Send + 'static,
    ) -> Result<T, Ended> {
        if *self.stop.borrow() {
            return Err(Ended::Stopped);
        }
        let told = put(&self.threads, &*self.driver, question);
        loop {
            match told.recv_timeout(TIMEOUT) {
                Ok(answer) => return Ok(answer),
                Err(RecvTimeoutError::Disconnected) => return Err(Ended::Stopped),
                // Where the runtime has ended there are no turns any more.
                Err(RecvTimeoutError::Timeout) if self.has_stopped() => return Err(Ended::Stopped),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    /// Whether the broker stops, or was dropped.
    fn has_stopped(&self) -> bool {
        *self.stop.borrow() || self.stop.has_changed().is_err()
    }

    fn snapshot(&self) -> Result<Snapshot, Ended> {
        self.ask(Engine::snapshot)?.ok_or(Ended::TooEarly)
    }

    /// Removes page files that the checkpoint at `index` does not name. Returns those that are sparse.
    fn tidy_up(&self, ledger: &Ledger, index: u64) -> Result<HashSet<u64>, Ended> {
        let live = ledger.page_files();
        let needed: BTreeSet<u64> = live.keys().copied().collect();
        self.pager.keep(&needed);
        let keeps_received = self.pager.keeps_received_at(index);
        let mut unneeded = pages::list(&*self.storage)?;
        unneeded.retain(|n| !needed.contains(n) && (!keeps_received || self.numbers.is_own(*n)));
        // The next round waits for this one.
        pages::remove_paced(&*self.storage, unneeded, || {
            let Ok(due) = self.ask(|engine| engine.due(0)) else { return true };
            due.is_disk_short || due.unpaged_bytes >= self.options.unpaged_bytes_max
        })?;
        let sizes = self.pager.sizes();
        let mut sparse: Vec<(u64, u64)> = live
            .into_iter()
            .filter(|(number, live)| sizes.get(number).is_some_and(|size| live * 2 < *size))
            .map(|(number, live)| (live, number))
            .collect();
        sparse.sort_unstable();
        let mut moved = 0;
        Ok(sparse
            .into_iter()
            .take_while(|(live, _)| {
                moved += live;
                moved <= MOVED_BYTES_MAX
            })
            .map(|(_, number)| number)
            .collect())
    }
}
