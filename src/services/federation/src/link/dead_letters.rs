//! Creates a shared queue's dead-letter queue at the other member.
//!
//! A dead-letter exchange is not copied: its queues may be ordinary subscribers, whose copies nobody
//! would consume. The other member keeps such dead letters in `federation.dead-letters`.

use std::sync::Arc;

use isthmus_bridge::Failure;
use isthmus_model::federation::QUEUE_ATTRIBUTES;
use isthmus_model::{Lifetime, QueueDescription, Table, Value};

use super::bindings::table_of;
use super::queue::DURABLE;
use super::{Link, NOT_FOUND};
use crate::amqp::{Calls, Channel};

/// Retry queues form chains, in which each dead-letters to the next.
const CHAIN_MAX: usize = 16;

/// The arguments that declare a copy of `queue` at another member.
pub(super) fn arguments_of_copy(queue: &QueueDescription) -> Table {
    let mut arguments = queue.arguments.clone();
    arguments.merge(&table_of([(QUEUE_ATTRIBUTES, Value::Map((*queue.attributes).clone()))]));
    arguments
}

/// The queue that `queue` dead-letters to by name, as with an SQS redrive policy.
fn target_of(queue: &QueueDescription) -> Option<Arc<str>> {
    let is_by_name = queue.options.dead_letter_exchange.as_deref() == Some("");
    queue.options.dead_letter_routing_key.clone().filter(|name| is_by_name && name.len() <= 255)
}

/// Whether it is a permanent queue of an application. A user can name any queue as the target.
async fn can_be_copied(link: &Link, name: &str) -> bool {
    let Some(topology) = link.shared.options.broker.topology().await else { return false };
    topology.queue(&link.plan.key.vhost, name).is_ok_and(|queue| {
        queue.def.lifetime == Lifetime::Durable
            && !queue.def.auto_delete
            && queue.def.is_federable()
    })
}

/// Declares the dead-letter queue of the link's queue, and that queue's in turn, where they are missing.
pub(super) async fn copy_targets(link: &Link, channel: &mut Channel) -> Result<(), Failure> {
    let (client, source) = (link.shared.client(&link.plan.upstream).await?, &link.plan.key.name);
    let mut next = target_of(&client.describe_queue(source).await?);
    let mut chain: Vec<(Arc<str>, Table)> = Vec::new();
    while let Some(name) = next.take() {
        if name == *source || chain.len() == CHAIN_MAX || chain.iter().any(|seen| seen.0 == name) {
            break;
        }
        if !can_be_copied(link, &name).await {
            break;
        }
        let queue = client.describe_queue(&name).await?;
        next = target_of(&queue);
        chain.push((name, arguments_of_copy(&queue)));
    }
    for (name, arguments) in chain.iter().rev() {
        match ensure_target(channel, name, arguments).await {
            // Dead letters are kept without it, so the link need not stop.
            Err(refusal) if matches!(channel.closed_with(), Some(400..500)) => {
                tracing::warn!(
                    queue = &**name, error = %refusal.text(),
                    "cannot create the dead-letter queue at the other member; create it there"
                );
                channel.reopen().await?;
            }
            result => result?,
        }
    }
    Ok(())
}

async fn ensure_target(
    channel: &mut Channel,
    name: &str,
    arguments: &Table,
) -> Result<(), Failure> {
    let found = channel.look_up_queue(name).await;
    if channel.unless(NOT_FOUND, found).await?.is_none() {
        channel.declare_queue(name, DURABLE, arguments).await?;
    }
    Ok(())
}
