//! Makes one document of the files that a team keeps in version control.

mod variables;

use std::collections::HashMap;

use isthmus_api::definitions::{identity, sections};
use isthmus_api::json_size;
use serde_json::{Map, Value, json};

pub use self::variables::Variables;
use crate::{Document, Notice};

/// Where an object is defined.
struct Place {
    file: usize,
    /// Its index in the file's section.
    index: usize,
}

/// The files that were read so far. Errors do not name the file that is being read.
pub struct Sources {
    variables: Variables,
    names: Vec<String>,
    places: HashMap<(&'static str, String), Place>,
    merged: Map<String, Value>,
}

impl Sources {
    /// No files yet.
    pub fn new(variables: Variables) -> Sources {
        Sources { variables, names: Vec::new(), places: HashMap::new(), merged: Map::new() }
    }

    /// The document of a file that stands alone. The broker converts it if it is an earlier export.
    ///
    /// # Errors
    /// If it is not a JSON object, uses an undefined variable, or defines an object twice.
    pub fn only(mut self, name: &str, content: &[u8]) -> Result<Value, String> {
        let fields = self.parse(content)?;
        self.register(name, &fields).map(|()| Value::Object(fields))
    }

    /// Adds one of several files. Each can be from another release, so it is converted here. Returns
    /// what was converted.
    ///
    /// # Errors
    /// As [`Sources::only`], or if it has no sections, or defines an object of an earlier file.
    pub fn add(&mut self, name: &str, content: &[u8]) -> Result<Vec<Notice>, String> {
        let Document(fields, conversions) = Document::converted(self.parse(content)?);
        if fields.contains_key("original_vhost_name") {
            let why = "it is RabbitMQ's export of one virtual host; import it on its own";
            return Err(why.to_owned());
        }
        if !sections().any(|section| fields.contains_key(section)) {
            let why = "it has no section of definitions, such as \"queues\"; move it elsewhere";
            return Err(why.to_owned());
        }
        self.register(name, &fields)?;
        for (section, value) in fields {
            match (self.merged.get_mut(&section), value) {
                (Some(Value::Array(all)), Value::Array(entries)) => all.extend(entries),
                (_, entries @ Value::Array(_)) => drop(self.merged.insert(section, entries)),
                (_, Value::Null) => {}
                _ if sections().any(|known| known == section) => {
                    return Err(format!("the section '{section}' is not a list"));
                }
                // It only describes the file.
                _ => {}
            }
        }
        Ok(conversions)
    }

    /// The document of all files that were added.
    pub fn merged(self) -> Value {
        Value::Object(self.merged)
    }

    fn parse(&self, content: &[u8]) -> Result<Map<String, Value>, String> {
        let text = isthmus_text::decode(content).map_err(|error| error.to_string())?;
        if text.trim().is_empty() {
            return Err("the document is empty".to_owned());
        }
        json_size::check(text.as_bytes(), json_size::IMPORT_MAX)?;
        match self.variables.parse(&text) {
            Ok(Value::Object(fields)) => Ok(fields),
            Ok(_) => Err("the document must be a JSON object".to_owned()),
            Err(error) if error.is_data() => Err(error.to_string()),
            Err(error) => Err(format!("the document is not valid JSON: {error}")),
        }
    }

    fn register(&mut self, name: &str, fields: &Map<String, Value>) -> Result<(), String> {
        let file = self.names.len();
        self.names.push(name.to_owned());
        for section in sections() {
            let Some(Value::Array(entries)) = fields.get(section) else { continue };
            for (index, entry) in entries.iter().enumerate() {
                let Some(key) = key(section, entry) else { continue };
                let first = self.places.entry((section, key)).or_insert(Place { file, index });
                // An exact repetition within a file is harmless, and generated files have them.
                if first.file != file || entries[first.index] != *entry {
                    return Err(format!(
                        "{section}, entry {}: {} is already defined in {}, entry {}; remove one",
                        index + 1,
                        json!(identity(section, entry)),
                        self.names[first.file],
                        first.index + 1,
                    ));
                }
            }
        }
        Ok(())
    }
}

/// What two entries have in common if they define the same object. `None` if the import reports it.
fn key(section: &str, entry: &Value) -> Option<String> {
    let mut fields = identity(section, entry);
    if section == "bindings" {
        fields.insert("arguments".to_owned(), entry["arguments"].clone());
        fields.retain(|_, value| ![json!(null), json!(""), json!({}), json!([])].contains(value));
    } else if section == "subscriptions" && entry["id"].is_null() {
        fields.insert("endpoint".to_owned(), entry["endpoint"].clone());
    }
    (!fields.is_empty()).then(|| Value::Object(fields).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(files: &[Value]) -> Result<Value, String> {
        let mut sources = Sources::new(Variables::default());
        for (number, file) in files.iter().enumerate() {
            sources.add(&format!("{number}.json"), file.to_string().as_bytes())?;
        }
        Ok(sources.merged())
    }

    #[test]
    fn sections_are_joined_and_an_object_is_defined_once() {
        let [a, b] = ["a", "b"].map(|name| json!({ "vhost": "/", "name": name }));
        let first = json!({ "product_version": "0.6.0", "queues": [a], "policies": [] });
        let merged = merge(&[first.clone(), json!({ "queues": [b], "exchanges": [a] })]);
        assert_eq!(merged, Ok(json!({ "queues": [a, b], "exchanges": [a], "policies": [] })));
        let error = merge(&[first, json!({ "queues": [b, a] })]).expect_err("twice");
        assert!(
            error.starts_with("queues, entry 2") && error.contains("0.json, entry 1"),
            "{error}"
        );
    }

    #[test]
    fn arguments_and_endpoints_tell_objects_apart() {
        let file = |text: &str| {
            json!({
                "bindings": [{ "source": "e", "destination": "q", "arguments": { "a": text } }],
                "subscriptions": [{ "topic": "t", "protocol": "sqs", "endpoint": text }],
            })
        };
        merge(&[file("a"), file("b")]).expect("different");
        merge(&[file("a"), file("a")]).expect_err("the same");
    }
}
