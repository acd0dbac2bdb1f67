//! A running RabbitMQ, through its management API.

use std::collections::BTreeMap;

use serde_json::Value;

use super::plugins::is_enabled;
use super::source::Source;
use super::{definitions, prometheus, translate};
use crate::conf::placeholders::Syntax;
use crate::conf::{Entry, Objects};
use crate::{Api, Error, Origin, Outcome, Plan};

/// Protocols in `/api/overview`, and the keys of their listeners.
const LISTENERS: [(&str, &str); 8] = [
    ("amqp", "listeners.tcp"),
    ("mqtt", "mqtt.listeners.tcp"),
    ("stomp", "stomp.listeners.tcp"),
    ("stream", "stream.listeners.tcp"),
    ("http", "management.tcp"),
    ("http/web-mqtt", "web_mqtt.tcp"),
    ("http/web-stomp", "web_stomp.tcp"),
    ("http/prometheus", "prometheus.tcp"),
];

const EXCHANGE_TYPES: &str = "direct fanout topic headers x-delayed-message x-message-deduplication \
                              x-consistent-hash x-modulus-hash x-random x-local-random x-jms-topic \
                              x-federation-upstream";

const QUEUES: &str = "/api/queues?columns=vhost,name,type,exclusive,messages,consumers";

/// Plans a running broker; `None` if `api` is not its management API.
pub fn plan_running(api: &dyn Api) -> Result<Option<Plan>, Error> {
    let Some(overview) = api.get("/api/overview")? else { return Ok(None) };
    let Some(version) = overview["rabbitmq_version"].as_str() else { return Ok(None) };
    let origin =
        |path: &str| Origin::whole(format!("{}/api/{path}", api.url().trim_end_matches('/')));
    let mut plan = Plan::default();
    let Some(Value::Object(document)) = api.get("/api/definitions")? else {
        return Err(Error::new(origin("definitions"), "the response is not a JSON object"));
    };
    let mut source = Source::new(origin("overview"));
    source.has_definitions = true;
    source.is_running = true;
    source.objects = definitions::split(Objects::of(document, &origin("definitions")), &mut plan);
    plan.product = format!("RabbitMQ {version}");
    // Hosted brokers may refuse these; the definitions suffice for a plan.
    let list = |path: &str, plan: &mut Plan| match api.get(path) {
        Ok(Some(Value::Array(members))) => members,
        other => {
            let why = other.err().map_or_else(|| "it is not a list".to_owned(), |error| error.what);
            let path = path.split('?').next().unwrap_or(path);
            plan.note(
                Outcome::Manual,
                Origin::whole(api.url()),
                path,
                format!("could not be read: {why}"),
            );
            Vec::new()
        }
    };
    let nodes = list("/api/nodes?columns=name,enabled_plugins", &mut plan);
    let plugins =
        nodes.first().map(|node| members(&node["enabled_plugins"]).filter_map(Value::as_str));
    source.plugins =
        plugins.map(|names| names.map(|name| (origin("nodes"), name.to_owned())).collect());
    listeners(&overview, &mut source, &mut plan);
    if nodes.len() > 1 {
        let detail = format!("has {} nodes; the plan is for one, so set [cluster]", nodes.len());
        plan.note(Outcome::Manual, origin("nodes"), "cluster", detail);
    }
    translate(source, &mut plan)?;
    for kind in members(&overview["exchange_types"]).filter_map(|kind| kind["name"].as_str()) {
        if !EXCHANGE_TYPES.split(' ').any(|known| known == kind) {
            let detail = "Isthmus does not have it; clients that declare such an exchange fail";
            plan.note(
                Outcome::Unsupported,
                origin("overview"),
                format!("exchange type {kind}"),
                detail,
            );
        }
    }
    queues(&list(QUEUES, &mut plan), &origin("queues"), &mut plan);
    clients(
        &list("/api/connections?columns=user,protocol", &mut plan),
        &origin("connections"),
        &mut plan,
    );
    Ok(Some(plan))
}

fn members(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Adds the plain listeners of the node that answers as entries.
fn listeners(overview: &Value, source: &mut Source, plan: &mut Plan) {
    let origin = source.origin.clone();
    // With another backend, internal users might not be allowed to log in.
    source.is_complete = source
        .plugins
        .as_ref()
        .is_some_and(|all| !all.iter().any(|(_, name)| name.contains("auth_")));
    let detail = "the API does not show TLS options, authentication backends, loopback_users or limits; \
                  plan the folder with rabbitmq.conf for those";
    plan.note(Outcome::Manual, origin.clone(), "configuration", detail);
    let own =
        || members(&overview["listeners"]).filter(|listener| listener["node"] == overview["node"]);
    for (protocol, key) in LISTENERS {
        let plugin = key.split('.').next().unwrap_or(key);
        let has_default = protocol == "amqp" || is_enabled(source, plugin);
        let mut add = |key: String, value: &str| {
            source.entries.push(Entry::new(&key, value, origin.clone(), Syntax::Bracketed))
        };
        let found: Vec<_> = own().filter(|listener| listener["protocol"] == protocol).collect();
        let is_web = protocol.starts_with("http");
        // Otherwise the plugin's default port would be opened.
        if found.is_empty() && has_default {
            add(if is_web { format!("{key}.listener") } else { key.to_owned() }, "none");
        }
        for (listener, number) in found.iter().zip(1..) {
            // RabbitMQ's `::` includes IPv4.
            let ip = listener["ip_address"]
                .as_str()
                .map_or("127.0.0.1", |ip| if ip == "::" { "0.0.0.0" } else { ip });
            let port = listener["port"].to_string();
            if is_web {
                add(format!("{key}.ip"), ip);
                add(format!("{key}.port"), &port);
            } else {
                add(format!("{key}.{number}"), &format!("{ip}:{port}"));
            }
        }
    }
    if own()
        .any(|listener| listener["protocol"].as_str().is_some_and(|it| it.ends_with("/prometheus")))
    {
        let mut entry =
            Entry::new(prometheus::AUTHENTICATION, "", origin.clone(), Syntax::Bracketed);
        entry.problem = Some("the API does not show it".to_owned());
        source.entries.push(entry);
    }
    for listener in own() {
        let protocol = listener["protocol"].as_str().unwrap_or_default();
        if protocol.ends_with("/ssl") || protocol.starts_with("https") {
            let detail = "is not opened: set its address, tls.certificate, tls.key and listeners.client_auth";
            plan.note(
                Outcome::Manual,
                origin.clone(),
                format!("listener {protocol} {}", listener["port"]),
                detail,
            );
        }
    }
}

fn queues(queues: &[Value], origin: &Origin, plan: &mut Plan) {
    for queue in queues {
        let name = queue["name"].as_str().unwrap_or_default();
        let name = match queue["vhost"].as_str() {
            Some("/") | None => name.to_owned(),
            Some(vhost) => format!("{name} in {vhost}"),
        };
        let messages = queue["messages"].as_u64().unwrap_or_default();
        if queue["exclusive"] == true {
            let detail = format!(
                "cannot be moved (messages: {messages}); its client declares it again on Isthmus"
            );
            let outcome = if messages > 0 { Outcome::Manual } else { Outcome::Changed };
            plan.note(outcome, origin.clone(), format!("exclusive queue {name}"), detail);
        } else if messages > 0 {
            let consumers = queue["consumers"].as_u64().unwrap_or_default();
            let detail = format!(
                "messages: {messages}, consumers: {consumers}; transfer it with `isthmus migrate start`"
            );
            plan.note(Outcome::Manual, origin.clone(), format!("backlog of {name}"), detail);
        }
    }
}

fn clients(connections: &[Value], origin: &Origin, plan: &mut Plan) {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for connection in connections {
        let text = |field: &str| connection[field].as_str().unwrap_or("unknown");
        *counts.entry((text("user"), text("protocol"))).or_default() += 1;
    }
    for ((user, protocol), count) in &counts {
        // Those of shovels and federation links.
        if !protocol.starts_with("Direct") {
            let detail = format!("{protocol} connections: {count}; point these clients at Isthmus");
            plan.note(Outcome::Manual, origin.clone(), format!("clients of {user}"), detail);
        }
    }
    let detail = "the API does not show who uses it. Replies do not cross brokers, so move such requesters \
                  and their responders together";
    plan.note(Outcome::Manual, origin.clone(), "direct reply-to", detail);
}
