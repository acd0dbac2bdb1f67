//! The dispatcher's status, for the management API and metrics.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{
    AttachMode, ConsumerId, Credit, QueueDef, QueueId, QueueOptions, Sequence, SessionId, Table,
};

use super::Dispatcher;
use super::clients::ClientStatus;
use super::queues::Queue;
use super::stats::{Counters, ExchangeCounters, QueueChanges, QueueStats, QueueTotals, Watch};
use super::streams::ReaderStatus;
use crate::clients::{ClientKey, Clients};
use crate::policy::{Effective, Policies};
use crate::retained::Retained;
use crate::topology::{Topology, holding_queue};
use crate::{Ledger, MessageRun, Part};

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
    /// How long it may hold a delivery before it is cancelled.
    pub timeout_ms: Option<u64>,
    /// Higher ones are served first.
    pub priority: i64,
    /// Messages that it has not settled.
    pub unacked: u32,
    /// How long it has held messages without settling any; `None` if it holds none.
    pub silent_for: Option<Duration>,
    /// The longest such time that has ended with a settlement.
    pub slowest: Duration,
    /// Whether nobody else may consume from the queue.
    pub is_exclusive: bool,
    /// Whether the queue serves one consumer at a time.
    pub is_single: bool,
    /// Whether the queue serves this one.
    pub is_active: bool,
    /// Its selector or filter, as text.
    pub selector: Option<Arc<str>>,
    /// Its position, if it consumes from a stream.
    pub reader: Option<ReaderStatus>,
}

impl Queue {
    pub(super) fn status(&self) -> QueueStatus {
        let (policy, operator_policy) = self.policies().names();
        let (ready, ready_bytes) = self.size();
        QueueStatus {
            policy,
            operator_policy,
            id: self.id,
            vhost: Arc::clone(&self.vhost),
            name: Arc::clone(&self.def.name),
            def: Arc::clone(&self.def),
            durable: self.is_durable(),
            ready,
            ready_bytes,
            unacked: self.unacked(),
            consumers: self.consumers.len(),
        }
    }
}

impl Dispatcher {
    /// Counts since the term began.
    pub fn counters(&self) -> Counters {
        self.stats.counters
    }

    /// How every queue is that clients can know of, in order of ids.
    pub fn queue_statuses(&self) -> Vec<QueueStatus> {
        let shown = self.queues.iter().filter(|queue| queue.is_listed());
        let mut statuses: Vec<_> = shown.map(|queue| queue.status()).collect();
        statuses.sort_by_key(|s| s.id);
        statuses
    }

    /// How one queue is; `None` if there is no such queue.
    pub fn queue_status(&self, vhost: &str, name: &str) -> Option<(QueueStatus, QueueStats)> {
        let queue = self.queues.get(self.catalog.topology().queue(vhost, name).ok()?.id)?;
        queue.is_listed().then(|| (queue.status(), queue.stats()))
    }

    /// The statistics of some queues, as far as they are there.
    pub fn stats_of(&self, ids: &[QueueId]) -> Vec<(QueueId, QueueStats)> {
        let queue = |id: &QueueId| Some((*id, self.queues.get(*id)?.stats()));
        ids.iter().filter_map(queue).collect()
    }

    /// The options of a queue, as its arguments, attributes and policies set them.
    pub fn queue_options(&self, id: QueueId) -> Option<&QueueOptions> {
        self.queues.get(id).map(Queue::options)
    }

    /// The attributes of a queue, if it has any. The ledger has only those of stored queues.
    pub fn queue_attributes(&self, id: QueueId) -> Option<&Arc<Table>> {
        self.queues.get(id)?.attributes()
    }

    /// The next message of a queue, unless it is in a page on disk.
    pub fn next_message(&self, ledger: &Ledger, queue: QueueId) -> Option<MessageRun> {
        let queue = self.queues.get(queue)?;
        match queue.find(ledger, queue.ready.peek()?.first, 1)? {
            Part::Here(run) => Some(run),
            Part::Paged(_) => None,
        }
    }

    /// The consumers of a queue, oldest first.
    pub fn consumers_of(&self, queue: QueueId) -> Vec<ConsumerStatus> {
        let keys = self.queues.get(queue).into_iter().flat_map(|queue| queue.consumers.iter());
        keys.filter_map(|key| self.consumer_status(key)).collect()
    }

    /// The consumers of a connection, read as they are asked for.
    pub fn consumers_of_session(&self, id: SessionId) -> impl Iterator<Item = ConsumerStatus> {
        let keys = self.sessions.get(id).into_iter().flat_map(|session| session.consumers.values());
        keys.filter_map(|key| self.consumer_status(*key))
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
        let queue = self.queues.get(consumer.queue)?;
        let reader = queue.stream().zip(consumer.reader.as_deref()).map(|(s, r)| s.status_of(r));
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
            timeout_ms: consumer.timeout_ms(queue),
            priority: consumer.priority,
            unacked: consumer.unsettled,
            silent_for: (consumer.unsettled > 0)
                .then(|| self.turn.clock.monotonic.since(consumer.progress_at)),
            slowest: consumer.slowest,
            is_exclusive: queue.is_exclusive,
            is_single: queue.options().single_active_consumer,
            is_active: queue.serves(key) && reader.as_ref().is_none_or(|reader| reader.is_active),
            selector: consumer.filter.as_ref().and_then(|filter| filter.0.text()),
            reader,
        })
    }

    /// The sequence that the next message of a queue gets: all that are in it have lower ones.
    pub fn next_sequence(&self, queue: QueueId) -> Option<Sequence> {
        self.queues.get(queue).map(|queue| queue.next)
    }

    /// The lowest sequence in a queue, whether that message is ready, in flight or delayed.
    pub fn first_sequence(&self, ledger: &Ledger, queue: QueueId) -> Option<Sequence> {
        self.queues.get(queue)?.first_from(ledger, 0)
    }

    /// Persistent sessions, what is not committed yet included.
    pub fn clients(&self) -> &Clients {
        self.clients.persistent()
    }

    /// How many connections have a persistent session open, whether it outlives them or not.
    pub fn open_clients(&self) -> usize {
        self.clients.open_clients()
    }

    /// How many persistent sessions are kept for clients that are away.
    pub fn kept_clients(&self) -> usize {
        self.clients.kept_clients()
    }

    /// How sessions are, in the order of virtual hosts and clients: those that are kept, and those that
    /// end with a connection. Begins behind the key `after`, and looks at `max` sessions: there may be a
    /// million. Returns the key to go on behind, too, if there may be more.
    pub fn clients_behind(
        &self,
        after: Option<&ClientKey>,
        max: usize,
    ) -> (Vec<ClientStatus>, Option<ClientKey>) {
        self.clients.clients_behind(&self.queues, &self.sessions, &self.turn.calendar, after, max)
    }

    /// The session of one client.
    pub fn client_status(&self, key: &ClientKey) -> Option<ClientStatus> {
        self.clients.client_status(&self.queues, &self.sessions, &self.turn.calendar, key)
    }

    /// The counters of some exchanges, each given by its virtual host and its name.
    pub fn exchange_counters(&self, exchanges: &[(Arc<str>, Arc<str>)]) -> Vec<ExchangeCounters> {
        self.stats.exchange_counters(exchanges)
    }

    /// Takes out up to `max` queues that have changed since this was last called with `watch`. An
    /// observer begins with [`Watch::default`]. There is one at a time: if another has begun since,
    /// or another term, this one begins anew.
    pub fn take_queue_changes(&mut self, watch: Watch, max: usize) -> QueueChanges {
        self.stats.take_queue_changes(&self.turn, &mut self.queues, watch, max)
    }

    /// What all queues have together that clients can know of, as of the end of the last turn.
    pub fn queue_totals(&self) -> QueueTotals {
        self.stats.queue_totals(&self.catalog)
    }

    /// How many consumers there are, as of the end of the last turn.
    pub fn consumer_count(&self) -> usize {
        self.stats.consumer_count()
    }

    /// How many scheduled messages wait, in all virtual hosts.
    pub fn scheduled_count(&self) -> u64 {
        let (topology, name) = (self.catalog.topology(), holding_queue(""));
        let delays = |vhost: &Arc<str>| {
            self.queues.get(topology.queue(vhost, &name).ok()?.id)?.delays.as_deref()
        };
        topology.vhosts().into_iter().filter_map(delays).map(|delays| delays.count()).sum()
    }

    /// How many pages are being read.
    pub fn pages_awaited(&self) -> usize {
        self.queues.pages_awaited()
    }

    /// About what pages take in memory, in bytes.
    pub fn page_bytes(&self) -> u64 {
        self.queues.page_bytes()
    }

    /// The policies that apply to an exchange.
    pub fn exchange_policies(&self, vhost: &str, name: &str) -> Effective {
        self.catalog.exchange_policies(vhost, name)
    }

    /// Retained messages, including what is not committed yet.
    pub fn retained(&self) -> &Retained {
        self.routing.retained()
    }

    /// Whether a virtual host exists.
    pub fn has_vhost(&self, name: &str) -> bool {
        self.catalog.has_vhost(name)
    }

    /// The leader's view of exchanges, queues and bindings, what is not committed yet included.
    pub fn topology(&self) -> &Topology {
        self.catalog.topology()
    }

    /// The policies in effect.
    pub fn policies(&self) -> &Policies {
        self.catalog.policies()
    }

    /// Whether the policy of a queue has `forward-to`.
    pub fn forwards(&self, id: QueueId) -> bool {
        let policy = self.queues.get(id).and_then(|queue| queue.policies().definition());
        policy.is_some_and(|policy| policy.forward_to.is_some())
    }
}
