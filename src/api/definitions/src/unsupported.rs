//! What RabbitMQ's definitions contain and Isthmus does not have.

use isthmus_api::field;
use isthmus_api::policies::Parameter;
use serde_json::Value;

use crate::objects::parameter::{BRIDGE_COMPONENT, CLUSTER_NAME, UPSTREAM_COMPONENT, VALUE};
use crate::{LeftOut, LeftOutCode};

/// Something that is imported and has no effect here.
fn without_effect(section: &str, entry: &Value, reason: &str, action: &str) -> LeftOut {
    let left_out = LeftOut::new(section, entry, LeftOutCode::Unsupported, reason, action);
    left_out.field(if section == "vhosts" { "tracing" } else { VALUE })
}

/// What a virtual host asks for in vain, if it does.
pub(crate) fn tracing(entry: &Value) -> Option<LeftOut> {
    let is_traced = entry.get("tracing").and_then(Value::as_bool).unwrap_or(false);
    let (reason, action) =
        ("there is no firehose tracer", "use `isthmus trace` to follow messages");
    is_traced.then(|| without_effect("vhosts", entry, reason, action))
}

/// Why a parameter of a plugin has no effect yet. The parameter itself is kept.
pub(crate) fn parameter(component: &str, entry: &Value) -> Option<LeftOut> {
    let (reason, action) = match component {
        BRIDGE_COMPONENT => (
            "the shovel is imported as a bridge, and paused",
            "resume it when no other broker runs it: isthmus bridges resume NAME",
        ),
        UPSTREAM_COMPONENT => (
            "the upstream is imported, and paused",
            "resume it when no other broker with this cluster name uses it: isthmus federation resume NAME",
        ),
        _ => return None,
    };
    Some(without_effect("parameters", entry, reason, action))
}

/// "bridge" or "upstream", if the entry reports one that was imported and paused. The report's codes
/// are public, and have none for this.
pub fn paused_kind(entry: &LeftOut) -> Option<&'static str> {
    let kind = match entry.object.get(field!(Parameter, component))?.as_str()? {
        BRIDGE_COMPONENT => "bridge",
        UPSTREAM_COMPONENT => "upstream",
        _ => return None,
    };
    (entry.code == LeftOutCode::Unsupported && entry.field.as_deref() == Some(VALUE))
        .then_some(kind)
}

/// Whether a global parameter only describes the exported cluster: its id, or the default name,
/// which is that of its first node.
pub(crate) fn is_of_exported_cluster(name: &str, value: &Value) -> bool {
    let is_node_name = value.as_str().is_some_and(|text| text.starts_with("rabbit@"));
    name == "internal_cluster_id" || (name == CLUSTER_NAME && is_node_name)
}

/// What a global parameter asks for in vain. The parameter itself is kept.
pub(crate) fn global_parameter(name: &str, entry: &Value) -> Option<LeftOut> {
    let is_of_mqtt = ["mqtt_port_to_vhost_mapping", "mqtt_default_vhosts"].contains(&name);
    let reason = "the parameter is kept, but MQTT does not use it";
    let action = "have MQTT clients log in as VHOST:USER to choose their virtual host";
    is_of_mqtt.then(|| without_effect("global_parameters", entry, reason, action))
}
