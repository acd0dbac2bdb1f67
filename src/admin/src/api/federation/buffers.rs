//! Buffers: the queues in which other brokers' exchange links collect their messages here.

use std::sync::Arc;

use isthmus_broker::{QueueFigures, Topology};
use isthmus_model::federation::{DOWNSTREAM_NAME, MESH, purpose};
use isthmus_model::{QueueDef, QueueId};

use super::super::view::apart;
use super::super::{Api, ApiError};
use crate::mirror::{QUEUE_SERIES, now_ms};
use crate::pace;

/// A buffer and its statistics.
pub(in crate::api) struct Buffer {
    pub(in crate::api) vhost: Arc<str>,
    /// The cluster name of the broker whose link has declared it.
    pub(in crate::api) downstream: String,
    pub(in crate::api) is_mesh: bool,
    pub(in crate::api) figures: QueueFigures,
    /// Messages that the link acknowledges per second.
    pub(in crate::api) rate: f64,
    id: QueueId,
}

/// The cluster name of the broker whose link has declared this queue, if a link has.
pub(in crate::api) fn downstream(
    topology: &Topology,
    vhost: &str,
    def: &QueueDef,
) -> Option<String> {
    purpose(&def.arguments)?;
    let in_exchange = |letter| {
        let exchange = topology.exchange(vhost, &format!("{} {letter}", def.name)).ok()?;
        exchange.arguments.get(DOWNSTREAM_NAME)?.as_str()
    };
    // `federation: EXCHANGE -> CLUSTER[:VHOST:EXCHANGE]`, or `mesh: EXCHANGE -> MEMBER`
    let in_name = || def.name.rsplit_once(" -> ")?.1.split(':').next();
    in_exchange('A').or_else(|| in_exchange('B')).or_else(in_name).map(str::to_owned)
}

/// The buffers in `vhosts`.
pub(in crate::api) async fn of_vhosts(
    api: &Api,
    topology: Topology,
    vhosts: Vec<Arc<str>>,
) -> Result<Vec<Buffer>, ApiError> {
    let find = move || {
        let mut buffers = Vec::new();
        for vhost in &vhosts {
            let queues = pace::each(topology.unsorted_queues(vhost).into_iter().flatten());
            buffers.extend(queues.filter_map(|queue| {
                Some(Buffer {
                    downstream: downstream(&topology, vhost, &queue.def)?,
                    vhost: Arc::clone(vhost),
                    is_mesh: purpose(&queue.def.arguments) == Some(MESH),
                    figures: QueueFigures::default(),
                    rate: 0.0,
                    id: queue.id,
                })
            }));
        }
        buffers
    };
    let mut buffers = apart(find).await?;
    if buffers.is_empty() {
        return Ok(buffers);
    }
    let queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    let (acks, at_ms) = (QUEUE_SERIES.iter().position(|name| *name == "ack"), now_ms());
    for buffer in &mut buffers {
        let Some(known) = queues.get(buffer.id) else { continue };
        buffer.figures = known.figures;
        buffer.rate = acks.map_or(0.0, |series| known.rate(series, at_ms));
    }
    Ok(buffers)
}
