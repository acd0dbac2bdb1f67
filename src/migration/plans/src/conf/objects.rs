//! A JSON document of sections, with the line of each object.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::{Error, Origin, SourceFile};

#[derive(Default)]
pub(crate) struct Objects {
    /// The fields that are lists, with their members.
    pub(crate) sections: BTreeMap<String, Vec<(Origin, Value)>>,
    /// The other fields.
    pub(crate) fields: BTreeMap<String, (Origin, Value)>,
}

impl Objects {
    pub(crate) fn read(file: &SourceFile) -> Result<Objects, Error> {
        let broken = |error: serde_json::Error| {
            // Other messages quote the value.
            let cause =
                if error.is_data() { "expected an object".to_owned() } else { error.to_string() };
            Error::new(file.line(error.line().max(1)), format!("invalid JSON: {cause}"))
        };
        let located = |raw: &RawValue| {
            let origin = file.at(raw.get().as_ptr().addr() - file.text.as_ptr().addr());
            match serde_json::from_str(raw.get()) {
                Ok(value) => Ok((origin, value)),
                Err(error) => Err(Error { origin, ..broken(error) }),
            }
        };
        let mut objects = Objects::default();
        let fields: BTreeMap<String, &RawValue> =
            serde_json::from_str(&file.text).map_err(broken)?;
        for (name, raw) in fields {
            if let Ok(members) = serde_json::from_str::<Vec<&RawValue>>(raw.get()) {
                objects
                    .sections
                    .insert(name, members.into_iter().map(located).collect::<Result<_, _>>()?);
            } else {
                objects.fields.insert(name, located(raw)?);
            }
        }
        Ok(objects)
    }

    /// A document that has no lines.
    pub(crate) fn of(document: serde_json::Map<String, Value>, origin: &Origin) -> Objects {
        let mut objects = Objects::default();
        for (name, value) in document {
            if let Value::Array(members) = value {
                objects
                    .sections
                    .insert(name, members.into_iter().map(|m| (origin.clone(), m)).collect());
            } else {
                objects.fields.insert(name, (origin.clone(), value));
            }
        }
        objects
    }
}
