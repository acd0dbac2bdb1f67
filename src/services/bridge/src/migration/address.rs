//! Consumers dispatch on a message's exchange and routing key, so a move keeps them where it can.

use isthmus_contract::jms::Destination;
use isthmus_model::Delivery;
use isthmus_model::federation::Relay;
use isthmus_model::internal::Internal;

use crate::context::Context;
use crate::definition::{Input, JmsSource, Output};
use crate::message::Message;
use crate::rabbitmq::round_trip;

pub(super) const ROLLBACK_PREFIX: &str = "isthmus.rollback.";

/// The longest name of an exchange.
const NAME_BYTES_MAX: usize = 255;

/// The fanout exchange through which a rollback fills a queue of another AMQP 0-9-1 broker. Through
/// the default exchange, each message would get the queue's name as its routing key.
///
/// Messages enter it through `NAME.EXCHANGE`. So one that comes back still names its own exchange, also
/// if a consumer has published it again through the delivery's exchange.
pub(crate) fn rollback_exchange(cx: &Context) -> Option<String> {
    let is_rollback = cx.definition.migration.as_ref().is_some_and(|it| it.is_rollback);
    let has_queue = matches!(cx.definition.output, Output::Amqp091(_, Some(_)));
    (is_rollback && has_queue).then(|| format!("{ROLLBACK_PREFIX}{}", cx.mark))
}

/// The exchange here that `name` stands for, if a rollback of this virtual host has declared it.
pub(crate) fn original_exchange<'n>(cx: &Context, name: &'n str) -> Option<&'n str> {
    let rest = name.strip_prefix(ROLLBACK_PREFIX)?.strip_prefix(cx.vhost_mark.as_str())?;
    let (_bridge, exchange) = rest.strip_prefix('.')?.split_once('.')?;
    Some(exchange)
}

/// Called after `message` has got the address of its destination queue.
pub(crate) fn restore(cx: &Context, message: &mut Message, exchange: &str, routing_key: String) {
    if let Output::Local(_, Some(queue)) = &cx.definition.output {
        if message.origin.is_some() {
            // As with a dead letter of this broker, its record has the original address.
            message.keep_address("", &queue.name);
        }
        if matches!(cx.definition.input, Input::Amqp091(..)) {
            // It expires in its queue, which may be a retry queue that dead-letters it.
            message.expiry.deadline = None;
            round_trip::restore(cx, message, &queue.name);
        }
    }
    if exchange.is_empty() {
        return;
    }
    if let Some(fanout) = rollback_exchange(cx) {
        let entrance = Some(format!("{fanout}.{exchange}")).filter(|it| it.len() <= NAME_BYTES_MAX);
        (message.exchange, message.routing_key) = (entrance.unwrap_or(fanout), routing_key);
    } else if let (Input::Amqp091(..), Output::Local(_, Some(_))) =
        (&cx.definition.input, &cx.definition.output)
    {
        message.keep_address(original_exchange(cx, exchange).unwrap_or(exchange), &routing_key);
    }
}

/// How this broker routes the messages of a move, without repeating what the old broker has done.
pub(crate) fn relay(cx: &Context) -> Option<Relay> {
    cx.definition.migration.as_ref()?;
    match (&cx.definition.input, &cx.definition.output) {
        (Input::OpenWire(_, JmsSource::Jobs(_)), _) => None,
        (_, Output::Local(_, Some(queue))) => Some(Relay::MeshQueue(queue.name.as_str().into())),
        (Input::OpenWire(..), _) => Some(Relay::MovedTopic),
        _ => None,
    }
}

/// The `originalDestination` that a JMS consumer here would see, for a message that goes back.
pub(crate) fn origin(cx: &Context, delivery: &Delivery) -> Option<Box<Destination>> {
    cx.definition.migration.as_ref()?;
    let Output::OpenWire(_, Some(to), _) = &cx.definition.output else { return None };
    let (batch, record) = (&delivery.batch, &delivery.batch.records[delivery.record as usize]);
    let death = delivery.annotations.as_ref().and_then(|it| it.first_death());
    let origin = match death.filter(|it| Internal::of_name(&it.queue).is_none()) {
        Some(death) => Destination::queue(&death.queue),
        None => Destination::new(batch.exchange(record), batch.routing_key(record)),
    };
    (origin != *to).then(|| Box::new(origin))
}
