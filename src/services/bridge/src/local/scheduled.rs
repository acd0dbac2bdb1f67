//! Scheduled, delayed and retried messages wait outside their queues, so an empty queue can still get some.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_broker::{Broker, JobFilter, Scheduler, Unrestricted};
use isthmus_model::{CommandError, Destination, Value};

/// Bounds the cost of a status request.
const JOBS_MAX: usize = 1_000;

/// Whether bindings lead from one of the exchanges `next` to `queue`.
async fn leads_to(
    broker: &Broker,
    vhost: &str,
    mut next: Vec<Arc<str>>,
    queue: &str,
) -> Result<bool, CommandError> {
    if next.is_empty() {
        return Ok(false);
    }
    let (vhost, queue) = (vhost.to_owned(), queue.to_owned());
    let found = broker.inspect(move |leader| {
        let dispatcher = leader.dispatcher();
        let topology = dispatcher.topology();
        let mut seen = BTreeSet::new();
        while let Some(name) = next.pop() {
            let Ok(def) = topology.exchange(&vhost, &name) else { continue };
            if !seen.insert(Arc::clone(&name)) {
                continue;
            }
            next.extend(
                def.arguments.get("alternate-exchange").and_then(Value::as_str).map(Arc::from),
            );
            next.extend(dispatcher.exchange_policies(&vhost, &name).alternate_exchange().cloned());
            for binding in topology.bindings_from(&vhost, &name).into_iter().flatten() {
                match &binding.destination {
                    Destination::Queue(name) if **name == *queue => return true,
                    Destination::Queue(_) => {}
                    Destination::Exchange(name) => next.push(Arc::clone(name)),
                }
            }
        }
        false
    });
    found.await.ok_or(CommandError::NotLeader)
}

/// Whether a delayed-message exchange that leads to `queue` has messages.
async fn may_get_delayed(broker: &Broker, vhost: &str, queue: &str) -> Result<bool, CommandError> {
    let own = vhost.to_owned();
    let busy = broker.inspect(move |leader| {
        let dispatcher = leader.dispatcher();
        let all = dispatcher.topology().exchanges(&own).unwrap_or_default().into_iter();
        let busy = all.filter(|it| it.delayed && dispatcher.has_delayed_messages(&own, &it.name));
        busy.map(|it| Arc::clone(&it.name)).collect::<Vec<_>>()
    });
    leads_to(broker, vhost, busy.await.ok_or(CommandError::NotLeader)?, queue).await
}

/// Whether another queue, with a TTL and no consumer, has messages that it may dead-letter to `queue`.
pub(crate) async fn may_get_retries(
    broker: &Broker,
    vhost: &str,
    queue: &str,
) -> Result<bool, CommandError> {
    let (own, name) = (vhost.to_owned(), queue.to_owned());
    let targets = broker.inspect(move |leader| {
        let dispatcher = leader.dispatcher();
        let all = dispatcher.topology().queues(&own).unwrap_or_default().into_iter();
        let target = |id| {
            let options = dispatcher.queue_options(id)?;
            let exchange = options.dead_letter_exchange.clone()?;
            let found = dispatcher.receivers_of(id)?;
            (found.is_timer && found.consumers == 0 && found.messages > 0)
                .then(|| (exchange, options.dead_letter_routing_key.clone()))
        };
        all.filter(|it| *it.def.name != *name).filter_map(|it| target(it.id)).collect::<Vec<_>>()
    });
    let mut exchanges = Vec::new();
    for (exchange, key) in targets.await.ok_or(CommandError::NotLeader)? {
        if !exchange.is_empty() {
            exchanges.push(exchange);
        } else if key.is_none_or(|key| *key == *queue) {
            return Ok(true);
        }
    }
    leads_to(broker, vhost, exchanges, queue).await
}

/// Whether a scheduled or delayed message may arrive in `queue`. One for an exchange is routed only
/// when it is due.
pub(crate) async fn may_arrive(
    broker: &Broker,
    vhost: &str,
    queue: &str,
) -> Result<bool, CommandError> {
    if may_get_delayed(broker, vhost, queue).await? {
        return Ok(true);
    }
    let mut scheduler =
        Scheduler::new(broker.operator().await?, Box::new(Unrestricted), vhost.into());
    let (jobs, more) = scheduler.list(&JobFilter::between(None, None), 0, JOBS_MAX).await?;
    Ok(more.is_some()
        || jobs.iter().any(|job| !job.exchange.is_empty() || *job.routing_key == *queue))
}
