//! The statistics and the recent history of all queues.

use std::ops::BitOr;
use std::sync::Arc;
use std::time::Instant;

use isthmus_api::stats::RateDetails;
use isthmus_broker::{Broker, QueueStats, Topology, Watch};
use isthmus_model::{IdMap, IdSet, QueueId, now_ms};

use super::order::{Order, Placed, QueueFlags, QueueSummary, Wanted};
use super::recent::{Recent, Room};
use super::{PERIOD, QUEUE_SERIES, QueuePoint, Ranges, is_count, queue_point};
use crate::{erased, pace};

/// Queues that are taken over in one turn of the core: a few hundred microseconds of work.
const SLICE: usize = 500;

/// Queues that are updated here before messages have their turn: some 50 µs of work.
const UPDATED_AT_ONCE: usize = 32;

/// A queue as it was last read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub(crate) stats: QueueStats,
    recent: Recent<{ QUEUE_SERIES.len() }>,
}

impl Known {
    fn unused(since_ms: u64) -> Known {
        Known { stats: QueueStats::default(), recent: Recent::since(since_ms) }
    }

    /// The rate of one of [`QUEUE_SERIES`] at the time `at_ms`, per second.
    pub(crate) fn rate(&self, series: usize, at_ms: u64) -> f64 {
        self.recent.rate(series, is_count(QUEUE_SERIES[series]), at_ms)
    }

    /// The same with the requested samples, as RabbitMQ shows it.
    pub(crate) fn details(&self, series: usize, at_ms: u64, ranges: &Ranges) -> RateDetails {
        let now = queue_point(at_ms, &self.stats);
        self.recent.details(&now, (series, is_count(QUEUE_SERIES[series])), ranges)
    }

    /// The latest value of one of [`QUEUE_SERIES`].
    pub(crate) fn value(&self, series: usize) -> u64 {
        queue_point(0, &self.stats).values[series]
    }

    /// Ready, unacknowledged and delayed messages.
    pub(crate) fn messages(&self) -> u64 {
        self.stats.messages()
    }

    pub(crate) fn points(&self, now_ms: u64, from_ms: u64) -> Vec<QueuePoint> {
        self.recent.points(queue_point(now_ms, &self.stats), from_ms)
    }

    fn marked(&self) -> QueueSummary {
        let values = queue_point(0, &self.stats).values.into_iter().enumerate();
        let flags = values.map(|(series, value)| QueueFlags::series(series).when(value > 0));
        let consumers = QueueFlags::CONSUMERS.when(self.stats.consumers > 0);
        QueueSummary::new(flags.fold(consumers, BitOr::bitor), self.recent.changed_ms())
    }
}

/// All queues that were ever used in this term.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    watch: Watch,
    known: IdMap<QueueId, Arc<Known>>,
    /// Those that have points.
    active: IdSet<QueueId>,
    order: Order,
    /// When history begins, in milliseconds since 1970.
    since_ms: u64,
    /// When all changes were last read, and the same in milliseconds since 1970.
    pub(super) complete: Option<Instant>,
    complete_ms: u64,
    /// How many changes were read since this was last reset.
    pub(super) changes_read: usize,
}

impl Queues {
    pub(crate) fn get(&self, id: QueueId) -> Option<&Arc<Known>> {
        self.known.get(&id)
    }

    /// As [`Queues::get`], also for a queue that was not used.
    pub(super) fn get_or_unused(&self, id: QueueId) -> Arc<Known> {
        self.get(id).cloned().unwrap_or_else(|| Arc::new(Known::unused(self.since_ms)))
    }

    /// Frees old points.
    pub(super) fn sweep(&mut self) {
        let (room, now_ms) = (Room::shared_by(self.active.len()), self.complete_ms);
        self.active.retain(|id| {
            pace::step();
            let known = self.known.get_mut(id);
            known.is_some_and(|known| Arc::make_mut(known).recent.sweep(now_ms, room))
        });
    }

    /// Brings the order of the queues up to date.
    pub(crate) fn sort(&mut self, topology: &Topology) {
        let marked = |id| self.known.get(&id).map(|known| known.marked()).unwrap_or_default();
        self.order.follow(topology, marked);
    }

    /// The wanted queues of the last [`Queues::sort`] in the virtual hosts for which `sees` is true,
    /// in order, each with its statistics if it was used in this term; and how many are left out.
    pub(crate) fn select(
        &self,
        sees: impl Fn(&str) -> bool,
        wanted: Wanted,
        at_ms: u64,
    ) -> (impl Iterator<Item = (&Placed, Option<&Arc<Known>>)>, usize) {
        let (found, left_out) = self.order.select(sees, wanted, at_ms);
        (pace::each(found).map(|queue| (queue, self.get(queue.entry.id))), left_out)
    }

    /// Reads what has changed: all of it if that `is_due` or was a second ago, otherwise one slice,
    /// which keeps small brokers exact. `None` if this node does not lead.
    pub(super) async fn catch_up(&mut self, broker: &Broker, is_due: bool) -> Option<()> {
        let is_due = is_due || self.complete.is_none_or(|complete| complete.elapsed() >= PERIOD);
        loop {
            let changes = broker.take_queue_changes(self.watch, SLICE).await?;
            if changes.begins {
                *self = Queues { since_ms: now_ms(), ..Queues::default() };
                self.take_all(broker).await?;
            }
            self.watch = changes.watch;
            self.changes_read += changes.queues.len();
            let at_ms = now_ms();
            for (done, (id, stats)) in changes.queues.into_iter().enumerate() {
                if done.is_multiple_of(UPDATED_AT_ONCE) {
                    tokio::task::yield_now().await;
                }
                match stats {
                    Some(stats) => self.update(id, stats, at_ms),
                    None => drop((self.known.remove(&id), self.active.remove(&id))),
                }
            }
            if !changes.are_more {
                (self.complete, self.complete_ms) = (Some(Instant::now()), at_ms);
                return Some(());
            }
            if !is_due && self.complete.is_some() {
                return Some(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Reads the statistics of every queue that was used, a slice at a time.
    async fn take_all(&mut self, broker: &Broker) -> Option<()> {
        let topology =
            erased::inspect(broker, |leader| leader.dispatcher().topology().clone()).await?;
        let list = move || {
            let of = |vhost: &Arc<str>| topology.unsorted_queues(vhost).into_iter().flatten();
            let queues = pace::each(topology.vhosts().into_iter().flat_map(of));
            queues.map(|queue| queue.id).collect::<Vec<_>>()
        };
        let ids = erased::spawn_blocking(list).await?;
        for slice in ids.chunks(SLICE).map(<[_]>::to_vec) {
            let all =
                erased::inspect(broker, move |leader| leader.dispatcher().stats_of(&slice)).await?;
            let at_ms = now_ms();
            for (id, stats) in all {
                if stats != QueueStats::default() {
                    self.update(id, stats, at_ms);
                }
            }
            tokio::task::yield_now().await;
        }
        Some(())
    }

    fn update(&mut self, id: QueueId, stats: QueueStats, at_ms: u64) {
        let unused = || Arc::new(Known::unused(self.since_ms));
        let known = Arc::make_mut(self.known.entry(id).or_insert_with(unused));
        let before = queue_point(self.complete_ms, &known.stats);
        let now = queue_point(at_ms, &stats);
        known.stats = stats;
        // The first reading of a term says nothing about when things happened.
        if self.complete.is_some() && before.values != now.values {
            self.active.insert(id);
            known.recent.add(before, now, Room::shared_by(self.active.len()));
        }
        self.order.mark(id, known.marked());
    }
}

#[cfg(test)]
mod tests {
    use isthmus_broker::QueueCounters;

    use super::*;

    fn stats(published: u64) -> QueueStats {
        let counters = QueueCounters { published, ..QueueCounters::default() };
        QueueStats { ready: published, counters, ..QueueStats::default() }
    }

    #[test]
    fn only_changes_of_messages_take_room() {
        const PUBLISH: usize = 3;
        let (busy, idle) = (QueueId(1), QueueId(2));
        let mut queues = Queues { since_ms: 1_000, ..Queues::default() };
        queues.update(busy, stats(100), 1_000);
        let rate = |queues: &Queues, at| queues.get(busy).expect("known").rate(PUBLISH, at);
        assert_eq!(rate(&queues, 1_000), 0.0, "nothing is known of the time before");
        (queues.complete, queues.complete_ms) = (Some(Instant::now()), 1_000);
        queues.update(busy, stats(300), 3_000);
        queues.update(idle, QueueStats { consumers: 1, ..QueueStats::default() }, 3_000);
        assert_eq!((rate(&queues, 3_000), rate(&queues, 20_000)), (100.0, 0.0));
        assert_eq!(queues.active.iter().collect::<Vec<_>>(), [&busy]);
        queues.complete_ms = 700_000;
        queues.sweep();
        assert!(queues.active.is_empty());
        assert_eq!(queues.get(busy).expect("known").value(PUBLISH), 300);
    }
}
