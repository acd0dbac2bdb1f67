//! Statistics of queues for operators: counters, running totals, and which queues have changed.
//!
//! Monitoring polls all queues every few seconds, and iterating over 100,000 of them would stall
//! message delivery. So [`Stats::update_queue`] adjusts the totals for each queue that was served
//! and adds it to a change list, which observers drain in bounded batches
//! ([`crate::Dispatcher::take_queue_changes`]).

use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_model::internal::Internal;
use isthmus_model::{AttachMode, Lifetime, QueueId, Time};

use super::notices::is_of_service;
use super::{Counters, QueueTotals, Stats};
use crate::dispatcher::consumers::Consumer;
use crate::dispatcher::queues::{Queue, Queues};
use crate::dispatcher::topology::Catalog;
use crate::dispatcher::turn::Turn;
use crate::vhost_bytes::{Account, MESSAGE_OVERHEAD_BYTES, VhostBytes};

/// Changes that may be listed beyond twice the number of queues. Only deleted queues make a list
/// longer than that, and only if nobody takes it any more.
const LISTED_MORE: usize = 10_000;

/// About how many bytes a stored message takes beside its body.
const OVERHEAD_BYTES: u64 = 64;

/// The backlogs of sessions are ranked in steps of this size, so that few messages change a rank.
const RANK_BYTES: u64 = 16 << 10;

/// What happened to the messages of one queue since the term began; none ever goes down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounters {
    /// Messages that came into it.
    pub published: u64,
    /// Deliveries to consumers that acknowledge them.
    pub delivered: u64,
    /// Deliveries to consumers that do not.
    pub delivered_settled: u64,
    /// Messages fetched without a consumer, to be acknowledged.
    pub fetched: u64,
    /// Messages fetched without a consumer or an acknowledgement.
    pub fetched_settled: u64,
    /// Deliveries, of whatever kind, of messages that had been delivered before.
    pub redelivered: u64,
    /// Deliveries that were acknowledged.
    pub acknowledged: u64,
    /// Messages that left for a dead-letter exchange.
    pub dead_lettered: u64,
    /// Messages that expired.
    pub expired: u64,
    /// Messages rejected, expired or over a limit that no dead-letter exchange took.
    pub dropped: u64,
    /// How often deliveries have waited for the queue's rate.
    pub rate_waits: u64,
}

impl QueueCounters {
    /// Changes whenever any of them does.
    fn sum(&self) -> u64 {
        let delivered = self.delivered + self.delivered_settled + self.fetched;
        let gone = self.acknowledged + self.dead_lettered + self.expired + self.dropped;
        self.published
            + delivered
            + self.fetched_settled
            + self.redelivered
            + gone
            + self.rate_waits
    }
}

/// How much is in a queue, and what happened to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueStats {
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Bytes of their bodies.
    pub ready_bytes: u64,
    /// Messages that are delivered and not settled.
    pub unacked: u64,
    /// Messages that are not visible yet, and that nobody has taken; also held dead letters.
    pub delayed: u64,
    /// Ready messages that are known to wait for an earlier one with their key.
    pub blocked: u64,
    /// Its consumers.
    pub consumers: u32,
    /// What happened to its messages.
    pub counters: QueueCounters,
    /// When any of these last changed, in Unix time; 0 if they have not since the term began.
    pub changed_at: Time,
}

impl QueueStats {
    /// Its messages, whether they are ready, unacknowledged or delayed.
    pub fn messages(&self) -> u64 {
        self.ready + self.unacked + self.delayed
    }
}

/// Names a list of changes: that of one term, as one observer began it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    term: u64,
    number: u32,
}

/// Queues that have changed.
#[derive(Clone, Debug, Default)]
pub struct QueueChanges {
    /// What to ask for the next ones with.
    pub watch: Watch,
    /// Whether the watch begins now. The observer forgets what it knew, and asks for the statistics of the
    /// queues that there are ([`crate::Dispatcher::stats_of`]): only to list 100,000 would take a turn
    /// a millisecond.
    pub begins: bool,
    /// The statistics of each; `None` if it was deleted. Queues that were never used are left out.
    pub queues: Vec<(QueueId, Option<QueueStats>)>,
    /// Whether more have changed.
    pub are_more: bool,
}

/// What changes in a queue both ways.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Amounts {
    ready: u64,
    ready_bytes: u64,
    unacked: u64,
    delayed: u64,
    blocked: u64,
    consumers: u32,
    /// Whether `ready` counts messages of a stream.
    is_stream: bool,
    /// The memory of its transient messages, if they can be stored.
    transient_bytes: u64,
    /// The memory of a subscriber's backlog, if low memory may shrink it.
    subscriber_bytes: u64,
    /// About how much disk space its backlog takes, if it is an MQTT queue.
    session_bytes: u64,
}

/// What a queue keeps for its statistics, from its first message or consumer on.
#[derive(Debug, Default)]
pub(crate) struct StatsTracker {
    pub(crate) counters: QueueCounters,
    /// The sum of the counters when the queue was last noted.
    noted_sum: u64,
    /// Its dropped messages then. A backlog that was dropped has not been caught up with.
    noted_drops: u64,
    changed_at: Time,
    /// Its share of the totals.
    share: Amounts,
    /// The number of the watch that lists it; 0 for none.
    listed_in: u32,
    /// Whether the queue belongs to a service. Kept here to spare other queues a look at their name.
    is_of_service: bool,
    /// Whether it is an MQTT queue, or that of a STOMP subscription that ends with its connection.
    is_of_subscriber: bool,
    /// Since when its subscriber has not caught up, in monotonic time.
    behind_since: Option<Time>,
    /// See [`Queue::read_at`].
    read_at: Option<Time>,
    /// Its acknowledgements then.
    noted_acks: u64,
    /// Where its transient messages count towards a quota, and how much.
    transient: Option<(Account, u64)>,
}

/// Totals, and the list of changes.
#[derive(Debug, Default)]
pub(super) struct Totals {
    ready: u64,
    ready_bytes: u64,
    unacked: u64,
    delayed: u64,
    consumers: u64,
    stream_messages: u64,
    stream_bytes: u64,
    transient_bytes: u64,
    /// Queues with a large backlog that can neither go to disk nor overflow.
    large_in_memory: BTreeSet<QueueId>,
    /// The queues with [`Amounts::subscriber_bytes`], by size, and their sum.
    subscriber_backlogs: BTreeSet<(u64, QueueId)>,
    subscriber_bytes: u64,
    /// The queues with [`Amounts::session_bytes`], by rank, and their sum.
    session_backlogs: BTreeSet<(u64, QueueId)>,
    session_bytes: u64,
    /// The number of the latest watch; 0 before the first.
    watch: u32,
    /// Queues that have changed since the observer took them; `None` while nobody observes.
    changed: Option<Vec<QueueId>>,
}

impl Totals {
    fn replace(&mut self, id: QueueId, old: Amounts, new: Amounts) {
        if old.subscriber_bytes != new.subscriber_bytes {
            self.subscriber_bytes =
                self.subscriber_bytes - old.subscriber_bytes + new.subscriber_bytes;
            self.subscriber_backlogs.remove(&(old.subscriber_bytes, id));
            self.subscriber_backlogs
                .extend((new.subscriber_bytes > 0).then_some((new.subscriber_bytes, id)));
        }
        let [old_rank, new_rank] = [old, new].map(|it| it.session_bytes.div_ceil(RANK_BYTES));
        if old_rank != new_rank {
            self.session_backlogs.remove(&(old_rank, id));
            self.session_backlogs.extend((new_rank > 0).then_some((new_rank, id)));
        }
        self.session_bytes = self.session_bytes - old.session_bytes + new.session_bytes;
        self.ready = self.ready - old.ready + new.ready;
        self.ready_bytes = self.ready_bytes - old.ready_bytes + new.ready_bytes;
        self.unacked = self.unacked - old.unacked + new.unacked;
        self.delayed = self.delayed - old.delayed + new.delayed;
        self.consumers = self.consumers - u64::from(old.consumers) + u64::from(new.consumers);
        self.transient_bytes = self.transient_bytes - old.transient_bytes + new.transient_bytes;
        if old.is_stream || new.is_stream {
            self.stream_messages = self.stream_messages - old.ready + new.ready;
            self.stream_bytes = self.stream_bytes - old.ready_bytes + new.ready_bytes;
        }
    }

    fn list(&mut self, id: QueueId, stats: &mut StatsTracker) {
        if let Some(changed) = &mut self.changed
            && stats.listed_in != self.watch
        {
            stats.listed_in = self.watch;
            changed.push(id);
        }
    }

    /// A queue is gone; `left` others are there.
    pub(crate) fn forget(&mut self, queue: &mut Queue, left: usize) {
        let id = queue.id;
        self.large_in_memory.remove(&id);
        let Some(stats) = &mut queue.stats else { return };
        self.replace(id, stats.share, Amounts::default());
        self.list(id, stats);
        if self.changed.as_ref().is_some_and(|changed| changed.len() > 2 * left + LISTED_MORE) {
            self.changed = None;
        }
    }
}

impl Queue {
    fn amounts(&self) -> Amounts {
        let (ready, ready_bytes) = self.size();
        Amounts {
            ready,
            ready_bytes,
            unacked: self.unacked(),
            delayed: self.leased().map_or(0, |leased| leased.hidden.delayed())
                + self.held_dead_letters().0,
            blocked: self.ready.groups().map_or(0, |groups| groups.blocked_by_key()),
            consumers: self.consumers.len() as u32,
            is_stream: ready > 0 && self.stream().is_some(),
            transient_bytes: 0,
            subscriber_bytes: 0,
            session_bytes: 0,
        }
    }

    /// The messages that its deletion would discard, including those that are not committed yet.
    pub(crate) fn messages(&self) -> u64 {
        let scheduled = self.delays.as_ref().map_or(0, |delays| delays.count());
        let leaving = self.rare().into_iter().flat_map(|rare| &rare.awaiting_pages);
        self.stats().messages()
            + self.pending
            + scheduled
            + leaving.map(|(_, len, _)| len).sum::<u64>()
    }

    /// About how much disk space its backlog takes, if it is an MQTT queue.
    pub(crate) fn session_bytes(&self) -> u64 {
        self.stats.as_ref().map_or(0, |stats| stats.share.session_bytes)
    }

    /// When a subscriber last showed that it works through the backlog of an MQTT queue, in monotonic
    /// time.
    pub(crate) fn read_at(&self) -> Option<Time> {
        self.stats.as_ref()?.read_at
    }

    /// Notes whether the backlog of a subscriber is being read, and returns its size on the disk.
    fn note_backlog(&mut self, now: &Amounts, at: Time) -> u64 {
        if !self.is_durable() {
            return 0;
        }
        let in_memory = self.volatile().unpaged_bytes();
        // The messages of a suspended subscription pile up, however many others are acknowledged.
        let is_declining = now.consumers == 1 && self.ready.is_chosen_from();
        let stats = self.stats_mut();
        let acks = std::mem::replace(&mut stats.noted_acks, stats.counters.acknowledged);
        let has_acknowledged = acks != stats.noted_acks && !is_declining;
        let is_new = stats.share.ready == 0;
        // After a change of leader, nobody has had the time to reconnect.
        let is_recovered = is_new && stats.counters.published == 0;
        let has_begun = now.consumers > 0 && (is_new || stats.share.consumers == 0);
        if has_acknowledged || is_recovered || has_begun {
            stats.read_at = Some(at);
        }
        (now.ready_bytes + now.ready * OVERHEAD_BYTES).saturating_sub(in_memory)
    }

    #[inline]
    fn count_transient(&mut self, totals: &mut VhostBytes) {
        let runs = self.volatile();
        let bytes = runs.stored_bytes() + runs.len() * MESSAGE_OVERHEAD_BYTES;
        if bytes != self.stats.as_ref().and_then(|stats| stats.transient).map_or(0, |it| it.1) {
            let counted = self.stats_mut().transient;
            let (account, before) = counted.unwrap_or_else(|| (totals.join(&self.vhost), 0));
            totals.update(&self.vhost, account, before, bytes);
            self.stats_mut().transient = Some((account, bytes));
        }
    }

    pub(super) fn uncount_transient(&mut self, totals: &mut VhostBytes) {
        if let Some((account, bytes)) = self.stats.as_mut().and_then(|it| it.transient.take()) {
            totals.leave(&self.vhost, account, bytes);
        }
    }

    /// For how long its subscriber has had a backlog.
    pub(crate) fn behind_for(&self, now: Time) -> Duration {
        let since = self.stats.as_ref().and_then(|stats| stats.behind_since);
        since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Its counters, to be changed.
    pub(crate) fn counters_mut(&mut self) -> &mut QueueCounters {
        &mut self.stats_mut().counters
    }

    fn stats_mut(&mut self) -> &mut StatsTracker {
        let def = &self.def;
        self.stats.get_or_insert_with(|| {
            let is_of_subscriber = match Internal::of_name(&def.name) {
                Some(Internal::StompSubscription) => matches!(def.lifetime, Lifetime::Exclusive(_)),
                class => class.is_some_and(Internal::is_mqtt),
            };
            Box::new(StatsTracker {
                is_of_service: is_of_service(def),
                is_of_subscriber,
                ..StatsTracker::default()
            })
        })
    }

    /// How much is in it now.
    pub(crate) fn stats(&self) -> QueueStats {
        let Amounts { ready, ready_bytes, unacked, delayed, blocked, consumers, .. } =
            self.amounts();
        let stats = self.stats.as_deref();
        QueueStats {
            ready,
            ready_bytes,
            unacked,
            delayed,
            blocked,
            consumers,
            counters: stats.map(|stats| stats.counters).unwrap_or_default(),
            changed_at: stats.map_or(Time(0), |stats| stats.changed_at),
        }
    }
}

/// Counts a delivery of `len` messages.
pub(crate) fn count_delivery(
    totals: &mut Counters,
    queue: &mut Queue,
    to: &Consumer,
    len: u64,
    redelivered: bool,
) {
    if to.mode == AttachMode::Browse {
        return;
    }
    let counters = queue.counters_mut();
    let (count, total) = match (to.look, to.mode == AttachMode::ConsumeSettled) {
        (false, false) => (&mut counters.delivered, None),
        (false, true) => (&mut counters.delivered_settled, Some(&mut totals.delivered_settled)),
        (true, false) => (&mut counters.fetched, Some(&mut totals.fetched)),
        (true, true) => (&mut counters.fetched_settled, Some(&mut totals.fetched_settled)),
    };
    *count += len;
    if let Some(total) = total {
        *total += len;
    }
    if redelivered {
        counters.redelivered += len;
    }
}

impl Stats {
    /// Takes the amounts of a queue into the totals, and lists it if they or its counters have
    /// changed.
    pub(crate) fn update_queue(&mut self, turn: &Turn, queues: &mut Queues, id: QueueId) {
        let Some(queue) = queues.get_mut(id) else { return };
        queue.count_transient(&mut self.transient_bytes);
        if !queue.is_listed() {
            return;
        }
        let (mut now, bytes) = (queue.amounts(), queue.volatile().unpaged_bytes());
        if bytes > 0 && queue.keeps_transient() {
            now.transient_bytes = bytes;
        }
        queue.decide_spilling(turn, self.totals.transient_bytes);
        if bytes - now.transient_bytes > turn.options.handover.large_queue_bytes
            && queue.options().bytes_max.is_none()
        {
            self.totals.large_in_memory.insert(id);
        } else if !self.totals.large_in_memory.is_empty() {
            self.totals.large_in_memory.remove(&id);
        }
        if queue.stats.is_none() && now == Amounts::default() {
            return;
        }
        if now.ready > 0 && queue.stats_mut().is_of_subscriber {
            now.session_bytes = queue.note_backlog(&now, turn.clock.monotonic);
        }
        let stats = queue.stats_mut();
        // Deliveries in flight count only if they are large.
        if stats.is_of_subscriber && (now.ready > 0 || bytes > turn.options.shares.backlog_bytes())
        {
            now.subscriber_bytes = bytes;
            stats.behind_since.get_or_insert(turn.clock.monotonic);
        } else if stats.counters.dropped == stats.noted_drops {
            stats.behind_since = None;
        }
        stats.noted_drops = stats.counters.dropped;
        let sum = stats.counters.sum();
        if now == stats.share && sum == stats.noted_sum {
            return;
        }
        self.totals.replace(id, stats.share, now);
        stats.share = now;
        stats.noted_sum = sum;
        stats.changed_at = turn.unix_time();
        self.totals.list(id, stats);
        if stats.is_of_service && now.ready > 0 {
            self.unattended.push(queue.full_name());
        }
    }

    /// See [`crate::Dispatcher::take_queue_changes`].
    pub(crate) fn take_queue_changes(
        &mut self,
        turn: &Turn,
        queues: &mut Queues,
        watch: Watch,
        max: usize,
    ) -> QueueChanges {
        let current = Watch { term: turn.term, number: self.totals.watch };
        let begins = watch != current || self.totals.changed.is_none();
        if begins {
            self.totals.watch += 1;
            self.totals.changed = Some(Vec::new());
        }
        let watch = Watch { term: turn.term, number: self.totals.watch };
        let mut changes = QueueChanges { watch, begins, ..QueueChanges::default() };
        let Some(changed) = &mut self.totals.changed else { return changes };
        let taken = changed.split_off(changed.len().saturating_sub(max));
        changes.are_more = !changed.is_empty();
        if !changes.are_more {
            // Room for the next ones, and not for as many as there ever were.
            changed.shrink_to(max);
        }
        for id in taken {
            let Some(queue) = queues.get_mut(id) else {
                changes.queues.push((id, None));
                continue;
            };
            if queue.is_listed()
                && let Some(stats) = &mut queue.stats
            {
                stats.listed_in = 0;
                changes.queues.push((id, Some(queue.stats())));
            }
        }
        changes
    }

    /// See [`crate::Dispatcher::queue_totals`].
    pub(crate) fn queue_totals(&self, catalog: &Catalog) -> QueueTotals {
        let vhosts = catalog.topology().vhosts().into_iter();
        let queues = vhosts.filter_map(|vhost| catalog.topology().queue_count(vhost).ok());
        let Totals { ready, ready_bytes, unacked, stream_messages, stream_bytes, .. } = self.totals;
        QueueTotals {
            queues: queues.sum::<usize>() as u64,
            ready,
            ready_bytes,
            unacked,
            delayed: self.totals.delayed,
            stream_messages,
            stream_bytes,
        }
    }

    pub(crate) fn large_in_memory(&self) -> &BTreeSet<QueueId> {
        &self.totals.large_in_memory
    }

    /// The memory of all backlogs that low memory may shrink, and each of them by size.
    pub(crate) fn subscriber_backlogs(&self) -> (u64, &BTreeSet<(u64, QueueId)>) {
        (self.totals.subscriber_bytes, &self.totals.subscriber_backlogs)
    }

    /// The estimated disk space of all backlogs of MQTT queues, and those queues, the largest first.
    pub(crate) fn session_backlogs(&self) -> (u64, impl Iterator<Item = QueueId>) {
        (self.totals.session_bytes, self.totals.session_backlogs.iter().rev().map(|(_, id)| *id))
    }

    /// The estimated size of the backlogs of all queues and streams.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        self.totals.ready_bytes + self.totals.ready * OVERHEAD_BYTES
    }

    /// See [`crate::Dispatcher::consumer_count`].
    pub(crate) fn consumer_count(&self) -> usize {
        self.totals.consumers as usize
    }
}
