//! Export and import of definitions.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::common::Object;

/// The size limit of a document, in bytes.
pub const BYTES_MAX: usize = 32 << 20;

/// The sections of a document, with the fields that identify an object in each.
const IDENTIFIED_BY: [(&str, &[&str]); 22] = [
    ("vhosts", &["name"]),
    ("users", &["name"]),
    ("access_keys", &["id"]),
    ("iam_users", &["name"]),
    ("iam_roles", &["vhost", "name"]),
    ("permissions", &["vhost", "user"]),
    ("topic_permissions", &["vhost", "user", "exchange"]),
    ("parameters", &["vhost", "component", "name"]),
    ("global_parameters", &["name"]),
    ("policies", &["vhost", "name"]),
    ("exchanges", &["vhost", "name"]),
    ("queues", &["vhost", "name"]),
    ("bindings", &["vhost", "source", "destination_type", "destination", "routing_key"]),
    ("topics", &["vhost", "name"]),
    // Not the endpoint: this is logged, and URLs often hold secrets.
    ("subscriptions", &["vhost", "topic", "protocol", "id"]),
    ("platform_applications", &["vhost", "platform", "name"]),
    ("platform_endpoints", &["vhost", "platform", "application", "id"]),
    ("sms", &["vhost"]),
    ("kinesis_settings", &["vhost"]),
    ("data_streams", &["vhost", "name"]),
    ("table_schemas", &["vhost", "database", "table"]),
    ("delivery_streams", &["vhost", "name"]),
];

/// The names of all sections.
pub fn sections() -> impl Iterator<Item = &'static str> {
    IDENTIFIED_BY.iter().map(|(name, _)| *name)
}

/// The fields that identify an object of a section.
pub fn identity(section: &str, entry: &Value) -> Object {
    let fields = IDENTIFIED_BY.iter().find(|(name, _)| *name == section);
    let fields = fields.map_or(&[][..], |(_, fields)| *fields);
    let identified = |field: &&str| Some(((*field).to_owned(), entry.get(*field)?.clone()));
    fields.iter().filter_map(identified).collect()
}

/// The schema of a document. Its objects stay untyped, because each is validated on its own, so that
/// an invalid one does not stop an import.
pub struct DefinitionsDocument;

impl JsonSchema for DefinitionsDocument {
    fn schema_name() -> Cow<'static, str> {
        "DefinitionsDocument".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let objects = generator.subschema_for::<Vec<Object>>();
        // Access keys occur only in the report of an undo.
        let sections = IDENTIFIED_BY.iter().filter(|(name, _)| *name != "access_keys");
        let sections = sections.map(|(name, _)| (*name, json!(objects)));
        let product =
            ["product_name", "product_version"].map(|name| (name, json!({ "type": "string" })));
        json_schema!({
            "type": "object",
            "description": "Definitions in RabbitMQ's format.",
            "properties": Value::from_iter(sections.chain(product)),
            "examples": [{ "queues": [{ "vhost": "/", "name": "imported", "durable": true }] }],
        })
    }
}

/// The response to an import or an undo that has skipped something.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ImportReport {
    pub left_out: Vec<LeftOut>,
}

/// A section, object or field of a document that was not imported.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LeftOut {
    /// The section of the document, such as `queues`.
    pub section: Box<str>,
    /// The fields that identify the object, as in the document; empty for a whole section.
    pub object: Object,
    /// The field that was left out, if the rest of the object was imported.
    pub field: Option<Box<str>>,
    /// The kind of reason, for programs.
    pub code: LeftOutCode,
    /// Why, for people.
    pub reason: Box<str>,
    /// What to do about it.
    pub action: Box<str>,
}

/// Why something was left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LeftOutCode {
    /// Isthmus does not support it.
    Unsupported,
    /// It exists with other properties, and stays as it is.
    Exists,
    /// Only the broker creates objects with this name.
    Reserved,
    /// It belongs to something that does not exist.
    NotFound,
    /// A field is missing or has a wrong value.
    Invalid,
    /// The importing user lacks a permission.
    Forbidden,
    /// A limit is reached.
    Limit,
    /// Other nodes of the cluster run an older release.
    NotYet,
}

impl LeftOut {
    /// An object that was left out as a whole.
    pub fn new(
        section: &str,
        entry: &Value,
        code: LeftOutCode,
        reason: impl Into<Box<str>>,
        action: impl Into<Box<str>>,
    ) -> LeftOut {
        LeftOut {
            section: section.into(),
            object: identity(section, entry),
            field: None,
            code,
            reason: reason.into(),
            action: action.into(),
        }
    }

    /// The rest of the object was imported.
    pub fn field(self, field: impl Into<Box<str>>) -> LeftOut {
        LeftOut { field: Some(field.into()), ..self }
    }

    /// The object as text, such as `queues: vhost '/', name 'jobs'`.
    pub fn described(&self) -> String {
        let fields = self.object.iter().map(|(field, value)| match value {
            Value::String(text) => format!("{field} '{}'", text.escape_debug()),
            other => format!("{field} {other}"),
        });
        let field = self.field.iter().map(ToString::to_string);
        let fields: Vec<String> = fields.chain(field).collect();
        let colon = if fields.is_empty() { "" } else { ": " };
        format!("{}{colon}{}", self.section, fields.join(", "))
    }
}
