//! Permissions that would grant more in Isthmus than in RabbitMQ.

use std::collections::{BTreeSet, HashMap, HashSet};

use regex::Regex;
use serde_json::Value;

use super::definitions::Object;
use super::objects::BUILT_IN;
use super::settings::EVENT_EXCHANGE;
use crate::Outcome;
use crate::conf::placeholders::Syntax;
use crate::wider::{Exclusion, WiderAccess, excluding};

/// The most exchanges that a pattern excludes by name.
const EXCHANGES_MAX: usize = 200;

pub(super) fn narrow(objects: &mut [Object], event_vhost: Option<&str>) {
    let mut exchanges = exchanges(objects);
    if let Some(vhost) = event_vhost {
        exchanges.entry(vhost.to_owned()).or_default().insert(EVENT_EXCHANGE.to_owned());
    }
    for object in objects {
        if object.is("topic_permissions") {
            escape_variables(object);
            note_client_id(object);
        } else if object.is("permissions") {
            let own = exchanges.get(object.text("vhost"));
            withhold_subscriptions(object, own.unwrap_or(&BTreeSet::new()));
        }
    }
}

/// Drops the permissions that a topic permission would have restricted, if that is not imported.
pub(super) fn drop_unrestricted(objects: &mut [Object]) {
    // An unknown user or virtual host may be any.
    let known = |object: &Object, field| {
        let name = object.text(field);
        (!name.is_empty() && Syntax::Bracketed.unresolved(name, true).is_none())
            .then(|| name.to_owned())
    };
    let dropped =
        objects.iter().filter(|object| object.section == "topic_permissions" && object.is_dropped);
    let dropped: HashSet<_> =
        dropped.map(|object| (known(object, "user"), known(object, "vhost"))).collect();
    for object in objects.iter_mut().filter(|object| object.is("permissions")) {
        let [users, vhosts] =
            ["user", "vhost"].map(|field| [None, Some(object.text(field).to_owned())]);
        if users
            .iter()
            .any(|user| vhosts.iter().any(|vhost| dropped.contains(&(user.clone(), vhost.clone()))))
        {
            object.leave_out(Outcome::Manual, "neither is a topic permission that restricts it");
        }
    }
}

/// By virtual host, without those that have a queue's name.
fn exchanges(objects: &[Object]) -> HashMap<String, BTreeSet<String>> {
    let mut exchanges: HashMap<String, BTreeSet<String>> = HashMap::new();
    for exchange in objects.iter().filter(|object| object.is("exchanges")) {
        exchanges
            .entry(exchange.text("vhost").to_owned())
            .or_default()
            .insert(exchange.text("name").to_owned());
    }
    for queue in objects.iter().filter(|object| object.is("queues")) {
        exchanges.get_mut(queue.text("vhost")).map(|names| names.remove(queue.text("name")));
    }
    exchanges
}

/// `%u` and `%c` are variables only in Isthmus. Its other variables also match in MQTT's notation, so
/// the user `a/b` would get keys of the user `a`.
fn escape_variables(permission: &mut Object) {
    let values = [("{username}", "user"), ("{vhost}", "vhost")]
        .map(|(variable, field)| (variable, permission.text(field).to_owned()));
    for field in ["write", "read"] {
        if let Some(Value::String(pattern)) = permission.value.get_mut(field) {
            // RabbitMQ does not escape values, so a dot matches a slash there too.
            for (variable, value) in values.iter().filter(|(_, it)| it.contains(['/', '*', '+'])) {
                *pattern = pattern.replace(variable, &regex::escape(value));
            }
            *pattern = pattern.replace("%u", r"\x25u").replace("%c", r"\x25c");
        }
    }
}

fn note_client_id(permission: &mut Object) {
    let has_id = ["write", "read"].map(|field| permission.text(field).contains("{client_id}"));
    let fields: &[&str] = match has_id {
        [true, true] => &["write", "read"],
        [true, false] => &["write"],
        [false, true] => &["read"],
        [false, false] => return,
    };
    let exchange = Some(permission.text("exchange").to_owned());
    let effect = "a pattern with {client_id} allows no routing key";
    let part = Exclusion { exchange, fields, names: None, effect };
    permission.wider.push((WiderAccess::ClientIdNotation, part));
}

/// In RabbitMQ, a subscriber needs permissions on its queue. Over MQTT and STOMP, Isthmus asks only for
/// read permission on the exchange, and the console's listener always serves both.
fn withhold_subscriptions(permission: &mut Object, own: &BTreeSet<String>) {
    let has = |field| !["", "^$"].contains(&permission.text(field));
    let (has_write, read) = (has("write"), permission.text("read").to_owned());
    if !has("read") || has_write && has("configure") {
        return;
    }
    let names = BUILT_IN.into_iter().chain(["amq.mqtt.system"]);
    let names = names.chain(own.iter().map(String::as_str));
    // A pattern with look-around may match any of them.
    let pattern = Regex::new(&read).ok();
    let readable =
        names.filter(|name| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name)));
    let readable: Vec<String> = readable.take(EXCHANGES_MAX + 1).map(regex::escape).collect();
    let (names, effect) = match readable.len() {
        0 => return,
        1..=EXCHANGES_MAX => {
            (Some(readable.join("|")), "the user cannot bind or subscribe to exchanges")
        }
        _ => (
            None,
            "the user has no read permission, because it matches too many exchanges to exclude",
        ),
    };
    // With write it may bind an existing queue, which needs read permission on the exchange.
    if let Some(names) = names.as_ref().filter(|_| !has_write) {
        permission.value["read"] = excluding(&read, names).into();
        let detail = "read excludes the exchanges, because it would allow MQTT and STOMP subscriptions; \
                      exclude those that you add, too";
        permission.note(Outcome::Changed, detail);
    } else {
        let part = Exclusion { exchange: None, fields: &["read"], names, effect };
        permission.wider.push((WiderAccess::ExchangeSubscriptions, part));
    }
}
