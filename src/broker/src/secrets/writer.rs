//! Who may read the secrets of a bridge or an upstream.

use isthmus_model::{Table, Value};

use super::places::{self, MASK};
use crate::User;

/// The field of a setting that names an internal writer; empty for nobody. A setting without one of
/// these fields was written by its owner.
pub const WRITER: &str = "secrets-writer";
const EXTERNAL_WRITER: &str = "external-secrets-writer";

/// The user who wrote all secrets of a definition. Others become its owner without knowing them, by
/// resuming it or by writing it back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Writer {
    /// They were imported, or several users wrote them.
    Nobody,
    /// One of the broker's own users.
    Internal(String),
    /// A user of another authentication backend.
    External(String),
}

impl Writer {
    fn named(table: &Table, internal: &str, external: &str) -> Option<Writer> {
        let text = |field| table.get(field).and_then(Value::as_str).map(str::to_owned);
        match text(internal) {
            Some(name) if name.is_empty() => Some(Writer::Nobody),
            Some(name) => Some(Writer::Internal(name)),
            None => text(external).map(Writer::External),
        }
    }

    fn owner(table: &Table) -> Writer {
        Writer::named(table, "owner", "external-owner").unwrap_or(Writer::Nobody)
    }

    /// That of a stored parameter.
    pub fn of(table: &Table) -> Writer {
        Writer::named(table, WRITER, EXTERNAL_WRITER).unwrap_or_else(|| Writer::owner(table))
    }

    /// `user` as a writer.
    pub fn user(user: &dyn User) -> Writer {
        let name = user.name().to_string();
        if user.is_internal() { Writer::Internal(name) } else { Writer::External(name) }
    }

    /// The writer after `user` has replaced this one's definition with `given`, which can have masks.
    #[must_use]
    pub fn after(self, user: &dyn User, given: &Value) -> Writer {
        let (secrets, user) = (places::all(given), Writer::user(user));
        match secrets.iter().filter(|(_, text, _)| text == MASK).count() {
            0 => user,
            kept if kept == secrets.len() || self == user => self,
            _ => Writer::Nobody,
        }
    }

    /// Adds it to a parameter that has its value and its owner.
    pub fn add_to(&self, table: &mut Table) {
        let has_secrets = table.get("value").is_some_and(|it| !places::all(it).is_empty());
        if !has_secrets || *self == Writer::owner(table) {
            return;
        }
        let (field, name) = match self {
            Writer::Nobody => (WRITER, ""),
            Writer::Internal(name) => (WRITER, name.as_str()),
            Writer::External(name) => (EXTERNAL_WRITER, name.as_str()),
        };
        table.0.push((field.to_owned(), Value::String(name.to_owned())));
    }
}
