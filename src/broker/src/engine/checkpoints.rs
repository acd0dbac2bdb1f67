//! The engine's interface for checkpoints, paging and snapshots.

use std::sync::Arc;

use isthmus_core::Ledger;
use isthmus_core::paging::{Page, PageContent, PageKey, WrittenRun};
use isthmus_core::stream::{Segment, StreamReadResult};
use isthmus_model::QueueId;

use super::leading::LogAccess;
use super::state_machine::StateMachine;
use super::{Engine, Role};
use crate::member::Checkpointed;

/// What a checkpoint would achieve now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Due {
    /// About how many bytes the log has grown since the last one.
    pub(crate) log_bytes: u64,
    /// About how many bytes are in memory and in no page.
    pub(crate) unpaged_bytes: u64,
    /// Messages in pages.
    pub(crate) paged_len: u64,
    /// Whether disk space is short.
    pub(crate) is_disk_short: bool,
    /// The format of the log.
    pub(crate) format: u32,
    /// The last entry that is applied.
    pub(crate) applied: u64,
    /// The last entry that is no longer young.
    pub(crate) old_upto: u64,
    /// Whether all that is applied is committed, and the ledger is usable. Data that awaits its upgrade
    /// is not, so that it stays readable for its own release.
    pub(crate) is_committed: bool,
}

/// A copy of the ledger, with its position in the log.
pub(crate) struct Snapshot {
    pub(crate) ledger: Ledger,
    /// The last entry that it has applied.
    pub(crate) index: u64,
    /// The consensus term of that entry.
    pub(crate) term: u64,
}

impl Engine {
    /// What a checkpoint would be for. Entries are young for as long as less than `young_bytes` of
    /// the log came after them.
    pub(crate) fn due(&self, young_bytes: u64) -> Due {
        let state_machine = &self.state_machine;
        Due {
            log_bytes: state_machine.log_positions.bytes() - state_machine.checkpointed_at_bytes,
            unpaged_bytes: state_machine.ledger.unpaged_bytes(),
            paged_len: state_machine.ledger.paged_len(),
            is_disk_short: self.pressure.has_disk_alarm(),
            format: state_machine.ledger.format(),
            applied: state_machine.applied,
            is_committed: self.committed >= state_machine.applied
                && !self.is_suspended()
                && !state_machine.awaits_upgrade(),
            old_upto: state_machine
                .log_positions
                .index_before(young_bytes)
                .min(state_machine.applied),
        }
    }

    /// A copy of the ledger; `None` if its last entry is not committed yet: durable before the log
    /// is, a checkpoint would be ahead of it after a power cut. Bodies are shared, not copied.
    /// Also `None` while the data is damaged.
    pub(crate) fn copy(&self) -> Option<Snapshot> {
        let StateMachine { ledger, applied, applied_term, .. } = &self.state_machine;
        let is_committed = self.committed >= *applied;
        (is_committed && !self.is_suspended()).then(|| Snapshot {
            ledger: ledger.clone(),
            index: *applied,
            term: *applied_term,
        })
    }

    /// The last entry that a copy would have.
    pub(crate) fn applied_id(&self) -> isthmus_storage::LogId {
        let StateMachine { applied, applied_term, .. } = self.state_machine;
        isthmus_storage::LogId { term: applied_term, index: applied }
    }

    /// As [`Engine::copy`], for a checkpoint: what comes into the log from now on is behind it.
    pub(crate) fn snapshot(&mut self) -> Option<Snapshot> {
        let copy = self.copy()?;
        self.state_machine.checkpointed_at_bytes = self.state_machine.log_positions.bytes();
        Some(copy)
    }

    /// Replaces the state with that of another node, which is ahead.
    pub(crate) fn install(&mut self, snapshot: Snapshot) {
        self.step_down();
        let Snapshot { ledger, index, term } = snapshot;
        self.committed = self.committed.max(index);
        self.time_applied_at = tokio::time::Instant::now();
        self.state_machine.install(ledger, index, term);
    }

    /// A wanted page has been read.
    pub(crate) fn page_read(&mut self, key: PageKey, content: PageContent) {
        if let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.page_read(key, content);
        }
    }

    /// A wanted page no longer exists.
    pub(crate) fn page_gone(&mut self, key: PageKey) {
        if let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.page_gone(key);
        }
    }

    /// Begins a round that pages everything; returns the last entry that it covers.
    pub(crate) fn begin_paging(&mut self) -> u64 {
        self.state_machine.ledger.begin_paging();
        self.state_machine.applied
    }

    /// That round has paged everything.
    pub(crate) fn end_paging(&mut self) {
        self.state_machine.ledger.end_paging();
    }

    /// A page is durable that was written from this ledger.
    pub(crate) fn page_out(&mut self, page: &Arc<Page>, written: &[WrittenRun]) {
        self.state_machine.ledger.page_out(page, written);
    }

    /// A segment is durable that was written from this ledger.
    pub(crate) fn add_segment(&mut self, stream: QueueId, segment: Segment) {
        self.state_machine.ledger.add_segment(stream, segment);
    }

    /// A read of a stream has finished.
    pub(crate) fn stream_read(&mut self, result: StreamReadResult) {
        if let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.stream_read(&self.state_machine.ledger, result);
        }
    }

    /// A checkpoint at `index` is durable: the log may forget entries up to `kept_from`, save for
    /// those after `purge_upto` with less than `kept_bytes` behind them, which nodes that lag are
    /// given.
    pub(crate) fn checkpointed(
        &mut self,
        index: u64,
        kept_from: u64,
        kept_bytes: u64,
        purge_upto: u64,
    ) {
        if let Some(checkpoints) = &self.checkpoints {
            let purged_to = kept_from
                .min(self.state_machine.log_positions.index_before(kept_bytes).max(purge_upto));
            // Nobody listens any more only when the process is about to end.
            checkpoints.send(Checkpointed { index, purged_to, outdated_upto: purge_upto }).ok();
        } else if let Role::Leading(leading) = &mut self.role
            && let LogAccess::Single(Some(node)) = &leading.log
            && let Some(term) = node.reader().term_of(kept_from)
        {
            node.purge_to(kept_from, term);
        }
    }

    /// The last entry that is not kept for replicas: `kept_bytes` follow it, or disk space is short.
    pub(crate) fn expendable_upto(&self, kept_bytes: u64) -> u64 {
        let is_disk_short = self.pressure.has_disk_alarm();
        self.state_machine.log_positions.index_before(if is_disk_short { 0 } else { kept_bytes })
    }

    /// Says whether the last attempt to write messages to pages has failed.
    pub(crate) fn set_paging_fails(&mut self, fails: bool) {
        self.backpressure.paging_fails = fails;
    }
}
