//! `<transportConnectors>`.

use super::CATALOG;
use crate::jms::listeners::{Connector, Listeners, NOT_STARTED, UNREADABLE_URI, Uri};
use crate::jms::xml::Node;
use crate::{Origin, Outcome, Plan};

/// Every Amazon MQ broker has these.
const AMAZON: [(&str, &str); 5] = [
    ("OpenWire", "ssl://0.0.0.0:61617"),
    ("AMQP", "amqp+ssl://0.0.0.0:5671"),
    ("STOMP", "stomp+ssl://0.0.0.0:61614"),
    ("MQTT", "mqtt+ssl://0.0.0.0:8883"),
    ("WebSocket", "wss://0.0.0.0:61619"),
];

pub(super) fn plan(broker: &Node, is_amazon: bool, plan: &mut Plan) -> Listeners {
    let mut listeners = Listeners::default();
    for connector in broker.all(&["transportConnectors", "transportConnector"]) {
        let name = connector.value("name").unwrap_or("without a name");
        if connector.peek("autoStart").is_some() && connector.flag("autoStart") != Some(true) {
            let subject = format!("transportConnector {name}");
            connector.cover().note(plan, Outcome::Changed, subject, NOT_STARTED);
        } else if !is_amazon {
            let uri = connector.value("uri").unwrap_or_default();
            add(&mut listeners, name, uri, connector.origin(), plan);
        }
    }
    listeners.stores.read_context(broker);
    // Each of its connectors is reported from the catalog.
    broker.all(&["networkConnectors"]);
    if is_amazon {
        for (name, uri) in AMAZON {
            add(&mut listeners, name, uri, broker.origin(), plan);
        }
    }
    if listeners.has("stomp") {
        let detail = "They get ActiveMQ's dialect, without the jms-object transformations. Bodies \
                      can have 16 MiB. See docs/guides/activemq-differences.md#stomp.";
        broker.note(plan, Outcome::Changed, "STOMP clients", detail);
    }
    listeners
}

pub(super) fn add(
    listeners: &mut Listeners,
    name: &str,
    uri: &str,
    origin: Origin,
    plan: &mut Plan,
) {
    let subject = format!("transportConnector {name}");
    let Some(uri) = Uri::parse(uri) else {
        plan.note(Outcome::Manual, origin, subject, UNREADABLE_URI);
        return;
    };
    let scheme = uri.scheme.to_ascii_lowercase();
    let transport = scheme.split('+').next().unwrap_or_default();
    let listener = match transport {
        "tcp" | "nio" | "ssl" | "auto" | "ws" | "wss" => "any",
        "amqp" => "amqp",
        "stomp" => "stomp",
        "mqtt" => "mqtt",
        _ => {
            let detail = format!("Isthmus has no {transport} transport. Use tcp:// or ssl://.");
            plan.note(Outcome::Unsupported, origin, subject, detail);
            return;
        }
    };
    let is_for_browsers = transport.starts_with("ws");
    let has_tls = transport == "wss" || scheme.split('+').any(|part| part == "ssl");
    if matches!(listener, "stomp" | "any") {
        let suffix = if has_tls { "s" } else { "" };
        plan.set(&format!("listeners.stomp_dialect.{listener}{suffix}"), "activemq");
    }
    let is_verified = !matches!(transport, "amqp" | "mqtt" | "auto" | "ws" | "wss");
    listeners.add(
        plan,
        &CATALOG,
        Connector { subject, origin, uri, listener, has_tls, is_verified, is_for_browsers },
    );
}
