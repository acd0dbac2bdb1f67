//! What RabbitMQ's definitions contain and Isthmus does not have.

use serde_json::Value;

use crate::{LeftOut, LeftOutCode};

/// Global parameters that describe the cluster that the definitions were exported from.
const OF_EXPORTED_CLUSTER: [&str; 2] = ["cluster_name", "internal_cluster_id"];

/// Something that is imported and has no effect here.
fn without_effect(section: &str, entry: &Value, reason: &str, action: &str) -> LeftOut {
    let left_out = LeftOut::new(section, entry, LeftOutCode::Unsupported, reason, action);
    left_out.field(if section == "vhosts" { "tracing" } else { "value" })
}

/// What a virtual host asks for in vain, if it does.
pub(crate) fn tracing(entry: &Value) -> Option<LeftOut> {
    let is_traced = entry.get("tracing").and_then(Value::as_bool).unwrap_or(false);
    let (reason, action) = ("messages cannot be traced", "nothing: it has no effect on clients");
    is_traced.then(|| without_effect("vhosts", entry, reason, action))
}

/// What a parameter of a plugin asks for in vain. The parameter itself is kept.
pub(crate) fn parameter(component: &str, entry: &Value) -> Option<LeftOut> {
    let (reason, action) = match component {
        "shovel" => (
            "the shovel is imported as a bridge, and paused",
            "resume it when no other broker runs it: isthmus bridges resume NAME",
        ),
        "federation-upstream" | "federation-upstream-set" => (
            "the parameter is kept, but Isthmus has no federation",
            "forward the messages with a bridge",
        ),
        _ => return None,
    };
    Some(without_effect("parameters", entry, reason, action))
}

/// Whether a global parameter only describes the exported cluster.
pub(crate) fn is_of_exported_cluster(name: &str) -> bool {
    OF_EXPORTED_CLUSTER.contains(&name)
}

/// What a global parameter asks for in vain. The parameter itself is kept.
pub(crate) fn global_parameter(name: &str, entry: &Value) -> Option<LeftOut> {
    let is_of_mqtt = ["mqtt_port_to_vhost_mapping", "mqtt_default_vhosts"].contains(&name);
    let reason = "the parameter is kept, but MQTT does not use it";
    let action = "have MQTT clients log in as VHOST:USER to choose their virtual host";
    is_of_mqtt.then(|| without_effect("global_parameters", entry, reason, action))
}
