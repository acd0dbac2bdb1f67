//! Virtual hosts and their properties: description, tags, default queue type, and protection from
//! deletion.

use isthmus_api::vhosts::{VhostDefinition, VhostMetadata};
use isthmus_broker::Settings;
use isthmus_model::{
    SettingKey, SettingKind, Table, VHOST_PROTECTED, VHOST_QUEUE_TYPE, Value as ModelValue,
};
use serde_json::{Map, Value};

use super::{is_set, text, texts};
use crate::Error;

/// The longest name of a virtual host, in bytes: the length of a short string in AMQP.
const NAME_BYTES_MAX: usize = 255;

const DESCRIPTION: &str = "description";
const TAGS: &str = "tags";

/// The field in which RabbitMQ repeats some of them.
const METADATA: &str = "metadata";

/// The type of queues that are declared without one, unless the virtual host says another.
pub(crate) const CLASSIC: &str = "classic";

/// Refuses names that virtual hosts cannot have.
///
/// # Errors
/// If the name is empty, too long, or has control characters.
pub fn check_name(vhost: &str) -> Result<(), Error> {
    if vhost.is_empty() || vhost.len() > NAME_BYTES_MAX || vhost.contains(char::is_control) {
        return Err(Error::Invalid(format!(
            "the name of a virtual host must be 1 to {NAME_BYTES_MAX} bytes without control \
             characters"
        )));
    }
    Ok(())
}

/// The setting that has the properties of `vhost`.
pub fn key(vhost: &str) -> SettingKey {
    SettingKey::of_vhost(SettingKind::VhostProperties, vhost, "")
}

/// The type of the queues that are declared without one, unless that is classic.
pub(crate) fn default_queue_type<'s>(settings: &'s Settings, vhost: &str) -> Option<&'s str> {
    settings.get(&key(vhost))?.get(VHOST_QUEUE_TYPE)?.as_str()
}

/// The description of a virtual host that has none of its own.
pub(crate) fn default_description(vhost: &str) -> &'static str {
    if vhost == "/" { "Default virtual host" } else { "" }
}

/// Gives the properties of a new virtual host the broker's default queue type, unless they have one.
pub fn fill_in_queue_type(given: &mut Map<String, Value>, default: &str) {
    let nested = given.get(METADATA).and_then(|metadata| metadata.get(VHOST_QUEUE_TYPE));
    let is_set =
        |kind: &&Value| !kind.is_null() && !matches!(kind.as_str(), Some("" | "undefined"));
    let own = given.get(VHOST_QUEUE_TYPE).into_iter().chain(nested).find(is_set).cloned();
    given.insert(VHOST_QUEUE_TYPE.to_owned(), own.unwrap_or_else(|| default.into()));
}

/// The properties of `vhost` once those that `given` has are set; `None` if all are the default.
/// `given` is the body of a request, or an entry of a document of definitions.
///
/// # Errors
/// If one has a wrong type or value.
pub fn merged(
    vhost: &str,
    before: Option<&Table>,
    given: &Map<String, Value>,
) -> Result<Option<Table>, Error> {
    let mut table = before.cloned().unwrap_or_default();
    for name in [DESCRIPTION, TAGS, VHOST_QUEUE_TYPE, VHOST_PROTECTED] {
        let value = given.get(name).or_else(|| given.get(METADATA)?.get(name));
        let Some(value) = value.filter(|value| !value.is_null()) else { continue };
        let value = read(vhost, name, value)?;
        table.0.retain(|(field, _)| field != name);
        table.0.extend(value.map(|value| (name.to_owned(), value)));
    }
    Ok((!table.0.is_empty()).then_some(table))
}

/// A property as it is stored; `None` for the default.
fn read(vhost: &str, name: &str, value: &Value) -> Result<Option<ModelValue>, Error> {
    let invalid = |expected: &str| Err(Error::Invalid(format!("'{name}' must be {expected}")));
    match (name, value) {
        (DESCRIPTION, Value::String(text)) => {
            let is_default = text.is_empty() || text == default_description(vhost);
            Ok((!is_default).then(|| ModelValue::String(text.clone())))
        }
        (DESCRIPTION, _) => invalid("text"),
        (TAGS, _) => match tags(value) {
            Some(tags) => Ok((!tags.is_empty()).then_some(ModelValue::List(tags))),
            None => invalid("a list of strings, or one comma-separated string"),
        },
        (VHOST_QUEUE_TYPE, Value::String(kind)) => match kind.as_str() {
            "" | "undefined" | CLASSIC => Ok(None),
            "quorum" | "stream" => Ok(Some(ModelValue::String(kind.clone()))),
            _ => invalid("classic, quorum or stream"),
        },
        (VHOST_QUEUE_TYPE, _) => invalid("classic, quorum or stream"),
        (_, Value::Bool(is_protected)) => Ok(is_protected.then_some(ModelValue::Bool(true))),
        // As `rabbitmqadmin` sends it.
        (_, Value::String(word)) if word == "true" => Ok(Some(ModelValue::Bool(true))),
        (_, Value::String(word)) if word == "false" => Ok(None),
        _ => invalid("true or false"),
    }
}

/// Tags as a list, or with commas between them, as `PUT /api/vhosts` takes them in RabbitMQ.
fn tags(value: &Value) -> Option<Vec<ModelValue>> {
    let text = |tag: &str| ModelValue::String(tag.to_owned());
    match value {
        Value::String(tags) => {
            let tags = tags.split(',').map(str::trim).filter(|tag| !tag.is_empty());
            Some(tags.map(text).collect())
        }
        Value::Array(tags) => tags.iter().map(|tag| tag.as_str().map(text)).collect(),
        _ => None,
    }
}

/// The properties as RabbitMQ shows them, and exports them.
pub fn show(vhost: &str, table: Option<&Table>) -> VhostDefinition {
    let defaults = Table::default();
    let table = table.unwrap_or(&defaults);
    let metadata = VhostMetadata {
        description: text(table, DESCRIPTION).unwrap_or_else(|| default_description(vhost).into()),
        tags: texts(table, TAGS),
        default_queue_type: text(table, VHOST_QUEUE_TYPE).unwrap_or_else(|| CLASSIC.into()),
    };
    let VhostMetadata { description, tags, default_queue_type } = metadata.clone();
    VhostDefinition {
        name: vhost.to_owned(),
        description,
        tags,
        default_queue_type,
        protected_from_deletion: is_set(table, VHOST_PROTECTED),
        metadata,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(value: Value) -> Map<String, Value> {
        let Value::Object(object) = value else { panic!("{value} is not an object") };
        object
    }

    fn merge(before: Option<&Table>, given: Value) -> Option<Table> {
        merged("v", before, &object(given)).expect("valid")
    }

    #[test]
    fn what_is_shown_can_be_imported() {
        let given = json!({
            "description": "of the shop",
            "tags": "a, b",
            "default_queue_type": "quorum",
            "protected_from_deletion": "true",
        });
        let table = merge(None, given).expect("properties");
        let shown = json!(show("v", Some(&table)));
        assert_eq!(shown["tags"], json!(["a", "b"]));
        assert_eq!(shown["metadata"]["default_queue_type"], "quorum");
        assert_eq!(merge(None, shown), Some(table.clone()));
        let in_metadata = json!({ "metadata": { "description": "of the shop" } });
        let description = merge(None, in_metadata).expect("a description");
        assert_eq!(description.get("description"), table.get("description"));
    }

    #[test]
    fn other_properties_stay() {
        let before = merge(None, json!({ "description": "x", "tags": ["a"] }));
        let after = merge(before.as_ref(), json!({ "tags": [] })).expect("a description");
        assert_eq!(show("v", Some(&after)).description, "x");
        assert_eq!(merge(Some(&after), json!({ "description": "" })), None);
    }

    #[test]
    fn defaults_are_not_stored() {
        for vhost in ["/", "v"] {
            let defaults = object(json!(show(vhost, None)));
            assert_eq!(merged(vhost, None, &defaults).expect("valid"), None, "{vhost}");
        }
    }

    #[test]
    fn wrong_values_are_refused() {
        for given in [
            json!({ "description": 1 }),
            json!({ "tags": [1] }),
            json!({ "default_queue_type": "lazy" }),
            json!({ "protected_from_deletion": "maybe" }),
        ] {
            let error = merged("v", None, &object(given.clone())).expect_err("refused");
            assert!(error.to_string().contains(" must be "), "{given}: {error}");
        }
    }
}
