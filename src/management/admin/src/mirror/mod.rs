//! The management API's copy of the broker's statistics, so that no request walks over the core.
//!
//! - **Totals** and **traffic by protocol**: read once a second, and kept for a day.
//! - **Queues, exchanges, topics, bridges, shards and links**: those that have changed are read once a
//!   second, so few at a time that no message waits. Each keeps 10 minutes of history
//!   (`docs/internals/adr/0027-history-and-flow-map.md`).
//! - **Connections**: what does not change about them, read on request.
//!
//! What exists, and how it was declared, is not kept here: a copy of the
//! [`Topology`](isthmus_broker::Topology) costs the core nothing and is always of now.

mod aws_streams;
mod histories;
mod links;
mod order;
mod queues;
mod recent;
mod roster;
mod routing;
mod sources;
mod track;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use isthmus_api::aws::{StreamSource, TopicSource};
use isthmus_api::field;
use isthmus_api::stats::{MessageStats, QueueLengths};
use isthmus_broker::{Broker, Leader, QueueCounters, QueueStats};
use isthmus_model::{QueueId, SessionId, now_ms};

pub(crate) use self::aws_streams::{
    ACTIVE_MS, DATA_STREAM_SERIES, DELIVERY_STREAM_SERIES, StreamHistories,
};
pub(crate) use self::histories::History;
pub(crate) use self::links::Used;
pub(crate) use self::order::{Placed, QueueFlags, Wanted};
pub(crate) use self::queues::{Known, Queues};
pub(crate) use self::recent::{KEPT_MS, STEP_MS};
pub(crate) use self::roster::{
    Member, Roster, connection_name, host_name, is_internal, session_name,
};
pub(crate) use self::routing::{BRIDGE_SERIES, Bridge, EXCHANGE_SERIES, Routing, TOPIC_SERIES};
pub use self::sources::{BridgeEnd, BridgeSource};
pub(crate) use self::track::{Point, RATE_MS, Ranges, Track};
use crate::ProtocolTraffic;
use crate::erased;
use crate::traffic::PROTOCOLS;

/// How often statistics are read.
const PERIOD: Duration = Duration::from_secs(1);

/// Without a request for this time, what was read of connections is forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

/// Changed queues that are read per period, on average, unless a request needs them.
const CHANGES_PER_PERIOD: usize = 5_000;

/// Old points are freed once in so many periods.
const SWEPT_EVERY: u32 = 15;

/// The statistics of a queue, by RabbitMQ's names: amounts first, then counts.
pub(crate) const QUEUE_SERIES: [&str; 14] = [
    field!(QueueLengths, messages),
    field!(QueueLengths, messages_ready),
    field!(QueueLengths, messages_unacknowledged),
    field!(MessageStats, publish),
    field!(MessageStats, deliver_get),
    field!(MessageStats, deliver),
    field!(MessageStats, deliver_no_ack),
    field!(MessageStats, get),
    field!(MessageStats, get_no_ack),
    field!(MessageStats, redeliver),
    field!(MessageStats, ack),
    field!(MessageStats, dead_letter),
    field!(MessageStats, expire),
    field!(MessageStats, drop),
];

/// The totals of the broker: those of a queue, and more.
pub(crate) const TOTAL_SERIES: [&str; 31] = [
    "messages",
    "messages_ready",
    "messages_unacknowledged",
    "publish",
    "deliver_get",
    "deliver",
    "deliver_no_ack",
    "get",
    "get_no_ack",
    "redeliver",
    "ack",
    "dead_letter",
    "expire",
    "drop",
    "drop_unroutable",
    "connections",
    "consumers",
    "queues",
    "recv_oct",
    "send_oct",
    "messages_ready_in_queues",
    "confirm",
    "return_unroutable",
    "get_empty",
    "connection_created",
    "connection_closed",
    "channel_created",
    "channel_closed",
    "queue_declared",
    "queue_created",
    "queue_deleted",
];

/// Whether a series is a count, which only grows, and not an amount.
pub(crate) fn is_count(name: &str) -> bool {
    !(name.starts_with("messages") || ["connections", "consumers", "queues"].contains(&name))
}

pub(crate) type QueuePoint = Point<{ QUEUE_SERIES.len() }>;
pub(crate) type TotalTrack = Track<{ TOTAL_SERIES.len() }>;
/// The messages received and delivered, for each of [`PROTOCOLS`].
pub(crate) type TrafficTrack = Track<{ 2 * PROTOCOLS.len() }>;

pub(crate) fn queue_point(at_ms: u64, stats: &QueueStats) -> QueuePoint {
    let QueueStats { ready, unacked, counters, .. } = *stats;
    let QueueCounters { delivered, delivered_settled, fetched, fetched_settled, .. } = counters;
    let values = [
        stats.messages(),
        ready,
        unacked,
        counters.published,
        delivered + delivered_settled + fetched + fetched_settled,
        delivered,
        delivered_settled,
        fetched,
        fetched_settled,
        counters.redelivered,
        counters.acknowledged,
        counters.dead_lettered,
        counters.expired,
        counters.dropped,
    ];
    Point { at_ms, values }
}

/// A time in milliseconds, and what the counts were.
type Reading = (u64, [u64; 2]);

/// A copy of the broker's statistics, with their history.
#[derive(Default)]
pub(crate) struct Mirror {
    queues: Arc<tokio::sync::Mutex<Queues>>,
    routing: Arc<tokio::sync::Mutex<Routing>>,
    roster: Arc<tokio::sync::Mutex<Roster>>,
    roster_used: Mutex<Option<Instant>>,
    totals: Mutex<TotalTrack>,
    traffic: Mutex<TrafficTrack>,
    /// The bytes of each connection at the last two requests for it.
    readings: Mutex<HashMap<SessionId, [Reading; 2]>>,
    pub(crate) topics: OnceLock<Arc<dyn TopicSource>>,
    pub(crate) bridges: OnceLock<Arc<dyn BridgeSource>>,
    pub(crate) streams: OnceLock<Arc<dyn StreamSource>>,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // What is in there is statistics, which are replaced within seconds.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Mirror {
    /// The statistics of all queues, a second old at the most. `None` if this node does not lead.
    pub(crate) async fn queues(
        &self,
        broker: &Broker,
    ) -> Option<tokio::sync::OwnedMutexGuard<Queues>> {
        let mut queues = Arc::clone(&self.queues).lock_owned().await;
        let broker = broker.clone();
        // In a task of its own: what the broker has handed out is not handed out again, and would be
        // lost with a client that disconnects meanwhile.
        let catching_up = isthmus_tasks::reported("api-request", async move {
            queues.catch_up(&broker, false).await?;
            Some(queues)
        })
        .spawn();
        catching_up.await.ok()?
    }

    /// The connections as they were when somebody last asked: see [`Roster::catch_up`].
    pub(crate) async fn roster(&self) -> tokio::sync::OwnedMutexGuard<Roster> {
        *lock(&self.roster_used) = Some(Instant::now());
        Arc::clone(&self.roster).lock_owned().await
    }

    /// Looks at the totals over time.
    pub(crate) fn totals<T>(&self, look: impl FnOnce(&TotalTrack) -> T) -> T {
        look(&lock(&self.totals))
    }

    /// Looks at the traffic by protocol over time.
    pub(crate) fn traffic_track<T>(&self, look: impl FnOnce(&TrafficTrack) -> T) -> T {
        look(&lock(&self.traffic))
    }

    /// The current traffic by protocol. `None` if this node does not lead.
    pub(crate) async fn traffic(&self, broker: &Broker) -> Option<Vec<ProtocolTraffic>> {
        let sns = self.topics.get().map(|topics| topics.totals()).unwrap_or_default();
        let streams = self.streams.get().map(|streams| streams.totals()).unwrap_or_default();
        let look = move |leader: &Leader<'_>| {
            let dispatcher = leader.dispatcher();
            ProtocolTraffic::all(
                dispatcher.protocol_counters(),
                dispatcher.counters().notified,
                sns,
                streams,
            )
        };
        erased::inspect(broker, look).await
    }

    /// One queue with its history. `None` if this node does not lead.
    pub(crate) async fn queue(&self, broker: &Broker, id: QueueId) -> Option<Arc<Known>> {
        Some(self.queues(broker).await?.get_or_unused(id))
    }

    /// Exchanges, topics, bridges and links, as of the last period.
    pub(crate) async fn routing(&self) -> tokio::sync::OwnedMutexGuard<Routing> {
        self.shared_routing().lock_owned().await
    }

    /// The same, for a thread that may block.
    pub(crate) fn shared_routing(&self) -> Arc<tokio::sync::Mutex<Routing>> {
        Arc::clone(&self.routing)
    }

    /// The bytes that a connection receives and sends per second, since the last request for it.
    pub(crate) fn byte_rates(&self, of: SessionId, counts: [u64; 2]) -> [f64; 2] {
        let now = (now_ms(), counts);
        let mut readings = lock(&self.readings);
        let [before, latest] = readings.entry(of).or_insert([now, now]);
        if now.0 >= latest.0 + 1000 {
            (*before, *latest) = (*latest, now);
        }
        let ms = latest.0.saturating_sub(before.0) as f64;
        [0, 1].map(|place| {
            let more = latest.1[place].saturating_sub(before.1[place]);
            if ms > 0.0 { more as f64 * 1000.0 / ms } else { 0.0 }
        })
    }

    /// Runs for as long as the mirror exists.
    pub(crate) async fn follow(this: Weak<Mirror>, broker: Broker) {
        // Each at its own pace: 100,000 busy queues must not delay the totals.
        let totals = async {
            let mut ticks = Ticks::new(&this);
            while let Some(mirror) = ticks.next().await {
                mirror.read_totals(&broker).await;
                mirror.forget_connections();
            }
        };
        let queues = async {
            let (mut ticks, mut debt) = (Ticks::new(&this), 0_usize);
            while let Some(mirror) = ticks.next().await {
                debt = debt.saturating_sub(CHANGES_PER_PERIOD);
                if debt == 0 {
                    debt = mirror.read_queues(&broker, ticks.is_time_to_sweep()).await;
                }
            }
        };
        let routing = async {
            let (mut ticks, mut published) = (Ticks::new(&this), None);
            if let Some(mirror) = this.upgrade() {
                *mirror.routing().await = Routing::new();
            }
            while let Some(mirror) = ticks.next().await {
                let now =
                    erased::inspect(&broker, |leader| leader.dispatcher().counters().published)
                        .await;
                // The core's counters restart with each term.
                if now.is_none() || now < published {
                    mirror.routing().await.begin_term();
                }
                published = now;
                mirror.read_routing(&broker, ticks.is_time_to_sweep()).await;
            }
        };
        futures_util::future::join3(totals, queues, routing).await;
    }

    /// Returns how many changes it has read.
    async fn read_queues(&self, broker: &Broker, sweeps: bool) -> usize {
        let mut queues = Arc::clone(&self.queues).lock_owned().await;
        queues.changes_read = 0;
        if queues.catch_up(broker, true).await.is_none() {
            *queues = Queues::default();
        }
        let read = queues.changes_read;
        if sweeps {
            erased::spawn_blocking(move || queues.sweep()).await;
        }
        read
    }

    async fn read_routing(&self, broker: &Broker, sweeps: bool) -> Option<()> {
        let sns = self.topics.get().cloned();
        let mut routing = Routing::read(self.routing().await, broker, sns).await?;
        if let Some(bridges) = self.bridges.get() {
            routing.read_bridges(broker, &**bridges).await?;
        }
        if let Some(streams) = self.streams.get().cloned() {
            let read = move || {
                routing.streams.read(&*streams, sweeps);
                routing
            };
            routing = erased::spawn_blocking(read).await?;
        }
        if sweeps { Routing::sweep(routing, broker).await } else { Some(()) }
    }

    async fn read_totals(&self, broker: &Broker) -> Option<()> {
        let (connections, bytes) = (broker.connection_count(), broker.traffic_bytes());
        let opened = broker.connections_opened();
        let (channels, on_channels) = (broker.channel_count(), broker.channel_counts());
        let seen = erased::inspect(broker, move |leader| {
            let dispatcher = leader.dispatcher();
            (dispatcher.counters(), dispatcher.queue_totals(), dispatcher.consumer_count())
        });
        let (counters, queues, consumers) = seen.await?;
        let (settled, fetched) = (counters.delivered_settled, counters.fetched);
        let values = [
            queues.messages(),
            queues.ready,
            queues.unacked,
            counters.published,
            counters.delivered,
            counters.delivered - settled - fetched - counters.fetched_settled,
            settled,
            fetched,
            counters.fetched_settled,
            counters.redelivered,
            counters.acknowledged,
            counters.dead_lettered,
            counters.expired,
            counters.dropped,
            counters.unroutable,
            connections as u64,
            consumers as u64,
            queues.queues,
            bytes.0,
            bytes.1,
            queues.ready - queues.stream_messages,
            on_channels.confirmed,
            counters.returned,
            on_channels.found_empty,
            opened,
            opened.saturating_sub(connections as u64),
            on_channels.opened,
            on_channels.opened.saturating_sub(channels),
            counters.queues_declared,
            counters.queues_created,
            counters.queues_deleted,
        ];
        record(&self.totals, values);
        let traffic = self.traffic(broker).await?;
        let count = |at: usize| [traffic[at / 2].received, traffic[at / 2].delivered][at % 2];
        record(&self.traffic, std::array::from_fn(count));
        Some(())
    }

    /// Frees what was read of connections, if nobody requests it any more.
    fn forget_connections(&self) {
        if lock(&self.roster_used).is_some_and(|used| used.elapsed() > FORGOTTEN_AFTER)
            && let Ok(mut roster) = self.roster.try_lock()
        {
            *roster = Roster::default();
        }
        let mut readings = lock(&self.readings);
        let oldest = now_ms().saturating_sub(FORGOTTEN_AFTER.as_millis() as u64);
        readings.retain(|_, [_, latest]| latest.0 >= oldest);
    }
}

fn record<const N: usize>(track: &Mutex<Track<N>>, values: [u64; N]) {
    let mut track = lock(track);
    track.add(Point { at_ms: now_ms(), values });
    track.keep_minutes();
}

/// One tick in each [`PERIOD`], for as long as the mirror exists.
struct Ticks<'m> {
    mirror: &'m Weak<Mirror>,
    interval: tokio::time::Interval,
    since_sweep: u32,
}

impl Ticks<'_> {
    fn new(mirror: &Weak<Mirror>) -> Ticks<'_> {
        let mut interval = tokio::time::interval(PERIOD);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        Ticks { mirror, interval, since_sweep: 0 }
    }

    async fn next(&mut self) -> Option<Arc<Mirror>> {
        self.interval.tick().await;
        self.since_sweep += 1;
        self.mirror.upgrade()
    }

    fn is_time_to_sweep(&mut self) -> bool {
        let is_time = self.since_sweep >= SWEPT_EVERY;
        if is_time {
            self.since_sweep = 0;
        }
        is_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_of_a_queue_is_one_of_the_totals() {
        assert_eq!(TOTAL_SERIES[..QUEUE_SERIES.len()], QUEUE_SERIES);
        assert_eq!(TOTAL_SERIES.iter().filter(|name| is_count(name)).count(), 24);
    }
}
