//! Static shovels. They become shovel parameters, which an import pauses.

use serde_json::{Map, Value, json};

use super::definitions::Object;
use super::erlang::{Kind, Term};
use crate::conf::placeholders::Syntax;
use crate::{Origin, Outcome, Plan, SourceFile};

const SCHEMES: [&str; 2] = ["amqp://", "amqps://"];

struct Shovel<'a> {
    name: &'a str,
    file: &'a SourceFile,
    value: Map<String, Value>,
    /// The items for what is not imported.
    notes: Vec<(Origin, String, &'static str)>,
}

pub(super) fn read(list: &Term<'_>, file: &SourceFile, objects: &mut Vec<Object>, plan: &mut Plan) {
    let origin = |term: &Term<'_>| file.at(term.offset(&file.text));
    if list.list().is_some_and(<[_]>::is_empty) {
        plan.note(Outcome::Same, origin(list), "shovels", "is empty").vendor_default = true;
    }
    for term in list.list().unwrap_or(std::slice::from_ref(list)) {
        let Some((name, options)) = term.pair() else {
            plan.note(
                Outcome::Manual,
                origin(term),
                "shovel",
                "is not imported: expected {NAME, [OPTIONS]}",
            );
            continue;
        };
        let mut shovel = Shovel { name, file, value: Map::new(), notes: Vec::new() };
        shovel.options("", options);
        let problem = Syntax::Bracketed.unresolved(term.source, true).or_else(|| shovel.problem());
        for (origin, subject, detail) in shovel.notes {
            plan.note(Outcome::Manual, origin, subject, detail);
        }
        if let Some(problem) = problem {
            plan.note(
                Outcome::Manual,
                origin(term),
                format!("shovel {name}"),
                format!("is not imported: it {problem}"),
            );
            continue;
        }
        // Local ends name their virtual host in their URIs.
        let value =
            json!({ "component": "shovel", "vhost": "/", "name": name, "value": shovel.value });
        objects.push(Object::new("parameters", value, origin(term)));
    }
}

fn json(term: &Term<'_>) -> Value {
    match &term.kind {
        Kind::Text(text) => text.as_str().into(),
        Kind::Word(word) => serde_json::from_str(word).unwrap_or_else(|_| word.as_str().into()),
        // Properties are pairs; arguments also have a type.
        Kind::List(members) | Kind::Map(members) | Kind::Tuple(members) => {
            let field = |member: &Term<'_>| match member.tuple() {
                [name, .., value] => Some((name.text()?.to_owned(), json(value))),
                _ => None,
            };
            let fields: Option<Map<String, Value>> = members.iter().map(field).collect();
            fields.map_or_else(|| members.iter().map(json).collect(), Value::Object)
        }
    }
}

impl Shovel<'_> {
    fn set(&mut self, key: &str, term: &Term<'_>) {
        self.value.insert(key.replace('_', "-"), json(term));
    }

    fn skip(&mut self, term: &Term<'_>, what: &str, detail: &'static str) {
        let origin = self.file.at(term.offset(&self.file.text));
        self.notes.push((origin, format!("shovel {}: {what}", self.name), detail));
    }

    /// `end` is `src`, `dest`, or empty for the shovel's own options, where RabbitMQ 3.6 had most.
    fn options(&mut self, end: &str, options: &Term<'_>) {
        let mut declarations = None;
        for option in options.list().unwrap_or_default() {
            let (key, value) = option.pair().unwrap_or(("option", option));
            match (end, key) {
                ("", "source" | "sources") => self.options("src", value),
                ("", "destination" | "destinations") => self.options("dest", value),
                ("", "reconnect_delay") => self.set(key, value),
                ("", "ack_mode") => {
                    let mode = value.text().unwrap_or_default().replace('_', "-");
                    self.value.insert("ack-mode".to_owned(), mode.into());
                }
                ("src" | "dest", "uris" | "brokers" | "broker") => {
                    self.set(&format!("{end}-uri"), value)
                }
                ("src" | "dest", "protocol") => self.set(&format!("{end}-protocol"), value),
                ("src" | "dest", "declarations") => declarations = Some(value),
                ("src", "source_address") | ("dest", "target_address") => {
                    self.set(&format!("{end}-address"), value)
                }
                ("" | "src", "queue" | "prefetch_count" | "delete_after" | "consumer_args") => {
                    self.set(&format!("src-{key}"), value);
                }
                (
                    "" | "dest",
                    "publish_properties" | "add_forward_headers" | "add_timestamp_header",
                )
                | ("dest", "properties" | "application_properties" | "message_annotations") => {
                    self.set(&format!("dest-{key}"), value);
                }
                ("" | "dest", "publish_fields") => {
                    for field in value.list().unwrap_or_default() {
                        match field.pair() {
                            Some(("exchange", value)) => self.set("dest-exchange", value),
                            Some(("routing_key", value)) => self.set("dest-exchange-key", value),
                            _ => {
                                self.skip(field, key, "only exchange and routing_key are imported")
                            }
                        }
                    }
                }
                _ => self.skip(option, key, "unknown option, not imported"),
            }
        }
        for declaration in declarations.and_then(Term::list).unwrap_or_default() {
            self.declaration(end, declaration);
        }
    }

    fn declaration(&mut self, end: &str, term: &Term<'_>) {
        let (method, fields) = term.pair().unwrap_or((term.text().unwrap_or("declaration"), term));
        let queue = fields.get("queue").and_then(Term::text).unwrap_or_default();
        let is_source = end == "src" && self.value.get("src-queue").is_none_or(|own| own == queue);
        match (method, fields.get("exchange")) {
            ("queue.declare", _) if is_source => {
                if let Some(arguments) = fields.get("arguments").filter(|_| !queue.is_empty()) {
                    self.set("src-queue-args", arguments);
                }
            }
            // A bridge from an exchange has its own queue, with one binding.
            ("queue.bind", Some(exchange))
                if is_source && queue.is_empty() && !self.value.contains_key("src-exchange") =>
            {
                self.set("src-exchange", exchange);
                self.value.insert(
                    "src-exchange-key".to_owned(),
                    fields.get("routing_key").map_or("".into(), json),
                );
            }
            _ => self.skip(
                term,
                method,
                "a bridge does not declare this; create it before you resume the bridge",
            ),
        }
    }

    /// Why the bridge could not run.
    fn problem(&mut self) -> Option<String> {
        if self.value.get("src-queue").is_some_and(|queue| queue == "") {
            self.value.remove("src-queue");
        }
        let is_uri = |uri: &Value| {
            uri.as_str().is_some_and(|uri| SCHEMES.iter().any(|s| uri.starts_with(s)))
        };
        let has_uris = |key| match self.value.get(key) {
            Some(Value::Array(uris)) => uris.iter().all(is_uri),
            other => other.is_some_and(is_uri),
        };
        if !has_uris("src-uri") || !has_uris("dest-uri") {
            return Some("needs AMQP URIs at both ends; fix them and plan again".to_owned());
        }
        let has_source = ["src-queue", "src-exchange", "src-address"]
            .iter()
            .any(|key| self.value.contains_key(*key));
        (!has_source).then(|| "has no source queue".to_owned())
    }
}
