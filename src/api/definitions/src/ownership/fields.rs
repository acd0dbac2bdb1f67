//! Replaces text inside a stored setting, and keeps all other fields as they are.

use isthmus_model::{Table, Value};
use serde_json::Value as Json;

/// Returns the replacement for a text, or `None` to keep it.
pub(super) type Replace<'r> = &'r dyn Fn(&str) -> Option<String>;

/// `table` with the text at `path` replaced; `None` if nothing changes.
pub(super) fn in_table(table: &Table, path: &[&str], replace: Replace<'_>) -> Option<Table> {
    let (field, rest) = path.split_first()?;
    let value = match table.get(field)? {
        Value::Map(inner) => Value::Map(in_table(inner, rest, replace)?),
        value if rest.is_empty() => Value::String(replace(value.as_str()?)?),
        _ => return None,
    };
    let mut changed = table.clone();
    changed.0.iter_mut().find(|(name, _)| name == field)?.1 = value;
    Some(changed)
}

/// The same for several paths in JSON, where `*` is every member of an object.
pub(super) fn in_json(before: &Json, paths: &[&[&str]], replace: Replace<'_>) -> Option<Json> {
    let mut json = before.clone();
    for path in paths {
        replace_at(&mut json, path, replace);
    }
    (json != *before).then_some(json)
}

fn replace_at(json: &mut Json, path: &[&str], replace: Replace<'_>) {
    match (json, path) {
        (Json::String(text), []) => {
            if let Some(new) = replace(text) {
                *text = new;
            }
        }
        (Json::Object(members), [field, rest @ ..]) => {
            for (name, member) in members {
                if *field == "*" || name == field {
                    replace_at(member, rest, replace);
                }
            }
        }
        _ => {}
    }
}
