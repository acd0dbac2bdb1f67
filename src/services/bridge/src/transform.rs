//! What happens to a message between source and destination: selection, loop detection, its new
//! address, and changes to headers, properties and the fields of its body.

mod body;
pub(crate) mod json;
pub(crate) mod loops;
mod original;
mod partition;

use isthmus_amqp10::Amqp10Encoding;
use isthmus_model::shape::{self, SHAPE};
use isthmus_model::{Encoding, EncodingId, Properties, Table, Value};
use isthmus_mqtt::convert::topic::swapped_text;

pub(crate) use self::loops::PATH;
pub(crate) use self::original::Original;
use crate::context::Context;
use crate::definition::{Changes, Definition, Template};
use crate::discard::Discard;
use crate::message::{DEDUPLICATION, Message, POSSIBLE_DUPLICATE, matches_any};

/// The headers that bridges add unasked.
pub(crate) const MARKS: [&str; 2] = [PATH, POSSIBLE_DUPLICATE];

/// The attribute with the MQTT topic that a message was published to.
pub(crate) const TOPIC: &str = "x-isthmus-topic";

/// What deduplication ids begin with that a bridge has made.
const OWN_ID: &str = "isthmus:";

/// What becomes of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Forward,
    DeadLetter,
    /// It may be in a loop, or may have been republished on purpose.
    Park,
    Drop(Discard),
}

/// Prepares `message` for the destination.
pub(crate) fn apply(cx: &Context, message: &mut Message) -> Fate {
    message.original = Some(Original::of(message, &cx.definition.changes));
    match prepare(cx, message) {
        // The operator expects it to arrive, and there may be no other copy.
        Fate::Drop(_) if message.is_redriven => {
            let reason = "it was redriven, but the filter or loop detection excludes it";
            message.rejection = Some(reason.to_owned());
            Fate::DeadLetter
        }
        fate => fate,
    }
}

fn prepare(cx: &Context, message: &mut Message) -> Fate {
    let Definition {
        input, output, source, destination, changes, selector, leaves_unselected, ..
    } = &cx.definition;
    if message.rejection.is_some() {
        return Fate::DeadLetter;
    }
    let is_unselected =
        |selector| !isthmus_selector::matches(selector, &message.properties, message.redelivered);
    if message.is_unwanted || !leaves_unselected && selector.as_ref().is_some_and(is_unselected) {
        cx.meter.lock().counts.filtered += 1;
        return Fate::Drop(Discard::Filtered);
    }
    if let Err(reason) = body::apply(cx, message) {
        message.rejection = Some(reason);
        return Fate::DeadLetter;
    }
    if !destination.has_typed_bodies {
        add_shape(message);
    }
    if cx.definition.adds_topic {
        // No publisher may forge it. SNS clients' messages go out as they were sent.
        message.remove_headers(|name| name == TOPIC);
        if message.aws_head().is_none() {
            message.set_header(TOPIC, Value::String(swapped_text(&message.routing_key)));
        }
    }
    let rendered_key = partition::by_template(&cx.definition, message);
    let source_key = input.is_sharded().then(|| message.routing_key.clone());
    let is_move = cx.definition.migration.is_some();
    let published_to = is_move.then(|| (message.exchange.clone(), message.routing_key.clone()));
    let fate = loops::around(cx, message, |message| change(changes, message));
    if fate != Fate::Forward {
        cx.meter.lock().counts.looped += 1;
        return fate;
    }
    if let Some((exchange, routing_key)) = published_to {
        crate::migration::to_sqs::carry_address(cx, message, &exchange, &routing_key);
        crate::migration::address::restore(cx, message, &exchange, routing_key);
    }
    crate::aws::outbound::adopt_group(message, output);
    partition::assign(cx, message, rendered_key.as_deref(), source_key);
    // A destination drops whatever repeats this id, and publishers may repeat a message id on purpose.
    let is_unique =
        source.has_unique_ids || message.properties.headers.get(DEDUPLICATION).is_some();
    message.retry_id = message
        .receipt
        .id
        .filter(|_| is_unique)
        .unwrap_or_else(|| u128::from_le_bytes(cx.env().random()));
    let is_local = source.is_local_queue && destination.is_local;
    // Within this broker, the notes tell for sure whether a durable message was stored.
    if message.redelivered && !(is_local && message.properties.durable) {
        message.mark_possible_duplicate();
    }
    if !is_move && destination.needs_deduplication_header {
        // An earlier bridge's id is replaced: an application may have copied it to a new message.
        let given = message.properties.headers.get(DEDUPLICATION);
        if given.is_none_or(|id| id.as_str().is_some_and(|id| id.starts_with(OWN_ID))) {
            let id = format!("{OWN_ID}{:032x}", message.retry_id);
            message.set_header(DEDUPLICATION, Value::String(id));
        }
    }
    add_shovel_headers(cx, message);
    Fate::Forward
}

/// Records the types of an AMQP 1.0 map or list that is sent as JSON. OpenWire's have the header already.
fn add_shape(message: &mut Message) {
    if let Some((EncodingId::AMQP_1_0, head)) = &message.head
        && let Some(body) = Amqp10Encoding::DEFAULT.typed_body(head, &message.body)
        && !matches!(body, isthmus_model::Typed::Binary(_))
    {
        message.set_header(SHAPE, Value::String(shape::of(&body)));
    }
}

fn change(changes: &Changes, message: &mut Message) {
    if message.routing_key.starts_with(&changes.strip_prefix) {
        message.routing_key.drain(..changes.strip_prefix.len());
    }
    // All templates see the message as it came.
    let render = |template: &Option<Template>| template.as_ref().map(|each| each.render(message));
    let [exchange, key, group] =
        [&changes.exchange, &changes.routing_key, &changes.group].map(render);
    let texts = changes.text_headers.iter().map(|(name, text)| (name, text.render(message)));
    let texts: Vec<_> = texts.collect();
    message.remove_headers(|name| {
        matches_any(&changes.removed_headers, name)
            || name == "CC" && key.is_some() && !changes.keeps_cc
    });
    for (name, text) in texts {
        message.set_header(name, Value::String(text));
    }
    for (name, value) in &changes.other_headers.0 {
        message.set_header(name, value.clone());
    }
    for (name, value) in &changes.properties.0 {
        if name == "expiration" {
            message.clear_expiry();
        } else if name == "delivery_mode" {
            message.omits_mode = Some(false);
        }
        // The definition was checked with the same function.
        set_property(&mut message.properties, name, value).ok();
        message.keeps_head = false;
    }
    if let Some(group) = group.filter(|group| !group.is_empty()) {
        (message.properties.group_id, message.keeps_head) = (Some(group), false);
    }
    if let Some(exchange) = exchange {
        message.exchange = exchange;
    }
    if let Some(key) = key {
        message.routing_key = key;
    }
}

/// Adds the headers that RabbitMQ's shovels add on request.
fn add_shovel_headers(cx: &Context, message: &mut Message) {
    let Definition { changes, shown, .. } = &cx.definition;
    if changes.adds_forward_headers {
        let own = [
            ("shovelled-by", &*cx.vhost_mark),
            ("shovel-type", "dynamic"),
            ("shovel-name", &*cx.name),
            ("shovel-vhost", &*cx.vhost),
        ];
        let fields = own.into_iter().chain(shown.iter().map(|(key, text)| (&**key, &**text)));
        let fields = fields.map(|(key, text)| (key.to_owned(), Value::String(text.to_owned())));
        let mut all = vec![Value::Map(Table(fields.collect()))];
        if let Some(Value::List(earlier)) = message.properties.headers.get("x-shovelled") {
            all.extend_from_slice(earlier);
        }
        message.set_header("x-shovelled", Value::List(all));
    }
    if changes.adds_timestamp {
        message.set_header("x-shovelled-timestamp", Value::Int(cx.env().now_s()));
    }
}

/// Sets the property that AMQP 0-9-1 calls `name`. An empty text removes it.
pub(crate) fn set_property(
    properties: &mut Properties,
    name: &str,
    value: &Value,
) -> Result<(), String> {
    let is_removed = value.as_str() == Some("");
    let text = || match value.as_str() {
        Some(text) => Ok((!is_removed).then(|| text.to_owned())),
        None => Err(format!("'{name}' must be a string")),
    };
    let number = |max: i64| match value.as_i64().or_else(|| value.as_str()?.parse().ok()) {
        Some(number) if (0..=max).contains(&number) => Ok(Some(number)),
        None if is_removed => Ok(None),
        _ => Err(format!("'{name}' must be a number from 0 to {max}")),
    };
    match name {
        "content_type" => properties.content_type = text()?,
        "content_encoding" => properties.content_encoding = text()?,
        "correlation_id" => properties.correlation_id = text()?.map(Value::String),
        "message_id" => properties.message_id = text()?.map(Value::String),
        "reply_to" => properties.reply_to = text()?,
        "type" => properties.subject = text()?,
        "user_id" => properties.user_id = text()?,
        "app_id" => properties.app_id = text()?,
        "cluster_id" => {
            let header = text()?.map(|id| ("isthmus-cluster-id".to_owned(), Value::String(id)));
            properties.headers.0.extend(header);
        }
        "group_id" => properties.group_id = text()?,
        "creation_time" => properties.timestamp_ms = number(i64::MAX)?,
        "delivery_mode" => properties.durable = number(2)? == Some(2),
        "priority" => properties.priority = number(255)?.map(|priority| priority as u8),
        "expiration" => properties.expiry_ms = number(u32::MAX.into())?.map(i64::unsigned_abs),
        "timestamp" => properties.timestamp_ms = number(i64::MAX / 1000)?.map(|s| s * 1000),
        _ => return Err(format!("there is no property '{name}'")),
    }
    Ok(())
}
