//! The link of a queue: it consumes upstream while receivers wait here.

use std::time::Duration;

use isthmus_bridge::Failure;
use isthmus_broker::QueueEntry;
use isthmus_model::federation::Demand;
use isthmus_model::{Lifetime, QueueDef};
use tokio::time::{Instant, sleep_until};

use super::backlog::BacklogWatch;
use super::bindings::Bound;
use super::dead_letters::{arguments_of_copy, copy_targets};
use super::flow::Flow;
use super::forward::Forwarder;
use super::recent::Recent;
use super::record::Record;
use super::{Link, NOT_FOUND, PRECONDITION_FAILED};
use crate::amqp::{Calls, Channel};

pub(super) const DURABLE: u8 = 2;

/// How long a mesh queue that was deleted at the other member stays deleted, unless receivers wait
/// here. That leaves time to delete it at all members.
const DELETION_GRACE: Duration = Duration::from_secs(60);

/// Moves messages until the link is stopped.
pub(super) async fn run(
    link: &Link,
    queue: &QueueEntry,
    recent: &mut Recent,
    deleted_at: &mut Option<Instant>,
) -> Result<(), Failure> {
    let (broker, demand, name) =
        (&link.shared.options.broker, &link.inputs.demand, link.plan.remote_name());
    demand.refresh(broker, queue.id).await;
    check(&demand.get(), name)?;
    let (mut flow, mut backlog) = (Flow::default(), BacklogWatch::default());
    let set_up = async {
        let mut channel = link.channel().await?;
        let is_spared = deleted_at.is_some_and(|at| at.elapsed() < DELETION_GRACE)
            && demand.get() == Demand::Absent;
        ensure_queue(link, &mut channel, &queue.def, is_spared).await?;
        let bound = copy_bindings(link, &mut channel, &mut flow).await?;
        let forwarder = Forwarder::new(link, channel.server(), recent).await?;
        Ok((channel, bound, forwarder))
    };
    let Some((mut channel, mut bound, mut forwarder)) = link.unless_stopped(set_up).await? else {
        return Ok(());
    };
    link.recover();
    loop {
        let current = demand.get();
        check(&current, name)?;
        let held_until = flow.adjust(link, &channel, &current);
        flow.watch(link, &channel, &current, bound.is_some());
        if held_until.is_none() {
            forwarder.acknowledge(&channel);
        }
        tokio::select! {
            biased;
            () = link.stop.wait() => {
                return forwarder.finish(&mut channel, flow.tag().unwrap_or_default()).await;
            }
            () = link.inputs.bindings.changed() => match &bound {
                Some(bound) => bound.update(link, &channel),
                None => bound = copy_bindings(link, &mut channel, &mut flow).await?,
            },
            () = sleep_until(held_until.unwrap_or_else(Instant::now)), if held_until.is_some() => {}
            () = backlog.wait(), if flow.tag().is_some() => channel.ask_for_backlog(name),
            ready = channel.ready() => {
                *deleted_at = (channel.was_cancelled && link.plan.upstream.is_mesh).then(Instant::now);
                ready?;
                let stored = forwarder.store(&mut channel).await?;
                if stored > 0 {
                    flow.unacknowledged += stored;
                    demand.refresh(broker, queue.id).await;
                    backlog.suspect(&channel);
                }
                match channel.take_backlog() {
                    // What no selector matches may stay there for good, and is not asked about again.
                    Some(_) if !flow.takes_everything() => {}
                    Some(count) => backlog.set(link, &channel, count),
                    None => {}
                }
            }
            () = demand.changed() => {}
        }
    }
}

fn check(demand: &Demand, name: &str) -> Result<(), Failure> {
    match demand {
        Demand::Refused(reason) => Err(Failure::refused(format!("queue '{name}': {reason}"))),
        _ if name.len() > 255 => {
            Err(Failure::refused("queues with names of more than 255 bytes cannot be federated"))
        }
        _ => Ok(()),
    }
}

/// Declares the queue upstream as it is here, unless it exists.
async fn ensure_queue(
    link: &Link,
    channel: &mut Channel,
    def: &QueueDef,
    is_spared: bool,
) -> Result<(), Failure> {
    let name = link.plan.remote_name();
    let found = channel.look_up_queue(name).await;
    let exists = channel.unless(NOT_FOUND, found).await?.is_some();
    if is_spared && !exists {
        let text = "the queue was deleted at that member; delete it here too, or it is declared there again within a minute";
        return Err(Failure::temporary(text));
    }
    if link.plan.upstream.is_mesh {
        Box::pin(copy_targets(link, channel)).await?;
    }
    if exists {
        return Ok(());
    }
    let (mut arguments, is_durable) = (def.arguments.clone(), def.lifetime == Lifetime::Durable);
    if link.plan.upstream.is_mesh {
        let client = link.shared.client(&link.plan.upstream).await?;
        arguments = arguments_of_copy(&client.describe_queue(&def.name).await?);
    } else if !is_durable {
        // Recent releases of RabbitMQ answer this by closing the connection.
        return link.spare_channel().await?.declare_queue(name, 0, &arguments).await.map(drop);
    }
    let declared =
        channel.declare_queue(name, if is_durable { DURABLE } else { 0 }, &arguments).await;
    let refusal = declared.as_ref().err().cloned();
    match (channel.unless(PRECONDITION_FAILED, declared).await?, refusal) {
        // Somebody else may have declared it in between.
        (None, Some(refusal)) => channel.look_up_queue(name).await.map(drop).map_err(|_| refusal),
        _ => Ok(()),
    }
}

/// Gives a mesh queue its bindings at the other member, if it has or had any. A message then enters
/// the queue once, where it is published.
async fn copy_bindings(
    link: &Link,
    channel: &mut Channel,
    flow: &mut Flow,
) -> Result<Option<Bound>, Failure> {
    let record = match Record::of(&link.shared, &link.plan) {
        Some(record) => record,
        None if link.inputs.bindings.is_empty() => return Ok(None),
        None => Record::new(&link.plan),
    };
    flow.watch(link, channel, &link.inputs.demand.get(), true);
    Bound::replace(link, channel, record, link.plan.remote_name()).await.map(Some)
}
