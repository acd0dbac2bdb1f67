//! Expires messages behind the head of a queue, in a periodic scan of its first messages, as ActiveMQ
//! does.
//!
//! RabbitMQ's applications expect messages to expire in order. So without `expiry-scan-period` the scan
//! removes only what RabbitMQ's clients cannot send: OpenWire, and STOMP with ActiveMQ's headers.

use std::collections::VecDeque;
use std::time::Duration;

use isthmus_model::{DeathReason, EncodingId, NO_TTL, QueueId, Sequence, Time};

use super::DeadLetters;
use crate::dispatcher::queues::Queue;
use crate::{Ledger, MessageRun, Part};

/// ActiveMQ's default `expireMessagesPeriod`.
const PERIOD_MS: u64 = 30_000;

/// The messages that one scan examines. ActiveMQ's default is 400.
const MESSAGES_MAX: u64 = 1000;

/// A scan ends once it has read so many bytes from disk for messages that stay.
const READ_BYTES_MAX: u64 = 16 << 20;

/// The state of a queue's scans.
#[derive(Debug, Default)]
pub(crate) struct ExpiryScan {
    /// When the next one starts, in log time.
    due_at: Option<Time>,
    /// What the current one has yet to examine: priority, first sequence, how many.
    left: VecDeque<(u8, Sequence, u64)>,
    expired: u64,
    read_bytes: u64,
}

impl ExpiryScan {
    fn begin(queue: &Queue) -> ExpiryScan {
        let mut room = MESSAGES_MAX;
        let left = queue.ready.ranges().map_while(|(priority, first, len)| {
            let len = len.min(room);
            room -= len;
            (len > 0).then_some((priority, first, len))
        });
        ExpiryScan { left: left.collect(), ..ExpiryScan::default() }
    }

    fn advance(&mut self, by: u64) {
        if let Some((priority, first, len)) = self.left.pop_front().filter(|left| left.2 > by) {
            self.left.push_front((priority, first + by, len - by));
        }
        if self.read_bytes > READ_BYTES_MAX {
            self.left.clear();
        }
    }
}

impl Queue {
    /// Enables scans if these new messages may need them.
    #[inline]
    pub(crate) fn note_jms_ttl(&mut self, part: &Part) {
        let may_expire = match part {
            Part::Here(run) => {
                let records =
                    || run.batch.records[run.record as usize..][..run.len as usize].iter();
                matches!(run.batch.encoding, EncodingId::OPENWIRE | EncodingId::STOMP)
                    && records().any(|record| record.ttl_ms != NO_TTL)
            }
            Part::Paged(run) => run.page.expires_from != Time::NEVER,
        };
        if may_expire {
            self.rare_mut().expiry_scan.get_or_insert_default();
        }
    }

    /// Enables scans if its policy asks for them.
    pub(crate) fn follow_expiry_policy(&mut self) {
        if self.policies().delivery().expiry_scan_ms.is_some() {
            self.rare_mut().expiry_scan.get_or_insert_default();
        }
    }
}

impl DeadLetters<'_> {
    /// Starts or continues a queue's scan, or sets the timer for the next.
    pub(crate) fn expire_behind_front(&mut self, ledger: &Ledger, id: QueueId) {
        let Some(queue) = self.queues.get_mut(id).filter(|queue| queue.can_expire) else { return };
        let period_ms = queue.policies().delivery().expiry_scan_ms.unwrap_or(PERIOD_MS);
        // FIFO queues keep their order, and an MQTT session its unfinished deliveries.
        if period_ms == 0
            || queue.ready.len() < 2
            || queue.ready.is_fifo()
            || self.clients.is_held(id)
        {
            return;
        }
        let Some(mut scan) = queue.rare_mut().expiry_scan.take() else { return };
        let now = self.turn.clock.log;
        if scan.due_at.is_some_and(|at| at <= now) {
            *scan = ExpiryScan::begin(queue);
        }
        while let Some(examined) = self.scan_next(ledger, id, &mut scan) {
            scan.advance(examined);
        }
        if scan.left.is_empty() {
            // More expired messages are likely to follow so many.
            let pause_ms = if scan.expired >= MESSAGES_MAX / 2 { 1 } else { period_ms };
            let at = scan.due_at.unwrap_or(Time::NEVER).min(now + Duration::from_millis(pause_ms));
            *scan = ExpiryScan { due_at: Some(at), ..ExpiryScan::default() };
            self.queues.serve_by(id, at);
        }
        if let Some(queue) = self.queues.get_mut(id) {
            queue.rare_mut().expiry_scan = Some(scan);
        }
    }

    /// Examines the next messages, and returns how many. `None` at the end, or if it must wait: the
    /// queue is then served again.
    fn scan_next(&mut self, ledger: &Ledger, id: QueueId, scan: &mut ExpiryScan) -> Option<u64> {
        let (priority, first, len) = *scan.left.front()?;
        if self.turn.is_budget_spent() {
            self.queues.postpone_queue(id);
            return None;
        }
        self.turn.budget.add_steps(1);
        let queue = self.queues.get(id)?;
        let by_policy = queue.policies().delivery().expiry_scan_ms.is_some();
        let Some(part) = queue.find(ledger, first, len).filter(|_| first < queue.new_from) else {
            return Some(1);
        };
        if matches!(&part, Part::Paged(run) if run.expires_from(None) > self.turn.clock.log) {
            return Some(part.len());
        }
        let is_paged = matches!(part, Part::Paged(_));
        let run = self.queues.fetch(id, part)?;
        let staying =
            (0..run.len).take_while(|at| !self.is_due(&run, *at, by_policy)).count() as u64;
        if staying > 0 {
            scan.read_bytes += if is_paged { run.part(first, staying).body_bytes() } else { 0 };
            return Some(staying);
        }
        let (run, reason) = (run.part(first, 1), DeathReason::Expired);
        if self.dead_letters_any(id, &run, reason.into())
            && !self.queues.may_move_from(self.turn, id)
        {
            return None;
        }
        let queue = self.queues.get_mut(id)?;
        let Some(range) = queue.ready.find_at(priority, first) else {
            // Consumers have overtaken the scan, and each miss searches the whole queue.
            scan.left.clear();
            return None;
        };
        queue.ready.remove(range);
        queue.ready_bytes -= run.body_bytes();
        scan.expired += 1;
        self.discard(id, &run, reason);
        Some(1)
    }

    /// Whether a scan expires the message at this offset.
    fn is_due(&self, run: &MessageRun, offset: u32, by_policy: bool) -> bool {
        let batch = &*run.batch;
        let is_of_activemq = || match batch.encoding {
            EncodingId::OPENWIRE => true,
            EncodingId::STOMP => {
                let head = batch.head(&batch.records[(run.record + offset) as usize]);
                self.turn.options.encodings.get(batch.encoding).is_some_and(|e| e.is_jms(head))
            }
            _ => false,
        };
        run.expires_at(offset, None) <= self.turn.clock.log && (by_policy || is_of_activemq())
    }
}
