//! Consumers: attaching, detaching, credit and turns.

use std::cmp::Reverse;
use std::sync::Arc;

use isthmus_model::{
    Attach, AttachMode, CommandError, ConsumerId, Credit, DetachReason, Event, QueueId, Reply,
    Sequence, SessionId, SharedFilter, Time, Token, Value, WindowId,
};

use super::Dispatcher;
use super::checkouts::Checkout;
use super::keys::Keys;
use super::ranges::Ranges;
use crate::Ledger;
use crate::policy::{CONSUMER_TIMEOUT, milliseconds};

/// The order in which consumers become the single active one, the smallest first: by priority, then the
/// oldest.
pub(super) type Seniority = (Reverse<i64>, u64);

/// Ranges of declined messages that are remembered for a consumer; the oldest are offered to it again.
const DECLINED_MAX: usize = 4096;

/// One consumer.
#[derive(Debug)]
pub(super) struct Consumer {
    /// Unique, unlike its key in the table.
    pub(super) number: u64,
    pub(super) session: SessionId,
    pub(super) id: ConsumerId,
    pub(super) queue: QueueId,
    pub(super) mode: AttachMode,
    /// Whether it only looks ([`Attach::look`]), and does not count as a consumer.
    pub(super) look: bool,
    /// Whether messages of its own session are not enqueued for it.
    pub(super) no_local: bool,
    /// See [`Attach::FLAGS_FAILED_ONLY`].
    pub(super) flags_failed_only: bool,
    /// Higher ones are served first.
    pub(super) priority: i64,
    pub(super) credit: Credit,
    /// How long it may hold a message, in milliseconds.
    pub(super) lease_ms: Option<u64>,
    /// Whether it is ended if it holds one for longer.
    pub(super) times_out: bool,
    /// Deliveries that it has not settled.
    pub(super) unsettled: u32,
    /// Deliveries since it was attached.
    delivered: u64,
    /// Messages that it has given back as undeliverable here, if any.
    pub(super) declined: Option<Box<Ranges>>,
    /// Whether it is among the queue's turns.
    pub(super) has_turn: bool,
    /// What it wants; `None` for everything.
    pub(super) filter: Option<SharedFilter>,
    /// The name that its client knows it by.
    pub(super) tag: Arc<str>,
    /// Whether it chooses, and had seen every message when its queue was last served.
    pub(super) has_seen_all: bool,
    /// Whether it is among those that wait for their shared window.
    pub(super) waits_for_window: bool,
    /// Whether it is among those that wait for room in their session's outbox.
    pub(super) waits_for_outbox: bool,
}

/// Credit that consumers of a session share.
#[derive(Debug, Default)]
pub(super) struct CreditWindow {
    pub(super) limit: Option<u32>,
    pub(super) used: u32,
    /// Consumers that got nothing because it was full.
    pub(super) waiting: Keys,
}

impl CreditWindow {
    /// How many more deliveries it allows.
    pub(super) fn left(&self) -> u32 {
        self.limit.map_or(u32::MAX, |limit| limit.saturating_sub(self.used))
    }
}

impl Consumer {
    /// The window it shares with others.
    pub(super) fn window(&self) -> Option<WindowId> {
        match self.credit {
            Credit::Window { shared, .. } if self.mode == AttachMode::Consume => shared,
            _ => None,
        }
    }

    /// How many more deliveries its own credit allows.
    pub(super) fn own_credit(&self) -> u32 {
        match self.credit {
            Credit::Window { limit: Some(limit), .. } if self.mode == AttachMode::Consume => {
                limit.saturating_sub(self.unsettled)
            }
            Credit::Window { .. } | Credit::Unlimited => u32::MAX,
            Credit::Explicit { credit, .. } => credit,
            Credit::UpTo { total, .. } => {
                u32::try_from(total.saturating_sub(self.delivered)).unwrap_or(u32::MAX)
            }
        }
    }

    /// Sets its credit. What is counted from the attach becomes explicit credit.
    fn set_credit(&mut self, credit: Credit) {
        self.credit = credit;
        if let Credit::UpTo { drain, .. } = credit {
            self.credit = Credit::Explicit { credit: self.own_credit(), drain, deadline: Time(0) };
        }
    }

    /// Its place among those that may become the single active consumer.
    fn seniority(&self) -> Seniority {
        (Reverse(self.priority), self.number)
    }

    /// Whether it gives up credit at `now` that it cannot use.
    fn drains_at(&self, now: Time) -> bool {
        matches!(self.credit, Credit::Explicit { credit, drain: true, deadline }
            if credit > 0 && deadline <= now)
    }
}

/// Whether a consumer has set an argument to true.
fn asks_for(attach: &Attach, argument: &str) -> bool {
    attach.arguments.get(argument) == Some(&Value::Bool(true))
}

/// The priority that a consumer asks for.
fn priority_of(attach: &Attach) -> Result<i64, CommandError> {
    let Some(value) = attach.arguments.get("x-priority") else { return Ok(0) };
    value.as_i64().ok_or_else(|| {
        CommandError::Precondition(format!(
            "invalid arg 'x-priority' for consumer '{}': it must be an integer",
            attach.tag
        ))
    })
}

impl Dispatcher {
    /// Begins to consume from a queue.
    pub(super) fn attach(&mut self, ledger: &Ledger, session: SessionId, attach: &Attach) {
        let token = attach.token;
        let result = self.try_attach(session, attach);
        let queue = result.as_ref().ok().copied();
        self.answer(ledger, session, token, result.map(|_| Reply::Attached));
        if let Some(queue) = queue {
            self.mark_dirty(queue);
        }
    }

    fn try_attach(&mut self, id: SessionId, attach: &Attach) -> Result<QueueId, CommandError> {
        let (queue_id, _) = self.usable_queue(id, &attach.queue)?;
        let priority = priority_of(attach)?;
        if attach.exclusive && self.holds(id, queue_id) {
            self.reclaim(id, queue_id);
        }
        let (Some(queue), Some(session)) =
            (self.queues.get_mut(&queue_id), self.sessions.get_mut(&id))
        else {
            return Err(CommandError::Invalid("the session is over".into()));
        };
        if session.consumers.get(attach.consumer).is_some() {
            return Err(CommandError::Invalid(format!(
                "consumer {} is attached already",
                attach.consumer
            )));
        }
        let one_at_a_time = queue.options().single_active_consumer;
        let taken = queue.is_exclusive
            || (attach.exclusive && (one_at_a_time || !queue.consumers.is_empty()));
        if taken && !attach.look {
            return Err(CommandError::Refused(format!(
                "queue '{}' in vhost '{}' in exclusive use",
                attach.queue, session.vhost
            )));
        }
        let own_timeout_ms = milliseconds(&attach.arguments, CONSUMER_TIMEOUT);
        let timeout_ms =
            own_timeout_ms.or_else(|| queue.rare().and_then(|rare| rare.consumer_timeout_ms));
        let key = self.consumers.insert(Consumer {
            number: self.next_consumer_number,
            session: id,
            id: attach.consumer,
            queue: queue_id,
            mode: attach.mode,
            look: attach.look,
            no_local: attach.no_local,
            flags_failed_only: asks_for(attach, Attach::FLAGS_FAILED_ONLY),
            priority,
            credit: attach.credit,
            lease_ms: attach.lease_ms.or(timeout_ms),
            times_out: attach.lease_ms.is_none() && timeout_ms.is_some(),
            unsettled: 0,
            delivered: 0,
            declined: None,
            has_turn: false,
            filter: attach.filter.clone(),
            tag: Arc::clone(&attach.tag),
            has_seen_all: false,
            waits_for_window: false,
            waits_for_outbox: false,
        });
        self.consumers[key].set_credit(attach.credit);
        let browses = attach.mode == AttachMode::Browse;
        if browses && !asks_for(attach, Attach::KEEPS_BROWSING) {
            // Later messages are not shown, so that browsing ends.
            queue.ready.begin_choosing(key, queue.next);
        } else if browses || attach.filter.is_some() || queue.owners().is_some() {
            queue.ready.begin_choosing(key, Sequence::MAX);
        }
        self.next_consumer_number += 1;
        session.consumers.insert(attach.consumer, key);
        if attach.no_local {
            session.no_local.get_or_insert_default().insert(queue_id);
        }
        if attach.look {
            queue.rare_mut().looks.push(key);
            self.mark_used(queue_id);
        } else {
            queue.add_consumer(key, self.consumers[key].seniority(), attach.exclusive);
            if asks_for(attach, Attach::SOLE) && !browses && !one_at_a_time {
                self.add_sole(queue_id, key);
            }
        }
        self.watch_drain(key);
        self.wake_consumer(key);
        Ok(queue_id)
    }

    /// Adds a consumer that wants its queue for itself. If it is the first, the others stand by.
    fn add_sole(&mut self, id: QueueId, key: usize) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.rare_mut().sole.push_back(key);
        if queue.sole_consumer() != Some(key) {
            return;
        }
        let mut turns = std::mem::take(&mut queue.turns);
        while let Some(other) = turns.pop() {
            self.consumers[other].has_turn = false;
            self.queue_for_turn(other);
        }
        self.take_groups_back(id, |_| true);
    }

    /// A consumer has left. If it had its queue for itself, the next such consumer is served, or all.
    fn remove_sole(&mut self, id: QueueId, key: usize) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let Some(served) = queue.sole_consumer() else { return };
        queue.rare_mut().sole.remove(key);
        if served == key {
            let next = queue.sole_consumer().map_or_else(|| queue.receivers(), |next| vec![next]);
            next.into_iter().for_each(|next| self.wake_consumer(next));
        }
    }

    /// Keeps the messages of a delivery from its consumer from now on.
    pub(super) fn decline(&mut self, delivery: &Checkout) {
        let (key, number) = (delivery.holder.consumer, delivery.holder.consumer_number);
        let Some(consumer) = self.consumers.get_mut(key).filter(|c| c.number == number) else {
            return;
        };
        let declined = consumer.declined.get_or_insert_default();
        declined.add(delivery.first, delivery.len.into());
        if let Some((first, len)) = declined.first().filter(|_| declined.count() > DECLINED_MAX) {
            declined.take(first, len);
        }
        if let Some(queue) = self.queues.get_mut(&consumer.queue)
            && !queue.ready.is_choosing(key)
        {
            queue.ready.begin_choosing(key, Sequence::MAX);
        }
    }

    /// Detaches the consumers of other sessions from a queue when the lasting session that holds it is
    /// back. They may still settle their deliveries.
    fn reclaim(&mut self, id: SessionId, queue: QueueId) {
        let Some(queue) = self.queues.get(&queue) else { return };
        let is_other = |key: &usize| self.consumers[*key].session != id;
        for key in queue.consumers.iter().filter(is_other).collect::<Vec<_>>() {
            self.cancel_consumer(key, DetachReason::Reclaimed);
        }
    }

    /// Serves a consumer again: its credit may have grown.
    pub(super) fn wake_consumer(&mut self, key: usize) {
        self.queue_for_turn(key);
        self.mark_dirty(self.consumers[key].queue);
    }

    /// Lets a consumer wait for its turn, unless it does already or its queue does not serve it.
    pub(super) fn queue_for_turn(&mut self, key: usize) {
        let consumer = &mut self.consumers[key];
        let (id, priority) = (consumer.queue, consumer.priority);
        if let Some(queue) = self.queues.get_mut(&id)
            && (consumer.look || queue.serves(key))
            && !std::mem::replace(&mut consumer.has_turn, true)
        {
            queue.turns.push(priority, key);
        }
    }

    /// Remembers to tell a consumer with draining credit when that ends.
    fn watch_drain(&mut self, key: usize) {
        let consumer = &self.consumers[key];
        let Credit::Explicit { drain: true, deadline, .. } = consumer.credit else { return };
        if let Some(queue) = self.queues.get_mut(&consumer.queue) {
            queue.drains = true;
        }
        if deadline > self.clock.monotonic {
            self.timers.wake_at(deadline, consumer.queue);
        }
    }

    /// Stops delivering to a consumer. Its unsettled deliveries stay with the session.
    pub(super) fn detach(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        consumer: ConsumerId,
    ) {
        let key = self.sessions.get_mut(&session).and_then(|s| s.consumers.remove(consumer));
        let queue = key.map(|key| self.remove_consumer(key));
        self.answer(ledger, session, token, Ok(Reply::Ok));
        if let Some(queue) = queue {
            self.delete_if_abandoned(queue);
        }
    }

    /// Removes a consumer from its queue and from the table. The caller has removed it from its
    /// session.
    pub(super) fn remove_consumer(&mut self, key: usize) -> QueueId {
        self.stop_waiting(key);
        let consumer = self.consumers.remove(key);
        if consumer.waits_for_outbox
            && let Some(session) = self.sessions.get_mut(&consumer.session)
        {
            session.paused.remove(key);
        }
        if consumer.no_local {
            self.end_no_local(&consumer);
        }
        let mut next_active = None;
        if let Some(queue) = self.queues.get_mut(&consumer.queue) {
            if consumer.look {
                queue.rare_mut().looks.retain(|k| *k != key);
            } else {
                next_active = queue.remove_consumer(key, consumer.seniority());
            }
            if consumer.has_turn {
                queue.turns.remove(consumer.priority, key);
            }
            queue.ready.end_choosing(key);
        }
        self.take_groups_back(consumer.queue, |owner| owner == consumer.number);
        self.remove_sole(consumer.queue, key);
        if let Some(next) = next_active {
            self.wake_consumer(next);
        }
        self.mark_used(consumer.queue);
        self.note_figures(consumer.queue);
        consumer.queue
    }

    /// A consumer no longer waits for its shared window: it is detached, or has other credit.
    fn stop_waiting(&mut self, key: usize) {
        let consumer = &mut self.consumers[key];
        if std::mem::take(&mut consumer.waits_for_window)
            && let Some(window) = consumer.window()
            && let Some(session) = self.sessions.get_mut(&consumer.session)
            && let Some(window) = session.windows.get_mut(window)
        {
            window.waiting.remove(key);
        }
    }

    /// Messages of a session are enqueued in the queue of its consumer `gone` again, unless another of
    /// its consumers there has `no_local`.
    fn end_no_local(&mut self, gone: &Consumer) {
        let Some(session) = self.sessions.get_mut(&gone.session) else { return };
        let mut others = session.consumers.values().filter_map(|key| self.consumers.get(*key));
        if !others.any(|other| other.no_local && other.queue == gone.queue)
            && let Some(no_local) = &mut session.no_local
        {
            no_local.remove(&gone.queue);
        }
    }

    /// Detaches a consumer for `reason`, and tells its session.
    pub(super) fn cancel_consumer(&mut self, key: usize, reason: DetachReason) {
        let (session, id) = (self.consumers[key].session, self.consumers[key].id);
        if let Some(s) = self.sessions.get_mut(&session) {
            s.consumers.remove(id);
        }
        self.remove_consumer(key);
        self.tell(session, Event::Detached { consumer: id, reason });
    }

    /// Changes a consumer's credit.
    pub(super) fn set_credit(&mut self, session: SessionId, consumer: ConsumerId, credit: Credit) {
        let key = self.sessions.get(&session).and_then(|s| s.consumers.get(consumer)).copied();
        let Some(key) = key else { return };
        self.stop_waiting(key);
        self.consumers[key].set_credit(credit);
        self.watch_drain(key);
        self.wake_consumer(key);
    }

    /// Sets the size of a shared window.
    pub(super) fn set_window(&mut self, session: SessionId, window: WindowId, limit: Option<u32>) {
        let Some(s) = self.sessions.get_mut(&session) else { return };
        let window = s.windows.get_or_default(window);
        window.limit = limit;
        let waiting = std::mem::take(&mut window.waiting);
        self.wake_waiting(&waiting, |consumer| consumer.waits_for_window = false);
    }

    /// Serves consumers again that have waited for something; `note` that they do no longer.
    pub(super) fn wake_waiting(&mut self, waiting: &Keys, note: impl Fn(&mut Consumer)) {
        for key in waiting.iter() {
            if let Some(consumer) = self.consumers.get_mut(key) {
                note(consumer);
                self.wake_consumer(key);
            }
        }
    }

    /// How many messages a consumer may get now by its own credit and its shared window, and how many
    /// bytes its session's outbox has room for.
    pub(super) fn credit_of(&mut self, key: usize) -> (u32, u64) {
        let consumer = &mut self.consumers[key];
        let window = consumer.window();
        let own = consumer.own_credit();
        let session = self.sessions.get_mut(&consumer.session).filter(|session| !session.has_left);
        let Some(session) = session else { return (0, 0) };
        let mut shared = u32::MAX;
        if let Some(window) = window.and_then(|w| session.windows.get_mut(w)) {
            shared = window.left();
            if shared == 0 && !std::mem::replace(&mut consumer.waits_for_window, true) {
                window.waiting.push_back(key);
            }
        }
        let room = session.unread.room(self.unread, &self.options, self.clock.monotonic);
        let credit = own.min(shared);
        let is_paused = credit > 0 && room == 0;
        if is_paused && !std::mem::replace(&mut consumer.waits_for_outbox, true) {
            session.paused.push_back(key);
        }
        (credit, room)
    }

    /// Counts `len` deliveries of `bytes` bytes in all against the credit of a consumer.
    pub(super) fn spend_credit(&mut self, key: usize, len: u32, bytes: u64) {
        let consumer = &mut self.consumers[key];
        let window = consumer.window();
        if consumer.mode == AttachMode::Consume {
            consumer.unsettled += len;
        }
        consumer.delivered += u64::from(len);
        if let Credit::Explicit { credit, .. } = &mut consumer.credit {
            *credit = credit.saturating_sub(len);
        }
        if let Some(session) = self.sessions.get_mut(&consumer.session) {
            session.unread.add(&mut self.unread, bytes);
            if let Some(window) = window {
                session.windows.get_or_default(window).used += len;
            }
        }
    }

    /// Counts earlier deliveries as unsettled again, against the windows of their consumer.
    pub(super) fn count_unsettled(&mut self, key: usize, len: u32) {
        let consumer = &mut self.consumers[key];
        consumer.unsettled += len;
        if let Some(window) = consumer.window()
            && let Some(session) = self.sessions.get_mut(&consumer.session)
        {
            session.windows.get_or_default(window).used += len;
        }
    }

    /// Tells consumers with draining credit when it is spent, or given up because nothing is ready.
    pub(super) fn report_credit(&mut self, queue: QueueId) {
        let Some(q) = self.queues.get(&queue).filter(|q| q.drains) else { return };
        let ready = q.ready.len();
        // Nothing is there either where all groups wait for an earlier message, as far as they are
        // known.
        let all_wait = q.ready.groups().is_some_and(|groups| {
            let unknown = groups.late().or_else(|| q.ready.next_from(groups.looked_upto()));
            groups.is_empty() && (unknown.is_none() || !groups.has_room())
        });
        // Where messages are on their way back, there is something to wait for.
        let is_empty = (ready == 0 && !q.waits_for_returns()) || all_wait;
        let now = self.clock.monotonic;
        let mut drains = false;
        for key in q.receivers() {
            let consumer = &mut self.consumers[key];
            let stands_by =
                !consumer.look && self.queues.get(&queue).is_some_and(|queue| !queue.serves(key));
            let drained =
                (is_empty || stands_by || consumer.has_seen_all) && consumer.drains_at(now);
            let Credit::Explicit { credit, drain: drain @ true, .. } = &mut consumer.credit else {
                continue;
            };
            if !drained && *credit > 0 {
                drains = true;
                continue;
            }
            // They are told once.
            *credit = 0;
            *drain = false;
            let (session, consumer) = (consumer.session, consumer.id);
            self.tell(session, Event::CreditState { consumer, credit: 0, drained, ready });
        }
        if let Some(q) = self.queues.get_mut(&queue) {
            q.drains = drains;
        }
    }
}
