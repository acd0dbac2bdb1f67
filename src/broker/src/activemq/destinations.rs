//! The statistics of JMS destinations, for the statistics destinations and for Jolokia.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use isthmus_core::ConsumerStatistics;
use isthmus_core::topology::Topology;
use isthmus_model::advisory::{TOPIC_EXCHANGE, Target};
use isthmus_model::{CommandError, Destination};
use tokio::sync::oneshot;

use crate::connection::Common;
use crate::engine::{Engine, Input, Leader};

/// Queues or consumers that are read in one turn.
const READ_AT_ONCE: usize = 500;

/// What a destination has now, and its counters since the term began. A topic has those of its
/// current subscriptions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DestinationStatistics {
    /// Messages that are ready or unacknowledged. A topic has none: its subscriptions do.
    pub size: u64,
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Bytes of their bodies.
    pub ready_bytes: u64,
    /// Messages that are unacknowledged.
    pub in_flight: u64,
    /// Messages that are not visible yet.
    pub delayed: u64,
    /// Messages that came in; for a topic, into its busiest subscription.
    pub enqueued: u64,
    /// Deliveries.
    pub dispatched: u64,
    /// Messages that were consumed.
    pub acknowledged: u64,
    /// Messages that were consumed, dead-lettered or dropped.
    pub dequeued: u64,
    /// Messages that have expired.
    pub expired: u64,
    /// Consumers.
    pub consumers: u64,
    /// Producers of OpenWire and AMQP 1.0 clients that name this destination.
    pub producers: u64,
    /// When the next message came in, in milliseconds since 1970, unless it is paged out.
    pub first_at_ms: Option<u64>,
}

impl DestinationStatistics {
    fn of_queue(leader: &Leader<'_>, vhost: &Arc<str>, name: &Arc<str>) -> Option<Self> {
        let dispatcher = leader.dispatcher();
        let (status, stats) = dispatcher.queue_status(vhost, name)?;
        let (counters, first) =
            (stats.counters, dispatcher.next_message(leader.ledger(), status.id));
        let settled = counters.delivered_settled + counters.fetched_settled;
        Some(DestinationStatistics {
            size: stats.ready + stats.unacked,
            ready: stats.ready,
            ready_bytes: stats.ready_bytes,
            in_flight: stats.unacked,
            delayed: stats.delayed,
            enqueued: counters.published,
            dispatched: counters.delivered + counters.fetched + settled,
            acknowledged: counters.acknowledged + settled,
            dequeued: counters.acknowledged + settled + counters.dead_lettered + counters.dropped,
            expired: counters.expired,
            consumers: stats.consumers.into(),
            producers: dispatcher.producer_count(vhost, &Target::Queue(Arc::clone(name))).into(),
            first_at_ms: first
                .map(|run| dispatcher.calendar().to_unix(run.enqueued_at).as_millis()),
        })
    }

    /// The sum of several.
    pub fn total<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        all.into_iter().fold(Self::default(), |sum, one| DestinationStatistics {
            size: sum.size + one.size,
            ready: sum.ready + one.ready,
            ready_bytes: sum.ready_bytes + one.ready_bytes,
            in_flight: sum.in_flight + one.in_flight,
            delayed: sum.delayed + one.delayed,
            enqueued: sum.enqueued + one.enqueued,
            dispatched: sum.dispatched + one.dispatched,
            acknowledged: sum.acknowledged + one.acknowledged,
            dequeued: sum.dequeued + one.dequeued,
            expired: sum.expired + one.expired,
            consumers: sum.consumers + one.consumers,
            producers: sum.producers + one.producers,
            first_at_ms: None,
        })
    }
}

/// Reads the destinations of one virtual host, over as many turns as that takes. It checks no
/// permissions. Each method fails with [`CommandError::NotLeader`] where the node does not lead.
#[derive(Clone)]
pub struct Destinations {
    pub(crate) common: Arc<Common>,
    pub(crate) vhost: Arc<str>,
}

/// Destinations with their statistics, in the order of their names.
type Listed = Vec<(Target, DestinationStatistics)>;

impl Destinations {
    async fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Leader<'_>, &Arc<str>) -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        let ((sender, receiver), vhost) = (oneshot::channel(), Arc::clone(&self.vhost));
        self.common.driver.submit(Input::Inspect(Box::new(move |engine: &mut Engine| {
            // The caller may have stopped waiting.
            sender.send(engine.leader().map(|leader| look(&leader, &vhost))).ok();
        })));
        let seen = receiver.await.ok().flatten().ok_or(CommandError::NotLeader);
        // The turn may have run in this task, which would then never pause.
        tokio::task::yield_now().await;
        seen
    }

    /// Runs `list` on a snapshot of the topology, where it may take long.
    pub(super) async fn list<T: Send + 'static>(
        &self,
        list: impl FnOnce(&Topology, &str) -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        let topology = self.inspect(|leader, _| leader.dispatcher().topology().clone()).await?;
        let vhost = Arc::clone(&self.vhost);
        let listed = crate::blocking(&self.common.threads, "list", move || list(&topology, &vhost));
        listed.await.ok_or(CommandError::NotLeader)
    }

    /// The queues of these names that exist, whatever they are for.
    pub async fn queues_named(&self, names: &[Arc<str>]) -> Result<Listed, CommandError> {
        let mut all = Vec::new();
        for some in names.chunks(READ_AT_ONCE).map(<[_]>::to_vec) {
            let read = self.inspect(move |leader, vhost| {
                let read = |name: Arc<str>| {
                    let statistics = DestinationStatistics::of_queue(leader, vhost, &name)?;
                    Some((Target::Queue(name), statistics))
                };
                some.into_iter().filter_map(read).collect::<Listed>()
            });
            all.extend(read.await?);
        }
        Ok(all)
    }

    /// The queues whose names are `wanted`, without temporary ones and subscriptions.
    pub async fn queues(
        &self,
        wanted: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<Listed, CommandError> {
        let names = self.list(move |topology, vhost| {
            let queues = topology.unsorted_queues(vhost).into_iter().flatten();
            let targets = queues.filter_map(|queue| Target::of_queue(&queue.def));
            let targets = targets.filter(|target| !target.is_temporary() && wanted(target.key()));
            let mut names: Vec<_> = targets.map(|target| Arc::clone(target.key())).collect();
            names.sort_unstable();
            names
        });
        self.queues_named(&names.await?).await
    }

    /// The topics whose names are `wanted`, and that have a subscription or a producer.
    pub async fn topics(
        &self,
        wanted: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<Listed, CommandError> {
        let produced = self.inspect(|leader, vhost| leader.dispatcher().topic_producers(vhost));
        let produced = produced.await?;
        let topics = self.list(move |topology, vhost| {
            let is_listed = |topic: &Target| topic.is_plain_topic() && wanted(topic.key());
            let mut topics = BTreeMap::<Target, (u32, Vec<Arc<str>>)>::new();
            for (topic, count) in produced.into_iter().filter(|(topic, _)| is_listed(topic)) {
                topics.entry(topic).or_default().0 = count;
            }
            for def in topology.bindings_from(vhost, TOPIC_EXCHANGE).into_iter().flatten() {
                if let Destination::Queue(queue) = &def.destination
                    && let Some(topic) = Target::at(&def.source, &def.routing_key).filter(is_listed)
                {
                    topics.entry(topic).or_default().1.push(Arc::clone(queue));
                }
            }
            let mut queues: Vec<_> =
                topics.values().flat_map(|(_, queues)| queues).cloned().collect();
            queues.sort_unstable();
            queues.dedup();
            (topics, queues)
        });
        let (topics, queues) = topics.await?;
        let queues = self.queues_named(&queues).await?;
        let summed = crate::blocking(&self.common.threads, "list", move || {
            let queues: HashMap<_, _> =
                queues.iter().map(|(queue, its)| (queue.key(), its)).collect();
            let sum = |(topic, (producers, names)): (Target, (u32, Vec<Arc<str>>))| {
                let each = || names.iter().filter_map(|name| queues.get(name).copied());
                let enqueued = each().map(|queue| queue.enqueued).max().unwrap_or(0);
                let (total, producers) = (DestinationStatistics::total(each()), producers.into());
                (topic, DestinationStatistics { size: 0, enqueued, producers, ..total })
            };
            topics.into_iter().map(sum).collect()
        });
        summed.await.ok_or(CommandError::NotLeader)
    }

    /// Some consumers, from a place that begins at 0, and the next place; `None` after the last.
    pub(super) async fn consumers(
        &self,
        from: usize,
    ) -> Result<(Vec<ConsumerStatistics>, Option<usize>), CommandError> {
        self.inspect(move |leader, vhost| {
            leader.dispatcher().consumer_statistics(vhost, from, READ_AT_ONCE)
        })
        .await
    }
}
