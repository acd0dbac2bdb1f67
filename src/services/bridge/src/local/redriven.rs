//! Dead letters that an operator has redriven: where they wait, and how the bridge restores them.
//!
//! They return to the source if that is a queue of the bridge's virtual host. A stream, a topic or a
//! remote broker would pass them to other readers too, so there they wait in the bridge's retry queue.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::redrive::{BRIDGE_HEADERS, DeadLetterSources};
use isthmus_broker::{Broker, Leader};
use isthmus_model::internal::{BRIDGE_RETRY_PREFIX, parked_from};
use isthmus_model::{Annotations, Delivery, Table, Value};

use super::source::convert;
use crate::context::Context;
use crate::definition::{Definition, Input, Output, declares_stream};
use crate::message::{Message, ShardRecord};
use crate::stored::Key;
use crate::supervisor::Bridges;
use crate::transform::loops;

const SHARD_ID: &str = "x-isthmus-shard-id";
const SEQUENCE_NUMBER: &str = "x-isthmus-sequence-number";
const ARRIVED_AT: &str = "x-isthmus-arrived-at";

/// The reason for a dead letter that was moved to the source, and that the bridge cannot address.
pub(super) const UNKNOWN_ADDRESS: &str = "its source address was not recorded, and the bridge has no \
    fixed destination; move it to the queue that should receive it";

pub(super) fn retry_queue(bridge: &str) -> String {
    format!("{BRIDGE_RETRY_PREFIX}{bridge}")
}

/// The queue to which the dead letters of a bridge are redriven.
pub(super) async fn return_queue(broker: &Broker, key: &Key, definition: &Definition) -> Arc<str> {
    if let Input::Local(place, from) = &definition.input
        && *place.vhost == *key.vhost
    {
        let (vhost, name) = (Arc::clone(&key.vhost), from.queue.name.clone());
        let is_stream = move |leader: &Leader<'_>| {
            Some(leader.dispatcher().topology().queue(&vhost, &name).ok()?.def.is_stream())
        };
        let is_stream = broker.inspect(is_stream).await.flatten();
        if !is_stream.unwrap_or_else(|| declares_stream(&from.queue.arguments)) {
            return from.queue.name.as_str().into();
        }
    }
    retry_queue(&key.name).into()
}

impl DeadLetterSources for Bridges {
    fn return_queues<'a>(&'a self, vhost: &'a str, queue: &'a str) -> BoxFuture<'a, Vec<Arc<str>>> {
        Box::pin(async move {
            let mut queues = Vec::new();
            for (key, plan) in self.shared.plans().iter().filter(|(key, _)| *key.vhost == *vhost) {
                if let Ok(definition) = self.shared.config.read(vhost, &key.name, &plan.value)
                    && (definition.dead_letter_queue == queue
                        || parked_from(queue) == Some(&retry_queue(&key.name)))
                {
                    queues.push(return_queue(&self.shared.broker, key, &definition).await);
                }
                tokio::task::coop::consume_budget().await;
            }
            queues
        })
    }
}

/// What a function must be told again about a record of a shard.
pub(super) fn shard_headers(record: &ShardRecord) -> Table {
    Table(vec![
        (SHARD_ID.to_owned(), Value::String(record.shard_id.clone())),
        (SEQUENCE_NUMBER.to_owned(), Value::String(record.sequence_number.clone())),
        (ARRIVED_AT.to_owned(), Value::Int(record.arrived_ms.cast_signed())),
    ])
}

/// If `message` from `queue` is a dead letter of this bridge, makes it what it was before.
pub(super) fn restore(cx: &Context, queue: &str, delivery: &Delivery, message: &mut Message) {
    let annotations = delivery.annotations.as_deref();
    let deaths = annotations.map_or(&[][..], |known| &known.deaths);
    let has_returned = deaths.first().is_some_and(|death| *death.queue == *queue);
    // Without a death, it still has the address with which it entered the dead-letter queue.
    let was_moved =
        message.exchange.is_empty() && message.routing_key == cx.definition.dead_letter_queue;
    if !(has_returned || was_moved) || message.properties.headers.get(BRIDGE_HEADERS[0]).is_none() {
        return;
    }
    let reason = message.properties.headers.get(BRIDGE_HEADERS[0]).and_then(Value::as_str);
    let is_suspect = reason.is_some_and(|reason| reason.starts_with(loops::SUSPECTED));
    if deaths.len() == 1 {
        // That death was recorded only for the redrive, and would replace the message's own `x-death`.
        let stored = Delivery { annotations: None, ..delivery.clone() };
        let stored = convert(&stored, cx.shared.broker.encodings(), cx.env().now_ms());
        (message.head, message.properties) = (stored.head, stored.properties);
    }
    message.is_redriven = true;
    // Sent with the address of the dead-letter queue, it could be dropped or reach the wrong queue.
    if was_moved && !has_fixed_destination(&cx.definition) {
        message.rejection = Some(UNKNOWN_ADDRESS.to_owned());
        return;
    }
    add_shard_record(cx, annotations, message);
    if is_suspect {
        // The operator has decided that it is in no loop.
        message.remove_headers(|name| name == loops::PATH);
    }
    message.remove_headers(|name| {
        BRIDGE_HEADERS.contains(&name) || [SHARD_ID, SEQUENCE_NUMBER, ARRIVED_AT].contains(&name)
    });
    loops::remove_last_hop(cx, message);
}

/// Whether all messages go to the same place, whatever their address at the source.
fn has_fixed_destination(Definition { output, changes, .. }: &Definition) -> bool {
    let has_fixed_key = changes.routing_key.as_ref().is_some_and(|key| key.constant().is_some());
    match output {
        Output::Aws(..) | Output::Kinesis(..) | Output::Lambda(..) | Output::Amqp10(..) => true,
        Output::Http(api) => !api.uses_source_address(),
        Output::Mqtt(_) => has_fixed_key,
        _ => has_fixed_key && changes.fixed_exchange().is_some(),
    }
}

fn add_shard_record(cx: &Context, annotations: Option<&Annotations>, message: &mut Message) {
    if !cx.definition.sends_kinesis_events() {
        return;
    }
    let header = |name| annotations?.headers.get(name);
    // They are missing if the bridge had another event format when it stored the dead letter.
    let text = |name, default: &str| header(name).and_then(Value::as_str).unwrap_or(default).into();
    let arrived_ms = header(ARRIVED_AT).and_then(Value::as_i64).map(i64::unsigned_abs);
    message.shard_record = Some(Box::new(ShardRecord {
        shard_id: text(SHARD_ID, "shardId-000000000000"),
        sequence_number: text(SEQUENCE_NUMBER, &message.receipt.id.unwrap_or_default().to_string()),
        partition_key: message.routing_key.clone(),
        arrived_ms: arrived_ms.unwrap_or_else(|| cx.env().now_ms()),
    }));
}
