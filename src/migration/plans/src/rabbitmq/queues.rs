//! How queues behave differently, and the rules for them that depend on RabbitMQ's version.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::definitions::Object;
use super::plugins::DEDUPLICATION;
use super::source::Source;
use crate::Outcome::{Changed, Manual};
use crate::Plan;

/// The keys of `rabbitmq.conf` that earlier releases refuse.
const KEYS_OF_4_3: [&str; 4] = [
    "consumer_disconnected_timeout",
    "consumer_timeout_response",
    "max_channels",
    "max_channels_per_connection",
];

/// The major and minor version in a plan's product.
fn version(product: &str) -> Option<(u32, u32)> {
    let mut numbers = product.strip_prefix("RabbitMQ ")?.split('.').map(|it| it.parse().ok());
    Some((numbers.next()??, numbers.next().flatten().unwrap_or(0)))
}

/// The version in the product, or else the one that the configuration reveals.
fn source_version(source: &Source, product: &str) -> Option<(u32, u32)> {
    let has_new_keys = source.entries.iter().any(|entry| KEYS_OF_4_3.contains(&&*entry.key));
    version(product).or(has_new_keys.then_some((4, 3)))
}

/// Adds the global parameter that selects the rules of 4.3, if the source has these.
pub(super) fn keep_version(objects: &mut Vec<Object>, source: &Source, product: &str) {
    const NAME: &str = "rabbitmq_version";
    if source_version(source, product).is_none_or(|version| version < (4, 3))
        || objects.iter().any(|it| it.is("global_parameters") && it.text("name") == NAME)
    {
        return;
    }
    let value = json!({ "name": NAME, "value": "4.3" });
    let detail = "is added, so that the quorum queues of all virtual hosts follow RabbitMQ 4.3";
    let parameter = Object::new("global_parameters", value, source.origin.clone());
    objects.push_mut(parameter).note(Changed, detail);
}

/// Keeps the source's default consumer timeout, and reports what differs for all queues.
pub(super) fn keep_rules(source: &Source, plan: &mut Plan) {
    let version = source_version(source, &plan.product);
    let mut details = vec!["classic queues also set x-delivery-count"];
    if version.is_none() {
        details.push(
            "the version is unknown, so quorum queues have a default delivery limit of 20 and count \
             nacks, as in RabbitMQ 4.0 to 4.2. For another version, add rabbit_version to the \
             definitions and plan again",
        );
    }
    if source.entries.iter().all(|entry| entry.key != "consumer_timeout") {
        // A guess could end consumers for which the operator has raised the timeout.
        if source.is_running || !source.is_complete {
            details
                .push("consumer_timeout is unknown, so there is none; see amqp.consumer_timeout");
        } else if version.is_none_or(|version| version >= (3, 9)) {
            plan.set("amqp.consumer_timeout", "30m");
        }
    }
    plan.note(Changed, source.origin.clone(), "all queues", details.join("; "));
}

pub(super) fn classify(queue: &mut Object) {
    // Exports of 3.8 to 3.13 repeat the type, or have it only here.
    if let Some(kind) = queue.remove("type").filter(|kind| kind == "quorum" || kind == "stream")
        && (queue.value["arguments"].is_object() || queue.value["arguments"].is_null())
    {
        queue.value["arguments"]["x-queue-type"] = kind;
    }
    let arguments = queue.value["arguments"].clone();
    if arguments["x-queue-type"] == "quorum" {
        let detail = "under a delivery limit a requeued message keeps its position, priorities \
                      are strict, and reject-publish applies at the exact limit";
        queue.note(Changed, detail);
    } else if arguments["x-queue-type"] == "stream" {
        queue.note(Changed, "its retention is stricter; see the guide to streams");
    } else if !arguments["x-max-priority"].is_null() {
        queue.note(Changed, "an AMQP 1.0 message without a priority has 4 instead of 0");
    } else if !arguments["x-max-length-bytes"].is_null() {
        queue.note(Changed, "only bodies count towards its size, also for AMQP 1.0 messages");
    } else if !arguments["x-message-deduplication"].is_null() {
        queue.note(Changed, DEDUPLICATION);
    }
}

/// Whether RabbitMQ applies a policy to no queue, while Isthmus may apply it.
pub(super) fn is_inactive(policy: &Value) -> bool {
    let has = |key: &str| !policy["definition"][key].is_null();
    policy["apply-to"] == "classic_queues" && (has("delivery-limit") || has("dead-letter-strategy"))
}

/// Adds an operator policy that lifts the default limit, since explicit limits still win over it.
pub(super) fn keep_delivery_limits(objects: &mut Vec<Object>, product: &str) {
    if version(product).is_none_or(|(major, _)| major > 3) {
        return;
    }
    // Applications may declare quorum queues in any virtual host.
    let (mut vhosts, mut with_quorum_queues) = (BTreeMap::new(), BTreeSet::new());
    for object in objects.iter().filter(|object| !object.is_dropped) {
        let value = &object.value;
        let (field, types) = match object.section {
            "queues" => ("vhost", [&value["type"], &value["arguments"]["x-queue-type"]]),
            "vhosts" => ("name", [value, &value["metadata"]].map(|it| &it["default_queue_type"])),
            _ => continue,
        };
        if object.is("vhosts") {
            vhosts.insert(object.text(field).to_owned(), object.origin.clone());
        }
        if types.iter().any(|kind| **kind == "quorum") {
            with_quorum_queues.insert(object.text(field).to_owned());
        }
    }
    for other in objects.iter_mut().filter(|object| object.is("parameters")) {
        let policy = &other.value["value"];
        if other.text("component") == "operator_policy"
            && vhosts.contains_key(other.text("vhost"))
            && matches!(
                policy["apply-to"].as_str(),
                None | Some("all" | "queues" | "quorum_queues")
            )
            && policy["definition"]["delivery-limit"].is_null()
        {
            let detail = "its quorum queues get a delivery limit of 20; to keep none, add a copy for \
                          quorum_queues with delivery-limit -1 and a higher priority";
            let is_in_use = with_quorum_queues.contains(other.text("vhost"));
            other.note(if is_in_use { Manual } else { Changed }, detail);
        }
    }
    for (vhost, origin) in vhosts {
        let value = json!({
            "component": "operator_policy", "vhost": vhost, "name": "no-default-delivery-limit",
            "value": {
                "pattern": ".*", "apply-to": "quorum_queues", "priority": i32::MIN,
                "definition": { "delivery-limit": -1 },
            },
        });
        let detail = "is added, because quorum queues have no default delivery limit in RabbitMQ 3";
        objects.push_mut(Object::new("parameters", value, origin)).note(Changed, detail);
    }
}
