//! Publishing: a batch is routed, and its messages are enqueued.
//!
//! [`Ingress::route_batch`] routes the records into a [`RoutedBatch`]. [`Ingress::apply_routed`]
//! writes the facts and applies the other effects in session order.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::federation::Relay;
use isthmus_model::internal::QUERY_STREAM_PREFIX;
use isthmus_model::publisher::PublishedBy;
use isthmus_model::{
    Annotations, Batch, DeathReason, DiscardReason, EncodingId, Overflow, PublishException,
    PublishRefusal, QueueId, Record, RecordFlags, Reply, Sequence, SessionId, Token,
};

use super::Ingress;
use super::limited::is_mqtt_qos0;
use super::sender::Sender;
use crate::dispatcher::dead_letters::Cause;
use crate::dispatcher::queues::QueueEffect;
use crate::dispatcher::routing::{Admission, Admitted, Arrival, Origin, Route, add_placement};
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::dispatcher::turn::{Mark, Runs};
use crate::leases::LeasedRun;
use crate::{Fact, Ledger, MessageRun, Placement};

/// What is to be done for one batch.
#[derive(Default)]
pub(crate) struct RoutedBatch {
    /// Messages for the log.
    pub(super) placements: Vec<Placement>,
    /// How messages become ready, durable or not, in the order in which they were published.
    pub(super) effects: Vec<QueueEffect>,
    /// Messages that were refused.
    pub(crate) exceptions: Vec<PublishException>,
    /// Whether a duplicate was dropped.
    has_duplicates: bool,
    /// Whether the publisher is told of duplicates of queued messages.
    reports_duplicates: bool,
    /// Whether a recall or fan-out has messages for one of its queues that wait for a commit.
    follows_others: bool,
    /// What the broker writes beside the messages.
    pub(super) annotations: Option<Arc<Annotations>>,
    /// Facts about what exchanges retain.
    retained: Vec<Fact>,
    /// The annotations of the copies that are being enqueued, if their binding has a mark.
    pub(super) mark: Option<Arc<Annotations>>,
    sender: Sender,
    /// The annotations of the batch's jobs, once it has one.
    job_owner: Option<Arc<Annotations>>,
    /// Whether nobody could be told of a refusal.
    is_will: bool,
    /// The marked messages among those for the log.
    marked: Vec<(Arc<Annotations>, Runs)>,
    /// The messages for the log that their queues delay.
    pub(super) delayed: Vec<(QueueId, LeasedRun)>,
    arrival: Arrival,
    /// See [`Route::diverts`].
    diverts: bool,
    /// The next record to route.
    next: usize,
    /// Whether a fan-out has begun. Routing stops there, so that later records follow it.
    pub(super) has_fan_out: bool,
}

/// A publish or commit that is not answered yet.
#[derive(Debug)]
pub(crate) struct PublishProgress {
    pub(crate) token: Token,
    /// The batch and its next record, unless all are routed.
    pub(crate) rest: Option<(Arc<Batch>, usize)>,
    pub(crate) exceptions: Vec<PublishException>,
}

impl RoutedBatch {
    pub(crate) fn promised() -> RoutedBatch {
        RoutedBatch { arrival: Arrival::Promised, ..RoutedBatch::default() }
    }

    pub(super) fn repeated(annotations: Option<Arc<Annotations>>) -> RoutedBatch {
        RoutedBatch { annotations, arrival: Arrival::Repeat, ..RoutedBatch::default() }
    }

    fn make_ready(&mut self, id: QueueId, first: Sequence, len: u64) {
        match self.effects.last_mut() {
            // Neighbours become ready together.
            Some(QueueEffect::Ready { queue, first: f, len: l })
                if *queue == id && *f + *l == first =>
            {
                *l += len;
            }
            _ => self.effects.push(QueueEffect::Ready { queue: id, first, len }),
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

impl Ingress<'_> {
    /// Publishes a batch and answers. After each fan-out, the session waits until that is placed.
    pub(crate) fn continue_publish(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut publish: PublishProgress,
    ) {
        while let Some((batch, mut next)) = publish.rest.take() {
            let begun = self.routing.fan_outs.begun;
            // Only RabbitMQ's clients expect a nack. Others would retry until the original has left.
            let protocol = self.sessions.get(session).map_or(0, |session| session.protocol);
            let reports = self.stats.traffic.is_amqp091(protocol);
            publish
                .exceptions
                .extend(self.publish_part(ledger, session, &batch, &mut next, reports));
            publish.rest = (next < batch.records.len()).then_some((batch, next));
            if self.await_fan_outs(session, begun) {
                let rest = Request::Publish(Box::new(publish));
                return self.sessions.suspend(session, rest, ResumeOn::FanOutPlaced);
            }
        }
        let PublishProgress { token, exceptions, .. } = publish;
        self.sessions.answer(self.turn, session, token, Ok(Reply::Published { exceptions }));
    }

    /// Whether a session has to wait for the fan-outs after number `begun`. If so, it is resumed
    /// when they are placed.
    #[inline]
    pub(crate) fn await_fan_outs(&mut self, session: SessionId, begun: u64) -> bool {
        let fan_outs = &mut self.routing.fan_outs;
        if fan_outs.begun == begun || self.sessions.get(session).is_none_or(|s| s.closing) {
            return false;
        }
        let own = fan_outs.jobs.iter_mut().rev().take((fan_outs.begun - begun) as usize);
        let mut waits = false;
        for job in own.filter(|job| !job.progress.is_finished()) {
            (job.publisher, waits) = (Some(session), true);
        }
        waits
    }

    /// Routes a batch of a session and enqueues its messages; returns those that were refused.
    pub(crate) fn publish_batch(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        batch: &Arc<Batch>,
    ) -> Vec<PublishException> {
        let (mut exceptions, mut next) = (Vec::new(), 0);
        while next < batch.records.len() {
            exceptions.extend(self.publish_part(ledger, session, batch, &mut next, false));
        }
        exceptions
    }

    /// The same from record `next` up to the first fan-out.
    fn publish_part(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        batch: &Arc<Batch>,
        next: &mut usize,
        reports_duplicates: bool,
    ) -> Vec<PublishException> {
        // A link is not the publisher of what it relays.
        let sender = batch.marks.relay().map_or(Sender::Session(session), |_| Sender::Unknown);
        let arrival = Arrival::of(batch);
        let reports_duplicates = reports_duplicates && arrival == Arrival::Publish;
        let mut routed = RoutedBatch {
            next: *next,
            sender,
            arrival,
            reports_duplicates,
            ..RoutedBatch::default()
        };
        let Ok(vhost) = self.sessions.vhost_of(session) else {
            // The client must not believe that anything was published.
            let (first, len) = (*next as u32, (batch.records.len() - *next) as u32);
            routed.refuse(batch, first, len, PublishRefusal::NoExchange);
            *next = batch.records.len();
            return routed.exceptions;
        };
        let mark = self.turn.proposals.mark();
        self.route_for(ledger, session, &vhost, batch, &mut routed);
        *next = routed.next;
        self.apply_routed(ledger, session, mark, batch, routed)
    }

    /// Publishes a batch of a two-phase transaction in `vhost`, which an operator's session is not in.
    pub(crate) fn publish_promised(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &Arc<str>,
        batch: &Arc<Batch>,
    ) -> Vec<PublishException> {
        let (mark, mut routed) = (self.turn.proposals.mark(), RoutedBatch::promised());
        self.route_for(ledger, session, vhost, batch, &mut routed);
        self.apply_routed(ledger, session, mark, batch, routed)
    }

    fn route_for(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &Arc<str>,
        batch: &Arc<Batch>,
        routed: &mut RoutedBatch,
    ) {
        let first = routed.next;
        let skipped = self.sessions.get_mut(session).and_then(|session| session.no_local.take());
        self.route_batch(Some((ledger, session)), vhost, batch, skipped.as_deref(), routed);
        if let Some(session) = self.sessions.get_mut(session) {
            session.no_local = skipped;
            self.stats.traffic.protocol(session.protocol).published += (routed.next - first) as u64;
        }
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
        self.sessions.follow_facts_since(self.turn, mark, session);
        if routed.has_duplicates || routed.follows_others {
            // The original may still be on its way through the log. Its duplicate is safe only when
            // the original is. Recalls and fan-outs must not be overtaken either.
            self.sessions.follow_newest_entry(self.turn, session);
        }
        for effect in routed.effects {
            // A transient message waits behind earlier durable ones of its session.
            if let Some(effect) = self.sessions.behind(self.turn, session, effect) {
                self.queues.apply(ledger, effect);
            }
        }
        routed.exceptions
    }

    /// Publishes a batch that belongs to no session (a will). Returns how its messages become ready
    /// once the facts are committed.
    pub(crate) fn publish_internal(
        &mut self,
        vhost: &Arc<str>,
        batch: &Arc<Batch>,
        publisher: PublishedBy<'_>,
        skipped: Option<QueueId>,
    ) -> Vec<QueueEffect> {
        let mut routed = RoutedBatch {
            sender: Sender::known(publisher),
            is_will: true,
            ..RoutedBatch::default()
        };
        let skipped = skipped.map(|queue| BTreeSet::from([queue]));
        self.route_batch(None, vhost, batch, skipped.as_ref(), &mut routed);
        debug_assert_eq!(routed.next, batch.records.len(), "a will is one message");
        self.log_batch(batch, &mut routed);
        routed.effects
    }

    /// Completes a batch of the broker's own messages.
    pub(super) fn apply_own(
        &mut self,
        ledger: &Ledger,
        batch: &Arc<Batch>,
        mut routed: RoutedBatch,
    ) {
        self.log_batch(batch, &mut routed);
        for effect in routed.effects {
            match effect {
                QueueEffect::Ready { .. } | QueueEffect::Hide { .. } => {
                    self.turn.proposals.after_next(effect);
                }
                QueueEffect::EnqueueVolatile { queue, ref run } => {
                    let recalled = self.routing.recalls.entry_of(queue);
                    let entry =
                        recalled.max(self.queues.preceding_entry(self.turn, queue, run.len));
                    if let Some(effect) = self.turn.proposals.after(entry, effect) {
                        self.queues.apply(ledger, effect);
                    }
                }
                _ => self.queues.apply(ledger, effect),
            }
        }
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
        if batch.marks.relay().is_some() {
            crate::dispatcher::streams::log_times(self.turn, batch, &placements);
        }
        self.turn.log_routed(batch, placements, routed.annotations.take(), retained);
        for (annotations, runs) in routed.marked.drain(..) {
            self.turn.log_marked(annotations, runs);
        }
        for (id, run) in &routed.delayed {
            self.turn.log_lease(*id, *run);
        }
    }

    /// Routes every message of a batch. Neighbours with the same address and flags are routed once
    /// and enqueued as one run. None goes to the queues in `skipped`.
    fn route_batch(
        &mut self,
        sender: Option<(&Ledger, SessionId)>,
        vhost: &Arc<str>,
        batch: &Arc<Batch>,
        skipped: Option<&BTreeSet<QueueId>>,
        routed: &mut RoutedBatch,
    ) {
        let (records, relay) = (&batch.records, batch.marks.relay());
        let mut first = routed.next;
        while first < records.len() && !routed.has_fan_out {
            if let Some(halt) = batch.marks.halt()
                && (halt.is_set() || !routed.exceptions.is_empty())
            {
                let rest = (records.len() - first) as u32;
                routed.refuse(batch, first as u32, rest, PublishRefusal::Full);
                first = records.len();
                break;
            }
            let record = &records[first];
            if record.flags.has(RecordFlags::DELAYED) {
                self.topology_editor().declare_holding_queue_of_vhost(vhost);
                if let (Some((ledger, session)), None) = (sender, &routed.job_owner) {
                    routed.job_owner = self.job_owner(ledger, session);
                }
            }
            let mut queues = self.routing.take_buffer();
            let mut route = match relay {
                None => self.router().route(routed.arrival, vhost, batch, first, &mut queues),
                Some(relay) => self.router().route_relayed(relay, vhost, batch, first, &mut queues),
            };
            if route.refusal == Some(PublishRefusal::Unroutable)
                && let Some((ledger, session)) = sender
                && (self.recreate_for(ledger, session, vhost, batch, record)
                    || routed.arrival == Arrival::Promised
                        && self.recreate_promised(
                            vhost,
                            batch.exchange(record),
                            batch.routing_key(record),
                        ))
            {
                self.routing.return_buffer(queues);
                continue;
            }
            self.router().limit_size(routed.arrival, &mut route, &records[first..], &queues);
            if let Some(skipped) = skipped {
                queues.retain(|queue| !skipped.contains(queue));
            }
            let len = route.len;
            if let (Some(PublishRefusal::Forbidden), Some((_, session))) = (route.refusal, sender) {
                self.report_forbidden(session, batch, record, len);
            }
            self.count_run(sender, vhost, (batch, record), &route, &queues);
            self.enqueue_routed(&route, batch, first as u32, len as u32, &queues, routed);
            self.routing.return_buffer(queues);
            first += len;
        }
        let len = first - routed.next;
        self.stats.counters.published += len as u64;
        self.stats.counters.published_bytes += batch.body_bytes(routed.next as u32, len as u32);
        routed.next = first;
        if first == records.len() && self.catalog.topology().has_had_filters() {
            // The batch may stay in its queues for long.
            batch.verdicts.replace(None);
        }
        routed.exceptions.sort_by_key(|e| e.record);
        routed.exceptions.dedup_by_key(|e| e.record);
        if let Some(halt) = batch.marks.halt().filter(|_| !routed.exceptions.is_empty()) {
            // The link sends them again, so nothing is discarded.
            return halt.set();
        }
        let refused = routed.exceptions.iter().filter(|e| {
            !matches!(e.refusal, PublishRefusal::Unroutable | PublishRefusal::Duplicate)
        });
        self.stats.count_discards(DiscardReason::Refused, refused.count() as u64);
    }

    /// Counts a run that begins with `record` for its exchange, its topic and its links.
    #[inline]
    fn count_run(
        &mut self,
        sender: Option<(&Ledger, SessionId)>,
        vhost: &Arc<str>,
        (batch, record): (&Batch, &Record),
        route: &Route,
        queues: &[QueueId],
    ) {
        let mut topic = None;
        if (route.filtered_out > 0 || !route.marks.is_empty())
            && route.refusal != Some(PublishRefusal::TooLarge)
            && let Some((ledger, _)) = sender
        {
            let name = (vhost, batch.routing_key(record));
            topic = self.stats.count_notifications(ledger, self.queues, name, route);
        }
        // What is refused for another reason was never in an exchange.
        if matches!(route.refusal, None | Some(PublishRefusal::Unroutable)) {
            let is_moved = matches!(batch.marks.relay(), Some(Relay::MeshQueue(_)));
            let exchange = if is_moved { "" } else { batch.exchange(record) };
            let len = route.len as u64;
            let entrance = self.stats.count_routed(vhost, exchange, len, queues.len() as u64);
            let entrance = topic.filter(|_| exchange == "amq.topic").or(entrance);
            let sender = sender.map(|(_, session)| (&*self.sessions, session));
            self.stats.traffic.count_routed(sender, entrance, queues, len);
        }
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
            return self.discard_arrivals(DiscardReason::Duplicate, 1, routed);
        }
        routed.diverts = route.diverts;
        if (route.is_all_or_none || route.copies.is_some())
            && !route.diverts
            && !batch.marks.is_parked_if_full()
            && self.router().is_any_full(routed.arrival, queues, batch, record)
        {
            return routed.refuse(batch, record, len, PublishRefusal::Full);
        }
        // A message that no queue takes is retained all the same.
        let target = route.retain_at.as_ref();
        let target =
            target.filter(|_| matches!(route.refusal, None | Some(PublishRefusal::Unroutable)));
        let publisher = target.and_then(|_| routed.sender.publisher(self.sessions));
        let (mut target, message) = (target, &batch.records[record as usize]);
        if let Some(full) = target.filter(|_| routed.arrival != Arrival::Promised)
            && !self.may_retain(full, (batch, message), publisher.as_deref(), &mut 0)
        {
            if !routed.is_will && !is_mqtt_qos0(batch, message) {
                return routed.refuse(batch, record, len, PublishRefusal::Full);
            }
            // It is delivered, and the topic's older value must not stay [MQTT-3.3.1-7 of 3.1.1].
            self.stats.count_discards(DiscardReason::RetainedLimit, 1);
            routed.retained.extend(self.routing.remove_retained(full));
            target = None;
        }
        if queues.is_empty() {
            self.stats.counters.unroutable += u64::from(len);
            if target.is_none() && matches!(route.refusal, None | Some(PublishRefusal::Unroutable))
            {
                self.stats.count_discards(DiscardReason::Unroutable, len.into());
            }
            if matches!(route.refusal, Some(PublishRefusal::Unroutable)) {
                self.stats.counters.returned += u64::from(len);
            }
        }
        let refused_before = routed.exceptions.len();
        match route.refusal {
            Some(refusal) => routed.refuse(batch, record, len, refusal),
            None => {
                if !self.routing.recalls.is_empty() {
                    routed.follows_others |=
                        self.routing.note_published(self.turn, self.queues, queues, batch, record);
                }
                let forwarded = batch.marks.of(record);
                let targets =
                    route.marks.of_each(queues).map(|(id, mark)| (id, mark.or(forwarded).cloned()));
                if queues.len() > self.turn.options.fan_out_slice as usize
                    && routed.arrival != Arrival::Promised
                {
                    self.begin_fan_out((batch, record, len), targets.collect(), routed);
                } else {
                    for (id, mark) in targets {
                        routed.mark = mark;
                        self.enqueue(id, batch, record, len, routed);
                    }
                }
            }
        }
        if let Some(target) = target {
            // A retained message is routed by itself, so if it was enqueued, it was the last.
            let is_enqueued =
                routed.placements.last().is_some_and(|p| p.record + p.len == record + 1);
            let mut fact =
                self.routing.retain_message(self.turn, target, batch, record, None, publisher);
            if let Some(Fact::Retain { record: number, .. }) = &mut fact {
                *number = is_enqueued.then_some(record);
            }
            routed.retained.extend(fact);
        }
        // A refused message may be published again.
        if let Some(entry) = &route.dedup
            && routed.exceptions.len() == refused_before
        {
            self.routing.remember(self.turn, entry);
        }
    }

    fn discard_arrivals(&mut self, reason: DiscardReason, len: u32, routed: &mut RoutedBatch) {
        self.stats.count_discards(reason, len.into());
        routed.has_duplicates |= reason == DiscardReason::Duplicate;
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
        routed.follows_others |= self.follow_fan_outs(routed.arrival, id);
        self.admit_and_place(id, batch, record, len, routed);
    }

    #[inline]
    pub(super) fn admit_and_place(
        &mut self,
        id: QueueId,
        batch: &Arc<Batch>,
        record: u32,
        len: u32,
        routed: &mut RoutedBatch,
    ) {
        let (mut at, end) = (record, record + len);
        while at < end {
            at += match self.router().admit(routed.arrival, id, batch, at, end - at) {
                Admission::Admitted(admitted) => {
                    let len = admitted.len;
                    self.place(batch, admitted, routed);
                    len
                }
                Admission::Discarded(reason, len) => {
                    self.discard_arrivals(reason, len, routed);
                    if reason == DiscardReason::Duplicate
                        && routed.reports_duplicates
                        && self.queues.get(id).is_some_and(|queue| queue.queued_keys().is_some())
                    {
                        routed.refuse(batch, at, len, PublishRefusal::Duplicate);
                    }
                    len
                }
                Admission::Full => {
                    let run = MessageRun {
                        annotations: routed.mark.clone(),
                        ..self.turn.new_run(batch, at, 1)
                    };
                    if routed.diverts {
                        self.dead_letters().divert(id, &run);
                    } else if batch.marks.is_parked_if_full() {
                        let (from, cause) = (Origin::Publisher, Cause::FullForTopic);
                        self.dead_letters().dead_letter(id, &run, from, cause);
                        self.stats.update_queue(self.turn, self.queues, id);
                    } else {
                        self.dead_letter_refused(id, &run);
                        routed.refuse(batch, at, 1, PublishRefusal::Full);
                    }
                    1
                }
                Admission::NoQueue => return,
            };
        }
    }

    /// Dead-letters a message that a full queue refuses, if the queue is to do so.
    pub(super) fn dead_letter_refused(&mut self, id: QueueId, run: &MessageRun) {
        if self.queues.get(id).is_some_and(|queue| {
            queue.options().overflow == Overflow::RejectPublishDlx && queue.has_dead_letter_target()
        }) {
            self.dead_letters().dead_letter(
                id,
                run,
                Origin::Publisher,
                DeathReason::MaxLength.into(),
            );
        }
    }

    /// Accepts admitted records into a queue, and notes how they become ready.
    fn place(&mut self, batch: &Arc<Batch>, admitted: Admitted, routed: &mut RoutedBatch) {
        let Admitted { queue: id, record, len, delay, .. } = admitted;
        if let Some(owner) = &routed.job_owner
            // A delayed exchange holds no jobs, and would pass these headers on.
            && self.delays(id).is_some_and(|delays| delays.exchange.is_empty())
        {
            match &mut routed.mark {
                Some(mark) => Arc::make_mut(mark).headers.merge(&owner.headers),
                None => routed.mark = Some(Arc::clone(owner)),
            }
        }
        let Some(placement) = self.router().accept(batch, admitted) else {
            let annotations = routed.mark.as_ref().or(routed.annotations.as_ref()).cloned();
            let first = self.queues.early_sequence(id, len);
            let run = MessageRun { first, annotations, ..self.turn.new_run(batch, record, len) };
            return routed.effects.push(match delay {
                None => QueueEffect::EnqueueVolatile { queue: id, run },
                Some(_) => QueueEffect::EnqueueDelayed { queue: id, run },
            });
        };
        let stream = self.queues.get(id).filter(|queue| queue.stream().is_some());
        if stream.is_some_and(|stream| stream.def.name.starts_with(QUERY_STREAM_PREFIX)) {
            routed.sender.mark(self.sessions, &mut routed.mark);
        }
        let first = placement.first;
        add_placement(&mut routed.placements, placement);
        if let Some(mark) = &routed.mark {
            // SNS passes the groups of its publishers on to the fair queues that subscribe.
            if batch.encoding == EncodingId::AWS && delay.is_none() {
                let records = &batch.records[record as usize..][..len as usize];
                self.queues.note_groups(self.turn, id, batch, records, first);
            }
            let run = (id, first, u64::from(len));
            match routed.marked.last_mut() {
                Some((last, runs)) if Arc::ptr_eq(last, mark) || last == mark => runs.push(run),
                _ => routed.marked.push((Arc::clone(mark), vec![run])),
            }
        }
        let Some(lease) = delay else { return routed.make_ready(id, first, u64::from(len)) };
        let run = LeasedRun { first, len: len.into(), lease };
        routed.delayed.push((id, run));
        routed.effects.push(QueueEffect::Hide { queue: id, run });
    }
}
