//! A query among the broker's settings, and the names of its streams.
//!
//! The parameter defines it. Its [`Progress`] is stored before its hidden streams are created and
//! removed after they are deleted, so after a crash it tells the next leader what to clean up.

use std::sync::Arc;

use isthmus_broker::{RestorePause, Settings};
use isthmus_definitions::objects::parameter::{self, VALUE};
use isthmus_definitions::objects::query::{COMPONENT, Query as Definition, REVIEW};
use isthmus_model::internal::{KEPT_STREAMS, QUERY_STREAM_PREFIX};
use isthmus_model::shards::hash_key;
use isthmus_model::{SettingKey, SettingKind, Table, Value, json};
use isthmus_query_protocol::Plan;
use serde::{Deserialize, Serialize};

const PROGRESS_PREFIX: &str = "query\n";
const RESUMED_AFTER: &str = "resumed-after";
const STARTED: &str = "started";

/// Names a query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl Key {
    pub(crate) fn new(vhost: &str, name: &str) -> Key {
        Key { vhost: vhost.into(), name: name.into() }
    }

    pub(crate) fn parameter(&self) -> SettingKey {
        SettingKey::parameter(&self.vhost, COMPONENT, &self.name)
    }

    pub(crate) fn progress(&self) -> SettingKey {
        let name = format!("{PROGRESS_PREFIX}{}", self.name);
        SettingKey::of_vhost(SettingKind::Progress, &self.vhost, &name)
    }

    pub(crate) fn rejected_stream(&self) -> Arc<str> {
        format!("{}.rejected", self.name).into()
    }

    /// All queries that have a parameter or a progress. Most are named twice.
    pub(crate) fn all(settings: &Settings) -> impl Iterator<Item = Key> {
        let defined = settings.of_kind(SettingKind::ComponentParameter).filter_map(|(key, _)| {
            let (component, name) = key.component_and_name()?;
            (component == COMPONENT).then(|| Key::new(&key.vhost, name))
        });
        let started = settings.of_kind(SettingKind::Progress).filter_map(|(key, _)| {
            Some(Key::new(&key.vhost, key.name.strip_prefix(PROGRESS_PREFIX)?))
        });
        defined.chain(started)
    }
}

/// What a hidden stream is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hidden {
    /// A generation of a query's state. Its id is the generation's number.
    State,
    /// The buffer of a query's input. Its id is that of the source.
    Input,
    /// The same for a preview, whose id takes the place of the query's name.
    Preview,
}

impl Hidden {
    fn word(self) -> &'static str {
        match self {
            Hidden::State => "state",
            Hidden::Input => "input",
            Hidden::Preview => "preview",
        }
    }

    pub(crate) fn stream(self, id: impl std::fmt::Display, query: &str) -> Arc<str> {
        format!("{QUERY_STREAM_PREFIX}{}.{id}.{query}", self.word()).into()
    }

    /// The id and the query in the name of such a stream.
    pub(crate) fn parse(self, stream: &str) -> Option<(&str, &str)> {
        let rest = stream.strip_prefix(QUERY_STREAM_PREFIX)?;
        rest.strip_prefix(self.word())?.strip_prefix('.')?.split_once('.')
    }
}

/// A short, stable digest of `text`.
pub(crate) fn digest(text: &str) -> String {
    format!("{:016x}", hash_key(text) >> 64)
}

/// A query's parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) definition: Definition,
    /// The pause that no longer applies, because the query was created or resumed during it.
    pub(crate) resumed_after: Option<RestorePause>,
    /// When it was created or resumed; 0 if it was imported. Earlier queries get a worker first.
    pub(crate) started_ms: u64,
    /// See [`REVIEW`].
    pub(crate) review: Option<String>,
}

impl Stored {
    /// `None` if there is none. A value that is no query belongs to a tool that has used the
    /// component's name before the broker did.
    pub(crate) fn of(settings: &Settings, key: &Key) -> Option<Stored> {
        let table = settings.get(&key.parameter())?;
        let backup_ms = table.get(RESUMED_AFTER).and_then(Value::as_i64).map(i64::unsigned_abs);
        let mut definition = Definition::read(&key.name, &json::json(table.get(VALUE)?)).ok()?;
        let review = table.get(REVIEW).and_then(Value::as_str).map(str::to_owned);
        definition.paused |= review.is_some();
        Some(Stored {
            definition,
            resumed_after: backup_ms.map(|backup_ms| RestorePause { backup_ms }),
            started_ms: table.get(STARTED).and_then(Value::as_i64).map_or(0, i64::unsigned_abs),
            review,
        })
    }

    pub(crate) fn table(&self) -> Table {
        let mut table = parameter::table(serde_json::json!(self.definition));
        let field = |pause: RestorePause| (RESUMED_AFTER.to_owned(), Value::Uint(pause.backup_ms));
        table.0.extend(self.resumed_after.map(field));
        table.0.extend(self.review.clone().map(|why| (REVIEW.to_owned(), Value::String(why))));
        table.0.push((STARTED.to_owned(), Value::Uint(self.started_ms)));
        table
    }

    pub(crate) fn is_paused(&self, restore: Option<RestorePause>) -> bool {
        let is_restored = restore.is_some() && restore != self.resumed_after;
        self.definition.paused || self.definition.owner.is_none() || is_restored
    }
}

/// The plan of the SQL that was last prepared.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(crate) struct Progress {
    /// The [`digest`] of that SQL.
    pub(crate) sql: String,
    pub(crate) plan: Plan,
    /// The ids of its sources; empty if an older release has stored it.
    #[serde(default)]
    pub(crate) ids: Vec<String>,
    /// See [`KEPT_STREAMS`].
    #[serde(skip)]
    pub(crate) kept: Vec<Value>,
}

impl Progress {
    pub(crate) fn of(settings: &Settings, key: &Key) -> Option<Progress> {
        let table = settings.get(&key.progress())?;
        let mut progress: Progress = serde_json::from_str(table.get(VALUE)?.as_str()?).ok()?;
        if let Some(Value::List(kept)) = table.get(KEPT_STREAMS) {
            progress.kept = kept.clone();
        }
        Some(progress)
    }

    /// That of `sql`, if that was prepared.
    pub(crate) fn of_sql(settings: &Settings, key: &Key, sql: &str) -> Option<Progress> {
        Progress::of(settings, key).filter(|old| old.sql == digest(sql))
    }

    pub(crate) fn table(&self) -> Table {
        let mut table = parameter::table(serde_json::json!(self).to_string().into());
        if !self.kept.is_empty() {
            table.0.push((KEPT_STREAMS.to_owned(), Value::List(self.kept.clone())));
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_hidden_streams_are_unambiguous() {
        let stream = Hidden::State.stream(7, "1.input.a");
        assert_eq!(Hidden::State.parse(&stream), Some(("7", "1.input.a")));
        assert_eq!(Hidden::Input.parse(&stream), None);
    }
}
