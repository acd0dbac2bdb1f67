//! Ends loops. Each bridge adds an entry to a header of the message.
//!
//! A bridge that empties a queue has the only copy, and applications may send that round on purpose.
//! Its entry is its mark, and it dead-letters what has crossed it too often.
//!
//! A bridge that subscribes gets copies. Its entry is `MARK@ADDRESS`, with a hash of the address that
//! it heard the message at. A copy that it would send to an address in the list is an echo, and
//! is dropped. Chains of bridges pass, and a pair in both directions makes no echo.
//! It also drops a copy that a federation link has brought from the exchange that it would go to.
//!
//! Applications republish messages with their headers, for example to retry them, and that is no
//! echo. Such a message is not where the last bridge sent it, so the subscribers' entries are
//! replaced with [`REPUBLISHED`]. A loop through another product's shovel looks the same, so these
//! are limited too, but the message is then dead-lettered. If the exchange and key are the same, a
//! republished message looks like one that bridges have sent in a circle, so both are parked.

use isthmus_contract::jms::TOPIC_EXCHANGE;
use isthmus_model::Value;
use isthmus_model::federation::RECEIVED_FROM;

use super::Fate;
use crate::context::Context;
use crate::definition::{AMQP, Input, Output, Uri};
use crate::discard::Discard;
use crate::message::{Message, hash};

/// The header with the entries, separated by commas.
pub(crate) const PATH: &str = "x-isthmus-path";

/// The entry for each time that something other than a bridge has moved the message.
const REPUBLISHED: &str = "*";

/// Begins the entry before the last one, with a hash of the exchange and key that the last bridge
/// sent the message to. It omits the server, which bridges know by different names.
const SENT_TO: char = '>';

/// Begins the reason for a message that is parked.
pub(crate) const SUSPECTED: &str = "it may be in a loop: ";

/// Lets `change` give the message its new address, and adds this bridge's entry unless the message is
/// in a loop.
pub(super) fn around(
    cx: &Context,
    message: &mut Message,
    change: impl FnOnce(&mut Message),
) -> Fate {
    let hops = cx.definition.hops;
    if hops == 0 {
        change(message);
        return Fate::Forward;
    }
    let path =
        message.properties.headers.get(PATH).and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut entries: Vec<&str> = path.split(',').filter(|each| !each.is_empty()).collect();
    let heard_at = source_address(cx, message);
    let entry = heard_at.as_ref().map_or_else(|| cx.mark.clone(), |at| format!("{}@{at}", cx.mark));
    let is_displaced = is_displaced(cx, &entries, message);
    // The message is back, and no other bridge has brought it.
    let returned_at = (heard_at.clone().filter(|_| entries.last() == Some(&&*entry)))
        .map(|heard_at| published_address(cx, message).unwrap_or(heard_at));
    let came_from = heard_at.as_ref().map(|_| exchanges_passed(cx, message)).unwrap_or_default();
    change(message);
    if came_from.contains(&message.exchange) {
        return Fate::Drop(Discard::Echo);
    }
    entries.retain(|each| !each.starts_with(SENT_TO));
    let is_republished =
        is_displaced || returned_at.is_some_and(|at| Some(at) != destination_address(cx, message));
    // A move sets the message's final address later.
    let is_move = cx.definition.migration.is_some();
    if is_republished && !is_move {
        entries.retain(|each| !each.contains('@'));
        entries.push(REPUBLISHED);
    }
    let count = |entry: &str| entries.iter().filter(|other| **other == entry).count();
    let (crossed, republished) = (count(&entry), count(REPUBLISHED));
    let visited: Vec<&str> =
        entries.iter().filter_map(|each| Some(each.split_once('@')?.1)).collect();
    if heard_at.is_some() && !visited.is_empty() {
        let goes_back =
            destination_address(cx, message).is_some_and(|to| visited.contains(&to.as_str()));
        if crossed > 0 && !is_move {
            cx.meter.note_return(message.properties.message_id.as_ref());
            cx.record_loss(isthmus_model::loss::LossReason::BridgeLoop, 1);
            return suspect(message, "this bridge has already forwarded it");
        }
        if crossed > 0 || goes_back {
            return Fate::Drop(Discard::Echo);
        }
        match visited.len() {
            count if count < hops => {}
            _ if cx.definition.sets_hops => return Fate::Drop(Discard::HopLimit),
            count => return suspect(message, &format!("it has crossed {count} bridges")),
        }
    }
    let limit = match heard_at {
        Some(_) if republished > hops => Some(format!("been republished {republished} times")),
        None if crossed >= hops => Some(format!("crossed this bridge {crossed} times")),
        _ => None,
    };
    if let Some(limit) = limit {
        message.rejection = Some(format!("it is in a loop: it has {limit}"));
        // Whoever fixes the loop can send it again.
        message.remove_headers(|name| name == PATH);
        return Fate::DeadLetter;
    }
    let is_copy = heard_at.is_some() || !visited.is_empty();
    let has_exchanges = matches!(cx.definition.output, Output::Local(..) | Output::Amqp091(..));
    let sent_to = (is_copy && has_exchanges && !is_move).then(|| sent_to(message));
    entries.extend(sent_to.as_deref());
    entries.push(&entry);
    message.set_header(PATH, Value::String(entries.join(",")));
    Fate::Forward
}

fn suspect(message: &mut Message, why: &str) -> Fate {
    message.rejection = Some(format!("{SUSPECTED}{why}"));
    Fate::Park
}

/// The [`SENT_TO`] entry for the message's current address.
fn sent_to(Message { exchange, routing_key, .. }: &Message) -> String {
    format!("{SENT_TO}{:08x}", hash(&[exchange.as_bytes(), routing_key.as_bytes()]) >> 96)
}

/// Whether the message was published to another exchange or key than the last bridge sent it to.
fn is_displaced(cx: &Context, entries: &[&str], message: &Message) -> bool {
    matches!(cx.definition.input, Input::Local(..) | Input::Amqp091(..))
        && matches!(entries, [.., to, _] if to.starts_with(SENT_TO) && *to != sent_to(message))
}

/// Removes this bridge's entry from a dead letter, which has not crossed the bridge after all.
pub(crate) fn remove_last_hop(cx: &Context, message: &mut Message) {
    let Some(path) = message.properties.headers.get(PATH).and_then(Value::as_str) else { return };
    let (earlier, last) = path.rsplit_once(',').unwrap_or(("", path));
    if last.split('@').next() != Some(cx.mark.as_str()) {
        return;
    }
    let (before, previous) = earlier.rsplit_once(',').unwrap_or(("", earlier));
    let earlier = if previous.starts_with(SENT_TO) { before } else { earlier };
    if earlier.is_empty() {
        message.remove_headers(|name| name == PATH);
    } else {
        message.set_header(PATH, Value::String(earlier.to_owned()));
    }
}

/// The exchanges at the destination from which federation links have taken the message.
fn exchanges_passed(cx: &Context, message: &Message) -> Vec<String> {
    let (Output::Amqp091(uris, _), Some(Value::List(entries))) =
        (&cx.definition.output, message.properties.headers.get(RECEIVED_FROM))
    else {
        return Vec::new();
    };
    let cluster = cx.meter.destination_cluster.lock();
    let passed = |entry: &Value| {
        let Value::Map(entry) = entry else { return None };
        let text = |key| entry.get(key).and_then(Value::as_str);
        let source = text("uri").and_then(|uri| Uri::parse(uri, AMQP).ok());
        let has_name = cluster.is_some() && text("cluster-name") == cluster.as_deref();
        let is_there = |uri: &Uri| {
            text("vhost") == Some(uri.vhost())
                && (has_name || source.as_ref().is_some_and(|it| it.origin() == uri.origin()))
        };
        text("exchange").filter(|_| uris.iter().any(is_there)).map(str::to_owned)
    };
    entries.iter().filter_map(passed).collect()
}

/// Whether `path` has the entry of a bridge that heard the message at a local address, which
/// begins with the mark of the virtual host.
pub(crate) fn was_heard_at(path: &str, local: [&str; 4]) -> bool {
    let mut own = path.split(',').filter(|entry| entry.starts_with(local[0]));
    own.any(|entry| entry.split_once('@').is_some_and(|(_, at)| at == address(local)))
}

/// `None` if the bridge does not subscribe.
fn source_address(cx: &Context, message: &Message) -> Option<String> {
    let (input, key) = (&cx.definition.input, &message.routing_key);
    match input {
        Input::Local(place, _) => {
            Some(address([&cx.vhost_mark, &place.vhost, &input.binding()?.0, key]))
        }
        Input::Amqp091(uris, _) => remote_address(uris, &input.binding()?.0, key),
        Input::Amqp10(uris, topic) => topic_address(uris, topic, key),
        Input::OpenWire(uris, _) if input.subscribes() => remote_address(uris, TOPIC_EXCHANGE, key),
        Input::Mqtt(server, _) => remote_address(&server.uris, "", key),
        _ => None,
    }
}

/// Where the message was published, which may be an exchange that is bound to the bridge's.
fn published_address(cx: &Context, message: &Message) -> Option<String> {
    let Message { exchange, routing_key: key, .. } = message;
    match &cx.definition.input {
        Input::Local(place, _) => Some(address([&cx.vhost_mark, &place.vhost, exchange, key])),
        Input::Amqp091(uris, _) => remote_address(uris, exchange, key),
        _ => None,
    }
}

/// `None` if no bridge can subscribe there.
fn destination_address(cx: &Context, message: &Message) -> Option<String> {
    let Message { exchange, routing_key: key, .. } = message;
    match &cx.definition.output {
        Output::Local(place, _) => Some(address([&cx.vhost_mark, &place.vhost, exchange, key])),
        Output::Amqp091(uris, _) => remote_address(uris, exchange, key),
        Output::Amqp10(uris, topic) => topic_address(uris, topic, key),
        Output::OpenWire(uris, ..) if !exchange.is_empty() => {
            remote_address(uris, TOPIC_EXCHANGE, key)
        }
        Output::Mqtt(server) => remote_address(&server.uris, "", key),
        _ => None,
    }
}

/// The message's `key` counts only if the AMQP 1.0 address does not name a single topic.
fn topic_address(uris: &[Uri], address: &str, key: &str) -> Option<String> {
    let (exchange, name) = crate::amqp10::source::topic_of(address)?;
    let is_single = !name.is_empty() && !name.contains(['*', '>', '#', ',']);
    remote_address(uris, exchange, if is_single { name } else { key })
}

fn remote_address(uris: &[Uri], exchange: &str, key: &str) -> Option<String> {
    uris.first().map(|uri| address([&uri.origin(), uri.vhost(), exchange, key]))
}

/// A hash of server, virtual host, exchange and routing key.
fn address(parts: [&str; 4]) -> String {
    format!("{:016x}", hash(&parts.map(str::as_bytes)) >> 64)
}
