//! The filter by statistics: rows that have some of one thing and none of another, like queues with
//! messages and without consumers.

use serde_json::Value;

use super::pages::{Key, Row, keys_of};

/// The parameters `having` and `without`: fields separated by commas.
#[derive(Debug, Default)]
pub(super) struct Having {
    some: Vec<String>,
    none: Vec<String>,
}

impl Having {
    pub(super) fn read(some: Option<&str>, none: Option<&str>) -> Having {
        let fields = |names: Option<&str>| {
            let names = names.into_iter().flat_map(|names| names.split(','));
            names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
        };
        Having { some: fields(some), none: fields(none) }
    }

    /// The fields that it looks at.
    pub(super) fn fields(&self) -> impl Iterator<Item = &String> {
        self.some.iter().chain(&self.none)
    }

    /// Whether rows must not have this field.
    pub(super) fn excludes(&self, field: &str) -> bool {
        self.none.iter().any(|name| name == field)
    }

    /// Whether a row fits that has none of these fields.
    pub(super) fn takes_empty(&self) -> bool {
        self.some.is_empty()
    }

    /// Tells whether a row fits.
    pub(super) fn test<'r, R: Row + 'r>(&self) -> impl Fn(&'r R) -> bool {
        let some = self.some.iter().map(|field| (keys_of(field), true));
        let none = self.none.iter().map(|field| (keys_of(field), false));
        let tests: Vec<_> = some.chain(none).collect();
        move |row| tests.iter().all(|(key, is_wanted)| is_some(&key(row)) == *is_wanted)
    }
}

fn is_some(value: &Key<'_>) -> bool {
    match value {
        Key::Number(number) => *number > 0.0,
        Key::Text(text) => !text.is_empty(),
        Key::Other(other) => !matches!(other, Value::Null | Value::Bool(false)),
    }
}
