//! Publishing: a batch is routed, and its messages are enqueued.
//!
//! [`Dispatcher::route_batch`] goes through the records and collects what is to be done in a
//! [`RoutedBatch`]; [`Dispatcher::apply_routed`] writes the facts and lets the rest happen in the
//! order of the session.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{
    Annotations, Batch, CommandError, DeathReason, DiscardReason, Overflow, PublishException,
    PublishRefusal, QueueId, RecordFlags, Reply, Sequence, SessionId, Token, TransactionId,
};

use super::Dispatcher;
use super::admission::{Admission, Checks, add_placement};
use super::commands::Request;
use super::deadletter::Origin;
use super::formats::check_encoding;
use super::proposals::{Effect, Mark};
use super::route::Route;

use crate::{Fact, Ledger, MessageRun, Placement};

/// About how many bytes a message has in a log entry beside its head and body.
const ENTRY_OVERHEAD_BYTES: u64 = 16;

/// What is to be done for one batch.
#[derive(Default)]
pub(super) struct RoutedBatch {
    /// Messages for the log.
    placements: Vec<Placement>,
    /// How messages become ready, durable or not, in the order in which they were published.
    effects: Vec<Effect>,
    /// Messages that were refused.
    pub(super) exceptions: Vec<PublishException>,
    /// Whether a duplicate was dropped.
    has_duplicates: bool,
    /// What the broker writes beside the messages.
    annotations: Option<Arc<Annotations>>,
    /// Facts about what exchanges retain.
    retained: Vec<Fact>,
    /// The annotations of the copies that are being enqueued, if their binding has a mark.
    mark: Option<Arc<Annotations>>,
    /// The marked messages among those for the log.
    marked: Vec<(Arc<Annotations>, Runs)>,
    /// Which checks of the queues apply.
    checks: Checks,
}

/// Messages of queues: the queue, the first sequence, how many.
type Runs = Vec<(QueueId, Sequence, u64)>;

impl Dispatcher {
    /// Publishes a batch, or adds it to a transaction.
    pub(super) fn publish(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        batch: Arc<Batch>,
        transaction: Option<TransactionId>,
    ) {
        if let Err(error) = check_encoding(ledger, &batch) {
            return self.go_on_with(
                ledger,
                session,
                Request::Refused { token, error, transaction },
            );
        }
        if let Some(transaction) = transaction {
            let result = self.add_to_transaction(session, transaction, token, batch);
            return self.answer(ledger, session, token, result);
        }
        let exceptions = self.publish_batch(ledger, session, &batch);
        if token == Token::SILENT && exceptions.is_empty() {
            return;
        }
        self.answer(ledger, session, token, Ok(Reply::Published { exceptions }));
    }

    /// Keeps a batch until its transaction is committed.
    fn add_to_transaction(
        &mut self,
        session: SessionId,
        transaction: TransactionId,
        token: Token,
        batch: Arc<Batch>,
    ) -> Result<Reply, CommandError> {
        self.transaction(session, transaction)?.publish(token, batch)?;
        Ok(Reply::Published { exceptions: Vec::new() })
    }

    /// Routes a batch of a session and enqueues its messages; returns those that were refused.
    pub(super) fn publish_batch(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        batch: &Arc<Batch>,
    ) -> Vec<PublishException> {
        let mut routed = RoutedBatch::default();
        let Ok(vhost) = self.vhost_of(session) else {
            // The client must not believe that anything was published.
            routed.refuse(batch, 0, batch.records.len() as u32, PublishRefusal::NoExchange);
            return routed.exceptions;
        };
        self.publish_in(ledger, session, &vhost, batch, routed)
    }

    /// The same in `vhost`, which an operator's session is not in.
    pub(super) fn publish_in(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &Arc<str>,
        batch: &Arc<Batch>,
        mut routed: RoutedBatch,
    ) -> Vec<PublishException> {
        let mark = self.proposals.mark();
        let skipped = self.sessions.get_mut(&session).and_then(|session| session.no_local.take());
        self.route_batch(vhost, batch, skipped.as_deref(), &mut routed);
        if let Some(session) = self.sessions.get_mut(&session) {
            session.no_local = skipped;
        }
        self.apply_routed(ledger, session, mark, batch, routed)
    }

    /// Writes the facts of a routed batch and lets its effects happen in the session's order. Other
    /// facts of the batch may have been added since `mark`. Returns the messages that were refused.
    pub(super) fn apply_routed(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mark: Mark,
        batch: &Arc<Batch>,
        mut routed: RoutedBatch,
    ) -> Vec<PublishException> {
        self.log_batch(batch, &mut routed);
        self.follow_facts_since(mark, session);
        if routed.has_duplicates {
            // The original may still be on its way through the log. Its duplicate is safe only when
            // the original is.
            self.follow_newest_entry(session);
        }
        for effect in routed.effects {
            // A transient message waits behind earlier durable ones of its session.
            self.behind(ledger, session, effect);
        }
        routed.exceptions
    }

    /// Publishes a batch that belongs to no session (a will). Returns how its messages become ready
    /// once the facts are committed.
    pub(super) fn publish_internal(&mut self, vhost: &Arc<str>, batch: &Arc<Batch>) -> Vec<Effect> {
        let mut routed = RoutedBatch::default();
        self.route_batch(vhost, batch, None, &mut routed);
        self.log_batch(batch, &mut routed);
        routed.effects
    }

    /// Adds the facts of a routed batch.
    fn log_batch(&mut self, batch: &Arc<Batch>, routed: &mut RoutedBatch) {
        let placements = std::mem::take(&mut routed.placements);
        // Mostly all copies have the same mark, which then needs no fact of its own.
        if let [(_, runs)] = &routed.marked[..]
            && runs.iter().map(|run| run.2).sum::<u64>()
                == placements.iter().map(|p| u64::from(p.len)).sum::<u64>()
        {
            routed.annotations = routed.marked.pop().map(|(annotations, _)| annotations);
        }
        let retained = std::mem::take(&mut routed.retained);
        self.log_routed(batch, placements, routed.annotations.take(), retained);
        for (annotations, runs) in routed.marked.drain(..) {
            self.log_marked(annotations, runs);
        }
    }

    /// Adds a fact about the mark of messages that come into their queues with the same entry.
    pub(super) fn log_marked(&mut self, annotations: Arc<Annotations>, runs: Runs) {
        let mark_bytes = annotations.mark.as_deref().map_or(0, str::len) as u64;
        let bytes = mark_bytes + runs.len() as u64 * ENTRY_OVERHEAD_BYTES;
        self.proposals.add(Fact::Annotate { runs, annotations, enqueued_at: None }, bytes);
    }

    pub(super) fn log_routed(
        &mut self,
        batch: &Arc<Batch>,
        placements: Vec<Placement>,
        annotations: Option<Arc<Annotations>>,
        retained: Vec<Fact>,
    ) {
        if !placements.is_empty() {
            // A message is written once, however many queues get it.
            let copies = placements.chunk_by(|a, b| (a.record, a.len) == (b.record, b.len));
            let bytes = copies.map(|copies| {
                let Placement { record, len, .. } = copies[0];
                let overheads = u64::from(len) + copies.len() as u64 - 1;
                batch.payload_bytes(record, len) + overheads * ENTRY_OVERHEAD_BYTES
            });
            let bytes = bytes.sum();
            let batch = Arc::clone(batch);
            self.proposals.add(Fact::Enqueue { batch, placements, annotations }, bytes);
        }
        // These refer to messages of the fact before, which are not written again.
        for fact in retained {
            self.log_retained(fact);
        }
    }

    /// Routes every message of a batch. Neighbours with the same address and flags are routed once
    /// and enqueued as one run. None goes to the queues in `skipped`.
    fn route_batch(
        &mut self,
        vhost: &Arc<str>,
        batch: &Arc<Batch>,
        skipped: Option<&BTreeSet<QueueId>>,
        routed: &mut RoutedBatch,
    ) {
        let records = &batch.records;
        self.counters.published += records.len() as u64;
        self.counters.published_bytes += batch.body_bytes(0, records.len() as u32);
        let mut first = 0;
        while first < records.len() {
            let record = &records[first];
            if record.flags.has(RecordFlags::DELAYED) {
                self.declare_holding_queue_of_vhost(vhost);
            }
            let mut queues = std::mem::take(&mut self.routes);
            queues.clear();
            let route = self.route(vhost, batch, first, &mut queues);
            if let Some(skipped) = skipped {
                queues.retain(|queue| !skipped.contains(queue));
            }
            let len = route.len;
            // What is refused for another reason was never in an exchange.
            if matches!(route.refusal, None | Some(PublishRefusal::Unroutable)) {
                let exchange = batch.exchange(record);
                self.exchange_figures.count(vhost, exchange, len as u64, queues.len() as u64);
            }
            self.enqueue_routed(&route, batch, first as u32, len as u32, &queues, routed);
            self.routes = queues;
            first += len;
        }
        if self.topology.has_had_filters() {
            // The batch may stay in its queues for long.
            batch.verdicts.replace(None);
        }
        routed.exceptions.sort_by_key(|e| e.record);
        routed.exceptions.dedup_by_key(|e| e.record);
        let refused = routed.exceptions.iter().filter(|e| e.refusal != PublishRefusal::Unroutable);
        self.count_discards(DiscardReason::Refused, refused.count() as u64);
    }

    /// Enqueues `len` records from `record` on in the queues that they were routed to.
    fn enqueue_routed(
        &mut self,
        route: &Route,
        batch: &Arc<Batch>,
        record: u32,
        len: u32,
        queues: &[QueueId],
        routed: &mut RoutedBatch,
    ) {
        if route.is_duplicate {
            return self.drop_duplicate(routed);
        }
        // A message that no queue takes is retained all the same.
        let target = route.retain_at.as_ref();
        let target =
            target.filter(|_| matches!(route.refusal, None | Some(PublishRefusal::Unroutable)));
        if routed.checks != Checks::DuplicatesOnly
            && target.is_some_and(|target| !self.has_room_to_retain(target, batch, record))
        {
            return routed.refuse(batch, record, len, PublishRefusal::Full);
        }
        if queues.is_empty() {
            self.counters.unroutable += u64::from(len);
            if target.is_none() && matches!(route.refusal, None | Some(PublishRefusal::Unroutable))
            {
                self.count_discards(DiscardReason::Unroutable, len.into());
            }
            if matches!(route.refusal, Some(PublishRefusal::Unroutable)) {
                self.counters.returned += u64::from(len);
            }
        }
        let refused_before = routed.exceptions.len();
        match route.refusal {
            Some(refusal) => routed.refuse(batch, record, len, refusal),
            None => {
                let forwarded = batch.marks.of(record).filter(|_| self.logs_stamps());
                for queue in queues {
                    routed.mark = route.marks.of(*queue).or(forwarded).cloned();
                    self.enqueue(*queue, batch, record, len, routed);
                }
            }
        }
        if let Some(target) = target {
            // A retained message is routed by itself, so if it was enqueued, it was the last.
            let is_enqueued =
                routed.placements.last().is_some_and(|p| p.record + p.len == record + 1);
            let mut fact = self.retain_message(target, batch, record, None);
            if let Some(Fact::Retain { record: number, .. }) = &mut fact {
                *number = is_enqueued.then_some(record);
            }
            routed.retained.extend(fact);
        }
        // A refused message may be published again.
        if let Some(entry) = &route.dedup
            && routed.exceptions.len() == refused_before
        {
            let message = &batch.records[record as usize];
            self.remember(entry, message);
        }
    }

    fn drop_duplicate(&mut self, routed: &mut RoutedBatch) {
        self.count_duplicate();
        routed.has_duplicates = true;
    }

    /// Enqueues `len` records from `record` on. Drops duplicates, and refuses what exceeds the limits.
    pub(super) fn enqueue(
        &mut self,
        id: QueueId,
        batch: &Arc<Batch>,
        record: u32,
        len: u32,
        routed: &mut RoutedBatch,
    ) {
        let (mut at, end) = (record, record + len);
        while at < end {
            at += match self.admit(id, batch, at, end - at, routed.checks) {
                Admission::Admitted { len, key } => {
                    self.place(id, batch, at, len, routed);
                    if let Some(key) = key {
                        self.remember(&key, &batch.records[at as usize]);
                    }
                    len
                }
                Admission::Duplicate => {
                    self.drop_duplicate(routed);
                    1
                }
                Admission::Full => {
                    let run = MessageRun {
                        annotations: routed.mark.clone(),
                        ..self.new_run(batch, at, 1)
                    };
                    self.dead_letter_refused(id, &run);
                    routed.refuse(batch, at, 1, PublishRefusal::Full);
                    1
                }
                Admission::NoQueue => return,
            };
        }
    }

    /// Dead-letters a message that a full queue refuses, if the queue is to do so.
    pub(super) fn dead_letter_refused(&mut self, id: QueueId, run: &MessageRun) {
        let options = self.queues.get(&id).map(|q| q.options());
        if options.is_some_and(|o| {
            o.overflow == Overflow::RejectPublishDlx && o.dead_letter_exchange.is_some()
        }) {
            self.dead_letter(id, run, Origin::Publisher, DeathReason::MaxLength.into());
        }
    }

    /// Messages that come in now, without a sequence.
    pub(super) fn new_run(&self, batch: &Arc<Batch>, record: u32, len: u32) -> MessageRun {
        MessageRun {
            first: 0,
            len,
            batch: Arc::clone(batch),
            record,
            enqueued_at: self.clock.log,
            delivery_count: 0,
            annotations: None,
            logged_at: 0,
        }
    }

    /// Accepts admitted records into a queue, and notes how they become ready.
    fn place(
        &mut self,
        id: QueueId,
        batch: &Arc<Batch>,
        record: u32,
        len: u32,
        routed: &mut RoutedBatch,
    ) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let Some(placement) = queue.accept(batch, record, len) else {
            let annotations = routed.mark.as_ref().or(routed.annotations.as_ref()).cloned();
            let run = MessageRun { annotations, ..self.new_run(batch, record, len) };
            return routed.effects.push(Effect::EnqueueVolatile { queue: id, run });
        };
        let first = placement.first;
        add_placement(&mut routed.placements, placement);
        if let Some(mark) = &routed.mark {
            let run = (id, first, u64::from(len));
            match routed.marked.last_mut() {
                Some((last, runs)) if (&last.mark, last.stamp) == (&mark.mark, mark.stamp) => {
                    runs.push(run)
                }
                _ => routed.marked.push((Arc::clone(mark), vec![run])),
            }
        }
        routed.make_ready(id, first, u64::from(len));
    }

    /// Enqueues messages that are not in the log.
    pub(super) fn enqueue_volatile(&mut self, id: QueueId, run: MessageRun) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.enqueue_volatile(run);
            self.mark_dirty(id);
        }
    }
}

impl RoutedBatch {
    /// A batch of a two-phase transaction. The limits of queues were checked when it was prepared, and
    /// its commit must not fail.
    pub(super) fn promised() -> RoutedBatch {
        RoutedBatch { checks: Checks::DuplicatesOnly, ..RoutedBatch::default() }
    }

    /// Recalled messages or announcements. They repeat earlier messages, so they are not deduplicated.
    pub(super) fn repeated(annotations: Option<Arc<Annotations>>) -> RoutedBatch {
        RoutedBatch { annotations, checks: Checks::LimitsOnly, ..RoutedBatch::default() }
    }

    /// The effects of a batch that has nothing for the log.
    pub(super) fn into_transient(self) -> Vec<Effect> {
        debug_assert!(self.placements.is_empty() && self.retained.is_empty());
        self.effects
    }

    fn make_ready(&mut self, id: QueueId, first: Sequence, len: u64) {
        match self.effects.last_mut() {
            // Neighbours become ready together.
            Some(Effect::Ready { queue, first: f, len: l }) if *queue == id && *f + *l == first => {
                *l += len;
            }
            _ => self.effects.push(Effect::Ready { queue: id, first, len }),
        }
    }

    fn refuse(&mut self, batch: &Arc<Batch>, record: u32, len: u32, refusal: PublishRefusal) {
        self.exceptions.extend((record..record + len).map(|record| PublishException {
            batch: Arc::clone(batch),
            record,
            refusal,
        }));
    }
}
