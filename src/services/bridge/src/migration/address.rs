//! Consumers dispatch on a message's exchange and routing key, so a move keeps them where it can.

use crate::context::Context;
use crate::definition::{Input, Output};
use crate::message::Message;

/// The fanout exchange through which a rollback fills a queue of another AMQP 0-9-1 broker. Through
/// the default exchange, each message would get the queue's name as its routing key.
pub(crate) fn rollback_exchange(cx: &Context) -> Option<String> {
    let is_rollback = cx.definition.migration.as_ref().is_some_and(|it| it.is_rollback);
    let has_queue = matches!(cx.definition.output, Output::Amqp091(_, Some(_)));
    (is_rollback && has_queue).then(|| format!("isthmus.rollback.{}", cx.mark))
}

/// Called after `message` has got the address of its destination queue.
pub(crate) fn restore(cx: &Context, message: &mut Message, exchange: &str, routing_key: String) {
    if exchange.is_empty() {
        return;
    }
    if let Some(fanout) = rollback_exchange(cx) {
        (message.exchange, message.routing_key) = (fanout, routing_key);
    } else if let (Input::Amqp091(..), Output::Local(_, Some(_))) =
        (&cx.definition.input, &cx.definition.output)
    {
        message.keep_address(exchange, &routing_key);
    }
}
