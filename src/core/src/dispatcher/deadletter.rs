//! Messages that leave a queue without being accepted: they are dropped or dead-lettered.

use std::sync::Arc;

use isthmus_model::{
    Annotations, Death, DeathReason, DiscardReason, QueueId, Sequence, Table, Time, Value,
    attributes,
};

use super::Dispatcher;
use super::proposals::Effect;
use super::queue::Queue;
use super::route::headers_of;
use crate::filtering::Marks;
use crate::topology::SERVICE_QUEUE_PREFIX;
use crate::{Fact, Ledger, MessageRun, Part, Placement};

/// Where a message is when it is dead-lettered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// In its queue, as the ledger knows it.
    Log,
    /// In its queue, unknown to the ledger.
    Memory,
    /// Not in the queue, which refused it.
    Publisher,
}

/// Why a message leaves its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Plain(DeathReason),
    /// A JMS consumer has rejected it.
    Poison,
    /// Its delay has ended, and its queue is full.
    FullWhenDue,
}

impl From<DeathReason> for Cause {
    fn from(reason: DeathReason) -> Cause {
        Cause::Plain(reason)
    }
}

impl Cause {
    pub(super) fn reason(self) -> DeathReason {
        match self {
            Cause::Plain(reason) => reason,
            Cause::Poison => DeathReason::Rejected,
            Cause::FullWhenDue => DeathReason::MaxLength,
        }
    }
}

/// The queues that a message is moved to.
#[derive(Default)]
pub(super) struct Targets {
    pub(super) queues: Vec<QueueId>,
    pub(super) marks: Marks,
}

/// Messages that are dead-lettered in one step, to bound a turn.
const MOVES_MAX: u64 = 64;

/// When the next log entry has this many bytes, dead letters that would have to be copied into it
/// wait, or are dropped if a full queue has refused them. The log takes entries of up to 1 GiB, and a
/// larger one would end the process.
const COPIED_BYTES_MAX: u64 = 512 << 20;

/// Bytes of an entry for each queue that a message is moved to, about.
const TARGET_BYTES: u64 = 16;

impl Dispatcher {
    /// Drops or dead-letters up to `len` messages from the head of the queue: of the highest
    /// priority that is not above `priority`. Returns how many it took, which may be fewer; `None` if
    /// a page must be read first. `moves` says whether any of them is dead-lettered.
    pub(super) fn drop_from_front(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        priority: u8,
        len: u64,
        reason: DeathReason,
        moves: bool,
    ) -> Option<u64> {
        let queue = self.queues.get(&id)?;
        let range = queue.ready.peek_up_to(priority)?;
        let len = if moves { len.min(MOVES_MAX) } else { len };
        let Some(mut part) = queue.find(ledger, range.first, range.len.min(len)) else {
            panic!("queue {id}: message {} is ready and nowhere", range.first);
        };
        if moves {
            part = Part::Here(self.fetch(id, part)?);
        }
        if !moves {
            // Finding each run takes time, however long it is.
            self.budget.add_steps(1);
        }
        let queue = self.queues.get_mut(&id)?;
        queue.ready.take(range.priority, part.len());
        queue.ready_bytes -= part.body_bytes();
        match &part {
            Part::Here(run) if moves => self.discard(id, run, reason),
            _ => self.drop_range(id, part.first(), part.len(), reason),
        }
        Some(part.len())
    }

    /// Drops messages that are neither ready nor checked out.
    pub(super) fn drop_range(&mut self, id: QueueId, first: Sequence, len: u64, why: DeathReason) {
        self.count_dropped(id, why.into(), len);
        self.remove_messages(id, first, len);
    }

    /// Whether any message of `run` is dead-lettered when it leaves its queue for this cause.
    pub(super) fn dead_letters_any(&self, id: QueueId, run: &MessageRun, cause: Cause) -> bool {
        self.queues.get(&id).is_some_and(|queue| queue.options().dead_letter_exchange.is_some())
            || self.fallback_takes(id, run, cause)
    }

    /// Drops or dead-letters messages that are neither ready nor checked out.
    pub(super) fn discard(&mut self, id: QueueId, run: &MessageRun, cause: impl Into<Cause>) {
        let cause = cause.into();
        if !self.dead_letters_any(id, run, cause) {
            return self.drop_range(id, run.first, u64::from(run.len), cause.reason());
        }
        for i in 0..run.len {
            let one = MessageRun {
                first: run.first + u64::from(i),
                len: 1,
                record: run.record + i,
                ..run.clone()
            };
            let from = match self.queues.get(&id) {
                Some(queue) if queue.volatile().run(one.first).is_some() => Origin::Memory,
                _ => Origin::Log,
            };
            self.dead_letter(id, &one, from, cause);
        }
    }

    /// Publishes one message to the dead-letter exchange of its queue, or to the fallback for JMS.
    pub(super) fn dead_letter(
        &mut self,
        id: QueueId,
        run: &MessageRun,
        from: Origin,
        cause: Cause,
    ) {
        let reason = cause.reason();
        if from != Origin::Log
            && self.proposals.bytes() + run.payload_bytes() > COPIED_BYTES_MAX
            && self.proposals.has_facts()
        {
            return match from {
                Origin::Memory => self.hold_dead_letter(id, run, cause),
                _ => self.count_dropped(id, reason.into(), 1),
            };
        }
        let Some(queue) = self.queues.get(&id) else { return };
        let may_hold = from != Origin::Publisher && queue.holds_unroutable(cause);
        let mut annotations = self.with_death(run, queue, reason);
        let vhost = Arc::clone(&queue.vhost);
        // CC and BCC keys count unless the queue replaces the routing key.
        let record = &run.batch.records[run.record as usize];
        let keeps_keys = queue.options().dead_letter_routing_key.is_none()
            && annotations.routing_key.as_deref() == Some(run.batch.routing_key(record));
        let keeps = self.keeps_history(id, run, reason);
        // Each round takes a consumer then that has failed: nobody expects the message to be
        // dropped.
        let may_return = keeps.is_some() && reason == DeathReason::DeliveryLimit;
        let mut routed = match annotations.exchange {
            Some(_) => self.dead_letter_targets(&vhost, run, &annotations, keeps_keys, may_return),
            None => Err(reason.into()),
        };
        if may_hold && matches!(routed, Err(DiscardReason::DeadLetterUnroutable)) {
            return self.hold_dead_letter(id, run, cause);
        }
        if routed.is_err()
            && self.fallback_takes(id, run, cause)
            && let Some(fallback) = self.route_to_fallback(&vhost, run, &mut annotations)
        {
            routed = Ok(Targets { queues: vec![fallback], ..Targets::default() });
        }
        if let Err(why) = routed {
            self.count_dropped(id, why, 1);
        } else if let Some(queue) = self.queues.get_mut(&id) {
            queue.counters_mut().dead_lettered += 1;
            self.counters.dead_lettered += 1;
        }
        let targets = routed.unwrap_or_default();
        let annotations = Arc::new(annotations);
        let is_delayed = self.is_holding_queue(&targets.queues);
        self.move_message(id, run, from, targets, &annotations, keeps);
        if let (Some(exchange), Some(key)) = (&annotations.exchange, &annotations.routing_key)
            && !is_delayed
        {
            self.retain_moved(&vhost, exchange, key, run, &annotations);
        }
    }

    /// When a dead letter came, and how often its delivery has failed, if that counts on where it goes:
    /// where the queue has its target as an attribute, as Amazon SQS does it.
    fn keeps_history(
        &self,
        id: QueueId,
        run: &MessageRun,
        reason: DeathReason,
    ) -> Option<(Time, u32)> {
        let queue = self.queues.get(&id)?;
        queue.attributes()?.get(attributes::DEAD_LETTER_QUEUE)?;
        let has_failed = u32::from(reason == DeathReason::DeliveryLimit);
        // In strict queues its time begins anew.
        let is_strict = queue.ready.groups().is_some();
        let since = if is_strict { self.clock.log } else { run.enqueued_at };
        Some((since, run.delivery_count.saturating_add(has_failed)))
    }

    /// Moves one message from a queue to `targets`, where it is new unless it `keeps` its time and its
    /// count. Without any target, it is dropped.
    pub(super) fn move_message(
        &mut self,
        id: QueueId,
        run: &MessageRun,
        from: Origin,
        Targets { queues: targets, marks }: Targets,
        annotations: &Arc<Annotations>,
        keeps: Option<(Time, u32)>,
    ) {
        // With its annotations, and applying it in a later turn, a move takes some 5 µs.
        self.budget.add_steps(2 + targets.len().max(1) as u64);
        let (mut to, mut volatile) = (Vec::new(), Vec::new());
        for target in targets {
            let queue = self.queues.get_mut(&target);
            match queue.and_then(|queue| queue.accept(&run.batch, run.record, 1)) {
                Some(placement) => to.push((target, placement.first)),
                None => volatile.push(target),
            }
        }
        if !to.is_empty() {
            let fact = match from {
                Origin::Log => {
                    let (queue, sequence) = (id, run.first);
                    let (to, annotations) = (to.clone(), Arc::clone(annotations));
                    match keeps {
                        None => Fact::Move { queue, sequence, to, annotations },
                        Some((enqueued_at, delivery_count)) => Fact::MoveOn {
                            queue,
                            sequence,
                            to,
                            annotations,
                            enqueued_at,
                            delivery_count,
                        },
                    }
                }
                Origin::Memory | Origin::Publisher => Fact::Enqueue {
                    batch: Arc::new(run.batch.compacted(run.record, 1)),
                    placements: to
                        .iter()
                        .map(|(queue, first)| Placement {
                            queue: *queue,
                            first: *first,
                            record: 0,
                            len: 1,
                        })
                        .collect(),
                    annotations: Some(Arc::clone(annotations)),
                },
            };
            self.proposals.add(fact, 128 + TARGET_BYTES * to.len() as u64 + run.payload_bytes());
            self.proposals.add_move();
            for (queue, first) in &to {
                if let Some(marked) = self.marked_anew(&marks, annotations, *queue) {
                    self.log_marked(marked, vec![(*queue, *first, 1)]);
                }
                self.proposals.after_next(Effect::Ready { queue: *queue, first: *first, len: 1 });
                if let Some((since, _)) = keeps {
                    self.note_age(*queue, since);
                }
            }
        }
        let queue = self.queues.get_mut(&id).filter(|_| from == Origin::Log);
        if let Some(groups) = queue.and_then(|queue| queue.ready.groups_mut()) {
            groups.gone(run.first, 1);
        }
        let leaves = match from {
            Origin::Log => to.is_empty(), // else the move says so
            Origin::Memory => true,
            Origin::Publisher => false,
        };
        if leaves {
            self.remove_messages(id, run.first, 1);
        }
        for queue in volatile {
            let run = MessageRun {
                enqueued_at: self.clock.log,
                delivery_count: 0,
                annotations: self
                    .marked_anew(&marks, annotations, queue)
                    .or_else(|| Some(Arc::clone(annotations))),
                ..run.clone()
            };

            // A durable message leaves its queue when that is committed, and not before.
            if from == Origin::Log {
                self.proposals.after_next(Effect::EnqueueVolatile { queue, run });
            } else {
                self.enqueue_volatile(queue, run);
            }
        }
    }

    /// The queues that a dead letter goes to. Queues that it came from are left out if it would go
    /// round in a circle without any consumer, unless it `may_return`.
    fn dead_letter_targets(
        &mut self,
        vhost: &str,
        run: &MessageRun,
        annotations: &Annotations,
        keeps_keys: bool,
        may_return: bool,
    ) -> Result<Targets, DiscardReason> {
        let (Some(exchange), Some(key)) = (&annotations.exchange, &annotations.routing_key) else {
            return Err(DiscardReason::DeadLetterUnroutable);
        };
        let mut head = self.routed(&run.batch, run.record);
        let more = if keeps_keys { head.more_keys() } else { Vec::new() };
        let keys: Vec<&str> = std::iter::once(&**key).chain(more.iter().map(|k| &**k)).collect();
        let mut targets = Vec::new();
        let routed = if annotations.delay_spent {
            self.topology.route_now(vhost, exchange, &keys, &mut head, &mut targets)
        } else {
            self.topology.route(vhost, exchange, &keys, &mut head, &mut targets)
        };
        let mut why = DiscardReason::DeadLetterUnroutable;
        routed.map_err(|_| why)?;
        targets.retain(|id| {
            let Some(name) = self.queues.get(id).map(|queue| &queue.def.name) else { return false };
            // A dead letter keeps its subscription's mark, so SNS would take it for a new notification.
            let is_forbidden = exchange.is_empty() && name.starts_with(SERVICE_QUEUE_PREFIX);
            if !may_return && is_cycle(name, &annotations.deaths) {
                why = DiscardReason::DeadLetterCycle;
                return false;
            }
            !is_forbidden && !self.dying.contains(id)
        });
        let marks = self.end_routing(head, &targets);
        if targets.is_empty() { Err(why) } else { Ok(Targets { marks, queues: targets }) }
    }

    /// The annotations of a message, with its death in `queue` added. Deaths in the same queue for the
    /// same reason are counted together; the latest comes first.
    ///
    /// If the publisher had the message before, and sends it again with the headers that it came with,
    /// the count goes on from theirs. But only deaths since then are in the list, so no publisher can
    /// make a message look as if it went in a circle.
    fn with_death(&self, run: &MessageRun, queue: &Queue, reason: DeathReason) -> Annotations {
        let record = &run.batch.records[run.record as usize];
        let (name, options) = (&queue.def.name, queue.options());
        let old = run.annotations.as_deref().cloned().unwrap_or_default();
        let exchange = old.exchange.unwrap_or_else(|| run.batch.exchange(record).into());
        let key = old.routing_key.unwrap_or_else(|| run.batch.routing_key(record).into());
        let mut deaths = old.deaths;
        let first_death = deaths.is_empty();
        let known = deaths.iter().position(|d| d.queue == *name && d.reason == reason);
        let death = match known {
            Some(i) => {
                let death = deaths.remove(i);
                Death { count: death.count.saturating_add(1), ..death }
            }
            None => {
                let headers = headers_of(self.options.encodings, &run.batch, record);
                let mut routing_keys = vec![Arc::clone(&key)];
                if *key == *run.batch.routing_key(record) {
                    routing_keys.extend(copied_to(&headers));
                }
                Death {
                    queue: Arc::clone(name),
                    reason,
                    count: count_sent(&headers, name, reason).saturating_add(1),
                    first_at: self.clock.log,
                    exchange,
                    routing_keys,
                    original_ttl_ms: record.ttl_ms.get().filter(|_| first_death),
                }
            }
        };
        deaths.insert(0, death);
        Annotations {
            exchange: options.dead_letter_exchange.clone(),
            routing_key: Some(options.dead_letter_routing_key.clone().unwrap_or(key)),
            deaths,
            delay_spent: old.delay_spent,
            // To the consumers of its new queue it is a new message.
            recalled: false,
            mark: old.mark,
            marked_for: old.marked_for,
            stamp: old.stamp,
            headers: old.headers,
        }
    }
}

/// The routing keys of a message beside its own that its consumers may know of.
fn copied_to(headers: &Table) -> impl Iterator<Item = Arc<str>> + '_ {
    let keys = match headers.get("CC") {
        Some(Value::List(keys)) => &keys[..],
        _ => &[],
    };
    keys.iter().filter_map(|key| key.as_str().map(Arc::from))
}

/// How often a message had died so before, as its publisher says.
fn count_sent(headers: &Table, queue: &str, reason: DeathReason) -> u64 {
    let Some(Value::List(deaths)) = headers.get("x-death") else { return 0 };
    let same = deaths.iter().find_map(|death| match death {
        Value::Map(death)
            if death.get("queue").and_then(Value::as_str) == Some(queue)
                && death.get("reason").and_then(Value::as_str) == Some(reason.name()) =>
        {
            death.get("count")
        }
        _ => None,
    });
    same.and_then(Value::as_i64).and_then(|count| u64::try_from(count).ok()).unwrap_or(0)
}

/// Whether a message with these deaths (latest first) returns to `queue` without a consumer having
/// rejected it in between.
fn is_cycle(queue: &str, deaths: &[Death]) -> bool {
    deaths.iter().take_while(|d| d.reason != DeathReason::Rejected).any(|d| &*d.queue == queue)
}
