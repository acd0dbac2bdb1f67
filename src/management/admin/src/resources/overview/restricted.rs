//! The overview of a user without the tag `monitoring`.

use std::sync::Arc;

use isthmus_api::overview::{MessageTotals, Overview, StoredStreamTotals};
use isthmus_api::stats::RateDetails;

use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, stats};
use crate::resources::connections;
use crate::resources::vhosts::limited_to;
use crate::resources::vhosts::sums::{Sums, used_queues};

/// As in RabbitMQ, the totals count the user's own connections and the user's virtual hosts.
pub(super) async fn restrict(
    api: &Api,
    caller: &Caller,
    overview: &mut Overview,
) -> Result<(), ApiError> {
    let objects = &mut overview.object_totals;
    (objects.connections, objects.channels) = connections::counts(api, caller).await?;
    let Some(vhosts) = limited_to(caller, api).await? else { return Ok(()) };
    let mut known = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    let topology = api.view().await?.topology;
    let (sums, queues, exchanges) = spawn_blocking(move || {
        known.sort(&topology);
        let mut sums = Sums::default();
        for (queue, known) in used_queues(&known) {
            if vhosts.binary_search(&queue.vhost).is_ok() {
                sums.add(queue, known);
            }
        }
        let queues = |vhost: &Arc<str>| topology.queue_count(vhost).unwrap_or(0) as u64;
        let exchanges = |vhost: &Arc<str>| topology.exchanges(vhost).map_or(0, |all| all.len());
        (sums, vhosts.iter().map(queues).sum::<u64>(), vhosts.iter().map(exchanges).sum::<usize>())
    })
    .await?;
    (objects.queues, objects.exchanges, objects.consumers) = (queues, exchanges, sums.consumers);
    let details = |series: usize| RateDetails::new(sums.rates[series]);
    overview.queue_totals = stats::lengths(&sums.values, details);
    overview.stream_totals =
        StoredStreamTotals { messages: sums.in_streams, bytes: sums.stream_bytes };
    // The other counters are not kept by virtual host.
    overview.message_stats = MessageTotals {
        stats: stats::message_stats(&sums.values, details).unwrap_or_default(),
        ..MessageTotals::default()
    };
    Ok(())
}
