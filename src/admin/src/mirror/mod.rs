//! What the management API knows of the broker without walking over it in its core.
//!
//! - **Totals**: taken once a second, always, for [`Track`]s of a day.
//! - **All queues**: their figures, for lists. Taken over when somebody asks and they are a second
//!   old: only what has changed, and so little at a time that no message waits for it
//!   ([`Broker::take_queue_changes`]).
//! - **Watched queues**: those that somebody looked at one by one, for their charts and rates.
//! - **Connections**: what does not change about them, taken over when somebody asks.
//!
//! What exists, and how it was declared, is not kept here: a copy of the
//! [`Topology`](isthmus_broker::Topology) costs the core nothing and is always of now.

mod order;
mod queues;
mod roster;
mod track;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use isthmus_broker::{Broker, QueueCounters, QueueFigures};
use isthmus_model::{QueueId, SessionId};

pub(crate) use self::order::{Marks, Placed, Wanted};
pub(crate) use self::queues::{Known, Queues};
pub(crate) use self::roster::{Member, Roster, connection_name, is_internal, session_name};
pub(crate) use self::track::{Point, RATE_MS, Ranges, Track};

/// How old the figures of a long list may be.
const PERIOD: Duration = Duration::from_secs(1);

/// Without anybody looking for this time, the figures of all queues are forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

/// Queues that are watched at a time. Each takes 70 kB when its 10 minutes are full.
const WATCHED_MAX: usize = 100;

/// How long a queue is watched after somebody has looked at it.
const WATCHED_FOR: Duration = Duration::from_secs(3_600);

/// The figures of a queue, by RabbitMQ's names: amounts first, then counts.
pub(crate) const QUEUE_SERIES: [&str; 14] = [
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
];

/// The totals of the broker: those of a queue, and more.
pub(crate) const TOTAL_SERIES: [&str; 20] = [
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
];

/// Whether a figure is a count, which only grows, and not an amount.
pub(crate) fn is_count(name: &str) -> bool {
    !(name.starts_with("messages") || ["connections", "consumers", "queues"].contains(&name))
}

pub(crate) type QueuePoint = Point<{ QUEUE_SERIES.len() }>;
pub(crate) type QueueTrack = Track<{ QUEUE_SERIES.len() }>;
pub(crate) type TotalTrack = Track<{ TOTAL_SERIES.len() }>;

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn queue_point(at_ms: u64, figures: &QueueFigures) -> QueuePoint {
    let QueueFigures { ready, unacked, counters, .. } = *figures;
    let QueueCounters { delivered, delivered_settled, fetched, fetched_settled, .. } = counters;
    let values = [
        ready + unacked,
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

/// A queue that somebody looks at.
#[derive(Debug)]
struct Watched {
    track: QueueTrack,
    looked_at: Instant,
}

/// Something with two counts whose rates are shown.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Counted {
    /// Bytes received and sent.
    Connection(SessionId),
    /// Messages that came in and went out, of a virtual host and an exchange there.
    Exchange(Arc<str>, Arc<str>),
}

/// A time in milliseconds, and what the counts were.
type Reading = (u64, [u64; 2]);

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Mirror {
    queues: Arc<tokio::sync::Mutex<Queues>>,
    roster: Arc<tokio::sync::Mutex<Roster>>,
    roster_used: Mutex<Option<Instant>>,
    totals: Mutex<TotalTrack>,
    watched: Mutex<HashMap<QueueId, Watched>>,
    /// What was read when somebody last looked, and before.
    readings: Mutex<HashMap<Counted, [Reading; 2]>>,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // What is in there is figures, which are replaced within seconds.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Mirror {
    /// The figures of all queues, a second old at the most. `None` if this node does not lead.
    pub(crate) async fn queues(
        &self,
        broker: &Broker,
    ) -> Option<tokio::sync::OwnedMutexGuard<Queues>> {
        let mut queues = Arc::clone(&self.queues).lock_owned().await;
        let broker = broker.clone();
        // In a task of its own: what the broker has handed out is not handed out again, and would be
        // lost with a client that disconnects meanwhile.
        let catching_up = tokio::spawn(async move {
            queues.catch_up(&broker).await?;
            Some(queues)
        });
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

    /// Adds the present figures of a queue to its track, which is kept from now on, and looks at it.
    pub(crate) fn watch<T>(
        &self,
        id: QueueId,
        figures: &QueueFigures,
        look: impl FnOnce(&QueueTrack) -> T,
    ) -> T {
        let mut watched = lock(&self.watched);
        let now = Instant::now();
        if watched.len() >= WATCHED_MAX && !watched.contains_key(&id) {
            let oldest = watched.iter().min_by_key(|(_, queue)| queue.looked_at);
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                watched.remove(&oldest);
            }
        }
        let queue = watched
            .entry(id)
            .or_insert_with(|| Watched { track: QueueTrack::default(), looked_at: now });
        queue.looked_at = now;
        let point = queue_point(now_ms(), figures);
        // Whoever asks again at once gets no more points for it.
        if queue.track.latest().is_none_or(|latest| point.at_ms >= latest.at_ms + 500) {
            queue.track.add(point);
        }
        look(&queue.track)
    }

    /// How fast two counts grow, a second, by what they were when somebody last looked.
    pub(crate) fn rates(&self, of: Counted, counts: [u64; 2]) -> [f64; 2] {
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

    /// Runs for as long as the mirror is there.
    pub(crate) async fn follow(this: Weak<Mirror>, broker: Broker) {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            let Some(mirror) = this.upgrade() else { return };
            mirror.tick(&broker).await;
        }
    }

    async fn tick(&self, broker: &Broker) {
        let ids: Vec<QueueId> = {
            let mut watched = lock(&self.watched);
            watched.retain(|_, queue| queue.looked_at.elapsed() < WATCHED_FOR);
            watched.keys().copied().collect()
        };
        let (connections, traffic) = (broker.connection_count(), broker.traffic_bytes());
        let seen = broker.inspect(move |leader| {
            let dispatcher = leader.dispatcher();
            let (counters, queues) = (dispatcher.counters(), dispatcher.queue_totals());
            (counters, queues, dispatcher.consumer_count(), dispatcher.figures_of(&ids))
        });
        if let Some((counters, queues, consumers, figures)) = seen.await {
            let at_ms = now_ms();
            let (settled, fetched) = (counters.delivered_settled, counters.fetched);
            let values = [
                queues.ready + queues.unacked,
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
                traffic.0,
                traffic.1,
            ];
            let mut totals = lock(&self.totals);
            totals.add(Point { at_ms, values });
            totals.keep_minutes();
            drop(totals);
            let mut watched = lock(&self.watched);
            for (id, figures) in figures {
                if let Some(queue) = watched.get_mut(&id) {
                    queue.track.add(queue_point(at_ms, &figures));
                }
            }
        }
        self.forget();
    }

    /// Frees what nobody looks at any more.
    fn forget(&self) {
        if let Ok(mut queues) = self.queues.try_lock()
            && queues.complete.is_some_and(|complete| complete.elapsed() > FORGOTTEN_AFTER)
        {
            *queues = Queues::default();
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_of_a_queue_is_one_of_the_totals() {
        assert_eq!(TOTAL_SERIES[..QUEUE_SERIES.len()], QUEUE_SERIES);
        assert_eq!(TOTAL_SERIES.iter().filter(|name| is_count(name)).count(), 14);
    }
}
