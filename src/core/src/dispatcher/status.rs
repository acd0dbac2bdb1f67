//! What operators and metrics are shown.

use std::sync::Arc;

use isthmus_model::{AttachMode, ConsumerId, Credit, Discards, QueueDef, QueueId, SessionId};

use super::Dispatcher;
use super::figures::QueueFigures;
use super::queue::Queue;
use crate::policy::Policies;
use crate::topology::Topology;
use crate::{Ledger, MessageRun, Part};

/// Counts since the term began; none ever goes down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages published, routed or not.
    pub published: u64,
    /// Messages that no queue was bound for.
    pub unroutable: u64,
    /// Those of them that their publishers wanted back.
    pub returned: u64,
    /// Deliveries to consumers, those below included.
    pub delivered: u64,
    /// Deliveries to consumers that do not acknowledge.
    pub delivered_settled: u64,
    /// Messages fetched without a consumer, to be acknowledged.
    pub fetched: u64,
    /// Messages fetched without a consumer or an acknowledgement.
    pub fetched_settled: u64,
    /// Deliveries of messages that had been delivered before.
    pub redelivered: u64,
    /// Messages accepted.
    pub acknowledged: u64,
    /// Duplicates that were not routed, or not enqueued.
    pub deduplicated: u64,
    /// Messages that expired.
    pub expired: u64,
    /// Messages that left a queue for a dead-letter exchange.
    pub dead_lettered: u64,
    /// Messages dropped: rejected, expired or over a limit, with no dead-letter target.
    pub dropped: u64,
    /// All messages that were neither delivered nor dead-lettered, the dropped ones included.
    pub discarded: Discards,
    /// Bytes of the bodies of messages published.
    pub published_bytes: u64,
    /// Bytes of the bodies of messages delivered.
    pub delivered_bytes: u64,
    /// Sessions of clients that were opened ([`OpenSession`](isthmus_model::OpenSession)).
    pub sessions_opened: u64,
    /// Those that ended because their client stayed away for longer than they are kept.
    pub sessions_expired: u64,
    /// Declarations of queues, those of existing ones included.
    pub queues_declared: u64,
    /// Queues that were created.
    pub queues_created: u64,
    /// Queues that were deleted, by whomever.
    pub queues_deleted: u64,
}

/// How a queue is, for operators.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueStatus {
    /// Its id.
    pub id: QueueId,
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// As it was declared.
    pub def: Arc<QueueDef>,
    /// Whether it outlives a restart.
    pub durable: bool,
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Bytes of bodies that are ready.
    pub ready_bytes: u64,
    /// Messages that are delivered and not settled.
    pub unacked: u64,
    /// Its consumers.
    pub consumers: usize,
    /// The policy that applies to it.
    pub policy: Option<Arc<str>>,
    /// The operator policy that applies to it.
    pub operator_policy: Option<Arc<str>>,
}

/// A consumer, for operators.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerStatus {
    /// Whose it is.
    pub session: SessionId,
    /// The session's name for it.
    pub id: ConsumerId,
    /// The virtual host of its queue.
    pub vhost: Arc<str>,
    /// Its queue.
    pub queue: Arc<str>,
    /// The name that its client knows it by.
    pub tag: Arc<str>,
    /// How it takes messages.
    pub mode: AttachMode,
    /// How many unsettled messages, or how many more, it may have; `None` for no limit.
    pub prefetch: Option<u32>,
    /// Higher ones are served first.
    pub priority: i64,
    /// Messages that it has not settled.
    pub unacked: u32,
    /// Whether nobody else may consume from the queue.
    pub is_exclusive: bool,
    /// Whether the queue serves one consumer at a time.
    pub is_single: bool,
    /// Whether the queue serves this one.
    pub is_active: bool,
}

/// What queues have together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// How many queues there are.
    pub queues: u64,
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Bytes of bodies that are ready.
    pub ready_bytes: u64,
    /// Messages that are delivered and not settled.
    pub unacked: u64,
}

impl Dispatcher {
    /// Counts since the term began.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The leader's view of exchanges, queues and bindings, what is not committed yet included.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// How every queue is that clients can know of, in order of ids.
    pub fn queue_statuses(&self) -> Vec<QueueStatus> {
        let shown = self.queues.values().filter(|queue| queue.delays.is_none());
        let mut statuses: Vec<_> = shown.map(|queue| queue.status()).collect();
        statuses.sort_by_key(|s| s.id);
        statuses
    }

    /// How one queue is; `None` if there is no such queue.
    pub fn queue_status(&self, vhost: &str, name: &str) -> Option<(QueueStatus, QueueFigures)> {
        let queue = self.queues.get(&self.topology.queue(vhost, name).ok()?.id)?;
        queue.delays.is_none().then(|| (queue.status(), queue.figures()))
    }

    /// The figures of some queues, as far as they are there.
    pub fn figures_of(&self, ids: &[QueueId]) -> Vec<(QueueId, QueueFigures)> {
        let queue = |id: &QueueId| Some((*id, self.queues.get(id)?.figures()));
        ids.iter().filter_map(queue).collect()
    }

    /// The next message of a queue, unless it is in a page on disk.
    pub fn next_message(&self, ledger: &Ledger, queue: QueueId) -> Option<MessageRun> {
        let queue = self.queues.get(&queue)?;
        match queue.find(ledger, queue.ready.peek()?.first, 1)? {
            Part::Here(run) => Some(run),
            Part::Paged(_) => None,
        }
    }

    /// The policies in effect.
    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// The consumers of a queue, oldest first.
    pub fn consumers_of(&self, queue: QueueId) -> Vec<ConsumerStatus> {
        let keys = self.queues.get(&queue).into_iter().flat_map(|queue| queue.consumers.iter());
        keys.filter_map(|key| self.consumer_status(key)).collect()
    }

    /// Up to `max` places of the table of consumers from `from` on, and where to go on; `None` at
    /// the end.
    pub fn consumers_from(&self, from: usize, max: usize) -> (Vec<ConsumerStatus>, Option<usize>) {
        // Nothing is ever beyond the capacity.
        let end = (from + max).min(self.consumers.capacity());
        let found = (from..end).filter_map(|key| self.consumer_status(key)).collect();
        (found, (end < self.consumers.capacity()).then_some(end))
    }

    /// `None` for consumers that only look.
    fn consumer_status(&self, key: usize) -> Option<ConsumerStatus> {
        let consumer = self.consumers.get(key).filter(|consumer| !consumer.look)?;
        let queue = self.queues.get(&consumer.queue)?;
        Some(ConsumerStatus {
            session: consumer.session,
            id: consumer.id,
            vhost: Arc::clone(&queue.vhost),
            queue: Arc::clone(&queue.def.name),
            tag: Arc::clone(&consumer.tag),
            mode: consumer.mode,
            prefetch: match consumer.credit {
                Credit::Window { limit, .. } => limit,
                Credit::Explicit { credit, .. } => Some(credit),
                Credit::UpTo { .. } | Credit::Unlimited => None,
            },
            priority: consumer.priority,
            unacked: consumer.unsettled,
            is_exclusive: queue.is_exclusive,
            is_single: queue.options().single_active_consumer,
            is_active: queue.serves(key),
        })
    }
}

impl Queue {
    pub(super) fn status(&self) -> QueueStatus {
        let (policy, operator_policy) = self.policies().names();
        QueueStatus {
            policy,
            operator_policy,
            id: self.id,
            vhost: Arc::clone(&self.vhost),
            name: Arc::clone(&self.def.name),
            def: Arc::clone(&self.def),
            durable: self.is_durable(),
            ready: self.ready.len(),
            ready_bytes: self.ready_bytes,
            unacked: self.unacked(),
            consumers: self.consumers.len(),
        }
    }
}
