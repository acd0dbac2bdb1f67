//! Permissions in the claim `authorization_details` (RFC 9396), in RabbitMQ's form:
//!
//! ```json
//! [{ "type": "rabbitmq", "locations": ["cluster:prod/vhost:shop/queue:orders-*"],
//!    "actions": ["read", "configure"] }]
//! ```
//!
//! A location has `cluster`, which must match the resource server's id, and may have `vhost`, `queue`
//! or `exchange`, and `routing-key`; what is missing is any. Values are patterns as in scopes.

use serde_json::{Map, Value};

use crate::pattern::Pattern;

/// Actions that are permissions; the others that are known are tags.
const PERMISSIONS: [&str; 3] = ["configure", "write", "read"];
const TAGS: [&str; 4] = ["administrator", "monitoring", "policymaker", "management"];

/// The claim's permissions of type `kind` for the resource server `id`, as scopes without prefix.
pub(crate) fn scopes(claims: &Map<String, Value>, kind: &str, id: &str) -> Vec<String> {
    let details = claims.get("authorization_details").and_then(Value::as_array);
    let of_type = |detail: &&Value| detail.get("type").and_then(Value::as_str) == Some(kind);
    let mut scopes = Vec::new();
    for detail in details.into_iter().flatten().filter(of_type) {
        let locations = texts(detail.get("locations"));
        let resources: Vec<String> =
            locations.into_iter().filter_map(|location| resource(location, id)).collect();
        for action in texts(detail.get("actions")) {
            if PERMISSIONS.contains(&action) {
                scopes.extend(resources.iter().map(|resource| format!("{action}:{resource}")));
            } else if TAGS.contains(&action) && !resources.is_empty() {
                scopes.push(format!("tag:{action}"));
            }
        }
    }
    scopes
}

/// One text, or a list of them.
fn texts(value: Option<&Value>) -> Vec<&str> {
    match value {
        Some(Value::String(text)) => vec![text],
        Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

/// The resource of a scope that a location stands for, if it is on this resource server.
fn resource(location: &str, id: &str) -> Option<String> {
    let attributes: Vec<(&str, &str)> =
        location.split('/').filter_map(|attribute| attribute.split_once(':')).collect();
    let value = |name: &str| attributes.iter().rfind(|(n, _)| *n == name).map(|(_, value)| *value);
    if !Pattern::parse(value("cluster")?)?.matches(id) {
        return None;
    }
    let name = match (value("queue"), value("exchange")) {
        // Scopes do not distinguish them, so two names would be permissions for four objects.
        (Some(queue), Some(exchange)) if queue != exchange => return None,
        (queue, exchange) => queue.or(exchange),
    };
    let any = |value: Option<&str>| value.unwrap_or("*").to_owned();
    Some([any(value("vhost")), any(name), any(value("routing-key"))].join("/"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(details: &Value, expected: &[&str]) {
        let Value::Object(claims) = json!({ "authorization_details": details }) else {
            unreachable!("an object")
        };
        assert_eq!(scopes(&claims, "rabbitmq", "prod"), expected);
    }

    #[test]
    fn locations_and_actions_become_scopes() {
        let detail = |kind: &str, locations: Value, actions: Value| json!({ "type": kind, "locations": locations, "actions": actions });
        let orders = "cluster:prod/vhost:shop/queue:orders-*";
        check(
            &json!([detail("rabbitmq", json!([orders]), json!(["read", "configure", "dance"]))]),
            &["read:shop/orders-*/*", "configure:shop/orders-*/*"],
        );
        let topic = "cluster:p*/exchange:amq.topic/routing-key:eu:*";
        check(
            &json!([detail("rabbitmq", json!(topic), json!("write"))]),
            &["write:*/amq.topic/eu:*"],
        );
        check(
            &json!([detail("rabbitmq", json!("cluster:*"), json!(["administrator", "read"]))]),
            &["tag:administrator", "read:*/*/*"],
        );
    }

    #[test]
    fn what_is_for_others_grants_nothing() {
        for (kind, location) in [
            ("rabbitmq", "cluster:test/vhost:*"),
            ("rabbitmq", "vhost:shop"),
            ("rabbitmq", ""),
            ("rabbitmq", "cluster:prod/queue:a/exchange:b"),
            ("kafka", "cluster:prod"),
        ] {
            let actions = ["read", "administrator"];
            check(&json!([{ "type": kind, "locations": location, "actions": actions }]), &[]);
        }
        check(&json!([{ "locations": "cluster:prod", "actions": "read" }, 7]), &[]);
        check(&json!("administrator"), &[]);
    }
}
