//! Reading records as JSON without building trees, and without rounding numbers.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// The members of an object, not yet parsed.
pub(crate) type Members<'j> = BTreeMap<String, &'j RawValue>;

/// The JSON objects that follow each other in `data`. The iterator ends after an error.
pub(crate) fn objects(data: &[u8]) -> impl Iterator<Item = Result<&RawValue, String>> {
    serde_json::Deserializer::from_slice(data).into_iter::<&RawValue>().map(|value| match value {
        Ok(value) if value.get().starts_with('{') => Ok(value),
        Ok(_) => Err("the record is not a JSON object".to_owned()),
        Err(error) => Err(format!("the record is not valid JSON: {error}")),
    })
}

pub(crate) fn members(value: &RawValue) -> Result<Members<'_>, String> {
    serde_json::from_str(value.get()).map_err(|_| "expected a JSON object".to_owned())
}

/// The content of a string, or the JSON text of anything else; `None` for `null`.
pub(crate) fn text(value: &RawValue) -> Result<Option<String>, String> {
    match value.get() {
        "null" => Ok(None),
        quoted if quoted.starts_with('"') => {
            serde_json::from_str(quoted).map_err(|error| format!("invalid string: {error}"))
        }
        other => Ok(Some(other.to_owned())),
    }
}
