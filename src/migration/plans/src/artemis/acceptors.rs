//! `<acceptors>`.

use std::collections::{BTreeMap, BTreeSet};

use super::CATALOG;
use crate::jms::list;
use crate::jms::listeners::{Connector, Listeners, NOT_STARTED, UNREADABLE_URI, Uri};
use crate::jms::xml::Node;
use crate::{Outcome, Plan};

/// Each option, its key in `[amqp]` and `[stomp]`, and the prefixes that need no setting.
const PREFIXES: [(&str, &str, [&str; 2]); 2] = [
    ("anycastPrefix", "anycast_prefixes", ["/queue/", "queue://"]),
    ("multicastPrefix", "multicast_prefixes", ["/topic/", "topic://"]),
];

pub(super) fn plan(core: &Node, plan: &mut Plan) -> Listeners {
    let (mut listeners, mut with_core) = (Listeners::default(), None);
    let mut prefixes = Prefixes::default();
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
        let protocols =
            uri.take("protocols").unwrap_or("CORE,OPENWIRE,AMQP,STOMP").to_ascii_uppercase();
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
        prefixes.read(node, &subject, &mut uri, &served, plan);
        let has_tls = uri.take_switch("sslEnabled");
        listeners.stores.read_options(node, &mut uri, has_tls);
        let connector = Connector {
            subject,
            origin: node.origin(),
            uri,
            listener,
            has_tls,
            is_verified: false,
            is_for_browsers: false,
        };
        listeners.add(plan, &CATALOG, connector);
    }
    prefixes.set(plan);
    if let Some(node) = with_core {
        let detail = "Applications that use artemis-jms-client need another library: Qpid JMS \
                      (AMQP 1.0) or activemq-client (OpenWire).";
        node.note(plan, Outcome::Unsupported, "the Core and HornetQ protocols", detail);
    }
    listeners
}

/// The prefixes of all acceptors, by configuration key.
#[derive(Default)]
struct Prefixes<'a>(BTreeMap<String, BTreeSet<&'a str>>);

impl<'a> Prefixes<'a> {
    fn read(
        &mut self,
        node: &Node,
        subject: &str,
        uri: &mut Uri<'a>,
        served: &[&str],
        plan: &mut Plan,
    ) {
        for (option, key, understood) in PREFIXES {
            let Some(prefixes) = uri.take(option) else { continue };
            let prefixes = Vec::from_iter(list(prefixes).filter(|it| !understood.contains(it)));
            let protocols = served.iter().filter(|it| matches!(**it, "AMQP" | "STOMP"));
            let keys = Vec::from_iter(protocols.map(|it| format!("{}.{key}", it.to_lowercase())));
            let (outcome, detail) = if prefixes.is_empty() {
                (Outcome::Same, "Isthmus understands this prefix.".to_owned())
            } else if keys.is_empty() {
                (
                    Outcome::Manual,
                    "These protocols keep it in the name. Remove it in the clients.".to_owned(),
                )
            } else {
                let detail = format!(
                    "It is in {}, for all listeners. Other protocols keep it in the name, and \
                     STOMP's MESSAGE frames have /queue/ or /topic/ instead.",
                    keys.join(" and ")
                );
                for key in keys {
                    self.0.entry(key).or_default().extend(&prefixes);
                }
                (Outcome::Changed, detail)
            };
            node.note(plan, outcome, format!("{subject}: {option}"), detail);
        }
    }

    fn set(self, plan: &mut Plan) {
        for (key, prefixes) in self.0 {
            plan.set(&key, Vec::from_iter(prefixes));
        }
    }
}
