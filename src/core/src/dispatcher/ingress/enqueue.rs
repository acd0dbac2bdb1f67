//! Direct sends to one queue, with a delay or deduplication ID per message ([`Enqueue`]).

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{
    Annotations, Batch, CommandError, DiscardReason, Enqueue, EnqueueOptions, Enqueued,
    PublishRefusal, QueueId, Reply, Sequence, SessionId,
};

use super::Ingress;
use crate::answers::Answer;
use crate::dedup::{DedupKey, DedupScope};
use crate::dispatcher::queues::{QueueEffect, delay_lease};
use crate::dispatcher::routing::{Admission, Admitted, Arrival, Targets, add_placement};
use crate::dispatcher::stats::Stop;
use crate::leases::{Lease, LeasedRun};
use crate::{Fact, Ledger, MessageRun, Placement};

/// Identities that a queue remembers at the most: some 300 MB of memory. Five minutes of Amazon SQS's
/// 3,000 messages a second are half as many.
const IDENTITIES_MAX: usize = 2_000_000;

/// About how many bytes an identity has in the log.
const ANSWER_BYTES: u64 = 50;

/// What is to be written of messages that one request enqueues.
#[derive(Default)]
struct Draft {
    placements: Vec<Placement>,
    /// Their queue, their first sequence, how many, and the lease by which they are hidden.
    runs: Vec<(QueueId, Sequence, u64, Option<Lease>)>,
    answers: Vec<(DedupKey, Answer)>,
    marked: Vec<(QueueId, Sequence, Arc<Annotations>)>,
}

impl Ingress<'_> {
    /// Puts messages into one queue.
    pub(crate) fn enqueue_each(&mut self, ledger: &Ledger, session: SessionId, enqueue: Enqueue) {
        let token = enqueue.token;
        let result = self.try_enqueue_each(ledger, session, enqueue);
        // An equal message that was there before may still be on its way through the log.
        self.sessions.answer_committed(self.turn, session, token, result);
    }

    fn try_enqueue_each(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        enqueue: Enqueue,
    ) -> Result<Reply, CommandError> {
        let Enqueue { queue, batch, mut each, .. } = enqueue;
        if each.len() != batch.records.len() {
            let text = format!("{} options for {} messages", each.len(), batch.records.len());
            return Err(CommandError::Invalid(text));
        }
        let (id, _) = self.catalog.usable_queue(self.sessions, session, &queue)?;
        let id = self.catalog.recipient(self.queues, id);
        // In a FIFO queue all messages have the queue's delay. The sender's may be out of date.
        let strict = self.queues.get(id).filter(|queue| queue.ready.is_fifo());
        if let Some(delay_ms) = strict.and_then(|queue| queue.delay_ms()) {
            each.iter_mut().for_each(|options| options.delay_ms = delay_ms);
        }
        self.router().check_space(Arrival::DirectSend, &batch)?;
        self.follow_fan_outs(Arrival::DirectSend, id);
        self.stats.counters.published += each.len() as u64;
        self.stats.counters.published_bytes += batch.body_bytes(0, each.len() as u32);
        let protocol = self.sessions.get(session).map_or(0, |session| session.protocol);
        self.stats.traffic.protocol(protocol).enqueued += each.len() as u64;
        self.stats.traffic.count_sent(self.sessions, session, Stop::Queue(id), each.len() as u64);
        let mut draft = Draft::default();
        let mut enqueued = Vec::with_capacity(each.len());
        for (record, options) in each.iter().enumerate() {
            enqueued.push(self.enqueue_one(ledger, id, &batch, record as u32, options, &mut draft));
        }
        let refused = enqueued.iter().filter(|result| result.is_err()).count();
        self.stats.count_discards(DiscardReason::Refused, refused as u64);
        self.log_enqueued(id, &batch, draft);
        self.queues.mark_used(self.turn, id);
        self.queues.mark_dirty(id);
        Ok(Reply::Enqueued(enqueued))
    }

    fn enqueue_one(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        batch: &Arc<Batch>,
        record: u32,
        options: &EnqueueOptions,
        draft: &mut Draft,
    ) -> Result<Enqueued, PublishRefusal> {
        let now = self.turn.clock.log;
        let message = &batch.records[record as usize];
        let key = options.identity.as_ref().map(|identity| DedupKey::of_bytes(&identity.key));
        if let Some(known) =
            key.and_then(|key| self.queues.known_answer(self.turn, ledger, id, &key))
        {
            self.stats.count_discards(DiscardReason::Duplicate, 1);
            let duplicate_of = Some(known.message_id);
            return Ok(Enqueued { sequence: known.sequence, duplicate_of });
        }
        let copies = self.forward_enqueued(id, batch, record)?;
        let is_kept = copies.as_ref().is_none_or(|copies| copies.queues.contains(&id));
        let arrival = if is_kept { Arrival::DirectSend } else { Arrival::Promised };
        let admitted = match self.router().admit(arrival, id, batch, record, 1) {
            Admission::Admitted(admitted) => admitted,
            Admission::Discarded(reason, _) => {
                self.stats.count_discards(reason, 1);
                // Nothing is known of the first message with the same header.
                return Ok(Enqueued { sequence: 0, duplicate_of: None });
            }
            Admission::Full => {
                let run = self.one_run(batch, record);
                self.dead_letter_refused(id, &run);
                return Err(PublishRefusal::Full);
            }
            Admission::NoQueue => return Err(PublishRefusal::NoExchange),
        };
        if key.is_some() && self.queues.identities(ledger, id) >= IDENTITIES_MAX {
            return Err(PublishRefusal::Full);
        }

        let lease = delay_lease(now, options.delay_ms);
        let run = self.one_run(batch, record);
        if let Some(copies) = &copies {
            self.place_copies(id, &run, copies, lease, draft);
        }
        let sequence = if is_kept {
            self.place_one(admitted, run, lease, draft)
        } else {
            self.router().remember(&admitted);
            0
        };
        if let (Some(key), Some(identity)) = (key, &options.identity) {
            let until = now + Duration::from_millis(identity.remembered_ms.into());
            let answer = Answer { until, message_id: identity.message_id, sequence };
            if let Some(queue) = self.queues.get_mut(id) {
                queue.leased_mut().answers.remember(key, answer);
                if queue.stores(message.flags) {
                    draft.answers.push((key, answer));
                }
            }
        }
        Ok(Enqueued { sequence, duplicate_of: None })
    }

    /// A new message, with the mark that it was forwarded with.
    fn one_run(&self, batch: &Arc<Batch>, record: u32) -> MessageRun {
        let annotations = batch.marks.of(record).cloned();
        MessageRun { annotations, ..self.turn.new_run(batch, record, 1) }
    }

    /// The queues that get a message for queue `id`, if its policy forwards.
    fn forward_enqueued(
        &mut self,
        id: QueueId,
        batch: &Batch,
        record: u32,
    ) -> Result<Option<Targets>, PublishRefusal> {
        let queue = self.queues.get(id).filter(|queue| {
            queue.policies().definition().is_some_and(|policy| policy.forward_to.is_some())
        });
        let Some(vhost) = queue.map(|queue| Arc::clone(&queue.vhost)) else { return Ok(None) };
        let (mut message, mut queues) = (self.turn.routed(batch, record), vec![id]);
        let copies =
            self.router().narrow(Arrival::DirectSend, &vhost, ("", ""), &mut message, &mut queues);
        let mut marks = self.router().end_routing(message, &queues);
        marks.readdress(copies.as_ref().map_or(&[], |copies| &copies.addresses));
        if self.router().is_any_full(Arrival::DirectSend, &queues, batch, record) {
            return Err(PublishRefusal::Full);
        }
        Ok(Some(Targets { queues, marks }))
    }

    /// Puts a message into the queues that `source` forwards it to.
    fn place_copies(
        &mut self,
        source: QueueId,
        run: &MessageRun,
        copies: &Targets,
        lease: Option<Lease>,
        draft: &mut Draft,
    ) {
        for id in copies.queues.iter().copied().filter(|id| *id != source) {
            self.follow_fan_outs(Arrival::DirectSend, id);
            match self.router().admit(Arrival::Promised, id, &run.batch, run.record, 1) {
                Admission::Admitted(admitted) => {
                    let annotations = copies.marks.of(id).cloned();
                    self.place_one(
                        admitted,
                        MessageRun { annotations, ..run.clone() },
                        lease,
                        draft,
                    );
                    self.queues.mark_dirty(id);
                }
                Admission::Discarded(reason, _) => self.stats.count_discards(reason, 1),
                Admission::Full | Admission::NoQueue => {}
            }
        }
    }

    /// Accepts an admitted message, and returns its sequence. Unless it goes into the log, it is in its
    /// queue at once.
    fn place_one(
        &mut self,
        admitted: Admitted,
        run: MessageRun,
        lease: Option<Lease>,
        draft: &mut Draft,
    ) -> Sequence {
        let id = admitted.queue;
        let placement = self.router().accept(&run.batch, admitted);
        let Some(queue) = self.queues.get_mut(id) else { return 0 };
        // A stream gets its copy of a delayed message at once.
        let lease = lease.filter(|_| queue.stream().is_none());
        let Some(placement) = placement else {
            let first = queue.next;
            match lease {
                Some(lease) => queue.enqueue_volatile_hidden(run, lease),
                None => queue.enqueue_volatile(run),
            }
            return first;
        };
        let first = placement.first;
        add_placement(&mut draft.placements, placement);
        if lease.is_none() {
            let message = &run.batch.records[run.record as usize..][..1];
            self.queues.note_groups(self.turn, id, &run.batch, message, first);
        }
        draft.marked.extend(run.annotations.map(|marked| (id, first, marked)));
        match draft.runs.last_mut() {
            Some((queue, at, len, same)) if (*queue, *at + *len, *same) == (id, first, lease) => {
                *len += 1;
            }
            _ => draft.runs.push((id, first, 1, lease)),
        }
        first
    }

    /// Writes the facts of one request, and what happens once they are committed.
    fn log_enqueued(&mut self, id: QueueId, batch: &Arc<Batch>, draft: Draft) {
        let Draft { placements, runs, answers, marked } = draft;
        self.turn.log_routed(batch, placements, None, Vec::new());
        for (id, sequence, annotations) in marked {
            self.turn.log_marked(annotations, vec![(id, sequence, 1)]);
        }
        for (id, first, len, lease) in runs {
            match lease {
                None => {
                    self.turn.proposals.after_next(QueueEffect::Ready { queue: id, first, len })
                }
                Some(lease) => {
                    let run = LeasedRun { first, len, lease };
                    self.turn.log_lease(id, run);
                    self.turn.proposals.after_next(QueueEffect::Hide { queue: id, run });
                }
            }
        }
        if !answers.is_empty() {
            let keys = answers.iter().map(|(key, _)| *key).collect();
            let bytes = 64 + ANSWER_BYTES * answers.len() as u64;
            let of = DedupScope::Queue(id);
            self.turn.proposals.add(Fact::RememberAnswers { of, answers }, bytes);
            self.turn.proposals.after_next(QueueEffect::Answered { queue: id, keys });
        }
    }
}
