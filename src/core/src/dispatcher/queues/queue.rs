//! One queue as the dispatcher knows it.

mod consumers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use isthmus_model::internal::{Internal, PARKED_PREFIX, TRASH_PREFIX};
use isthmus_model::{
    Encodings, Lifetime, NO_TTL, Overflow, QueueDef, QueueId, QueueOptions, Sequence, SessionId,
    SharedFilter, Table, Time,
};

use super::checkouts::Checkouts;
use super::federated::FederationState;
use super::idle::Idle;
use super::keys::Keys;
use super::leased::{Attempt, Leased};
use super::priorities::{Priorities, by_priority};
use super::queued_keys::QueuedKeys;
use super::ready::Ready;
use super::throttle::Throttle;
use super::ttl::LoggedTtls;
use super::turns::Turns;
use super::watermark::Watermark;
use crate::dedup::DedupOptions;
use crate::dispatcher::consumers::{Owners, Seniority};
use crate::dispatcher::dead_letters::{Cause, ExpiryScan, HeldDeadLetters};
use crate::dispatcher::delivery::Retention;
use crate::dispatcher::ingress::{Delays, RecallProgress};
use crate::dispatcher::stats::StatsTracker;
use crate::dispatcher::streams::Stream;
use crate::dispatcher::turn::Turn;
use crate::leases::{Lease, LeasedRun};
use crate::ledger::QueueLedger;
use crate::policy::{Effective, Retry, TransientMessages, follows_4_3, is_quorum};
use crate::{Ledger, MessageRun, Part, RunMap};

/// One queue: the order of its messages, its consumers, and the messages that are not in the log.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    pub(crate) vhost: Arc<str>,
    pub(crate) def: Arc<QueueDef>,
    /// If policies apply to it.
    policy_effects: Option<Box<PolicyEffects>>,
    /// If it looks at priorities.
    pub(super) priorities: Option<Priorities>,
    /// Where transient messages are kept, if its type decides that.
    pub(super) transient_by_type: Option<TransientMessages>,
    /// If it drops duplicates of recent messages.
    pub(crate) dedup: Option<Arc<DedupOptions>>,
    /// The sequence of the next message.
    pub(crate) next: Sequence,
    /// If it is a holding queue: when its messages are due. None of them is ever ready.
    pub(crate) delays: Option<Box<Delays>>,
    /// Messages that are not in the log.
    volatile: Option<Box<RunMap>>,
    pub(crate) ready: Ready,
    /// Bytes of bodies that are ready.
    pub(crate) ready_bytes: u64,
    /// Messages that are published and not ready yet: they wait for a commit.
    pub(crate) pending: u64,
    /// Bytes of their bodies.
    pub(crate) pending_bytes: u64,
    /// Unsettled deliveries, if there ever were any.
    pub(crate) checkouts: Option<Box<Checkouts>>,
    /// Keys in the table of consumers, oldest first.
    pub(crate) consumers: Keys,
    /// Consumers that may have credit, in the order of their turns. One without credit is taken out
    /// until its credit grows, so that idle consumers cost a delivery nothing.
    pub(crate) turns: Turns,
    /// Whether its only consumer is an exclusive one.
    pub(crate) is_exclusive: bool,
    /// Whether a consumer may have draining credit, whose end it is to be told of.
    pub(crate) drains: bool,
    rare: Option<Box<RareState>>,
    /// Whether it had a consumer since it was declared, or since the cluster disconnected its last.
    /// An auto-delete queue waits for one.
    pub(crate) had_consumer: bool,
    /// Whether it ever had a message that can expire.
    pub(crate) can_expire: bool,
    /// Messages from this sequence on are new since the queue was last served. They are offered to
    /// waiting consumers before they can expire, so that a time to live of zero means "to whoever is
    /// waiting now".
    pub(crate) new_from: Sequence,
    /// For operators; if it was ever used.
    pub(crate) stats: Option<Box<StatsTracker>>,
    /// When the timer for the message at its head is set.
    pub(crate) timer_at: Time,
    /// Whether it is among the queues to serve.
    pub(crate) dirty: bool,
}

/// There are many queues, most of them idle. This is a size class of allocators.
const _: () = assert!(size_of::<Queue>() <= 256);

/// The policies of a queue, and their effect.
#[derive(Debug)]
struct PolicyEffects {
    /// Those that apply to it.
    policies: Effective,
    /// Its options, if they differ from what was declared.
    options: Option<QueueOptions>,
}

/// Where messages go after a failed delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Requeue {
    InPlace,
    /// Behind the ready messages of the default priority, whatever its own.
    AtBack,
    /// In place, once the lease has ended.
    Hidden(Lease),
}

/// When an expiring queue was used.
#[derive(Debug)]
pub(crate) struct Expiry {
    /// The last use.
    pub(crate) used_at: Time,
    /// When its timer is set; [`Time::NEVER`] if it is not.
    pub(crate) timer_at: Time,
    /// Whether the time has run since a policy changed it.
    pub(crate) is_new: bool,
}

impl Default for Expiry {
    fn default() -> Expiry {
        Expiry { used_at: Time(0), timer_at: Time::NEVER, is_new: false }
    }
}

/// What only few queues need, and most of them not for long.
#[derive(Debug, Default)]
pub(crate) struct RareState {
    /// Keys of consumers that only look ([`Attach::look`](isthmus_model::Attach::look)).
    pub(crate) looks: Vec<usize>,
    /// When one of those last asked to take a message, in monotonic time.
    pub(crate) polled_at: Option<Time>,
    /// Whether a consumer that yields has attached since the last application did.
    pub(crate) may_have_yielding: bool,
    /// Messages to be dropped or dead-lettered once their page is read: the first sequence, how many
    /// sequences, and why.
    pub(crate) awaiting_pages: VecDeque<(Sequence, u64, Cause)>,
    /// Whether dead letters that reach no queue are held instead of discarded.
    pub(crate) at_least_once: bool,
    pub(crate) held_dead_letters: Option<Box<HeldDeadLetters>>,
    /// Dead letters that were discarded because they reached no queue.
    pub(crate) lost_dead_letters: u64,
    /// Messages dropped because they reached the delivery limit.
    pub(crate) undeliverable: u64,
    /// The consumer that gets messages, if the queue has a single active consumer.
    pub(super) active_consumer: Option<usize>,
    /// The others, in the order in which their turn comes.
    successors: BTreeSet<(Seniority, usize)>,
    /// The active consumer's own place, while it is outranked and only settles what it has.
    outranked: Option<Seniority>,
    /// Consumers that want the queue for themselves ([`Attach::SOLE`](isthmus_model::Attach::SOLE)),
    /// by priority and then by age. While there are any, only the first is served.
    pub(crate) sole: Keys,
    /// The filters of its consumers, by their keys.
    pub(crate) selectors: BTreeMap<usize, SharedFilter>,
    /// The `pending-message-limit` of its subscriber.
    pub(crate) pending_max: Option<u32>,
    /// If messages may expire behind its head.
    pub(crate) expiry_scan: Option<Box<ExpiryScan>>,
    /// Whether its ready messages are not yet in the order that its policy asks for.
    pub(crate) must_reorder: bool,
    /// Messages that are requeued once their failed delivery is committed; and one for each connection
    /// that has ended and has not given all of its deliveries back.
    pub(crate) returning: u64,
    /// How many of those are connections.
    pub(crate) departing: u64,
    /// Messages that block their keys until their removal is committed.
    pub(super) releasing: u64,
    /// Whether the queue is being deleted because it was unused.
    pub(crate) has_expired: bool,
    /// Whether persistent sessions held it and none does any more.
    pub(crate) was_released: bool,
    /// When it goes into the trash unless a consumer has returned, in monotonic time.
    pub(crate) abandoned_at: Option<Time>,
    /// Whether the broker is ending its subscriber's session for lack of disk space or memory.
    pub(crate) is_evicted: bool,
    /// If the queue itself expires when it is unused.
    pub(crate) expiry: Option<Expiry>,
    /// If the queue expires when it is empty and unused.
    pub(super) idle: Option<Idle>,
    /// Recalls of retained messages that wait for room, with their sessions, in order.
    pub(crate) recalls: VecDeque<(SessionId, Box<RecallProgress>)>,
    /// In a full MQTT queue: where the search for QoS 0 messages continues.
    pub(crate) qos0_from: Sequence,
    /// What was set on it, if anything was.
    pub(crate) attributes: Option<Arc<Table>>,
    /// See [`PAUSED`](super::PAUSED).
    pub(super) is_paused: bool,
    /// If its deliveries have a rate.
    pub(super) throttle: Option<Box<Throttle>>,
    /// Whether it holds the parked messages of another queue.
    pub(super) is_parking: bool,
    /// See [`Queue::has_parked_too_much`].
    pub(super) has_parked_too_much: bool,
    /// Whether it is an item of the trash.
    is_trash: bool,
    /// The record of that item. In any other queue, the record of the item that it becomes when its
    /// deletion is complete.
    pub(crate) trash_record: Option<Arc<Table>>,
    /// If the trash gets what its limits discard.
    pub(crate) cut: Option<super::Cut>,
    /// Whether it is in the log although it is not durable.
    pub(super) was_handed_over: bool,
    /// The item of the trash that gets its messages when the term ends.
    pub(crate) trash_item: Option<QueueId>,
    /// If messages are taken from it by leases, or hidden in it.
    pub(crate) leased: Option<Box<Leased>>,
    /// If groups stay with their consumers.
    pub(crate) owners: Option<Box<Owners>>,
    /// If its consumers may hold messages for so many milliseconds only.
    pub(crate) consumer_timeout_ms: Option<u64>,
    /// If it holds the deliveries of a silent node's consumers for so many milliseconds.
    pub(crate) disconnected_timeout_ms: Option<u64>,
    /// If it [follows RabbitMQ 4.3](follows_4_3): how it reads which messages have a priority.
    pub(super) rabbitmq_4_3: Option<Encodings>,
    /// If messages that come back are tried again later.
    pub(crate) retry: Option<Retry>,
    /// If its messages are deleted after some time.
    pub(crate) retention: Option<Retention>,
    pub(super) ttls: LoggedTtls,
    /// If a delivery delay was set, in milliseconds.
    pub(super) delay_ms: Option<u32>,
    /// If the size of its messages' bodies is limited.
    pub(super) body_bytes_max: Option<u32>,
    /// If it is federated, or mesh links have consumed from it.
    pub(super) federation: Option<Box<FederationState>>,
    /// Whether new transient messages are logged because of its backlog.
    pub(super) spills: bool,
    pub(super) watermark: Option<Box<Watermark>>,
    /// If it drops duplicates of the messages that it holds.
    pub(super) queued_keys: Option<Box<QueuedKeys>>,
    /// If it is a stream.
    stream: Option<Box<Stream>>,
}

impl Queue {
    pub(crate) fn new(vhost: &Arc<str>, def: Arc<QueueDef>, id: QueueId, turn: &Turn) -> Queue {
        let stream = def.is_stream().then(|| Stream::new(&def));
        let is_trash = def.name.starts_with(TRASH_PREFIX);
        let is_parking = def.name.starts_with(PARKED_PREFIX);
        let is_4_3 = follows_4_3(&def, turn.options.rabbitmq);
        let rare = (stream.is_some() || is_trash || is_parking || is_4_3).then(|| {
            let stream = stream.map(Box::new);
            let rabbitmq_4_3 = is_4_3.then_some(turn.options.encodings);
            Box::new(RareState {
                stream,
                is_trash,
                is_parking,
                rabbitmq_4_3,
                ..RareState::default()
            })
        });
        let delays = Delays::of(&def, turn.options.encodings).map(Box::new);
        // The broker's own queues hold messages that may be bound for a quorum or SQS queue.
        let is_on_the_way = delays.is_some()
            || is_parking
            || matches!(
                Internal::guess(&def),
                Some(Internal::Sns | Internal::Bridge | Internal::Federation | Internal::Mesh)
            );
        Queue {
            id,
            vhost: Arc::clone(vhost),
            can_expire: def.options.message_ttl_ms.is_some(),
            policy_effects: None,
            priorities: Priorities::of(&def, is_4_3),
            transient_by_type: if def.is_stream() || is_quorum(&def) || is_on_the_way {
                Some(TransientMessages::Store)
            } else {
                // QoS 0 promises at most one delivery, and a full queue looks for it only in memory.
                Internal::of_name(&def.name)
                    .filter(|it| it.is_mqtt())
                    .map(|_| TransientMessages::Memory)
            },
            delays,
            dedup: None,
            def,
            next: 1,
            volatile: None,
            ready: Ready::default(),
            ready_bytes: 0,
            pending: 0,
            pending_bytes: 0,
            checkouts: None,
            consumers: Keys::default(),
            turns: Turns::default(),
            is_exclusive: false,
            drains: false,
            rare,
            had_consumer: false,
            new_from: Sequence::MAX,
            stats: None,
            timer_at: Time::NEVER,
            dirty: false,
        }
    }

    /// Takes over what the ledger holds, at the beginning of a term.
    pub(crate) fn recover(&mut self, held: &QueueLedger) {
        self.next = held.next;
        if !self.is_durable() {
            self.rare_mut().was_handed_over = true;
        }
        self.recover_watermark(held.watermark);
        if let Some(stream) = self.stream_mut() {
            return stream.recover(held);
        }
        self.recover_below(held, Sequence::MAX);
    }

    /// Takes over the stored messages below `end`.
    pub(super) fn recover_below(&mut self, held: &QueueLedger, end: Sequence) {
        for part in held.runs.iter().take_while(|part| part.first() < end) {
            self.note_ttl(part);
            if !held.leases.is_empty() {
                self.recover_leased(held, part);
                continue;
            }
            self.ready_bytes += part.body_bytes();
            match part {
                Part::Here(_) => self.make_ready(part),
                // Only those that are left.
                Part::Paged(run) => {
                    run.parts().for_each(|stretch| self.make_ready(&Part::Paged(stretch)));
                }
            }
        }
    }

    /// Takes over a part of a queue in which messages have leases: those are not ready.
    fn recover_leased(&mut self, held: &QueueLedger, part: &Part) {
        let (mut at, end) = (part.first(), part.end());
        while at < end {
            if let Part::Paged(run) = part {
                let Some(next) = run.first_from(at) else { return };
                at = next;
            }
            let next = held.leases.next_from(at).filter(|run| run.first < end);
            let (len, lease) = match next {
                Some(run) if run.first == at => (run.len, Some(run.lease)),
                Some(run) => (run.first - at, None),
                None => (end - at, None),
            };
            let Some(part) = part.part(at, len) else { return };
            let (first, len) = (at, part.end() - at);
            at = part.end();
            let Some(lease) = lease else {
                self.ready_bytes += part.body_bytes();
                self.make_ready(&part);
                continue;
            };
            let leased = self.leased_mut();
            leased.hidden.hide(LeasedRun { first, len, lease });
            if lease.epoch != Lease::NOBODY && ![0, Lease::CHANGED].contains(&lease.attempt) {
                let Lease { until, epoch, attempt } = lease;
                leased
                    .attempts
                    .recover(attempt, Attempt { until, epoch, runs: vec![(first, len)] });
            }
        }
    }

    /// Its state as a stream, if it is one.
    #[inline]
    pub(crate) fn stream(&self) -> Option<&Stream> {
        self.rare()?.stream.as_deref()
    }

    /// The same, to be changed.
    pub(crate) fn stream_mut(&mut self) -> Option<&mut Stream> {
        self.rare.as_mut()?.stream.as_deref_mut()
    }

    #[inline]
    pub(super) fn queued_keys_mut(&mut self) -> Option<&mut QueuedKeys> {
        self.rare.as_mut()?.queued_keys.as_deref_mut()
    }

    #[inline]
    pub(crate) fn is_trash(&self) -> bool {
        self.rare().is_some_and(|rare| rare.is_trash)
    }

    /// Whether it has no messages and no history in this term, so that serving it would do nothing.
    pub(crate) fn is_blank(&self) -> bool {
        self.ready.is_empty()
            && self.consumers.is_empty()
            && self.rare.is_none()
            && self.delays.is_none()
            && self.stats.is_none()
    }

    /// False for holding queues and the trash, which lists, totals and events leave out.
    #[inline]
    pub(crate) fn is_listed(&self) -> bool {
        self.delays.is_none() && !self.is_trash()
    }

    /// Whether it is a closed shard, which takes no more messages.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.stream().is_some_and(|stream| stream.control.is_closed)
    }

    /// The messages that are ready, or all messages of a stream; and their bytes.
    pub(crate) fn size(&self) -> (u64, u64) {
        self.stream().map_or((self.ready.len(), self.ready_bytes), Stream::size)
    }

    /// What was set on it.
    pub(crate) fn attributes(&self) -> Option<&Arc<Table>> {
        self.rare()?.attributes.as_ref()
    }

    /// See [`Leased`].
    pub(crate) fn leased(&self) -> Option<&Leased> {
        self.rare()?.leased.as_deref()
    }

    /// The same, to be changed, if there is any.
    pub(crate) fn leased_if_any(&mut self) -> Option<&mut Leased> {
        self.rare.as_mut()?.leased.as_deref_mut()
    }

    /// The same, to be changed.
    pub(crate) fn leased_mut(&mut self) -> &mut Leased {
        self.rare_mut().leased.get_or_insert_default()
    }

    /// Applies policies, unless this is a holding queue.
    pub(crate) fn set_policies(&mut self, policies: Effective) {
        if self.delays.is_some() {
            return;
        }
        if let Some(stream) = self.rare.as_mut().and_then(|rare| rare.stream.as_mut()) {
            stream.apply_policies(&policies, &self.def);
        }
        let options = policies.options_with(&self.def, self.attributes().map(|set| &**set));
        let retry = policies.retry(&self.def, self.follows_4_3());
        let consumer_timeout_ms = policies.consumer_timeout_ms(&self.def);
        // As in RabbitMQ: with `drop-head`, held dead letters would defeat the length limit.
        let at_least_once =
            options.overflow != Overflow::DropHead && policies.is_at_least_once(&self.def);
        let disconnected_timeout_ms = policies.disconnected_timeout_ms(&self.def);
        let has_timeout = consumer_timeout_ms.or(disconnected_timeout_ms).is_some();
        if retry.is_some() || has_timeout || at_least_once || self.rare.is_some() {
            let rare = self.rare_mut();
            rare.disconnected_timeout_ms = disconnected_timeout_ms;
            rare.at_least_once = at_least_once;
            (rare.retry, rare.consumer_timeout_ms) = (retry, consumer_timeout_ms);
        }
        self.ready
            .set_last_value_header(policies.definition().and_then(|d| d.last_value_key.as_ref()));
        self.set_order_key(policies.definition().and_then(|d| d.order_key.as_ref()));
        self.set_delivery_rate(policies.definition().and_then(|d| d.delivery_rate));
        let options = (options != *self.def.options).then_some(options);
        self.policy_effects = (policies.are_any() || options.is_some())
            .then(|| Box::new(PolicyEffects { policies, options }));
        self.can_expire |= self.options().message_ttl_ms.is_some();
        self.follow_priority_policy();
        self.follow_expiry_policy();
    }

    /// The options in effect.
    pub(crate) fn options(&self) -> &QueueOptions {
        let policy_effects =
            self.policy_effects.as_ref().and_then(|policy_effects| policy_effects.options.as_ref());
        policy_effects.unwrap_or(&self.def.options)
    }

    /// The policies that apply to it.
    pub(crate) fn policies(&self) -> &Effective {
        static NONE: Effective = Effective::NONE;
        self.policy_effects.as_ref().map_or(&NONE, |policy_effects| &policy_effects.policies)
    }

    #[inline]
    pub(crate) fn consumer_timeout_ms(&self) -> Option<u64> {
        self.rare()?.consumer_timeout_ms
    }

    /// See [`follows_4_3`].
    #[inline]
    pub(crate) fn follows_4_3(&self) -> bool {
        self.rare().is_some_and(|rare| rare.rabbitmq_4_3.is_some())
    }

    /// Its unsettled deliveries, to be changed.
    pub(crate) fn checkouts_mut(&mut self) -> &mut Checkouts {
        self.checkouts.get_or_insert_default()
    }

    /// How many messages are delivered to consumers and not settled.
    pub(crate) fn checked_out(&self) -> u64 {
        self.checkouts.as_ref().map_or(0, |checkouts| checkouts.len())
    }

    /// How many messages are delivered or taken, and not settled.
    pub(crate) fn unacked(&self) -> u64 {
        // A requeued durable message is ready only once its failed delivery is committed.
        let returning = self.rare().map_or(0, |rare| rare.returning - rare.departing);
        self.checked_out() + returning + self.leased().map_or(0, |leased| leased.hidden.taken())
    }

    /// The consumer that gets messages, if the queue has a single active consumer.
    pub(crate) fn active_consumer(&self) -> Option<usize> {
        self.rare().and_then(|rare| rare.active_consumer)
    }

    /// Messages that are not in the log.
    pub(crate) fn volatile(&self) -> &RunMap {
        static NONE: RunMap = RunMap::EMPTY;
        self.volatile.as_deref().unwrap_or(&NONE)
    }

    /// The same, to be changed.
    pub(crate) fn volatile_mut(&mut self) -> &mut RunMap {
        self.volatile.get_or_insert_default()
    }

    /// How many retained messages may be recalled into it now. A quarter of its limits is left for
    /// what is published meanwhile.
    pub(crate) fn room_to_recall(&self, turn: &Turn) -> u64 {
        let room = |max: Option<u64>, used: u64| {
            max.map_or(u64::MAX, |max| (max - max / 4).max(1).saturating_sub(used))
        };
        let (options, (messages, bytes)) = (self.options(), self.waiting());
        if self.stream().is_some() {
            return u64::MAX;
        }
        let is_full = room(options.bytes_max, bytes) == 0 || self.fills_memory(turn, 1);
        if is_full { 0 } else { room(self.recall_length_max(), messages) }
    }

    /// The length limit by which recalls are paced. An MQTT queue without one is paced too, so that
    /// a subscription does not copy a whole retained store at once.
    fn recall_length_max(&self) -> Option<u64> {
        const MQTT_LENGTH_MAX: u64 = 100_000;
        let is_mqtt = || Internal::of_name(&self.def.name).is_some_and(Internal::is_mqtt);
        self.options().length_max.or_else(|| is_mqtt().then_some(MQTT_LENGTH_MAX))
    }

    /// Whether an MQTT queue has more than a `part` of the memory that recalls may fill. That is
    /// well below the size at which its client is limited.
    fn fills_memory(&self, turn: &Turn, part: u64) -> bool {
        let bytes = self.volatile().unpaged_bytes() + self.pending_bytes;
        bytes > turn.options.shares.backlog_bytes() / 8 / part
            && Internal::of_name(&self.def.name).is_some_and(Internal::is_mqtt)
    }

    /// Whether recalls that wait go on: not for every message that leaves, but once half of the
    /// limits are free.
    pub(crate) fn resumes_recalls(&self, turn: &Turn) -> bool {
        let is_free = |max: Option<u64>, used: u64| max.is_none_or(|max| used <= max / 2);
        let (options, (messages, bytes)) = (self.options(), self.waiting());
        self.rare().is_some_and(|rare| !rare.recalls.is_empty())
            && is_free(self.recall_length_max(), messages)
            && is_free(options.bytes_max, bytes)
            && !self.fills_memory(turn, 2)
    }

    /// Whether it may have ready messages that are dropped when it is served next.
    pub(crate) fn has_unapplied_limits(&self) -> bool {
        let options = self.options();
        options.length_max.is_some_and(|max| self.ready.len() > max)
            || options.bytes_max.is_some_and(|max| self.ready_bytes > max)
            || self.can_expire && self.new_from != Sequence::MAX
    }

    /// Messages that are ready or will be, and bytes of their bodies.
    pub(crate) fn waiting(&self) -> (u64, u64) {
        (self.ready.len() + self.pending, self.ready_bytes + self.pending_bytes)
    }

    /// Takes out the messages that are not in the log, to be forgotten.
    pub(crate) fn take_volatile(&mut self) -> Option<Box<RunMap>> {
        self.volatile.take()
    }

    /// See [`RareState`].
    pub(crate) fn rare(&self) -> Option<&RareState> {
        self.rare.as_deref()
    }

    /// The same, to be changed.
    pub(crate) fn rare_mut(&mut self) -> &mut RareState {
        self.rare.get_or_insert_default()
    }

    pub(crate) fn was_released(&self) -> bool {
        self.rare().is_some_and(|rare| rare.was_released)
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.def.lifetime == Lifetime::Durable
    }

    /// Whether it is in the log: it is durable, or a handover has stored it.
    #[inline]
    pub(crate) fn is_stored(&self) -> bool {
        self.is_durable() || self.rare().is_some_and(|rare| rare.was_handed_over)
    }

    /// Gives out the sequences of `len` messages; returns the first.
    pub(crate) fn assign_sequences(&mut self, len: u32) -> Sequence {
        let first = self.next;
        self.next += u64::from(len);
        first
    }

    /// Remembers that messages of a part expire, if any does.
    fn note_ttl(&mut self, part: &Part) {
        // Nothing expires in the trash: a restore restarts TTLs.
        if self.is_trash() {
            return;
        }
        self.note_jms_ttl(part);
        if self.can_expire {
            return;
        }
        self.can_expire = match part {
            Part::Here(run) => {
                let end = (run.record + run.len) as usize;
                run.batch.records[run.record as usize..end].iter().any(|r| r.ttl_ms != NO_TTL)
            }
            Part::Paged(run) => run.page.expires_from != Time::NEVER,
        };
    }

    /// Enqueues messages that are not in the log. They get sequences here, unless they have any.
    pub(crate) fn enqueue_volatile(&mut self, run: MessageRun) {
        let part = self.take_in(run);
        self.ready_bytes += part.body_bytes();
        self.make_ready(&part);
        self.volatile_mut().insert_part(part);
    }

    /// The same, for messages that are not visible yet.
    pub(crate) fn enqueue_volatile_hidden(&mut self, run: MessageRun, lease: Lease) {
        let part = self.take_in(run);
        let (first, len) = (part.first(), part.len());
        self.leased_mut().hidden.hide(LeasedRun { first, len, lease });
        self.volatile_mut().insert_part(part);
    }

    fn take_in(&mut self, mut run: MessageRun) -> Part {
        if run.first == 0 {
            run.first = self.assign_sequences(run.len);
        }
        self.unpin(&mut run);
        self.new_from = self.new_from.min(run.first);
        self.unreserve(run.len.into(), run.body_bytes());
        self.counters_mut().published += u64::from(run.len);

        let part = Part::Here(run);
        self.note_ttl(&part);
        part
    }

    /// Durable messages are committed and become ready.
    pub(super) fn enqueue_committed(&mut self, ledger: &Ledger, first: Sequence, len: u64) {
        self.counters_mut().published += len;
        if self.stream().is_some() {
            return;
        }
        self.new_from = self.new_from.min(first);
        self.pending -= len;
        let as_one = self.priorities.is_none() && self.delays.is_none();
        if as_one {
            self.ready.push(0, first, len);
        }
        self.each_part(ledger, first, len, |queue, part| {
            queue.note_ttl(&part);
            if !as_one {
                queue.make_ready(&part);
            }
            let bytes = part.body_bytes();
            queue.pending_bytes -= bytes;
            queue.ready_bytes += bytes;
        });
    }

    /// Durable messages are committed that are not visible yet.
    pub(super) fn hide_committed(&mut self, ledger: &Ledger, run: LeasedRun) {
        self.pending -= run.len;
        self.counters_mut().published += run.len;
        self.each_part(ledger, run.first, run.len, |queue, part| {
            queue.note_ttl(&part);
            queue.pending_bytes -= part.body_bytes();
        });
        self.leased_mut().hidden.hide(run);
    }

    /// Messages that were never delivered are visible now, behind those that are ready.
    pub(crate) fn show(&mut self, ledger: &Ledger, first: Sequence, len: u64) {
        self.each_part(ledger, first, len, |queue, part| {
            queue.ready_bytes += part.body_bytes();
            queue.make_ready(&part);
        });
    }

    /// Called when a failed delivery is committed: requeues the messages, except those that were
    /// deleted or hidden meanwhile.
    pub(crate) fn take_back(&mut self, ledger: &Ledger, first: Sequence, len: u64, how: Requeue) {
        self.rare_mut().returning -= len;
        let leased = self.leased_if_any();
        let back = leased.map_or_else(|| vec![(first, len)], |leased| leased.come_back(first, len));
        for (first, len) in back {
            self.requeue_as(ledger, first, len, how);
        }
    }

    /// Requeues messages whose failed delivery is counted.
    pub(crate) fn requeue_as(&mut self, ledger: &Ledger, first: Sequence, len: u64, how: Requeue) {
        match how {
            Requeue::InPlace => self.requeue(ledger, first, len),
            Requeue::AtBack => {
                let level = self.levels().map_or(0, |levels| levels.of(None));
                self.ready.append(level, first, len, false);
                self.each_part(ledger, first, len, |queue, part| {
                    queue.ready_bytes += part.body_bytes();
                });
            }
            Requeue::Hidden(lease) => {
                self.leased_mut().hidden.hide(LeasedRun { first, len, lease })
            }
        }
    }

    /// Whether ready messages were delivered before. After [`Requeue::AtBack`], they wait among the
    /// new ones, and only their count tells.
    #[inline]
    pub(crate) fn has_failed(&self, run: &MessageRun) -> bool {
        run.acquired_count() > 0 && is_quorum(&self.def)
    }

    /// Delivered messages are ready again, at their old positions.
    pub(crate) fn requeue(&mut self, ledger: &Ledger, first: Sequence, len: u64) {
        let priorities = self.levels();
        if priorities.is_none() {
            self.ready.requeue(0, first, len);
        }
        self.each_part(ledger, first, len, |queue, part| {
            queue.ready_bytes += part.body_bytes();
            for (priority, first, len) in by_priority(&part, priorities) {
                queue.ready.requeue(priority, first, len);
            }
        });
    }

    /// Messages become ready, each behind those of its priority; in a holding queue, they wait until
    /// they are due.
    fn make_ready(&mut self, part: &Part) {
        if let Some(delays) = &mut self.delays {
            return delays.add(part);
        }
        if self.priorities.is_none() {
            return self.ready.push(0, part.first(), part.len());
        }
        for (priority, first, len) in by_priority(part, self.levels()) {
            self.ready.push(priority, first, len);
        }
    }

    fn each_part(
        &mut self,
        ledger: &Ledger,
        first: Sequence,
        len: u64,
        mut each: impl FnMut(&mut Queue, Part),
    ) {
        let end = first + len;
        let mut at = first;
        while at < end {
            let Some(part) = self.find(ledger, at, end - at) else {
                panic!("queue {}: message {at} is ready and nowhere", self.id);
            };
            at = part.end();
            each(self, part);
        }
    }

    /// Up to `len` messages from `first` on, as far as they lie in one run.
    pub(crate) fn find(&self, ledger: &Ledger, first: Sequence, len: u64) -> Option<Part> {
        if !self.volatile().is_empty()
            && let Some(run) = self.volatile().slice(first, len)
        {
            return Some(Part::Here(run));
        }
        let stored = ledger.queue(self.id)?;
        // A page may join messages of two terms, but a delivery has one salt.
        let len = stored.earlier_salt(first).map_or(len, |(end, _)| len.min(end - first));
        stored.runs.find(first, len)
    }

    /// Messages below this sequence may have been delivered in an earlier term.
    pub(crate) fn redelivered_below(&self, ledger: &Ledger) -> Sequence {
        ledger.queue(self.id).map_or(0, |q| q.redelivered_below)
    }

    /// `first..first + len` cut where durable and volatile messages meet.
    pub(crate) fn by_durability(&self, first: Sequence, len: u64) -> Vec<(Sequence, u64, bool)> {
        if self.volatile().is_empty() {
            return vec![(first, len, self.is_stored())];
        }
        if !self.is_stored() {
            return vec![(first, len, false)];
        }
        let end = first + len;
        let mut parts = Vec::new();
        let mut at = first;
        while at < end {
            let (part, durable) = match self.volatile().slice(at, end - at) {
                Some(run) => (u64::from(run.len), false),
                None => {
                    (self.volatile().first_from(at).map_or(end, |next| next.min(end)) - at, true)
                }
            };
            parts.push((at, part, durable));
            at += part;
        }
        parts
    }
}
