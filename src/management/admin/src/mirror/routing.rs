//! Follows exchanges, topics, bridges and links, once a second.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_api::aws::{TopicMetrics, TopicSource};
use isthmus_api::bridges::BridgeReading;
use isthmus_broker::{Broker, Leader, Links, Named, Stop};
use isthmus_model::{Destination, SettingKey, SettingKind, now_ms};

use super::aws_streams::StreamHistories;
use super::histories::{Histories, Name};
use super::links::RecentLinks;
use super::sources::{BridgeEnd, BridgeSource};
use super::track::Point;
use crate::{erased, pace};

pub(crate) const EXCHANGE_SERIES: [&str; 2] = ["publish_in", "publish_out"];
pub(crate) const TOPIC_SERIES: [&str; 3] = ["publish", "deliver", "fail"];
pub(crate) const BRIDGE_SERIES: [&str; 3] = ["forwarded", "backlog", "in_flight"];

/// Objects that are read in one turn of the core.
const SLICE: usize = 500;

/// The most slices in one reading: under load, new changes never end.
const SLICES_MAX: usize = 200;

/// A bridge with its source and destination.
#[derive(Clone, Debug)]
pub(crate) struct Bridge {
    pub(crate) reading: BridgeReading,
    pub(crate) ends: Option<Arc<[BridgeEnd; 2]>>,
}

/// The statistics of exchanges, topics, bridges and links.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    pub(crate) exchanges: Histories<{ EXCHANGE_SERIES.len() }>,
    pub(crate) topics: Histories<{ TOPIC_SERIES.len() }>,
    pub(crate) bridge_histories: Histories<{ BRIDGE_SERIES.len() }>,
    pub(crate) bridges: BTreeMap<Name, Bridge>,
    pub(crate) links: RecentLinks,
    pub(crate) streams: StreamHistories,
    /// The version of the settings for which the ends of bridges were read.
    settings_version: u64,
    /// The table that the core counts in next.
    spare: Links,
}

type Guard = tokio::sync::OwnedMutexGuard<Routing>;

fn name_of<C>(named: &Named<C>) -> Name {
    (Arc::clone(&named.vhost), Arc::clone(&named.name))
}

/// What `look` finds for each item, a slice in a turn.
async fn inspect_each<I: Clone + Send + 'static, T: Send + 'static>(
    broker: &Broker,
    items: &[I],
    look: fn(&Leader<'_>, &I) -> T,
) -> Option<Vec<T>> {
    let mut all = Vec::with_capacity(items.len());
    for slice in items.chunks(SLICE).map(<[I]>::to_vec) {
        let each = move |leader: &Leader<'_>| {
            slice.iter().map(|item| look(leader, item)).collect::<Vec<T>>()
        };
        all.extend(erased::inspect(broker, each).await?);
        tokio::task::yield_now().await;
    }
    Some(all)
}

impl Routing {
    pub(super) fn new() -> Routing {
        let now = now_ms();
        Routing {
            exchanges: Histories::since(now),
            topics: Histories::since(now),
            bridge_histories: Histories::since(now),
            streams: StreamHistories::since(now),
            ..Routing::default()
        }
    }

    /// Forgets what the core has counted in an earlier term.
    pub(super) fn begin_term(&mut self) {
        (self.exchanges, self.links) = (Histories::since(now_ms()), RecentLinks::default());
    }

    /// Reads links, exchanges and topics. `None` if this node does not lead.
    pub(super) async fn read(
        mut this: Guard,
        broker: &Broker,
        sns: Option<Arc<dyn TopicSource>>,
    ) -> Option<Guard> {
        let mut links = broker.take_links(std::mem::take(&mut this.spare)).await?;
        let at_ms = now_ms();
        let names = |leader: &Leader<'_>| {
            leader.dispatcher().protocol_counters().iter().map(|one| one.protocol).collect()
        };
        let protocols: Vec<&'static str> = erased::inspect(broker, names).await?;
        let (mut exchanges, mut topics) = (Vec::new(), Vec::new());
        for _ in 0..SLICES_MAX {
            let changes = broker.take_routing_changes(SLICE).await?;
            let is_last = changes.exchanges.len().max(changes.topics.len()) < SLICE;
            exchanges.extend(changes.exchanges);
            topics.extend(changes.topics);
            if is_last {
                break;
            }
            tokio::task::yield_now().await;
        }
        let (mut this, changed) = erased::spawn_blocking(move || {
            this.links.add(&mut links, &protocols, at_ms);
            this.spare = links;
            for exchange in pace::each(exchanges) {
                let values = [exchange.counters.published_in, exchange.counters.published_out];
                this.links.name(Stop::Exchange(exchange.id), name_of(&exchange));
                this.exchanges.set(name_of(&exchange), Point { at_ms, values });
            }
            this.exchanges.complete(at_ms);
            let keys = pace::each(&topics).map(|topic| {
                this.links.name(Stop::Topic(topic.id), name_of(topic));
                SettingKey::of_vhost(SettingKind::Topic, &topic.vhost, &topic.name)
            });
            let keys = keys.collect();
            (this, sns.map(|sns| sns.take_changed(keys)).unwrap_or_default())
        })
        .await?;
        let direct = |leader: &Leader<'_>, of: &TopicMetrics| {
            leader.dispatcher().topic_counters(&of.topic).delivered
        };
        let direct = inspect_each(broker, &changed, direct).await?;
        for (done, (of, direct)) in changed.into_iter().zip(direct).enumerate() {
            let values = [of.published, of.delivered + direct, of.failed_attempts];
            this.topics.set((of.topic.vhost, of.topic.name), Point { at_ms, values });
            if done % 64 == 63 {
                tokio::task::yield_now().await;
            }
        }
        this.topics.complete(at_ms);
        Some(this)
    }

    /// Reads the bridges. `None` if this node does not lead.
    pub(super) async fn read_bridges(
        &mut self,
        broker: &Broker,
        source: &dyn BridgeSource,
    ) -> Option<()> {
        let version = broker.settings().borrow().version();
        let mut before = std::mem::take(&mut self.bridges);
        if std::mem::replace(&mut self.settings_version, version) != version {
            before.clear();
        }
        for reading in source.readings() {
            let name = (Arc::clone(&reading.vhost), Arc::clone(&reading.name));
            let read = || source.ends(&name.0, &name.1).map(Arc::new);
            let ends = before.remove(&name).map_or_else(read, |known| known.ends);
            self.bridges.insert(name, Bridge { reading, ends });
        }
        // A bridge that is paused or has failed does not look at its source.
        let ready = |leader: &Leader<'_>, ends: &Option<Arc<[BridgeEnd; 2]>>| {
            let (vhost, Destination::Queue(queue)) = ends.as_ref()?[0].local.as_ref()? else {
                return None;
            };
            let (queue, _) = leader.dispatcher().queue_status(vhost, queue)?;
            (!queue.def.is_stream()).then_some(queue.ready)
        };
        let ends: Vec<_> = self.bridges.values().map(|bridge| bridge.ends.clone()).collect();
        let ready = inspect_each(broker, &ends, ready).await?;
        let at_ms = now_ms();
        for ((name, Bridge { reading, .. }), ready) in self.bridges.iter().zip(ready) {
            let backlog = ready.or(reading.backlog).unwrap_or(0);
            let values = [reading.forwarded, backlog, reading.in_flight];
            self.bridge_histories.set(name.clone(), Point { at_ms, values });
        }
        self.bridge_histories.complete(at_ms);
        Some(())
    }

    /// Frees what is old or deleted.
    pub(super) async fn sweep(mut this: Guard, broker: &Broker) -> Option<()> {
        let view = |leader: &Leader<'_>| {
            (leader.dispatcher().topology().clone(), leader.ledger().settings().clone())
        };
        let (topology, settings) = erased::inspect(broker, view).await?;
        erased::spawn_blocking(move || {
            let Routing { exchanges, topics, bridge_histories, bridges, links, .. } = &mut *this;
            links.sweep();
            exchanges.sweep(|(vhost, name)| topology.exchange(vhost, name).is_ok());
            topics.sweep(|(vhost, name)| {
                settings.get(&SettingKey::of_vhost(SettingKind::Topic, vhost, name)).is_some()
            });
            bridge_histories.sweep(|name| bridges.contains_key(name));
        })
        .await
    }
}
