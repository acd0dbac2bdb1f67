//! What an import left out.

use isthmus_model::{CommandError, NOT_YET};
use serde::Serialize;
use serde_json::{Map, Value};

/// What to do about most mistakes.
pub(crate) const CORRECT: &str = "fix it in the definitions and import them again";

/// The sections of a document, with the fields that identify an object in each.
const IDENTIFIED_BY: [(&str, &[&str]); 23] = [
    ("vhosts", &["name"]),
    ("users", &["name"]),
    ("access_keys", &["id"]),
    ("behaviours", &["name"]),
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

/// Something in a document of definitions that was not imported. As JSON it is part of the API: the
/// names and meanings of its fields stay.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LeftOut {
    /// The section of the document, such as `queues`.
    pub section: Box<str>,
    /// The fields that identify the object, as in the document; empty for a whole section.
    pub object: Map<String, Value>,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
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
    pub(crate) fn new(
        section: &str,
        entry: &Value,
        code: LeftOutCode,
        reason: impl Into<Box<str>>,
        action: impl Into<Box<str>>,
    ) -> LeftOut {
        let fields = IDENTIFIED_BY.iter().find(|(name, _)| *name == section);
        let fields = fields.map_or(&[][..], |(_, fields)| *fields);
        let identified = |field: &&str| Some(((*field).to_owned(), entry.get(*field)?.clone()));
        LeftOut {
            section: section.into(),
            object: fields.iter().filter_map(identified).collect(),
            field: None,
            code,
            reason: reason.into(),
            action: action.into(),
        }
    }

    /// The rest of the object was imported.
    pub(crate) fn field(self, field: impl Into<Box<str>>) -> LeftOut {
        LeftOut { field: Some(field.into()), ..self }
    }

    /// An object that the broker refused.
    pub(crate) fn refused(section: &str, entry: &Value, error: &CommandError) -> LeftOut {
        let reason = error.to_string();
        let (code, action) = match error {
            // RabbitMQ's words, by which clients recognise this case as well.
            CommandError::Precondition(why) if why.starts_with("inequivalent arg") => (
                LeftOutCode::Exists,
                "the existing object is unchanged; to replace it, delete it and import the \
                 definitions again",
            ),
            CommandError::Precondition(why) | CommandError::NotImplemented(why)
                if why.ends_with(NOT_YET) =>
            {
                (
                    LeftOutCode::NotYet,
                    "upgrade the other nodes of the cluster and import the definitions again",
                )
            }
            CommandError::Locked(_) => (
                LeftOutCode::Exists,
                "import the definitions again once the connection that owns it is closed",
            ),
            CommandError::NotFound(_) => {
                (LeftOutCode::NotFound, "create what is missing and import the definitions again")
            }
            CommandError::Refused(_) => {
                (LeftOutCode::Reserved, "nothing: the broker creates it when needed")
            }
            CommandError::NotImplemented(_) => (LeftOutCode::Unsupported, CORRECT),
            CommandError::Invalid(why) if why.starts_with("unknown exchange type") => {
                (LeftOutCode::Unsupported, CORRECT)
            }
            // A setting of a policy.
            CommandError::Invalid(why) if why.ends_with("is not implemented") => {
                (LeftOutCode::Unsupported, "nothing, if you can do without it")
            }
            CommandError::Limit(_) => {
                (LeftOutCode::Limit, "raise the limit and import the definitions again")
            }
            CommandError::Precondition(_)
            | CommandError::Invalid(_)
            | CommandError::NotLeader
            | CommandError::Unavailable(_) => (LeftOutCode::Invalid, CORRECT),
        };
        LeftOut::new(section, entry, code, reason, action)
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
