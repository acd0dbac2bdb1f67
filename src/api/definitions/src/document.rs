//! A document of definitions, and the encodings and forms in which tools save it.

use isthmus_api::json_size;
use isthmus_api::users::PutUser;
use isthmus_upgrade::{Notice, convert_document};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Error;
use crate::objects::user::is_usable_administrator;

/// Parameters that are objects. `rabbitmqctl export_definitions` writes them as lists of pairs, like
/// `[["max-queues", 50]]`.
const OBJECTS: [&str; 5] = [
    "operator_policy",
    "vhost-limits",
    "cluster_tags",
    "mqtt_default_vhosts",
    "mqtt_port_to_vhost_mapping",
];

/// Definitions as JSON: sections such as `queues`, each a list of objects. The objects are checked
/// only by an import or a [`preview`](crate::preview).
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Document(pub(crate) Map<String, Value>, #[serde(skip)] pub(crate) Vec<Notice>);

impl Document {
    /// Parses a file in UTF-8 or UTF-16, as exported by Isthmus or by RabbitMQ. Definitions of
    /// earlier releases are converted.
    ///
    /// # Errors
    /// If it is not a JSON object.
    pub fn parse(bytes: &[u8]) -> Result<Document, Error> {
        let invalid = |why: String| Error::Invalid(format!("definitions: {why}"));
        let text = isthmus_text::decode(bytes).map_err(|error| invalid(error.to_string()))?;
        if text.trim().is_empty() {
            return Err(invalid("the document is empty".to_owned()));
        }
        json_size::check(text.as_bytes(), json_size::IMPORT_MAX).map_err(invalid)?;
        match serde_json::from_str(&text) {
            Ok(Value::Object(fields)) => Ok(Document::converted(fields)),
            Ok(_) => Err(invalid("the document must be a JSON object".to_owned())),
            Err(error) => Err(invalid(format!("the document is not valid JSON: {error}"))),
        }
    }

    pub(crate) fn converted(mut fields: Map<String, Value>) -> Document {
        restore_objects(&mut fields);
        let conversions = convert_document(&mut fields);
        Document(fields, conversions)
    }

    /// The objects of a section; empty if it is missing or not a list.
    pub fn section(&self, name: &str) -> &[Value] {
        self.0.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// Appends an object to a section. A section that is not a list is replaced.
    pub fn push(&mut self, section: &str, object: Value) {
        match self.0.get_mut(section) {
            Some(Value::Array(objects)) => objects.push(object),
            _ => self.set(section, vec![object]),
        }
    }

    /// Replaces a section, or a field such as `product_name`.
    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// What [`Document::parse`] has converted.
    pub fn conversions(&self) -> &[Notice] {
        &self.1
    }

    /// The first administrator who will be able to log in once the document is imported.
    pub fn administrator(&self) -> Option<String> {
        let entries = self.section("users").iter();
        let mut users = entries.filter_map(|entry| PutUser::deserialize(entry).ok());
        users.find(is_usable_administrator)?.name
    }
}

fn restore_objects(document: &mut Map<String, Value>) {
    for (section, kind) in [("parameters", "component"), ("global_parameters", "name")] {
        let Some(Value::Array(entries)) = document.get_mut(section) else { continue };
        for entry in entries {
            let kind = entry.get(kind).and_then(Value::as_str);
            if !kind.is_some_and(|kind| OBJECTS.contains(&kind)) {
                continue;
            }
            let Some(value) = entry.get_mut("value") else { continue };
            restore_object(value);
            if let Some(definition) = value.get_mut("definition") {
                restore_object(definition);
            }
        }
    }
}

/// Makes an object of a list of pairs, and leaves other values as they are.
fn restore_object(value: &mut Value) {
    let Value::Array(pairs) = &*value else { return };
    let pair = |pair: &Value| match pair.as_array()?.as_slice() {
        [Value::String(name), value] => Some((name.clone(), value.clone())),
        _ => None,
    };
    let object: Option<Map<String, Value>> = pairs.iter().map(pair).collect();
    if let Some(object) = object {
        *value = Value::Object(object);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(bytes: &[u8]) -> String {
        Document::parse(bytes).expect_err("refused").to_string()
    }

    #[test]
    fn errors_name_the_cause() {
        let latin1 = b"{\"vhosts\":\n[{\"name\": \"caf\xe9\"}]}";
        assert!(refusal(latin1).contains("line 2 contains bytes that are not UTF-8"));
        assert!(refusal(b"{\"a\": 1,}").contains("line 1 column 9"));
        assert!(refusal(b" \n").contains("is empty"));
        assert!(refusal(b"[]").contains("must be a JSON object"));
    }
}
