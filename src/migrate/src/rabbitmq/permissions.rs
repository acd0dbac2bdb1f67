//! Permissions that would grant more in Isthmus than in RabbitMQ.

use std::collections::{BTreeSet, HashMap, HashSet};

use regex::Regex;
use serde_json::Value;

use super::definitions::Object;
use super::objects::BUILT_IN;
use crate::Outcome;
use crate::conf::placeholders::Syntax;

/// With more exchanges in a virtual host, only the built-in ones are excluded: the cost is their
/// number times that of the users.
const EXCHANGES_MAX: usize = 200;

pub(super) fn narrow(objects: &mut [Object]) {
    let exchanges = exchanges(objects);
    for object in objects {
        if object.is("topic_permissions") {
            escape_variables(object);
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

/// `%u` and `%c` are variables only in Isthmus. Its `{username}` also matches in MQTT's notation, so
/// the user `a/b` would get keys of the user `a`.
fn escape_variables(permission: &mut Object) {
    let user = permission.text("user").to_owned();
    for field in ["write", "read"] {
        if let Some(Value::String(pattern)) = permission.value.get_mut(field) {
            if user.contains(['/', '*', '+']) {
                *pattern = pattern.replace("{username}", &regex::escape(&user));
            }
            *pattern = pattern.replace("%u", r"\x25u").replace("%c", r"\x25c");
        }
    }
}

/// In RabbitMQ, a subscriber needs permissions on its queue. Over MQTT and STOMP, Isthmus asks only for
/// read permission on the exchange, and the console's listener always serves both.
fn withhold_subscriptions(permission: &mut Object, own: &BTreeSet<String>) {
    let has = |field| !["", "^$"].contains(&permission.text(field));
    let (has_write, read) = (has("write"), permission.text("read").to_owned());
    if !has("read") || has_write && has("configure") {
        return;
    }
    let is_listed = own.len() <= EXCHANGES_MAX;
    let names = BUILT_IN.into_iter().chain(["amq.mqtt.system"]);
    let names = names.chain(own.iter().filter(|_| is_listed).map(String::as_str));
    // A pattern with look-around may match any of them.
    let pattern = Regex::new(&read).ok();
    let readable =
        names.filter(|name| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name)));
    let readable: Vec<String> = readable.map(regex::escape).collect();
    if !has_write && !readable.is_empty() {
        permission.value["read"] =
            format!("^(?!(?:{})$)(?s:.*?)(?:{read})", readable.join("|")).into();
        let detail = "read excludes the exchanges, because it would allow MQTT and STOMP subscriptions; \
                      exclude those that you add, too";
        permission.note(Outcome::Changed, detail);
    }
    // With write it may bind an existing queue, which needs read permission on the exchange.
    if !is_listed || has_write && !readable.is_empty() {
        let detail = "over MQTT and STOMP it can subscribe to the exchanges that read matches, without \
                      permissions on a queue; narrow read if it must not";
        permission.note(Outcome::Manual, detail);
    }
}
