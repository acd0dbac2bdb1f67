//! Admission control: the single path by which messages enter a queue.
//!
//! [`Router::admit`] decides by the queue's header deduplication and length limits, and
//! [`Queue::accept`] takes the messages in and assigns their sequences. Publishes, direct enqueues,
//! delayed messages, recalls and the checks of transactions use both steps. Dead letters are accepted
//! without a check, and a transfer is checked as a whole ([`Queue::has_room_for_all`]).

use isthmus_model::{Batch, Overflow, QueueId};

use super::Router;
use super::dedup::{DedupEntry, dedup_entry};
use crate::Placement;
use crate::dedup::DedupScope;
use crate::dispatcher::queues::Queue;

/// Which checks of a queue apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Checks {
    #[default]
    All,
    /// The queue takes the messages even if it is full.
    DuplicatesOnly,
    /// The queue takes the messages even if it has seen them before.
    LimitsOnly,
}

/// What a queue does with the first messages of a run.
pub(crate) enum Admission {
    /// It takes `len` of them. If it deduplicates, that is one, whose `key` the caller remembers once
    /// the message is accepted.
    Admitted { len: u32, key: Option<DedupEntry> },
    /// It has seen the first one before.
    Duplicate,
    /// It has no room for the first one.
    Full,
    /// There is no such queue.
    NoQueue,
}

impl Router<'_> {
    /// Checks up to `len` records from `record` on against a queue. Changes nothing.
    #[inline]
    pub(crate) fn admit(
        &self,

        id: QueueId,
        batch: &Batch,
        record: u32,
        mut len: u32,
        checks: Checks,
    ) -> Admission {
        let Some(queue) = self.queues.get(id) else { return Admission::NoQueue };
        let mut key = None;
        if let Some(options) = queue.dedup.as_ref().filter(|_| checks != Checks::LimitsOnly) {
            let (window, message) = (DedupScope::Queue(id), &batch.records[record as usize]);
            key = dedup_entry(
                self.turn,
                window,
                options,
                queue.stores(message.flags),
                batch,
                message,
            );
            if key.as_ref().is_some_and(|key| self.routing.has_seen(self.turn, key)) {
                return Admission::Duplicate;
            }
            len = 1;
        }
        if checks != Checks::DuplicatesOnly {
            len = queue.room_for(batch, record, len);
        }
        if len == 0 { Admission::Full } else { Admission::Admitted { len, key } }
    }
}

impl Queue {
    /// Takes in `len` records from `record` on; they are pending until they become ready.
    ///
    /// Messages for the log get their sequences here, and their placement is returned. The others get
    /// theirs in [`Queue::enqueue_volatile`], which the caller must bring about.
    #[inline]
    pub(crate) fn accept(&mut self, batch: &Batch, record: u32, len: u32) -> Option<Placement> {
        // A stream has no limit that pending messages count against.
        if self.stream().is_none() {
            self.reserve(len.into(), batch.body_bytes(record, len));
        }
        self.stores(batch.records[record as usize].flags).then(|| Placement {
            queue: self.id,
            first: self.assign_sequences(len),
            record,
            len,
        })
    }

    /// Counts messages against the limits before they are ready.
    pub(crate) fn reserve(&mut self, len: u64, bytes: u64) {
        self.pending += len;
        self.pending_bytes += bytes;
    }

    /// Undoes [`Queue::reserve`].
    pub(crate) fn unreserve(&mut self, len: u64, bytes: u64) {
        self.pending -= len;
        self.pending_bytes -= bytes;
    }

    /// Whether it is a closed shard, or has limits and refuses messages beyond them.
    pub(crate) fn may_refuse(&self) -> bool {
        let options = self.options();
        let is_limited = options.length_max.is_some() || options.bytes_max.is_some();
        self.is_closed() || is_limited && options.overflow != Overflow::DropHead
    }

    /// How many of `len` messages fit within the limits of a queue that refuses when it is full.
    fn room_for(&self, batch: &Batch, record: u32, len: u32) -> u32 {
        let options = self.options();
        if options.overflow == Overflow::DropHead {
            return if self.is_closed() { 0 } else { len };
        }
        let (dead_letters, dead_letter_bytes) = self.held_dead_letters();
        let held = self.ready.len() + self.pending + dead_letters;
        let by_length = options.length_max.map_or(u64::from(len), |max| max.saturating_sub(held));
        let mut fitting = len.min(u32::try_from(by_length).unwrap_or(u32::MAX));
        if let Some(max) = options.bytes_max {
            let mut bytes = self.ready_bytes + self.pending_bytes + dead_letter_bytes;
            let records = &batch.records[record as usize..(record + fitting) as usize];
            fitting = records
                .iter()
                .take_while(|r| {
                    bytes += u64::from(r.body.len);
                    bytes <= max
                })
                .count() as u32;
        }
        fitting
    }

    /// Whether all of `len` messages with `bytes` of bodies fit. Held dead letters do not count here.
    pub(crate) fn has_room_for_all(&self, len: u64, bytes: u64) -> bool {
        let (options, (waiting, waiting_bytes)) = (self.options(), self.waiting());
        let is_over = options.length_max.is_some_and(|max| waiting + len > max)
            || options.bytes_max.is_some_and(|max| waiting_bytes + bytes > max);
        !self.is_closed() && (options.overflow == Overflow::DropHead || !is_over)
    }
}

/// Adds a placement; neighbours are merged.
#[inline]
pub(crate) fn add_placement(placements: &mut Vec<Placement>, new: Placement) {
    match placements.last_mut() {
        Some(last)
            if last.queue == new.queue
                && last.record + last.len == new.record
                && last.first + u64::from(last.len) == new.first =>
        {
            last.len += new.len;
        }
        _ => placements.push(new),
    }
}
