//! How queues behave differently, and RabbitMQ 3's quorum queues, which have no delivery limit.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::definitions::Object;
use super::plugins::DEDUPLICATION;
use crate::Outcome::{Changed, Manual};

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
                      above 4 are strict, and reject-publish applies at the exact limit";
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
    let version = product.strip_prefix("RabbitMQ ");
    if version.is_some_and(|version| !version.starts_with("3.")) {
        return;
    }
    let mut vhosts = BTreeMap::new();
    for object in objects.iter_mut() {
        let value = &object.value;
        let (field, types) = match object.section {
            "queues" => ("vhost", [&value["type"], &value["arguments"]["x-queue-type"]]),
            "vhosts" => ("name", [value, &value["metadata"]].map(|it| &it["default_queue_type"])),
            _ => continue,
        };
        if object.is_dropped || types.iter().all(|kind| **kind != "quorum") {
            continue;
        }
        if version.is_some() {
            vhosts.insert(object.text(field).to_owned(), object.origin.clone());
        } else {
            let detail = "the default delivery limit of quorum queues is 20, as in RabbitMQ 4; \
                          for RabbitMQ 3, add rabbit_version to the definitions and plan again";
            object.note(Changed, detail);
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
            other.note(Manual, detail);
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
