//! Scheduled and delayed messages wait outside their queues, so an empty queue can still get some.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_broker::{Broker, JobFilter, Scheduler, Unrestricted};
use isthmus_model::{CommandError, Destination, Value};

/// Bounds the cost of a status request.
const JOBS_MAX: usize = 1_000;

/// Whether a delayed-message exchange that leads to `queue` has messages.
async fn may_get_delayed(broker: &Broker, vhost: &str, queue: &str) -> Result<bool, CommandError> {
    let (vhost, queue) = (vhost.to_owned(), queue.to_owned());
    let found = broker.inspect(move |leader| {
        let dispatcher = leader.dispatcher();
        let topology = dispatcher.topology();
        let exchanges = topology.exchanges(&vhost).unwrap_or_default().into_iter();
        let busy =
            exchanges.filter(|it| it.delayed && dispatcher.has_delayed_messages(&vhost, &it.name));
        let mut next: Vec<Arc<str>> = busy.map(|it| Arc::clone(&it.name)).collect();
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
