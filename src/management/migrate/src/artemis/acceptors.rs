//! `<acceptors>`.

use super::CATALOG;
use crate::jms::list;
use crate::jms::listeners::{Connector, Listeners, NOT_STARTED, UNREADABLE_URI, Uri};
use crate::jms::xml::Node;
use crate::{Outcome, Plan};

/// The prefixes of destinations that Isthmus understands.
const PREFIXES: [(&str, [&str; 2]); 2] =
    [("anycastPrefix", ["/queue/", "queue://"]), ("multicastPrefix", ["/topic/", "topic://"])];

pub(super) fn plan(core: &Node, plan: &mut Plan) -> Listeners {
    let (mut listeners, mut with_core) = (Listeners::default(), None);
    for node in core.all(&["acceptors", "acceptor"]) {
        let name = node.value("name").unwrap_or("without a name");
        let subject = format!("acceptor {name}");
        let Some(mut uri) = Uri::parse(&node.text) else {
            node.note(plan, Outcome::Manual, subject, UNREADABLE_URI);
            continue;
        };
        if uri.scheme != "tcp" {
            let detail = "Isthmus accepts only tcp:// connections.";
            node.note(plan, Outcome::Unsupported, subject, detail);
            continue;
        }
        if uri.take("autoStart").is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
            node.note(plan, Outcome::Changed, subject, NOT_STARTED);
            continue;
        }
        if uri.take("securityDomain").is_some() {
            let detail = "It has no listener, because its securityDomain has its own users, and \
                          all listeners have the same. Add it to [listeners] if all may use it.";
            node.note(plan, Outcome::Manual, subject, detail);
            continue;
        }
        let protocols = uri.take("protocols").unwrap_or("CORE,OPENWIRE").to_ascii_uppercase();
        let (native, served): (Vec<_>, Vec<_>) =
            list(&protocols).partition(|protocol| matches!(*protocol, "CORE" | "HORNETQ"));
        if !native.is_empty() {
            with_core.get_or_insert(node);
        }
        // Every acceptor takes WebSockets, but only `any` does here.
        let is_for_websockets = name.split(['-', '_']).any(|word| {
            matches!(&*word.to_ascii_lowercase(), "ws" | "wss" | "websocket" | "websockets")
        });
        let listener = match served[..] {
            _ if is_for_websockets => "any",
            ["AMQP"] => "amqp",
            ["STOMP"] => "stomp",
            ["MQTT"] => "mqtt",
            _ => "any",
        };
        let is_default = name == "hornetq";
        for (option, understood) in PREFIXES {
            let Some(prefixes) = uri.take(option) else { continue };
            let (outcome, detail) = match list(prefixes).all(|it| understood.contains(&it)) {
                true => (Outcome::Same, "Isthmus understands this prefix."),
                false => (
                    if is_default { Outcome::Changed } else { Outcome::Manual },
                    "Isthmus keeps this prefix as part of the name. Remove it in the clients.",
                ),
            };
            node.note(plan, outcome, format!("{subject}: {option}"), detail).vendor_default =
                is_default;
        }
        let has_tls = uri.take_switch("sslEnabled");
        let connector = Connector { subject, origin: node.origin(), uri, listener, has_tls };
        listeners.add(plan, &CATALOG, connector);
    }
    if let Some(node) = with_core {
        let detail = "Applications that use artemis-jms-client need another library: Qpid JMS \
                      (AMQP 1.0) or activemq-client (OpenWire).";
        node.note(plan, Outcome::Unsupported, "the Core and HornetQ protocols", detail);
    }
    listeners
}
