//! Retained messages: what topic exchanges keep as the latest of each routing key.
//!
//! The dispatcher's view includes what is not committed yet. So a message that was published before a
//! recall is either in the queue already or among the recalled ones, and a later one comes behind
//! them. What exchanges retain that are not durable is in the dispatcher alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{
    Annotations, Batch, CommandError, DiscardReason, ExchangeDef, ExchangeKind, QueueId, Recall,
    RecordFlags, Reply, SessionId, Time, Token, TtlMs,
};

use super::commands::{GoesOn, Request};
use super::publish::RoutedBatch;
use super::{Dispatcher, Warning};
use crate::retained::{Cursor, Pattern, Retained, RetainedMessage};
use crate::topology::{TopologyError, WORDS_MAX};
use crate::{Fact, Ledger, MessageRun};

/// About how many bytes a fact of a retained message has beside key and message.
const FACT_BYTES: u64 = 64;

/// Messages recalled in one step, to bound a turn.
const RECALLED_MAX: usize = 2_000;

/// Bytes recalled in one step, about.
const RECALLED_BYTES_ENOUGH: usize = 4 << 20;

/// Comparisons of words in one step: a pattern that begins with `#` is compared with every key.
const WORK_MAX: u64 = 200_000;

/// The dispatcher's view of retained messages.
#[derive(Debug, Default)]
pub(super) struct RetainedView {
    messages: Retained,
    /// One for each retained message that expires; replaced messages leave none behind.
    expiry: BTreeSet<Timer>,
    /// Dead letters and delayed messages that were not retained for want of room.
    refused: u64,
}

/// When a retained message expires.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    /// In log time.
    at: Time,
    vhost: Arc<str>,
    exchange: Arc<str>,
    key: Arc<str>,
}

impl Timer {
    fn new(at: Time, vhost: &Arc<str>, exchange: &Arc<str>, key: &Arc<str>) -> Timer {
        let (vhost, exchange) = (Arc::clone(vhost), Arc::clone(exchange));
        Timer { at, vhost, exchange, key: Arc::clone(key) }
    }
}

/// Where a message is to be retained.
pub(super) struct RetainTarget {
    vhost: Arc<str>,
    exchange: Arc<ExchangeDef>,
    key: Arc<str>,
}

impl RetainTarget {
    /// `None` if the exchange does not retain a message with such a key and flags.
    pub(super) fn of(
        vhost: &Arc<str>,
        exchange: &Arc<ExchangeDef>,
        key: &str,
        flags: RecordFlags,
    ) -> Option<RetainTarget> {
        (flags.has(RecordFlags::RETAIN) && exchange.kind == ExchangeKind::Topic).then(|| {
            RetainTarget {
                vhost: Arc::clone(vhost),
                exchange: Arc::clone(exchange),
                key: key.into(),
            }
        })
    }
}

/// A recall in progress.
#[derive(Debug)]
pub(super) struct RecallProgress {
    token: Token,
    exchange: Arc<str>,
    pattern: Pattern,
    queue: Arc<str>,
    cursor: Cursor,
    /// How many messages came into the queue.
    count: u64,
    /// Whether it has waited for room in the queue. Then it no longer holds up its session.
    has_waited: bool,
}

impl RecallProgress {
    pub(super) fn new(recall: &Recall) -> RecallProgress {
        RecallProgress {
            token: recall.token,
            exchange: Arc::clone(&recall.exchange),
            pattern: Pattern::new(&recall.pattern),
            queue: Arc::clone(&recall.queue),
            cursor: Cursor::default(),
            count: 0,
            has_waited: false,
        }
    }
}

impl RetainedView {
    /// The view at the beginning of a term.
    pub(super) fn recover(ledger: &Ledger) -> RetainedView {
        let messages = ledger.retained().clone();
        let expiring = messages.iter_expiring();
        let timer = |(at, vhost, exchange, key): (_, _, _, String)| {
            Timer::new(at, vhost, exchange, &key.into())
        };
        let expiry = expiring.map(timer).collect();
        RetainedView { messages, expiry, refused: 0 }
    }

    fn retain(&mut self, target: &RetainTarget, message: RetainedMessage) {
        let RetainTarget { vhost, exchange, key } = target;
        let exchange = &exchange.name;
        let expires_at = message.expires_at();
        let before = self.messages.insert(vhost, exchange, key, message);
        if let Some(before) = before {
            self.unset_timer(vhost, exchange, key, &before);
        }
        if expires_at != Time::NEVER {
            self.expiry.insert(Timer::new(expires_at, vhost, exchange, key));
        }
    }

    /// Removes what is retained under a key; returns whether there was anything.
    fn remove(&mut self, vhost: &Arc<str>, exchange: &Arc<str>, key: &Arc<str>) -> bool {
        let Some(message) = self.messages.remove(vhost, exchange, key) else { return false };
        self.unset_timer(vhost, exchange, key, &message);
        true
    }

    fn unset_timer(
        &mut self,
        vhost: &Arc<str>,
        exchange: &Arc<str>,
        key: &Arc<str>,
        message: &RetainedMessage,
    ) {
        let at = message.expires_at();
        if at != Time::NEVER {
            self.expiry.remove(&Timer::new(at, vhost, exchange, key));
        }
    }

    /// Forgets a deleted exchange.
    pub(super) fn forget_exchange(&mut self, vhost: &str, exchange: &str) {
        if self.messages.forget_exchange(vhost, exchange).messages > 0 {
            self.expiry.retain(|timer| (&*timer.vhost, &*timer.exchange) != (vhost, exchange));
        }
    }

    /// Forgets a deleted virtual host.
    pub(super) fn forget_vhost(&mut self, vhost: &str) {
        self.messages.forget_vhost(vhost);
        self.expiry.retain(|timer| &*timer.vhost != vhost);
    }

    /// The log time at which the next retained message expires; [`Time::NEVER`] if none does.
    pub(super) fn next_expiry(&self) -> Time {
        self.expiry.first().map_or(Time::NEVER, |timer| timer.at)
    }
}

impl Dispatcher {
    /// Retained messages, including what is not committed yet.
    pub fn retained(&self) -> &Retained {
        &self.retained.messages
    }

    /// Whether a message is routed to a holding queue: it is delayed.
    pub(super) fn is_holding_queue(&self, routes: &[QueueId]) -> bool {
        let is_held = |id: &QueueId| self.queues.get(id).is_some_and(|q| q.delays.is_some());
        routes.first().is_some_and(is_held)
    }

    /// Whether a virtual host may retain one more message.
    pub(super) fn has_room_to_retain(
        &self,
        target: &RetainTarget,
        batch: &Batch,
        record: u32,
    ) -> bool {
        let record = &batch.records[record as usize];
        if record.body.len == 0 {
            return true;
        }
        let RetainTarget { vhost, exchange, key } = target;
        let messages = &self.retained.messages;
        let before = messages.get(vhost, &exchange.name, key).map_or(0, |m| m.bytes_under(key));
        let bytes = RetainedMessage::bytes_of(record, key);
        let all = messages.size_of_vhost(vhost).bytes - before + bytes;
        bytes <= before || all <= self.options.retained_bytes_max
    }

    /// Retains a message, or removes the retained one if the body is empty. Returns the fact for the
    /// log, if it needs one.
    pub(super) fn retain_message(
        &mut self,
        target: &RetainTarget,
        batch: &Arc<Batch>,
        record: u32,
        annotations: Option<&Arc<Annotations>>,
    ) -> Option<Fact> {
        let (vhost, exchange) = (Arc::clone(&target.vhost), Arc::clone(&target.exchange.name));
        let key = Arc::clone(&target.key);
        if batch.records[record as usize].body.len == 0 {
            let is_news = self.retained.remove(&vhost, &exchange, &key) && target.exchange.durable;
            return is_news.then_some(Fact::RemoveRetained { vhost, exchange, key });
        }
        let now = self.clock.log;
        let message = RetainedMessage::new(batch, record, now, annotations.cloned());
        let batch = Arc::clone(&message.batch);
        let annotations = message.annotations.clone();
        self.retained.retain(target, message);
        target.exchange.durable.then_some(Fact::Retain {
            vhost,
            exchange,
            key,
            batch,
            record: None,
            since: now,
            annotations,
        })
    }

    /// Adds a fact of a retained message to the next entry.
    pub(super) fn log_retained(&mut self, fact: Fact) {
        let bytes = match &fact {
            Fact::Retain { batch, record: None, .. } => batch.chunk.len() as u64,
            _ => 0,
        };
        self.proposals.add(fact, FACT_BYTES + bytes);
    }

    /// Retains a dead letter or delayed message that the broker itself publishes. No client can be told
    /// if there is no room, so operators are.
    pub(super) fn retain_moved(
        &mut self,
        vhost: &Arc<str>,
        exchange: &str,
        key: &str,
        run: &MessageRun,
        annotations: &Arc<Annotations>,
    ) {
        let flags = run.batch.records[run.record as usize].flags;
        let Ok(def) = self.topology.exchange(vhost, exchange) else { return };
        let Some(target) = RetainTarget::of(vhost, def, key, flags) else { return };
        if !self.has_room_to_retain(&target, &run.batch, run.record) {
            self.retained.refused += 1;
            self.count_discards(DiscardReason::RetainedLimit, 1);
            let (vhost, exchange) = (Arc::clone(vhost), Arc::clone(&target.exchange.name));
            return self.warnings.push(Warning::NotRetained {
                vhost,
                exchange,
                total: self.retained.refused,
            });
        }
        if let Some(fact) = self.retain_message(&target, &run.batch, run.record, Some(annotations))
        {
            self.log_retained(fact);
        }
    }

    /// Removes retained messages that have expired.
    pub(super) fn expire_retained(&mut self) {
        while self.retained.next_expiry() <= self.clock.log && !self.has_gathered_enough() {
            let Some(timer) = self.retained.expiry.pop_first() else { return };
            let Timer { vhost, exchange, key, .. } = timer;
            self.budget.add_steps(1);
            self.count_discards(DiscardReason::Expired, 1);
            self.retained.remove(&vhost, &exchange, &key);
            if self.topology.exchange(&vhost, &exchange).is_ok_and(|def| def.durable) {
                self.log_retained(Fact::RemoveRetained { vhost, exchange, key });
            }
        }
    }

    /// Enqueues copies of retained messages, as many as one turn may and the queue has room for, and
    /// the rest later: the limits of a queue are for what its consumer cannot keep up with, and must
    /// not cost a new subscriber the first half of what he asked for.
    pub(super) fn go_on_recalling(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut recall: Box<RecallProgress>,
    ) {
        let result = self.recall_some(ledger, session, &mut recall);
        if let Ok(id) = result
            && !recall.cursor.is_done
        {
            let Some(queue) = self.queues.get_mut(&id) else { return };
            let has_room = queue.room_to_recall() > 0;
            if has_room && !recall.has_waited {
                return self.go_on_later(session, Request::Recall(recall), GoesOn::NextTurn);
            }
            let recalls = &mut queue.rare_mut().recalls;
            if std::mem::replace(&mut recall.has_waited, true) {
                recalls.push_front((session, recall));
            } else {
                recalls.push_back((session, recall));
            }
            if has_room {
                self.postpone_queue(id);
            }
            return;
        }
        let RecallProgress { token, count, .. } = *recall;
        self.answer(ledger, session, token, result.map(|_| Reply::Messages(count)));
    }

    /// Goes on with recalls that wait for room in a queue, if there is some now.
    pub(super) fn resume_recalls(&mut self, ledger: &Ledger, id: QueueId) {
        while let Some(queue) = self.queues.get_mut(&id)
            && queue.resumes_recalls()
            && let Some((session, recall)) = queue.rare_mut().recalls.pop_front()
        {
            // A client that is gone asks again when it is back.
            if self.sessions.contains_key(&session) {
                self.go_on_recalling(ledger, session, recall);
                break;
            }
        }
        // If that one brought nothing, nothing else would serve the queue again for the next.
        if self.queues.get(&id).is_some_and(|queue| queue.resumes_recalls()) {
            self.postpone_queue(id);
        }
    }

    /// Enqueues the next retained messages of a recall into its queue, which is returned.
    fn recall_some(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        recall: &mut RecallProgress,
    ) -> Result<QueueId, CommandError> {
        let vhost = self.vhost_of(session)?;
        let def = Arc::clone(self.topology.exchange(&vhost, &recall.exchange)?);
        if def.kind != ExchangeKind::Topic {
            return Err(CommandError::Precondition(format!(
                "exchange '{}' in vhost '{vhost}' does not retain messages: only topic exchanges do",
                def.name
            )));
        }
        let words = recall.pattern.words();
        if words > WORDS_MAX {
            return Err(TopologyError::TooManyWords { words }.into());
        }
        let (queue, _) = self.usable_queue(session, &recall.queue)?;
        let room = self.queues.get(&queue).map_or(0, |queue| queue.room_to_recall());
        if self.has_gathered_enough() || room == 0 {
            return Ok(queue);
        }
        let len_max = usize::try_from(room).unwrap_or(usize::MAX).min(RECALLED_MAX);
        let (now, mut found, mut bytes) = (self.clock.log, Vec::new(), 0);
        let RecallProgress { pattern, cursor, .. } = recall;
        let (messages, place) = self.retained_of(&vhost, &def.name);
        messages.search(place, pattern, cursor, WORK_MAX, |message| {
            if message.expires_at() > now {
                bytes += message.batch.chunk.len();
                found.push(message.clone());
            }
            found.len() < len_max && bytes < RECALLED_BYTES_ENOUGH
        });
        self.budget.add_steps(found.len() as u64);
        if def.durable && !found.is_empty() {
            // Some may not be committed yet, and nobody may see them before they are. A message that
            // is retained later waits for its own entry, so it does not overtake these.
            self.follow_newest_entry(session);
        }
        for alike in found.chunk_by(is_alike) {
            recall.count += self.put_recalled(ledger, session, queue, alike);
        }
        Ok(queue)
    }

    /// Enqueues copies of similar messages within the queue's limits; returns how many.
    fn put_recalled(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        queue: QueueId,
        messages: &[RetainedMessage],
    ) -> u64 {
        let Some(first) = messages.first() else { return 0 };
        let parts = messages.iter().map(|message| (&*message.batch, 0, 1));
        let mut batch = Batch::joined(first.batch.encoding, parts);
        for (record, message) in batch.records.iter_mut().zip(messages) {
            let expires_at = message.expires_at();
            if expires_at != Time::NEVER {
                // It fits: it is less than the original time to live.
                record.ttl_ms = TtlMs::new(expires_at.since(self.clock.log).as_millis() as u64);
            }
        }
        let old = first.annotations.as_deref().cloned().unwrap_or_default();
        let annotations = Arc::new(Annotations { recalled: true, ..old });
        let (batch, len) = (Arc::new(batch), messages.len() as u32);
        let mark = self.proposals.mark();
        let mut routed = RoutedBatch::repeated(Some(annotations));
        self.enqueue(queue, &batch, 0, len, &mut routed);
        let refused = self.apply_routed(ledger, session, mark, &batch, routed);
        u64::from(len) - refused.len() as u64
    }
}

/// Whether two messages can be enqueued in one batch.
fn is_alike(a: &RetainedMessage, b: &RetainedMessage) -> bool {
    let is_durable =
        |message: &RetainedMessage| message.batch.records[0].flags.has(RecordFlags::DURABLE);
    a.batch.encoding == b.batch.encoding
        && is_durable(a) == is_durable(b)
        && a.annotations == b.annotations
}
