//! Looking up keys, and suggestions for unknown ones.

use super::Config;
use super::declare::{Key, Section};
use super::elsewhere::instead_of;
use super::listen::address_keys;
use super::value::Value;
use crate::protocols::Protocols;

/// Every key of a configuration.
pub(super) struct Keys(Vec<Key>);

impl Keys {
    /// The keys of a server that speaks `protocols`.
    pub(super) fn new(protocols: Protocols) -> Self {
        let mut keys = address_keys(protocols);
        Config::declare(&mut keys, |config| config);
        Self(keys)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.0.iter()
    }

    /// Reads `value` into the field of the key at `path`.
    ///
    /// # Errors
    ///
    /// What is wrong with the value or, for an unknown key, the nearest known one; without the key.
    pub(super) fn apply(
        &self,
        config: &mut Config,
        path: &str,
        value: &Value,
    ) -> Result<(), String> {
        match self.0.iter().find(|key| key.path == path) {
            Some(key) => (key.apply)(config, value),
            None => Err(unknown(path, "key", self.paths())),
        }
    }

    /// Whether `path` is a key.
    pub(super) fn is_key(&self, path: &str) -> bool {
        self.paths().any(|known| known == path)
    }

    /// Whether `path` is a section.
    pub(super) fn is_section(&self, path: &str) -> bool {
        self.sections().any(|known| known == path)
    }

    /// The message for an unknown section, with the nearest known one.
    pub(super) fn unknown_section(&self, path: &str) -> String {
        unknown(path, "section", self.sections())
    }

    /// The path of every key.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.path.as_str())
    }

    fn sections(&self) -> impl Iterator<Item = &str> {
        self.paths().filter_map(|path| path.rsplit_once('.').map(|(section, _)| section))
    }
}

fn unknown<'k>(path: &str, what: &str, known: impl Iterator<Item = &'k str>) -> String {
    if let Some(here) = instead_of(path) {
        return format!("unknown {what}; use {here}");
    }
    match nearest(path, known) {
        Some(nearest) => format!("unknown {what}; did you mean `{nearest}`?"),
        None => format!("unknown {what}; remove it"),
    }
}

/// The known name most like `path`, if any is like it: one that ends in the same word (the key
/// stands in the wrong section), or one few letters away.
pub(super) fn nearest<'k>(path: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    let last = |path: &str| path.rsplit('.').next().map(str::to_owned);
    known
        .map(|name| {
            let same_word = last(name) == last(path);
            (if same_word { 0 } else { strsim::damerau_levenshtein(name, path) }, name)
        })
        .min()
        .filter(|(distance, _)| *distance <= (path.len() / 3).max(1))
        .map(|(_, name)| name)
}
