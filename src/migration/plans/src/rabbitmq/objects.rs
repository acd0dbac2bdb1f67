//! Decides which objects are imported, and gives each its item.

use std::collections::{HashMap, HashSet};

use isthmus_definitions::objects::vhost;
use isthmus_definitions::{Document, LeftOut, LeftOutCode, paused_kind, preview};
use serde_json::{Map, Value, json};

use super::definitions::{Object, SECTIONS};
use super::settings::{EVENT_EXCHANGE, default_queue_type};
use super::source::{Source, is_name};
use super::{permissions, queues};
use crate::Outcome::{self, Changed, Manual, Same, Unsupported, Unverified};
use crate::conf::LIVE_BRIDGES;
use crate::wider::Withheld;
use crate::{Error, Plan};

pub(super) const BUILT_IN: [&str; 5] =
    ["amq.direct", "amq.fanout", "amq.topic", "amq.headers", "amq.match"];

/// The beginnings of the names that Amazon MQ gives its own users and policies.
const OF_AMAZON: [&str; 3] =
    ["monitoring-AWS-OWNED", "AWS-DEFAULT-POLICY", "default_operator_policy_AWS_managed"];

const INACTIVE: &str =
    "RabbitMQ applies it to no queue, because classic queues lack one of its keys";

pub(super) fn plan(
    mut objects: Vec<Object>,
    source: &Source,
    plan: &mut Plan,
) -> Result<(), Error> {
    objects.iter_mut().filter(|object| !object.is_dropped).for_each(classify);
    queues::keep_delivery_limits(&mut objects, &plan.product);
    queues::keep_version(&mut objects, source, &plan.product);
    check(&mut objects, source)?;
    permissions::drop_unrestricted(&mut objects);
    drop_dangling_bindings(&mut objects, super::plugins::is_enabled(source, "event_exchange"));
    for object in objects {
        let outcome = object.notes.iter().map(|(outcome, _)| *outcome).max().unwrap_or(Same);
        let details: Vec<&str> = object.notes.iter().map(|(_, detail)| &**detail).collect();
        let detail = if details.is_empty() { "is imported".to_owned() } else { details.join("; ") };
        for (kind, part) in object.wider.iter().filter(|_| !object.is_dropped).cloned() {
            let [user, vhost] = ["user", "vhost"].map(|field| object.text(field).to_owned());
            plan.note_wider(
                kind,
                object.origin.clone(),
                Withheld::Permission { user, vhost, part },
            );
        }
        let subject = object.subject();
        let item = plan.note(outcome, object.origin, subject, detail);
        item.vendor_default = object.vendor_default && outcome <= Changed;
        item.is_advisory = !object.is_dropped
            && object.notes[object.unknown_fields..].iter().all(|(outcome, _)| *outcome < Manual);
        item.has_unknown_fields = !object.is_dropped && object.unknown_fields > 0;
        if !object.is_dropped {
            plan.define(object.section, object.value);
        }
    }
    Ok(())
}

/// Adds the objects that RabbitMQ has without a definition, or defines elsewhere.
pub(super) fn add_implied(objects: &mut Vec<Object>, source: &Source) {
    let mut implied = Vec::new();
    let queue_type = default_queue_type(source);
    for name in HashSet::from(["/", source.default_vhost()]) {
        let is_defined =
            objects.iter().any(|object| object.is("vhosts") && object.text("name") == name);
        let needs_type = queue_type.is_some() && name == source.default_vhost();
        if !is_defined && (needs_type || objects.iter().any(|object| object.text("vhost") == name))
        {
            implied.push(Object::new("vhosts", json!({ "name": name }), source.origin.clone()));
        }
    }
    if let Some(entry) = source.get("cluster_name")
        && let Some(name) = entry.text()
    {
        entry.say(Same, "becomes the global parameter cluster_name");
        let value = json!({ "name": "cluster_name", "value": name });
        implied.push(Object::new("global_parameters", value, entry.origin.clone()));
    }
    for vhost in objects.iter_mut().filter(|object| object.is("vhosts")) {
        let limits = vhost.remove("limits").map(pairs_as_object);
        if let Some(limits) =
            limits.filter(|limits| limits.as_object().is_some_and(|all| !all.is_empty()))
        {
            let value = json!({ "component": "vhost-limits", "vhost": vhost.text("name"), "name": "limits", "value": limits });
            implied.push(Object::new("parameters", value, vhost.origin.clone()));
        }
    }
    implied.sort_by_key(Object::subject);
    objects.append(&mut implied);
    let Some(queue_type) = queue_type else { return };
    // The first virtual host exists before the import, and a plan's files are also imported by hand.
    let vhosts = objects.iter_mut().filter(|object| object.is("vhosts"));
    for properties in vhosts.filter_map(|object| object.value.as_object_mut()) {
        vhost::fill_in_queue_type(properties, queue_type);
    }
}

/// `rabbitmqctl` writes some objects as lists of pairs.
fn pairs_as_object(value: Value) -> Value {
    let pair = |pair: &Value| Some((pair.get(0)?.as_str()?.to_owned(), pair.get(1)?.clone()));
    let object: Option<Map<String, Value>> =
        value.as_array().and_then(|pairs| pairs.iter().map(pair).collect());
    object.map_or(value, Value::Object)
}

/// What only the kind and the name of an object decide.
fn classify(object: &mut Object) {
    let name = object
        .value
        .get("name")
        .unwrap_or(&object.value["user"])
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let is_default = match object.section {
        _ if OF_AMAZON.iter().any(|prefix| name.starts_with(prefix))
            && !["queues", "exchanges"].contains(&object.section) =>
        {
            object.leave_out(Changed, "it belongs to Amazon MQ");
            true
        }
        "vhosts" => name == "/",
        "exchanges" if name.is_empty() || BUILT_IN.contains(&&*name) => {
            object.leave_out(Same, "it is built in");
            true
        }
        "global_parameters"
            if name == "internal_cluster_id" || object.text("value").starts_with("rabbit@") =>
        {
            object.leave_out(Same, "it identifies the old cluster");
            true
        }
        _ => false,
    };
    object.vendor_default = is_default;
    match object.section {
        _ if object.is_dropped => {}
        "queues" | "exchanges" if !object.value["arguments"]["x-internal-purpose"].is_null() => {
            object.leave_out(Changed, "federation links create their own");
        }
        "queues"
            if name.starts_with("mqtt-subscription-")
                || name.starts_with("stomp-subscription-") =>
        {
            object.leave_out(Manual, "it belongs to a subscription; let its client empty it, and subscribe again on Isthmus");
        }
        "queues" => queues::classify(object),
        "exchanges" if object.text("type") == "x-consistent-hash" => {
            object.note(Changed, "a key may go to a different queue")
        }
        "exchanges" if object.text("type").starts_with("x-") => {
            object.note(Unverified, "is imported")
        }
        "topic_permissions" => {
            let detail =
                "also applies to dead-lettering and bindings into the exchange, whatever its type";
            object.note(Changed, detail);
        }
        "policies" if queues::is_inactive(&object.value) => object.leave_out(Changed, INACTIVE),
        "policies" => note_without_effect(object),
        "parameters" => {
            classify_parameter(object);
            remove_ignored(object);
        }
        _ => {}
    }
}

fn note_without_effect(policy: &mut Object) {
    let keys = policy.value["definition"].as_object().into_iter().flat_map(Map::keys);
    let prefixes = [
        "ha-",
        "queue-",
        "max-in-memory-",
        "initial-cluster-size",
        "target-group-size",
        "x-cache-persistence",
    ];
    let keys: Vec<&str> = keys
        .map(String::as_str)
        .filter(|key| *key != "ha-mode" && prefixes.iter().any(|p| key.starts_with(p)))
        .collect();
    if !keys.is_empty() {
        let detail = format!(
            "{} has no effect on storage: all queues are stored and replicated alike",
            keys.join(", ")
        );
        policy.note(Changed, detail);
    }
}

fn classify_parameter(parameter: &mut Object) {
    match parameter.text("component") {
        "operator_policy" | "vhost-limits" => {
            let mut value = pairs_as_object(parameter.value["value"].take());
            if let Some(definition) = value.get_mut("definition") {
                *definition = pairs_as_object(definition.take());
            }
            if queues::is_inactive(&value) {
                parameter.leave_out(Changed, INACTIVE);
            } else if parameter.text("component") == "vhost-limits" {
                parameter.note(Unverified, "is imported");
            }
            parameter.value["value"] = value;
        }
        "shovel" => {
            let mut value = pairs_as_object(parameter.value["value"].take());
            // Without a fixed exchange, `drop` would also drop the messages for a missing one.
            if let Some(keys) = value.as_object_mut()
                && keys
                    .get("dest-exchange")
                    .and_then(Value::as_str)
                    .is_some_and(|it| !it.is_empty())
            {
                keys.entry("unroutable").or_insert_with(|| "drop".into());
            } else if value.is_object() && value["dest-queue"].is_null() {
                let note = "holds a message that reaches no queue, where RabbitMQ drops it; set \
                            'unroutable' to 'drop' for that";
                parameter.note(Changed, note);
            }
            parameter.value["value"] = value;
        }
        "federation-upstream" => {
            parameter.value["value"] = pairs_as_object(parameter.value["value"].take())
        }
        "federation-upstream-set" => {}
        _ => parameter.leave_out(Unsupported, "it belongs to a plugin that Isthmus does not have"),
    }
}

/// Bridges and upstreams refuse the settings that have no effect.
fn remove_ignored(parameter: &mut Object) {
    let Some(keys) = parameter.value["value"].as_object() else { return };
    let mut definition = isthmus_model::json::table(keys.clone());
    for ignored in isthmus_links::clean(parameter.text("component"), &mut definition) {
        parameter.value["value"] = isthmus_model::json::object(&definition);
        parameter.note(Changed, format!("loses a setting without an effect: {ignored}"));
    }
}

/// What identifies an object in a [`LeftOut`].
fn identity(section: &str, fields: &Map<String, Value>) -> String {
    let names = [
        "vhost",
        "name",
        "user",
        "exchange",
        "component",
        "source",
        "destination",
        "destination_type",
        "routing_key",
    ];
    json!([section, names.map(|name| fields.get(name))]).to_string()
}

/// Removes what an import would leave out.
fn check(objects: &mut [Object], source: &Source) -> Result<(), Error> {
    let mut document = Document::default();
    for (section, ..) in SECTIONS {
        let members =
            objects.iter().filter(|object| object.is(section)).map(|object| object.value.clone());
        document.set(section, members.collect::<Vec<_>>());
    }
    let left_out = preview(document, source.default_vhost(), &|_| Default::default());
    let mut by_object: HashMap<String, Vec<LeftOut>> = HashMap::new();
    for one in left_out.map_err(|error| Error::new(source.origin.clone(), error.to_string()))? {
        by_object.entry(identity(&one.section, &one.object)).or_default().push(one);
    }
    for object in objects.iter_mut().filter(|object| !object.is_dropped && !by_object.is_empty()) {
        let found = object
            .value
            .as_object()
            .and_then(|fields| by_object.get(&identity(object.section, fields)));
        for left_out in found.into_iter().flatten() {
            match paused_kind(left_out) {
                Some(_) if source.is_live => object.note(Changed, LIVE_BRIDGES),
                _ => adapt(object, left_out),
            }
        }
    }
    Ok(())
}

fn adapt(object: &mut Object, left_out: &LeftOut) {
    let outcome: Outcome =
        if left_out.code == LeftOutCode::Unsupported { Unsupported } else { Manual };
    // These errors quote the value.
    let is_quoted = left_out.reason.starts_with("invalid type")
        && ["users", "parameters"].contains(&object.section);
    let reason = if is_quoted { "a field has the wrong type" } else { &left_out.reason };
    match (object.section, left_out.field.as_deref()) {
        (_, None) if left_out.code == LeftOutCode::Reserved => object.leave_out(Changed, reason),
        ("vhosts", None) if is_name(object.text("name")) => {
            object.value = json!({ "name": object.text("name") });
            object.note(Manual, format!("is imported without its properties: {reason}"));
        }
        (_, None) => object.leave_out(outcome, reason),
        ("global_parameters", _) => {
            object.leave_out(Manual, &format!("MQTT does not use it; {}", left_out.action))
        }
        ("parameters", Some("value")) => {
            object.note(Manual, format!("{reason}; {}", left_out.action))
        }
        ("topic_permissions", _) => {
            object.value["write"] = "".into();
            object.value["read"] = "".into();
            object.note(Manual, format!("allows no routing key: {reason}"));
        }
        ("users", Some("password_hash")) => {
            object.value["password_hash"] = "".into();
            object.note(Manual, format!("is imported without a password, so set one: {reason}"));
        }
        (_, Some(field)) => {
            let (parents, name) = match field.strip_prefix("definition.") {
                Some(name) => (["/definition", "/value/definition", "/definition"], name),
                None => (["", "/limits", "/value"], field),
            };
            for parent in parents {
                object
                    .value
                    .pointer_mut(parent)
                    .and_then(Value::as_object_mut)
                    .map(|fields| fields.remove(name));
            }
            object.note(outcome, format!("is imported without {name}: {reason}"));
        }
    }
}

fn drop_dangling_bindings(objects: &mut [Object], has_events: bool) {
    let mut outcomes = HashMap::new();
    for object in objects.iter().filter(|object| ["queues", "exchanges"].contains(&object.section))
    {
        let outcome =
            object.notes.first().filter(|_| object.is_dropped).map(|(outcome, _)| *outcome);
        outcomes.insert(
            (object.section, object.text("vhost").to_owned(), object.text("name").to_owned()),
            outcome,
        );
    }
    for binding in objects.iter_mut().filter(|object| object.is("bindings")) {
        let kind = if binding.text("destination_type") == "queue" { "queues" } else { "exchanges" };
        let missing = [("exchanges", "source"), (kind, "destination")].into_iter().find_map(
            |(section, end)| {
                let name = binding.text(end);
                match outcomes.get(&(section, binding.text("vhost").to_owned(), name.to_owned())) {
                    _ if section == "exchanges"
                        && (name.is_empty() || BUILT_IN.contains(&name)) =>
                    {
                        None
                    }
                    _ if name == EVENT_EXCHANGE && end == "source" => (!has_events)
                        .then(|| (Manual, format!("{name} needs amqp.event_exchange_vhost"))),
                    Some(None) => None,
                    Some(Some(outcome)) => Some((*outcome, format!("neither is its {end}"))),
                    None if name.starts_with("amq.") => {
                        Some((Unsupported, format!("Isthmus has no {name}")))
                    }
                    None => Some((Manual, format!("its {end} is not defined"))),
                }
            },
        );
        if let Some((outcome, why)) = missing {
            binding.leave_out(outcome, &why);
        }
    }
}
