//! Reads definitions into objects.

use serde_json::{Value, json};

use crate::conf::placeholders::Syntax;
use crate::conf::{Objects, nearest};
use crate::wider::{Exclusion, WiderAccess};
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

/// The sections in the order of an import: their names, what one object is called, and its fields.
pub(super) const SECTIONS: [(&str, &str, &str); 10] = [
    (
        "vhosts",
        "virtual host",
        "name description tags metadata default_queue_type limits tracing protected_from_deletion",
    ),
    ("users", "user", "name password password_hash hashing_algorithm tags limits loopback_only"),
    ("permissions", "permissions of", "user vhost configure write read"),
    ("topic_permissions", "topic permission of", "user vhost exchange write read"),
    ("global_parameters", "global parameter", "name value"),
    ("parameters", "parameter", "name vhost component value"),
    ("policies", "policy", "name vhost pattern apply-to definition priority"),
    ("exchanges", "exchange", "name vhost type durable auto_delete internal arguments"),
    ("queues", "queue", "name vhost type durable auto_delete arguments"),
    (
        "bindings",
        "binding",
        "source vhost destination destination_type routing_key arguments properties_key",
    ),
];

/// Fields that describe the export.
const DESCRIPTIVE: &str = "rabbit_version rabbitmq_version product_name product_version explanation \
                           rabbitmq_definition_format original_cluster_name original_vhost_name \
                           description metadata limits";

/// A member of a section, and what becomes of it.
pub(super) struct Object {
    pub(super) section: &'static str,
    pub(super) value: Value,
    pub(super) origin: Origin,
    pub(super) notes: Vec<(Outcome, String)>,
    /// How many of the first notes are about fields that RabbitMQ ignores too.
    pub(super) unknown_fields: usize,
    /// The parts of a permission that allow more than in RabbitMQ.
    pub(super) wider: Vec<(WiderAccess, Exclusion)>,
    pub(super) is_dropped: bool,
    pub(super) vendor_default: bool,
}

impl Object {
    pub(super) fn new(section: &'static str, value: Value, origin: Origin) -> Object {
        Object {
            section,
            value,
            origin,
            notes: Vec::new(),
            unknown_fields: 0,
            wider: Vec::new(),
            is_dropped: false,
            vendor_default: false,
        }
    }

    /// A field; empty if it is missing or not text.
    pub(super) fn text(&self, field: &str) -> &str {
        self.value[field].as_str().unwrap_or_default()
    }

    /// Whether it is in `section`, and is imported.
    pub(super) fn is(&self, section: &str) -> bool {
        self.section == section && !self.is_dropped
    }

    pub(super) fn note(&mut self, outcome: Outcome, detail: impl Into<String>) {
        self.notes.push((outcome, detail.into()));
    }

    pub(super) fn leave_out(&mut self, outcome: Outcome, why: &str) {
        self.notes = vec![(outcome, format!("is not imported: {why}"))];
        self.is_dropped = true;
    }

    pub(super) fn remove(&mut self, field: &str) -> Option<Value> {
        self.value.as_object_mut()?.remove(field)
    }

    /// Its name in items.
    pub(super) fn subject(&self) -> String {
        let kind = SECTIONS
            .iter()
            .find(|(name, ..)| *name == self.section)
            .map_or("", |(_, kind, _)| kind);
        let text = |field| self.text(field);
        let subject = match self.section {
            "permissions" => format!("{kind} {}", text("user")),
            "topic_permissions" => format!("{kind} {} on {}", text("user"), text("exchange")),
            "parameters" => format!("{} {}", text("component"), text("name")),
            "bindings" => format!(
                "{kind} {} -> {} ({})",
                text("source"),
                text("destination"),
                text("routing_key")
            ),
            _ => format!("{kind} {}", text("name")),
        };
        match text("vhost") {
            "" | "/" => subject,
            vhost => format!("{subject} in {vhost}"),
        }
    }
}

pub(super) fn read(
    file: &SourceFile,
    files: &Files<'_>,
    plan: &mut Plan,
) -> Result<Vec<Object>, Error> {
    let quote = |value: &str| {
        let quoted = Value::from(value).to_string();
        quoted[1..quoted.len() - 1].to_owned()
    };
    let text = Syntax::Bracketed.fill(&file.text, files, quote);
    let mut objects = split(Objects::read(&SourceFile::new(file.path.clone(), &text))?, plan);
    for object in &mut objects {
        let is_secret = ["users", "parameters"].contains(&object.section);
        let Some(problem) = Syntax::Bracketed.unresolved(&object.value.to_string(), is_secret)
        else {
            continue;
        };
        object.leave_out(Outcome::Manual, &format!("it {problem}"));
    }
    Ok(objects)
}

/// The objects of a document. What is not an object gets its item at once.
pub(super) fn split(mut document: Objects, plan: &mut Plan) -> Vec<Object> {
    let field = |name| {
        document
            .fields
            .get(name)
            .and_then(|(origin, value)| Some((origin.clone(), value.as_str()?.to_owned())))
    };
    if let Some((_, version)) = field("rabbitmq_version").or_else(|| field("rabbit_version")) {
        plan.product = format!("RabbitMQ {version}");
    }
    // In an export of one virtual host, the objects do not name it.
    let own = field("original_vhost_name");
    let mut objects = Vec::new();
    if let Some((origin, name)) = &own {
        let part = |name| document.fields.get(name).map(|(_, value)| value);
        let vhost = json!({ "name": name, "metadata": part("metadata"), "limits": part("limits") });
        objects.push(Object::new("vhosts", vhost, origin.clone()));
    }
    for (section, kind, fields) in SECTIONS {
        for (origin, mut value) in document.sections.remove(section).unwrap_or_default() {
            let Some(given) = value.as_object_mut() else {
                plan.note(
                    Outcome::Manual,
                    origin,
                    kind,
                    "is not imported: it is not a JSON object",
                );
                continue;
            };
            let unknown: Vec<String> = given
                .keys()
                .filter(|name| !fields.split(' ').any(|f| f == *name))
                .cloned()
                .collect();
            given.retain(|name, _| !unknown.contains(name));
            let lacks_vhost = fields.contains(" vhost ") && !given.contains_key("vhost");
            if lacks_vhost {
                given.insert("vhost".to_owned(), own.as_ref().map_or("/", |(_, name)| name).into());
            }
            let object = objects.push_mut(Object::new(section, value, origin));
            object.unknown_fields = unknown.len();
            for name in unknown {
                object.note(
                    Outcome::Manual,
                    format!("has the unknown field {name}{}", hint(&name, fields.split(' '))),
                );
            }
            if lacks_vhost && own.is_none() {
                match section == "permissions" {
                    true => object.leave_out(Outcome::Manual, "it names no virtual host"),
                    false => object.note(Outcome::Changed, "names no virtual host, and goes to /"),
                }
            }
        }
    }
    let lists = document
        .sections
        .into_iter()
        .filter_map(|(name, members)| Some((name, members.into_iter().next()?)));
    for (name, (origin, value)) in lists.chain(document.fields) {
        if DESCRIPTIVE.split(' ').any(|known| known == name) || value.is_null() {
            plan.note(Outcome::Same, origin, name, "describes the export").vendor_default = true;
            continue;
        }
        let hint = hint(&name, SECTIONS.iter().map(|(name, ..)| *name));
        plan.advise(
            origin,
            &name,
            format!("is not imported: it is no list of objects that RabbitMQ knows{hint}"),
        );
        if nearest(&name, ["topic_permissions"]).is_some() {
            let permissions = objects.iter_mut().filter(|object| object.is("permissions"));
            permissions.for_each(|object| {
                object.leave_out(Outcome::Manual, "the topic permissions cannot be read")
            });
        }
    }
    objects
}

fn hint<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let nearest = nearest(name, known).filter(|nearest| *nearest != name);
    nearest.map(|nearest| format!("; did you mean {nearest}?")).unwrap_or_default()
}
