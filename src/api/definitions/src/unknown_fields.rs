//! Finds fields that an import ignores, which are usually typing errors.

use std::collections::HashSet;

use serde_json::{Value, json};

use crate::left_out::CORRECT;
use crate::objects::parameter::{BRIDGE_COMPONENT, UPSTREAM_COMPONENT, UPSTREAM_SET_COMPONENT};
use crate::objects::query;
use crate::{Document, LeftOut, LeftOutCode};

/// What Isthmus and RabbitMQ export or read. Policies and the AWS sections check their own fields.
const FIELDS: [(&str, &str); 9] = [
    (
        "vhosts",
        "name description tags default_queue_type metadata limits tracing protected_from_deletion",
    ),
    (
        "users",
        "name password password_hash hashing_algorithm tags loopback_only limits team team_limits",
    ),
    ("permissions", "user vhost configure write read publish subscribe topic_exchange"),
    ("topic_permissions", "user vhost exchange write read"),
    ("parameters", "vhost component name value"),
    ("global_parameters", "name value"),
    ("exchanges", "vhost name type durable auto_delete internal arguments"),
    ("queues", "vhost name type durable auto_delete exclusive arguments attributes tags"),
    ("bindings", "vhost source destination destination_type routing_key arguments properties_key"),
];

const COMPONENTS: [&str; 6] = [
    BRIDGE_COMPONENT,
    UPSTREAM_COMPONENT,
    UPSTREAM_SET_COMPONENT,
    query::COMPONENT,
    "operator_policy",
    "vhost-limits",
];

impl Document {
    /// The fields of its objects that have no meaning.
    pub fn unknown_fields(&self) -> Vec<LeftOut> {
        let mut found = Vec::new();
        for (section, known) in FIELDS {
            for entry in self.section(section) {
                let fields = entry.as_object().into_iter().flat_map(|fields| fields.keys());
                for field in fields.filter(|field| known.split(' ').all(|it| it != *field)) {
                    let reason =
                        format!("unknown field; the fields are {}", known.replace(' ', ", "));
                    let report =
                        LeftOut::new(section, entry, LeftOutCode::Invalid, reason, CORRECT);
                    found.push(report.field(field.as_str()));
                }
            }
        }
        found.extend(self.ignored_vhost_limits().chain(self.unknown_components()));
        found
    }

    /// Such a parameter is stored, as a plugin's is in RabbitMQ, but nothing reads it.
    fn unknown_components(&self) -> impl Iterator<Item = LeftOut> {
        let is_unknown = |entry: &&Value| {
            entry["component"].as_str().is_some_and(|it| !COMPONENTS.contains(&it))
        };
        self.section("parameters").iter().filter(is_unknown).map(|entry| {
            let reason = format!("unknown component; the components are {}", COMPONENTS.join(", "));
            LeftOut::new("parameters", entry, LeftOutCode::Invalid, reason, CORRECT)
                .field("component")
        })
    }

    /// RabbitMQ's exports repeat the limits of a virtual host there, but only the parameter sets them.
    fn ignored_vhost_limits(&self) -> impl Iterator<Item = LeftOut> {
        let parameters = self.section("parameters").iter();
        let limits = parameters.filter(|it| it["component"] == "vhost-limits");
        let limited: HashSet<_> = limits.filter_map(|it| it["vhost"].as_str()).collect();
        let is_ignored = move |entry: &&Value| {
            let is_empty = [json!(null), json!([]), json!({})].contains(&entry["limits"]);
            !is_empty && entry["name"].as_str().is_some_and(|name| !limited.contains(name))
        };
        self.section("vhosts").iter().filter(is_ignored).map(|entry| {
            let reason =
                "it has no effect; write them as a parameter with the component vhost-limits";
            LeftOut::new("vhosts", entry, LeftOutCode::Invalid, reason, CORRECT).field("limits")
        })
    }
}
