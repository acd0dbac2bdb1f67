//! Recalls: copies of retained messages for a new subscriber.

use std::sync::Arc;

use isthmus_model::{
    Batch, CommandError, ExchangeKind, QueueId, Recall, Reply, SessionId, Time, Token, TtlMs,
};

use super::Ingress;
use super::publish::RoutedBatch;
use crate::dispatcher::routing::RecallTicket;
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::retained::{Cursor, Pattern, RetainedMessage};
use crate::topology::{TopologyError, WORDS_MAX};
use crate::{Fact, Ledger, Recalled};

/// Messages recalled in one step, to bound a turn.
const RECALLED_MAX: usize = 2_000;

/// Bytes recalled in one step, about.
const RECALLED_BYTES_ENOUGH: usize = 4 << 20;

/// Comparisons of words in one step: a pattern that begins with `#` is compared with every key.
const WORK_MAX: u64 = 200_000;

/// A recall in progress.
#[derive(Debug)]
pub(crate) struct RecallProgress {
    token: Token,
    exchange: Arc<str>,
    pattern: Pattern,
    queue: Arc<str>,
    subscription_id: Option<u32>,
    cursor: Cursor,
    /// How many messages came into the queue.
    count: u64,
    /// Whether it has waited for room in the queue. Then it no longer holds up its session.
    has_waited: bool,
    ticket: Option<RecallTicket>,
}

impl RecallProgress {
    pub(crate) fn new(recall: &Recall) -> RecallProgress {
        RecallProgress {
            token: recall.token,
            exchange: Arc::clone(&recall.exchange),
            pattern: Pattern::new(&recall.pattern),
            queue: Arc::clone(&recall.queue),
            subscription_id: recall.subscription_id,
            cursor: Cursor::default(),
            count: 0,
            has_waited: false,
            ticket: None,
        }
    }
}

impl Ingress<'_> {
    /// Enqueues copies of retained messages as far as the turn's budget and the queue's limits
    /// allow, and the rest later. The limits are meant for slow consumers, and must not drop the
    /// retained messages of a new subscriber.
    pub(crate) fn continue_recall(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut recall: Box<RecallProgress>,
    ) {
        let result = self.recall_some(ledger, session, &mut recall);
        if let Ok(id) = result
            && !recall.cursor.is_done
        {
            let Some(queue) = self.queues.get_mut(id) else { return };
            let has_room = queue.room_to_recall(self.turn) > 0;
            if has_room && !recall.has_waited {
                return self.sessions.suspend(session, Request::Recall(recall), ResumeOn::NextTurn);
            }
            let recalls = &mut queue.rare_mut().recalls;
            if std::mem::replace(&mut recall.has_waited, true) {
                recalls.push_front((session, recall));
            } else {
                recalls.push_back((session, recall));
            }
            if has_room {
                self.queues.postpone_queue(id);
            }
            return;
        }
        let RecallProgress { token, count, .. } = *recall;
        self.sessions.answer(self.turn, session, token, result.map(|_| Reply::Messages(count)));
    }

    /// Continues recalls that wait for room in a queue, if there is some now.
    pub(crate) fn resume_recalls(&mut self, ledger: &Ledger, id: QueueId) {
        while let Some(queue) = self.queues.get_mut(id)
            && queue.resumes_recalls(self.turn)
            && let Some((session, recall)) = queue.rare_mut().recalls.pop_front()
        {
            // A client that is gone asks again when it is back.
            if self.sessions.contains(session) {
                self.continue_recall(ledger, session, recall);
                break;
            }
        }
        // If that one brought nothing, nothing else would serve the queue again for the next.
        if self.queues.get(id).is_some_and(|queue| queue.resumes_recalls(self.turn)) {
            self.queues.postpone_queue(id);
        }
    }

    /// Enqueues the next retained messages of a recall into its queue, which is returned.
    fn recall_some(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        recall: &mut RecallProgress,
    ) -> Result<QueueId, CommandError> {
        let vhost = self.sessions.vhost_of(session)?;
        let def = Arc::clone(self.catalog.topology().exchange(&vhost, &recall.exchange)?);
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
        let (queue, _) = self.catalog.usable_queue(self.sessions, session, &recall.queue)?;
        let RecallProgress { pattern, cursor, ticket, .. } = recall;
        let ticket = &*ticket.get_or_insert_with(|| self.routing.recalls.begin(queue));
        let room = self.queues.get(queue).map_or(0, |queue| queue.room_to_recall(self.turn));
        if self.turn.is_budget_spent() || room == 0 {
            return Ok(queue);
        }
        let len_max = usize::try_from(room).unwrap_or(usize::MAX).min(RECALLED_MAX);
        let (now, mut found, mut bytes) = (self.turn.clock.log, Vec::new(), 0);
        let (messages, place) = self.routing.retained_of(self.turn, &vhost, &def.name);
        messages.search(place, pattern, cursor, WORK_MAX, |message| {
            let key = message.batch.routing_key(&message.batch.records[0]);
            if message.expires_at() > now && !self.routing.recalls.is_superseded(queue, ticket, key)
            {
                bytes += message.batch.chunk.len();
                found.push(message.clone());
            }
            found.len() < len_max && bytes < RECALLED_BYTES_ENOUGH
        });
        self.turn.budget.add_steps(found.len() as u64);
        if !found.is_empty() && self.catalog.topology().is_stored(&vhost, &def.name) {
            // Some may not be committed yet, and nobody may see them before they are. A message that
            // is retained later waits for its own entry, so it does not overtake these.
            self.sessions.follow_newest_entry(self.turn, session);
        }
        for alike in found.chunk_by(is_alike) {
            let (from, to) = ((&vhost, &def.name), (queue, recall.subscription_id));
            recall.count += self.put_recalled(ledger, session, from, to, alike);
            self.routing.recalls.note_copies(self.turn, queue);
        }
        Ok(queue)
    }

    /// Enqueues similar messages within the queue's limits; returns how many.
    fn put_recalled(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        (vhost, exchange): (&Arc<str>, &Arc<str>),
        (queue, subscription_id): (QueueId, Option<u32>),
        messages: &[RetainedMessage],
    ) -> u64 {
        let Some(first) = messages.first() else { return 0 };
        let (batch, len) = (batch_of(messages, self.turn.clock.log), messages.len() as u32);
        let mark = self.turn.proposals.mark();
        let mut routed = RoutedBatch::repeated(Some(first.recalled_annotations(subscription_id)));
        self.enqueue(queue, &batch, 0, len, &mut routed);
        let key = first.batch.routing_key(&first.batch.records[0]);
        // A committed message that is still the latest is in every node's ledger at this point.
        let is_committed = || {
            let committed = ledger.retained().get(vhost, exchange, key);
            committed.is_some_and(|it| {
                Arc::ptr_eq(&it.batch, &first.batch)
                    && (it.since, &it.annotations) == (first.since, &first.annotations)
            })
        };
        // A reference has no room for the identifier.
        if subscription_id.is_none()
            && self.may_log_reference(queue, first)
            && is_committed()
            && let Some(placement) = routed.placements.pop()
        {
            let (vhost, exchange) = (Arc::clone(vhost), Arc::clone(exchange));
            let (since, sequence) = (first.since, placement.first);
            let recalled = Recalled { vhost, exchange, key: key.into(), since, queue, sequence };
            self.turn.log_retained(Fact::Recall(Box::new(recalled)));
        }
        let refused = self.apply_routed(ledger, session, mark, &batch, routed);
        u64::from(len) - refused.len() as u64
    }

    /// Whether a [`Fact::Recall`] can replace the copy of a message in the log.
    fn may_log_reference(&self, queue: QueueId, message: &RetainedMessage) -> bool {
        let Some(queue) = self.queues.get(queue) else { return false };
        // A message that expires keeps its arrival time, from which the queue's TTL would count too.
        let expires_early =
            message.expires_at() != Time::NEVER && queue.ttl_ms_at(message.since).is_some();
        message.is_shared() && queue.stream().is_none() && !expires_early
    }
}

/// Similar messages, each with what is left of its TTL. A large one keeps its body.
fn batch_of(messages: &[RetainedMessage], now: Time) -> Arc<Batch> {
    let first = &messages[0];
    let Batch { encoding, chunk, records, .. } = &*first.batch;
    let mut batch = if !first.is_shared() {
        Batch::joined(*encoding, messages.iter().map(|message| (&*message.batch, 0, 1)))
    } else if first.expires_at() == Time::NEVER {
        // Pages and checkpoints recognize a shared body by its batch.
        return Arc::clone(&first.batch);
    } else {
        Batch::new(*encoding, chunk.clone(), records.clone())
    };
    for (record, message) in batch.records.iter_mut().zip(messages) {
        let expires_at = message.expires_at();
        if expires_at != Time::NEVER {
            // It fits: it is less than the original time to live.
            record.ttl_ms = TtlMs::new(expires_at.since(now).as_millis() as u64);
        }
    }
    Arc::new(batch)
}

/// Whether two messages can be enqueued in one batch.
fn is_alike(a: &RetainedMessage, b: &RetainedMessage) -> bool {
    let mode = |message: &RetainedMessage| message.batch.records[0].flags.mode();
    !a.is_shared()
        && !b.is_shared()
        && a.batch.encoding == b.batch.encoding
        && mode(a) == mode(b)
        && a.annotations == b.annotations
}
