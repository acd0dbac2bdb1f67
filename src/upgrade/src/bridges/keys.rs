//! Reads the keys of a stored bridge as release 0.5 does.

use isthmus_model::{SettingKey, SettingKind, Table, Value};
use percent_encoding::percent_decode_str;

use super::{COMPONENT, UNROUTABLE};

pub(super) const VALUE: &str = "value";

/// The definition of a bridge. It may be invalid.
#[derive(Clone, Copy)]
pub(super) struct Keys<'s> {
    pub(super) vhost: &'s str,
    pub(super) name: &'s str,
    stored: &'s Table,
    definition: &'s Table,
}

impl<'s> Keys<'s> {
    /// `None` if the setting is not a bridge.
    pub(super) fn of(key: &'s SettingKey, stored: &'s Table) -> Option<Keys<'s>> {
        match (key.kind, key.component_and_name()?, stored.get(VALUE)?) {
            (SettingKind::ComponentParameter, (COMPONENT, name), Value::Map(definition)) => {
                Some(Keys { vhost: &key.vhost, name, stored, definition })
            }
            _ => None,
        }
    }

    /// The setting with one more key. Its owner and mode stay.
    pub(super) fn stored_with(self, key: &str, value: Value) -> Table {
        let (mut stored, mut definition) = (self.stored.clone(), self.definition.clone());
        definition.merge(&Table(vec![(key.to_owned(), value)]));
        stored.merge(&Table(vec![(VALUE.to_owned(), Value::Map(definition))]));
        stored
    }

    /// Tools write an empty value for a key that is not set.
    pub(super) fn get(self, key: &str) -> Option<&'s Value> {
        self.definition.get(key).filter(|value| match value {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::List(items) => !items.is_empty(),
            Value::Map(table) => !table.is_empty(),
            _ => true,
        })
    }

    pub(super) fn all(self) -> impl Iterator<Item = &'s (String, Value)> {
        self.definition.0.iter()
    }

    pub(super) fn has(self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// A text, or the first of a list.
    pub(super) fn text(self, key: &str) -> Option<&'s str> {
        match self.get(key)? {
            Value::List(items) => items.first()?.as_str(),
            value => value.as_str(),
        }
    }

    /// `end` is `src` or `dest`.
    pub(super) fn protocol(self, end: &str) -> &'s str {
        self.text(&format!("{end}-protocol")).unwrap_or("amqp091")
    }

    /// The virtual host of an end at this broker.
    pub(super) fn local_vhost(self, end: &str) -> Option<String> {
        let protocol = Some(self.protocol(end)).filter(|it| matches!(*it, "amqp091" | "local"))?;
        let Some(uri) = self.text(&format!("{end}-uri")) else {
            return Some(self.vhost.to_owned());
        };
        let rest = uri.split_once("://")?.1.split('?').next()?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let has_host = !authority.rsplit('@').next()?.is_empty();
        let vhost = if path.is_empty() { "/" } else { path };
        (protocol == "local" || !has_host)
            .then(|| percent_decode_str(vhost).decode_utf8_lossy().into_owned())
    }

    /// The virtual host and name of the queue of this broker that the bridge reads.
    pub(super) fn local_source_queue(self) -> Option<(String, String)> {
        let vhost = self.local_vhost("src")?;
        let name = match self.text("src-queue") {
            Some(name) => name.to_owned(),
            None if self.has("src-exchange") && vhost == self.vhost => {
                format!("bridge.{}", self.name)
            }
            None => return None,
        };
        Some((vhost, name))
    }

    /// Whether it could be a RabbitMQ shovel to an exchange, and leaves `unroutable` unset.
    pub(super) fn is_plain_shovel(self) -> bool {
        let excluded =
            [UNROUTABLE, "migration", "src-super-stream", "dest-super-stream", "dest-queue"];
        self.has("src-uri")
            && self.has("dest-uri")
            && matches!(self.protocol("src"), "amqp091" | "local" | "amqp10")
            && matches!(self.protocol("dest"), "amqp091" | "local")
            && !excluded.into_iter().any(|key| self.has(key))
    }
}
