//! Reads the keys of a definition, and names them in errors as their author wrote them.

use std::cell::RefCell;
use std::fmt::Display;
use std::ops::RangeInclusive;

use isthmus_links::is_unset;
use isthmus_model::{Table, Value};

/// Keys that RabbitMQ once spelt without their end.
const OLDER: [(&str, &str); 5] = [
    ("src-prefetch-count", "prefetch-count"),
    ("src-delete-after", "delete-after"),
    ("dest-publish-properties", "publish-properties"),
    ("dest-add-forward-headers", "add-forward-headers"),
    ("dest-add-timestamp-header", "add-timestamp-header"),
];

/// Where a definition was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spelling {
    /// `src-queue-args`
    Parameter,
    /// `from.queue_args`
    File,
}

/// The keys of a definition, spelt as in a `shovel` parameter: `src-queue`, `dest-uri`.
///
/// A key that nobody reads makes the definition invalid. Getters return `None` or an empty value for
/// a key that is not set, and an error that names the key for a value of the wrong type.
pub struct Keys<'t> {
    table: &'t Table,
    spelling: Spelling,
    /// The keys that were read. Any other is unknown, or does not apply.
    requested: RefCell<Vec<String>>,
}

impl<'t> Keys<'t> {
    pub(super) fn new(table: &'t Table, spelling: Spelling) -> Keys<'t> {
        Keys { table, spelling, requested: RefCell::default() }
    }

    pub(super) fn spelt(&self, key: &str) -> String {
        match self.spelling {
            Spelling::Parameter => key.to_owned(),
            Spelling::File => {
                let key = key.replace("src-", "from.").replace("dest-", "to.");
                let key = key.replace("oauth-", "oauth.");
                key.replace("aws-", "aws.").replace("exchange-key", "key").replace('-', "_")
            }
        }
    }

    /// An error that names `key` as its author spelt it.
    pub fn error(&self, key: &str, problem: impl Display) -> String {
        format!("{}: {problem}", self.spelt(key))
    }

    /// The value of `key`, even if it is an empty text.
    pub(super) fn raw(&self, key: &str) -> Option<&'t Value> {
        let older = OLDER.iter().find(|(newer, _)| *newer == key).map(|(_, older)| *older);
        let names = std::iter::once(key).chain(older);
        self.requested.borrow_mut().extend(names.clone().map(str::to_owned));
        names.filter_map(|name| self.table.get(name)).find(|value| **value != Value::Null)
    }

    /// The value of `key`. Tools write an empty text for what is not set.
    pub fn get(&self, key: &str) -> Option<&'t Value> {
        self.raw(key).filter(|value| value.as_str() != Some(""))
    }

    /// Whether `key` has a value that its author has chosen.
    pub(super) fn is_set(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| !is_unset(value))
    }

    /// A definition with only `keys`.
    pub(super) fn only(&self, keys: &[&str]) -> Value {
        let entry = |key: &&str| Some((key.to_string(), self.get(key)?.clone()));
        Value::Map(Table(keys.iter().filter_map(entry).collect()))
    }

    /// A string.
    pub fn text(&self, key: &str) -> Result<Option<&'t str>, String> {
        let text =
            |value: &'t Value| value.as_str().ok_or_else(|| self.error(key, "must be a string"));
        self.get(key).map(text).transpose()
    }

    /// A text that fits into a short string of AMQP.
    pub(super) fn name(&self, key: &str) -> Result<Option<&'t str>, String> {
        match self.text(key)? {
            Some(name) if name.len() > 255 => Err(self.error(key, "is longer than 255 bytes")),
            name => Ok(name),
        }
    }

    /// A string, as `parse` reads it.
    pub fn parsed<T>(
        &self,
        key: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.text(key)?.map(parse).transpose().map_err(|problem| self.error(key, problem))
    }

    /// One text, or a list of them.
    pub fn texts(&self, key: &str) -> Result<Vec<String>, String> {
        let items = match self.get(key) {
            None => &[],
            Some(Value::List(items)) => items.as_slice(),
            Some(one) => std::slice::from_ref(one),
        };
        let texts: Option<_> = items.iter().map(|item| item.as_str().map(str::to_owned)).collect();
        texts.ok_or_else(|| self.error(key, "must be a string or a list of strings"))
    }

    /// A boolean; false if it is not set.
    pub fn flag(&self, key: &str) -> Result<bool, String> {
        match self.get(key) {
            None => Ok(false),
            Some(Value::Bool(flag)) => Ok(*flag),
            Some(_) => Err(self.error(key, "must be true or false")),
        }
    }

    /// An integer in `range`, which may be written as a string.
    pub fn number(&self, key: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, String> {
        let Some(value) = self.get(key) else { return Ok(None) };
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
        match number.and_then(|number| u64::try_from(number).ok()) {
            Some(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(self
                .error(key, format!("must be a number from {} to {}", range.start(), range.end()))),
        }
    }

    /// The meaning of one of `words`.
    pub fn word<T: Copy>(&self, key: &str, words: &[(&str, T)]) -> Result<Option<T>, String> {
        self.parsed(key, |text| {
            words.iter().find(|(word, _)| *word == text).map(|(_, meaning)| *meaning).ok_or_else(
                || {
                    let all: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
                    format!("must be one of {}", all.join(", "))
                },
            )
        })
    }

    /// An object.
    pub fn table(&self, key: &str) -> Result<Table, String> {
        match self.get(key) {
            Some(Value::Map(table)) => Ok(table.clone()),
            // RabbitMQ exports an empty object as an empty list.
            value if value.is_none_or(is_unset) => Ok(Table::default()),
            _ => Err(self.error(key, "must be an object")),
        }
    }

    /// Refuses the keys and URI options that were read, but would have no effect.
    pub(super) fn refuse_ignored(&self) -> Result<(), String> {
        let ignored = isthmus_links::clean(crate::stored::COMPONENT, &mut self.table.clone());
        ignored.first().map_or(Ok(()), |first| Err(self.error(&first.key, &first.problem)))
    }

    /// Refuses keys that nobody has read: a misspelt key would silently change what is moved.
    pub(super) fn finish(&self) -> Result<(), String> {
        let requested = self.requested.borrow();
        let mut given = self.table.0.iter();
        let Some((key, _)) =
            given.find(|(key, value)| !requested.contains(key) && !is_unset(value))
        else {
            return Ok(());
        };
        let key: String = key.chars().take(100).collect();
        let nearest = requested.iter().map(|known| (strsim::levenshtein(known, &key), known)).min();
        Err(match nearest {
            Some((..=3, known)) => {
                self.error(&key, format!("unknown key; did you mean {}?", self.spelt(known)))
            }
            _ => self.error(&key, "unknown key, or one that these protocols do not have"),
        })
    }
}
