//! The exported queues and their metrics.

use std::sync::Arc;

use isthmus_broker::topology::SERVICE_QUEUE_PREFIX;
use isthmus_broker::{Backlog, Broker, Topology};
use isthmus_model::{IdMap, IdSet, QueueId};
use isthmus_pattern::Pattern;

/// Queues that are sampled in one turn of the core.
const SLICE: usize = 500;

/// A metric of each queue.
#[derive(Clone, Copy)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(super) unit: &'static str,
    /// Whether the value counts up since the term began, so that its increase is exported.
    pub(super) is_counter: bool,
    value: fn(&Backlog) -> f64,
}

const fn gauge(name: &'static str, unit: &'static str, value: fn(&Backlog) -> f64) -> Metric {
    Metric { name, unit, is_counter: false, value }
}

const fn counter(name: &'static str, value: fn(&Backlog) -> f64) -> Metric {
    Metric { name, unit: "Count", is_counter: true, value }
}

/// Deliveries that need no acknowledgement are received and deleted at once.
fn settled(queue: &Backlog) -> u64 {
    queue.stats.counters.delivered_settled + queue.stats.counters.fetched_settled
}

/// All but the last have SQS's names and units.
pub(crate) const METRICS: [Metric; 9] = [
    gauge("ApproximateNumberOfMessagesVisible", "Count", |q| q.stats.ready as f64),
    gauge("ApproximateNumberOfMessagesNotVisible", "Count", |q| q.stats.unacked as f64),
    gauge("ApproximateNumberOfMessagesDelayed", "Count", |q| q.stats.delayed as f64),
    gauge("ApproximateAgeOfOldestMessage", "Seconds", |q| q.oldest_age.as_secs() as f64),
    counter("NumberOfMessagesSent", |q| q.stats.counters.published as f64),
    counter("NumberOfMessagesReceived", |q| {
        (q.stats.counters.delivered + q.stats.counters.fetched + settled(q)) as f64
    }),
    counter("NumberOfMessagesDeleted", |q| (q.stats.counters.acknowledged + settled(q)) as f64),
    counter("NumberOfEmptyReceives", |q| q.empty_takes as f64),
    gauge("BacklogPerConsumer", "Count", Backlog::per_consumer),
];

/// An exported queue, for one term. The core's counters start at 0 in each term, and so does
/// `exported`: a new leader neither repeats counts nor reports a negative increase.
pub(super) struct Queue {
    id: QueueId,
    pub(super) name: Arc<str>,
    latest: Backlog,
    /// How much of each counter in [`METRICS`] has been exported.
    pub(super) exported: [f64; METRICS.len()],
}

impl Queue {
    /// The value to export for a metric, by its index in [`METRICS`].
    pub(super) fn value(&self, metric: usize) -> f64 {
        ((METRICS[metric].value)(&self.latest) - self.exported[metric]).max(0.0)
    }
}

/// The queues of `vhost` that match a pattern, by name. Streams have no backlog to scale by.
pub(super) fn matching(topology: &Topology, vhost: &str, patterns: &[Pattern]) -> Vec<Queue> {
    let is_wanted = |name: &str| {
        !name.starts_with(SERVICE_QUEUE_PREFIX) && patterns.iter().any(|one| one.matches(name))
    };
    let all = topology.unsorted_queues(vhost).into_iter().flatten();
    let queues = all.filter(|entry| !entry.def.is_stream());
    let wanted = queues.filter(|entry| is_wanted(&entry.def.name)).map(|entry| Queue {
        id: entry.id,
        name: Arc::clone(&entry.def.name),
        latest: Backlog::default(),
        exported: Default::default(),
    });
    let mut wanted: Vec<Queue> = wanted.collect();
    wanted.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    wanted
}

/// Drops the queues that are gone, and adds new ones up to `max`. New ones never displace others,
/// whose autoscalers would lose their data.
pub(super) fn update(queues: &mut Vec<Queue>, matching: Vec<Queue>, max: usize) {
    let ids = |queues: &[Queue]| queues.iter().map(|queue| queue.id).collect::<IdSet<_>>();
    let (known, current) = (ids(queues), ids(&matching));
    queues.retain(|queue| current.contains(&queue.id));
    let room = max.saturating_sub(queues.len());
    queues.extend(matching.into_iter().filter(|queue| !known.contains(&queue.id)).take(room));
}

/// Reads the current statistics. `None` if this node does not lead.
pub(super) async fn sample(broker: &Broker, queues: &mut [Queue]) -> Option<()> {
    for slice in queues.chunks_mut(SLICE) {
        let ids: Vec<QueueId> = slice.iter().map(|queue| queue.id).collect();
        let found =
            broker.inspect(move |leader| leader.dispatcher().backlogs_of(leader.ledger(), &ids));
        let found: IdMap<_, _> = found.await?.into_iter().collect();
        for queue in slice {
            queue.latest = found.get(&queue.id).copied().unwrap_or(queue.latest);
        }
    }
    Some(())
}
