//! Admission control: the one way into a queue.
//!
//! [`Router::narrow`] applies the [rules](super::rules) of an arrival to its route, and
//! [`Router::admit`] to each queue. Only its result lets [`Router::accept`] take messages in.

use std::sync::Arc;

use isthmus_model::internal::Internal;
use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_model::{
    Batch, CommandError, DiscardReason, EncodingId, Overflow, PublishRefusal, QueueId, Record,
    RecordFlags,
};

use super::dedup::{DedupEntry, dedup_entry};
use super::forwarding::Copies;
use super::rules::{DiskSpace, LengthLimit};
use super::{Arrival, Route, Router};
use crate::dedup::{DedupKey, DedupScope};
use crate::dispatcher::queues::{Queue, delay_lease};
use crate::filtering::Routed;
use crate::leases::Lease;
use crate::{MessageRun, Placement};

/// What a queue does with the first messages of a run.
pub(crate) enum Admission {
    Admitted(Admitted),
    /// It discards so many, and their publisher is still confirmed.
    Discarded(DiscardReason, u32),
    /// It has no room for the first one.
    Full,
    NoQueue,
}

/// Messages that may enter a queue.
pub(crate) struct Admitted {
    pub(crate) queue: QueueId,
    pub(crate) record: u32,
    /// One, if the queue deduplicates.
    pub(crate) len: u32,
    /// The lease that hides them, if the queue delays them.
    pub(crate) delay: Option<Lease>,
    key: Option<DedupEntry>,
    /// The key that the message holds while it is in the queue.
    queued_key: Option<DedupKey>,
}

impl Router<'_> {
    /// Removes the queues that bindings lead to but that must not get a message, and adds those that
    /// policies forward it to.
    #[inline]
    pub(crate) fn narrow(
        &mut self,
        arrival: Arrival,
        vhost: &Arc<str>,
        address: (&str, &str),
        message: &mut Routed<'_>,
        queues: &mut Vec<QueueId>,
    ) -> Option<Box<Copies>> {
        self.skip_unreachable(vhost, address, queues);
        if arrival.rules().selectors {
            self.skip_unselected(address.0, message, queues);
        }
        let copies =
            arrival.rules().forwarding.then(|| self.forward(vhost, address, message, queues));
        if !self.catalog.policies().topic_moves.is_empty() && address.0 == TOPIC_EXCHANGE {
            self.skip_moved_queues(vhost, false, queues);
        }
        copies?
    }

    /// The part of [`Router::narrow`] that applies to every arrival.
    #[inline]
    pub(super) fn skip_unreachable(
        &self,
        vhost: &str,
        (exchange, key): (&str, &str),
        queues: &mut Vec<QueueId>,
    ) {
        self.skip_mqtt_wildcards(vhost, exchange, key, queues);
        // What a dying queue took now would be lost.
        if self.catalog.has_dying() {
            queues.retain(|queue| !self.catalog.is_dying(*queue));
        }
    }

    /// Refuses a message for all of `queues` if it is too large for one: a client that sends it again
    /// would otherwise duplicate it in the others. Shortens `route` to the messages that fare alike.
    #[inline]
    pub(crate) fn limit_size(
        &self,
        arrival: Arrival,
        route: &mut Route,
        records: &[Record],
        queues: &[QueueId],
    ) {
        if !arrival.rules().size_limit || route.refusal.is_some() {
            return;
        }
        // SNS has its own limit for the copies of subscriptions.
        let unmarked = route.marks.of_each(queues).filter(|(_, mark)| mark.is_none());
        let max = unmarked.filter_map(|(id, _)| self.queues.get(id)?.body_bytes_max()).min();
        let Some(max) = max else { return };
        let is_too_large = records[0].body.len > max;
        let alike = records[..route.len].iter().take_while(|r| (r.body.len > max) == is_too_large);
        route.len = alike.count();
        route.refusal = is_too_large.then_some(PublishRefusal::TooLarge);
    }

    /// Refuses a client's batch that the disks could not store.
    #[inline]
    pub(crate) fn check_space(
        &self,
        arrival: Arrival,
        batch: &Arc<Batch>,
    ) -> Result<(), CommandError> {
        match arrival.rules().disk_space {
            DiskSpace::Alarm => self.turn.proposals.check_batch_space(batch),
            DiskSpace::Budget | DiskSpace::Unchecked => Ok(()),
        }
    }

    /// Whether the disks can store a move that logs so many bytes.
    pub(crate) fn has_space(&self, arrival: Arrival, bytes: u64) -> bool {
        arrival.rules().disk_space != DiskSpace::Budget || self.turn.has_move_space(bytes)
    }

    /// Checks up to `len` records from `record` on against a queue. Changes nothing.
    #[inline]
    pub(crate) fn admit(
        &self,
        arrival: Arrival,
        id: QueueId,
        batch: &Batch,
        record: u32,
        mut len: u32,
    ) -> Admission {
        let Some(queue) = self.queues.get(id) else { return Admission::NoQueue };
        let (rules, message) = (arrival.rules(), &batch.records[record as usize]);
        let mut key = None;
        if let Some(options) = queue.dedup.as_ref().filter(|_| rules.deduplication) {
            let (window, is_logged) = (DedupScope::Queue(id), queue.stores(message.flags));
            key = dedup_entry(self.turn, window, options, is_logged, batch, message);
            if key.as_ref().is_some_and(|key| self.routing.has_seen(self.turn, key)) {
                return Admission::Discarded(DiscardReason::Duplicate, 1);
            }
            len = 1;
        }
        let mut queued_key = None;
        if let Some(keys) = queue.queued_keys() {
            queued_key = keys.key_of(self.turn, batch, message);
            let is_held = queued_key.is_some_and(|key| keys.is_held(&key, self.turn.clock.log));
            if is_held && rules.deduplication {
                return Admission::Discarded(DiscardReason::Duplicate, 1);
            }
            len = 1;
        }
        let is_limited = match rules.length_limit {
            LengthLimit::Applies => true,
            LengthLimit::Exempt => false,
            LengthLimit::UnlessAtLeastOnce => !queue.rare().is_some_and(|rare| rare.at_least_once),
        };
        if is_limited && queue.may_refuse() {
            // Moves add nothing to the disk, and a redrive is how parked messages get fewer.
            let fills_disk = rules.disk_space == DiskSpace::Alarm && queue.has_parked_too_much();
            len = if fills_disk { 0 } else { queue.room_for(batch, record, len) };
        }
        if len == 0 {
            return Admission::Full;
        }
        // Publishers of other protocols are confirmed, even for transient messages.
        if rules.offline
            && !self.turn.options.queues_offline_qos0
            && batch.encoding == EncodingId::MQTT
            && !message.flags.has(RecordFlags::DURABLE)
            && self.clients.is_offline_mqtt(queue)
        {
            return Admission::Discarded(DiscardReason::Offline, len);
        }
        if rules.offline && self.has_offline_limits() && self.is_offline_session(queue) {
            len = self.offline_room(queue, &batch.records[record as usize..][..len as usize]);
            if len == 0 {
                return Admission::Discarded(DiscardReason::MaxLength, 1);
            }
        }
        let delay_ms = queue.delay_ms().filter(|_| rules.delay);
        let delay = delay_ms.and_then(|ms| delay_lease(self.turn.clock.log, ms));
        Admission::Admitted(Admitted { queue: id, record, len, delay, key, queued_key })
    }

    #[inline]
    fn has_offline_limits(&self) -> bool {
        let shares = &self.turn.options.shares;
        shares.offline_messages_max.min(shares.offline_bytes_max) < u64::MAX
    }

    fn is_offline_session(&self, queue: &Queue) -> bool {
        self.clients.is_offline_mqtt(queue)
            && Internal::of_name(&queue.def.name) == Some(Internal::MqttSession)
    }

    /// How many of `records` an offline session collects. As in Mosquitto, the last one may exceed
    /// the limit on bytes.
    fn offline_room(&self, queue: &Queue, records: &[Record]) -> u32 {
        let (shares, (mut messages, mut bytes)) = (&self.turn.options.shares, queue.waiting());
        let fitting = records.iter().take_while(|record| {
            let fits = messages < shares.offline_messages_max && bytes < shares.offline_bytes_max;
            (messages, bytes) = (messages + 1, bytes + u64::from(record.body.len));
            fits
        });
        fitting.count() as u32
    }

    /// Whether any of `queues` would refuse a message.
    pub(crate) fn is_any_full(
        &self,
        arrival: Arrival,
        queues: &[QueueId],
        batch: &Batch,
        record: u32,
    ) -> bool {
        queues
            .iter()
            .any(|id| matches!(self.admit(arrival, *id, batch, record, 1), Admission::Full))
    }

    /// Takes messages in; they are pending until they become ready.
    ///
    /// Messages for the log get their sequences here, and their placement is returned. For the others,
    /// the caller must bring about [`Queue::enqueue_volatile`].
    #[inline]
    #[expect(clippy::needless_pass_by_value, reason = "an admission is valid only once")]
    pub(crate) fn accept(&mut self, batch: &Arc<Batch>, admitted: Admitted) -> Option<Placement> {
        self.remember(&admitted);
        let Admitted { queue: id, record, len, queued_key, .. } = admitted;
        let queue = self.queues.get_mut(id)?;
        if let Some(key) = queued_key {
            let run = MessageRun { first: queue.next, ..self.turn.new_run(batch, record, 1) };
            queue.hold_key(key, &run, 0);
        }
        // A stream has no limit that pending messages count against.
        if queue.stream().is_none() {
            queue.reserve(len.into(), batch.body_bytes(record, len));
        }
        let is_stored = queue.stores(batch.records[record as usize].flags);
        is_stored.then(|| Placement { queue: id, first: queue.assign_sequences(len), record, len })
    }

    /// Makes later messages with the same deduplication header duplicates.
    #[inline]
    pub(crate) fn remember(&mut self, admitted: &Admitted) {
        if let Some(key) = &admitted.key {
            self.routing.remember(self.turn, key);
        }
    }
}

impl Queue {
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

    /// Whether it is a closed shard, has parked too much, or has limits and refuses messages beyond
    /// them.
    pub(crate) fn may_refuse(&self) -> bool {
        let options = self.options();
        let is_limited = options.length_max.is_some() || options.bytes_max.is_some();
        self.is_closed()
            || self.has_parked_too_much()
            || is_limited && options.overflow != Overflow::DropHead
    }

    /// How many of `len` messages fit.
    fn room_for(&self, batch: &Batch, record: u32, len: u32) -> u32 {
        let (mut count, mut bytes) = (0, 0);
        let records = batch.records[record as usize..][..len as usize].iter();
        let fitting = records.take_while(|record| {
            (count, bytes) = (count + 1, bytes + u64::from(record.body.len));
            self.has_room_for_all(count, bytes)
        });
        fitting.count() as u32
    }

    /// Whether all of `len` messages with `bytes` of bodies fit.
    #[inline]
    pub(crate) fn has_room_for_all(&self, len: u64, bytes: u64) -> bool {
        let (options, waiting, held) = (self.options(), self.waiting(), self.held_dead_letters());
        let is_over = options.length_max.is_some_and(|max| waiting.0 + held.0 + len > max)
            || options.bytes_max.is_some_and(|max| waiting.1 + held.1 + bytes > max);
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
