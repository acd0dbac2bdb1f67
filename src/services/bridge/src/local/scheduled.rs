//! Scheduled messages wait outside their queues, so an empty queue can still have some to come.

use isthmus_broker::{Broker, JobFilter, Scheduler, Unrestricted};
use isthmus_model::CommandError;

/// Bounds the cost of a status request.
const JOBS_MAX: usize = 1_000;

/// Whether a scheduled message may arrive in `queue`. One for a topic is routed only when it is due.
pub(crate) async fn may_arrive(
    broker: &Broker,
    vhost: &str,
    queue: &str,
) -> Result<bool, CommandError> {
    let mut scheduler =
        Scheduler::new(broker.operator().await?, Box::new(Unrestricted), vhost.into());
    let (jobs, more) = scheduler.list(&JobFilter::between(None, None), 0, JOBS_MAX).await?;
    Ok(more.is_some()
        || jobs.iter().any(|job| !job.exchange.is_empty() || *job.routing_key == *queue))
}
