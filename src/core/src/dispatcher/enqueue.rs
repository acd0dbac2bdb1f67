//! Messages for one queue, each with a delay or an identity of its own ([`Enqueue`]).

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{
    Annotations, Batch, CommandError, Enqueue, EnqueueOptions, Enqueued, PublishRefusal, QueueId,
    Reply, Sequence, SessionId, Time,
};

use super::Dispatcher;
use super::admission::{Admission, Checks, add_placement};
use super::formats::{check_leases, storable};
use super::lease_changes::end_of_delay;
use super::proposals::Effect;
use crate::answers::Answer;
use crate::dedup::{DedupKey, DedupScope};
use crate::leases::{Lease, LeasedRun};
use crate::{Fact, Ledger, MessageRun, Placement};

/// Identities that a queue remembers at the most: some 300 MB of memory. Five minutes of Amazon SQS's
/// 3,000 messages a second are half as many.
const IDENTITIES_MAX: usize = 2_000_000;

/// Identities that are forgotten at a time.
const FORGOTTEN_AT_ONCE: usize = 1000;

/// Identities are forgotten once in this time, so that one fact is for many.
const PAUSE: Duration = Duration::from_secs(1);

/// As long is waited where many are left to forget.
const SHORT_PAUSE: Duration = Duration::from_millis(5);

/// About how many bytes an identity has in the log.
const ANSWER_BYTES: u64 = 50;

/// What is to be written of messages that one request enqueues.
#[derive(Default)]
struct Draft {
    placements: Vec<Placement>,
    /// Their sequences: the first, how many, and the lease by which they are hidden.
    runs: Vec<(Sequence, u64, Option<Lease>)>,
    answers: Vec<(DedupKey, Answer)>,
    marked: Vec<(Sequence, Arc<Annotations>)>,
}

impl Dispatcher {
    /// Puts messages into one queue.
    pub(super) fn enqueue_each(&mut self, ledger: &Ledger, session: SessionId, enqueue: Enqueue) {
        let token = enqueue.token;
        let result = self.try_enqueue_each(ledger, session, enqueue);
        // An equal message that was there before may still be on its way through the log.
        self.answer_committed(ledger, session, token, result);
    }

    fn try_enqueue_each(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        enqueue: Enqueue,
    ) -> Result<Reply, CommandError> {
        let Enqueue { queue, batch, each, .. } = enqueue;
        check_leases(ledger)?;
        if each.len() != batch.records.len() {
            let text = format!("{} options for {} messages", each.len(), batch.records.len());
            return Err(CommandError::Invalid(text));
        }
        let (id, _) = self.usable_queue(session, &queue)?;
        let batch = storable(ledger, batch);
        self.counters.published += each.len() as u64;
        self.counters.published_bytes += batch.body_bytes(0, each.len() as u32);
        let mut draft = Draft::default();
        let mut enqueued = Vec::with_capacity(each.len());
        for (record, options) in each.iter().enumerate() {
            enqueued.push(self.enqueue_one(ledger, id, &batch, record as u32, options, &mut draft));
        }
        self.log_enqueued(id, &batch, draft);
        self.mark_used(id);
        self.mark_dirty(id);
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
        let now = self.clock.log;
        let message = &batch.records[record as usize];
        let key = options.identity.as_ref().map(|identity| DedupKey::of_bytes(&identity.key));
        if let Some(known) = key.and_then(|key| self.known_answer(ledger, id, &key)) {
            self.count_duplicate();
            let duplicate_of = Some(known.message_id);
            return Ok(Enqueued { sequence: known.sequence, duplicate_of });
        }
        let by_header = match self.admit(id, batch, record, 1, Checks::All) {
            Admission::Admitted { key, .. } => key,
            Admission::Duplicate => {
                self.count_duplicate();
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
        if key.is_some() && self.identities(ledger, id) >= IDENTITIES_MAX {
            return Err(PublishRefusal::Full);
        }

        let until = (options.delay_ms > 0).then(|| end_of_delay(now, options.delay_ms.into()));
        let lease = until.map(|until| Lease::of_nobody(until, false));
        let (sequence, is_durable) = self.place_one(id, batch, record, lease, draft);
        if is_durable && lease.is_none() {
            self.note_group(id, batch, message, sequence);
        }
        if let Some(by_header) = by_header {
            self.remember(&by_header, message);
        }
        if let (Some(key), Some(identity)) = (key, &options.identity) {
            let until = now + Duration::from_millis(identity.remembered_ms.into());
            let answer = Answer { until, message_id: identity.message_id, sequence };
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.leased_mut().answers.remember(key, answer);
            }
            if is_durable {
                draft.answers.push((key, answer));
            }
        }
        Ok(Enqueued { sequence, duplicate_of: None })
    }

    /// A new message, with the mark that it was forwarded with.
    fn one_run(&self, batch: &Arc<Batch>, record: u32) -> MessageRun {
        let annotations = batch.marks.of(record).filter(|_| self.logs_stamps()).cloned();
        MessageRun { annotations, ..self.new_run(batch, record, 1) }
    }

    /// Accepts an admitted message; returns its sequence, and whether it goes into the log. If not, it is
    /// in its queue at once.
    fn place_one(
        &mut self,
        id: QueueId,
        batch: &Arc<Batch>,
        record: u32,
        lease: Option<Lease>,
        draft: &mut Draft,
    ) -> (Sequence, bool) {
        let run = self.one_run(batch, record);
        let Some(queue) = self.queues.get_mut(&id) else { return (0, false) };
        let Some(placement) = queue.accept(batch, record, 1) else {
            let first = queue.next;
            match lease {
                Some(lease) => queue.enqueue_volatile_hidden(run, lease),
                None => queue.enqueue_volatile(run),
            }
            return (first, false);
        };
        let first = placement.first;
        add_placement(&mut draft.placements, placement);
        draft.marked.extend(run.annotations.map(|marked| (first, marked)));
        match draft.runs.last_mut() {
            Some((at, len, same)) if *at + *len == first && *same == lease => *len += 1,
            _ => draft.runs.push((first, 1, lease)),
        }
        (first, true)
    }

    /// Writes the facts of one request, and what happens once they are committed.
    fn log_enqueued(&mut self, id: QueueId, batch: &Arc<Batch>, draft: Draft) {
        let Draft { placements, runs, answers, marked } = draft;
        self.log_routed(batch, placements, None, Vec::new());
        for (sequence, annotations) in marked {
            self.log_marked(annotations, vec![(id, sequence, 1)]);
        }
        for (first, len, lease) in runs {
            match lease {
                None => self.proposals.after_next(Effect::Ready { queue: id, first, len }),
                Some(lease) => {
                    let run = LeasedRun { first, len, lease };
                    self.log_lease(id, run);
                    self.proposals.after_next(Effect::Hide { queue: id, run });
                }
            }
        }
        if !answers.is_empty() {
            let keys = answers.iter().map(|(key, _)| *key).collect();
            let bytes = 64 + ANSWER_BYTES * answers.len() as u64;
            let of = DedupScope::Queue(id);
            self.proposals.add(Fact::RememberAnswers { of, answers }, bytes);
            self.proposals.after_next(Effect::Answered { queue: id, keys });
        }
    }

    /// The answer to an earlier message with this key, committed or not.
    fn known_answer(&self, ledger: &Ledger, id: QueueId, key: &DedupKey) -> Option<Answer> {
        let now = self.clock.log;
        let leased = self.queues.get(&id)?.leased();
        let recent = leased.and_then(|leased| leased.answers.get(key, now));
        let is_forgetting = leased.is_some_and(|leased| leased.forgetting > 0);
        let known = || ledger.answers().get(&DedupScope::Queue(id))?.get(key, now);
        recent.or_else(|| known().filter(|_| !is_forgetting)).copied()
    }

    /// How many identities a queue remembers.
    fn identities(&self, ledger: &Ledger, id: QueueId) -> usize {
        let leased = self.queues.get(&id).and_then(|queue| queue.leased());
        let logged = ledger.answers().get(&DedupScope::Queue(id));
        leased.map_or(0, |leased| leased.answers.len()) + logged.map_or(0, |known| known.len())
    }

    /// Forgets identities whose time is over, some at a time.
    pub(super) fn forget_answers(&mut self, ledger: &Ledger, id: QueueId) {
        let now = self.clock.log;
        let Some(leased) = self.queues.get_mut(&id).and_then(|queue| queue.leased_if_any()) else {
            return;
        };
        if now < leased.forgets_at {
            let at = leased.forgets_at;
            return self.serve_by(id, at);
        }
        let (mut next, mut is_enough) = (leased.answers.next_end(), true);
        if let Some((until, count)) = leased.answers.some_end_by(now, FORGOTTEN_AT_ONCE) {
            leased.answers.forget_until(until);
            is_enough = count < FORGOTTEN_AT_ONCE;
        }
        if let Some(known) = ledger.answers().get(&DedupScope::Queue(id)) {
            next = next.min(known.next_end());
            if let Some((until, count)) = known.some_end_by(now, FORGOTTEN_AT_ONCE) {
                let of = DedupScope::Queue(id);
                self.proposals.add(Fact::ForgetAnswers { of, until }, 64);
                is_enough &= count < FORGOTTEN_AT_ONCE;
            }
        }
        if next != Time::NEVER {
            let next = next.max(now + if is_enough { PAUSE } else { SHORT_PAUSE });
            leased.forgets_at = next;
            self.serve_by(id, next);
        }
    }

    /// Forgets every identity.
    pub(super) fn forget_all_answers(&mut self, ledger: &Ledger, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let of = DedupScope::Queue(id);
        let leased = queue.leased_mut();
        // Those that are on their way into the log are forgotten there, too.
        if leased.answers.is_empty() && !ledger.answers().contains_key(&of) {
            return;
        }
        leased.answers.forget_until(Time::NEVER);
        if queue.is_durable() {
            queue.leased_mut().forgetting += 1;
            self.proposals.add(Fact::ForgetAnswers { of, until: Time::NEVER }, 64);
            self.proposals.after_next(Effect::Forgotten { queue: id });
        }
    }
}
