//! Delivers the records of all delivery streams, on the leader.
//!
//! The source stream is the buffer. Each delivery stream has a `worker`, which follows its `backlog`
//! without reading it. When the size or the interval is reached, the worker reserves `memory`, reads
//! the records, commits a `plan`, sends them, and commits the offsets. The next leader repeats a plan
//! whose offsets were not committed, which writes the same objects under the same keys. A redrive
//! does the same with the records in the `error_queue`.

mod backlog;
pub(super) mod error_queue;
mod memory;
mod plan;
mod rewind;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::{Environment, LeaderService, RestorePause, Settings};
use isthmus_model::{SettingKey, SettingKind};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::MissedTickBehavior;

pub(super) use self::backlog::{Backlog, Watched, look, set_offsets};
pub(super) use self::memory::Memory;
pub(super) use self::plan::Progress;
pub(super) use self::rewind::Rewind;
use self::worker::Worker;
use super::catalog::DeliveryStream;
use super::changes::Change;
use super::status::Activity;
use crate::common::shared::Shared;

/// How often sources are checked for new records. One turn checks them all, and only the workers of
/// those that have changed are woken.
const POLL_EVERY: Duration = Duration::from_millis(250);

/// The leader service.
pub(crate) struct Deliveries(pub(crate) Arc<Shared>);

impl LeaderService for Deliveries {
    fn name(&self) -> &'static str {
        "firehose"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        let (running, activities) = Default::default();
        Box::pin(Workers { shared: &self.0, running, activities, tasks: JoinSet::new() }.run())
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.0.firehose().catalog.clear() })
    }
}

/// The workers of one term.
struct Workers<'a> {
    shared: &'a Arc<Shared>,
    running: BTreeMap<SettingKey, (Arc<DeliveryStream>, AbortHandle)>,
    /// Those of `running`; `None` after that has changed.
    activities: Option<Arc<[Arc<Activity>]>>,
    tasks: JoinSet<()>,
}

impl Workers<'_> {
    async fn run(mut self) {
        let mut source = self.shared.broker.settings();
        let mut settings = source.borrow_and_update().clone();
        self.follow_all(&settings);
        let leftovers = Progress::all(&settings).filter(|key| settings.get(key).is_none());
        isthmus_tasks::reported(
            "firehose-cleanup",
            clean_up(Arc::clone(self.shared), leftovers.collect()),
        )
        .spawn_in(&mut self.tasks);
        let mut ticks = tokio::time::interval(POLL_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(_) = self.tasks.join_next() => {}
                _ = ticks.tick(), if !self.running.is_empty() => self.poll().await,
                changed = source.changed() => {
                    let Ok(()) = changed else { return };
                    let now = source.borrow_and_update().clone();
                    self.follow_changes(&settings, &now);
                    settings = now;
                }
            }
        }
    }

    fn follow_changes(&mut self, before: &Settings, now: &Settings) {
        let changed = now.changed_since(before);
        let Some(changed) = changed.filter(|_| RestorePause::of(before) == RestorePause::of(now))
        else {
            return self.follow_all(now);
        };
        for key in changed {
            match key.kind {
                SettingKind::DeliveryStream => self.follow(key),
                SettingKind::ShardMap => {
                    let reads_it = |stream: &&Arc<DeliveryStream>| {
                        stream.key.vhost == key.vhost
                            && stream.def.source_stream() == Some(&key.name)
                    };
                    let readers = self.running.values().map(|(stream, _)| stream).filter(reads_it);
                    readers.for_each(|stream| stream.activity.wake.notify_one());
                }
                _ => {}
            }
        }
    }

    fn follow_all(&mut self, settings: &Settings) {
        let stored = settings.of_kind(SettingKind::DeliveryStream).map(|(key, _)| key);
        let keys: Vec<_> = self.running.keys().chain(stored).cloned().collect();
        keys.iter().for_each(|key| self.follow(key));
    }

    /// Starts, wakes or stops the worker of a delivery stream.
    fn follow(&mut self, key: &SettingKey) {
        let current = self.shared.firehose().catalog.get(key);
        if let Some((known, task)) = self.running.get(key) {
            if current.as_ref().is_some_and(|current| current.def.id == known.def.id) {
                return known.activity.wake.notify_one();
            }
            task.abort();
            self.running.remove(key);
        }
        self.activities = None;
        if let Some(stream) = current {
            let task = isthmus_tasks::reported(
                "firehose-slot",
                Worker::supervise(Arc::clone(self.shared), Arc::clone(&stream)),
            )
            .spawn_in(&mut self.tasks);
            self.running.insert(key.clone(), (stream, task));
        }
    }

    async fn poll(&mut self) {
        let all =
            || self.running.values().map(|(stream, _)| Arc::clone(&stream.activity)).collect();
        let all = Arc::clone(self.activities.get_or_insert_with(all));
        let changed = self.shared.broker.inspect(move |leader| {
            let has_changed = |activity: &&Arc<Activity>| {
                activity.watched.lock().iter().any(|stream| stream.has_changed(leader))
            };
            all.iter().filter(has_changed).cloned().collect::<Vec<_>>()
        });
        changed.await.into_iter().flatten().for_each(|activity| activity.wake.notify_one());
    }
}

/// Finishes the deletions, and undoes the creations, that an earlier leader did not complete.
async fn clean_up(shared: Arc<Shared>, leftovers: Vec<SettingKey>) {
    for key in leftovers {
        if let Err(error) = Change::begin(&shared, None).await.clean_up(&key).await {
            let (vhost, name, reason) = (&*key.vhost, &*key.name, &*error.message);
            tracing::warn!(vhost, name, reason, "cleaning up a deleted delivery stream failed");
        }
    }
}
