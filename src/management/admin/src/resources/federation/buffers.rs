//! Buffers: the queues in which other brokers' exchange links collect their messages here.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use isthmus_api::field;
use isthmus_api::stats::MessageStats;
use isthmus_broker::{QueueEntry, QueueStats, Topology};
use isthmus_model::federation::{DOWNSTREAM_NAME, MESH, purpose};
use isthmus_model::{Lifetime, QueueDef, now_ms};

use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::mirror::QUEUE_SERIES;
use crate::pace;

/// A buffer and its statistics.
pub(crate) struct Buffer {
    pub(crate) vhost: Arc<str>,
    pub(crate) entry: QueueEntry,
    /// The cluster name of the broker whose link has declared it.
    pub(crate) downstream: String,
    pub(crate) is_mesh: bool,
    pub(crate) stats: QueueStats,
    /// Messages that the link acknowledges per second.
    pub(crate) rate: f64,
}

/// The buffers of a topology, so that only changed queues are looked at again.
#[derive(Default)]
pub(crate) struct Index {
    topology: Topology,
    queues: BTreeMap<(Arc<str>, Arc<str>), QueueEntry>,
}

impl Index {
    fn follow(&mut self, topology: Topology) {
        // The queues that carry replies through a mesh are transient.
        let is_buffer = |(_, queue): &(_, &QueueEntry)| {
            queue.def.lifetime == Lifetime::Durable && purpose(&queue.def.arguments).is_some()
        };
        for (vhost, queue) in pace::each(self.topology.queues_not_in(&topology)).filter(is_buffer) {
            self.queues.remove(&(Arc::clone(vhost), Arc::clone(&queue.def.name)));
        }
        for (vhost, queue) in pace::each(topology.queues_not_in(&self.topology)).filter(is_buffer) {
            self.queues.insert((Arc::clone(vhost), Arc::clone(&queue.def.name)), queue.clone());
        }
        self.topology = topology;
    }
}

/// The cluster name of the broker whose link has declared this queue.
fn downstream(topology: &Topology, vhost: &str, def: &QueueDef) -> Option<String> {
    let in_exchange = |letter| {
        let exchange = topology.exchange(vhost, &format!("{} {letter}", def.name)).ok()?;
        exchange.arguments.get(DOWNSTREAM_NAME)?.as_str()
    };
    // `federation: EXCHANGE -> CLUSTER[:VHOST:EXCHANGE]`, or `mesh: EXCHANGE -> MEMBER`
    let in_name = || def.name.rsplit_once(" -> ")?.1.split(':').next();
    in_exchange('A').or_else(|| in_exchange('B')).or_else(in_name).map(str::to_owned)
}

/// The buffers by virtual host and name: all, or those in `vhosts`.
pub(crate) async fn all(
    api: &Api,
    topology: Topology,
    vhosts: Option<HashSet<Arc<str>>>,
) -> Result<Vec<Buffer>, ApiError> {
    let mut index = Arc::clone(&api.buffers).lock_owned().await;
    let find = move || {
        index.follow(topology);
        let wanted = pace::each(&index.queues)
            .filter(|((vhost, _), _)| vhosts.as_ref().is_none_or(|all| all.contains(vhost)));
        let buffers = wanted.filter_map(|((vhost, _), entry)| {
            Some(Buffer {
                downstream: downstream(&index.topology, vhost, &entry.def)?,
                vhost: Arc::clone(vhost),
                entry: entry.clone(),
                is_mesh: purpose(&entry.def.arguments) == Some(MESH),
                stats: QueueStats::default(),
                rate: 0.0,
            })
        });
        buffers.collect::<Vec<_>>()
    };
    let mut buffers = spawn_blocking(find).await?;
    if buffers.is_empty() {
        return Ok(buffers);
    }
    let queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    let (acks, at_ms) =
        (QUEUE_SERIES.iter().position(|name| *name == field!(MessageStats, ack)), now_ms());
    for buffer in &mut buffers {
        let Some(known) = queues.get(buffer.entry.id) else { continue };
        buffer.stats = known.stats;
        buffer.rate = acks.map_or(0.0, |series| known.rate(series, at_ms));
    }
    Ok(buffers)
}
