//! `[secrets]` of the configuration file, which can be replaced while the broker runs.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use isthmus_model::Value;
use parking_lot::RwLock;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use crate::definition::Uri;
use crate::message::{hash, matches_any};

/// A password that definitions name as `${secret.NAME}`. It has one of `value`, `file` and `env`.
#[derive(Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Secret {
    value: Option<String>,
    file: Option<PathBuf>,
    env: Option<String>,
    /// The servers that it may be used with.
    hosts: Vec<String>,
    /// The virtual hosts whose bridges may use it.
    vhosts: Vec<String>,
}

const ONE_SOURCE: &str = "set exactly one of value, file and env";

impl Secret {
    /// Read at each connection, so that a file can be replaced while the broker runs.
    pub(crate) fn read(&self) -> Result<String, String> {
        match (&self.value, &self.file, &self.env) {
            (Some(value), None, None) => Ok(value.clone()),
            (None, Some(path), None) => isthmus_text::read_secret(path)
                .map_err(|error| format!("cannot read {}: {error}", path.display())),
            (None, None, Some(name)) => {
                std::env::var(name).map_err(|_| format!("{name} is not set in the environment"))
            }
            _ => Err(ONE_SOURCE.to_owned()),
        }
    }

    fn digest(&self) -> Result<u128, String> {
        self.read().map(|text| hash(&[text.as_bytes()]))
    }

    fn has_one_source(&self) -> bool {
        let sources = [self.value.is_some(), self.file.is_some(), self.env.is_some()];
        sources.iter().filter(|is_set| **is_set).count() == 1
    }
}

#[derive(Default)]
struct State {
    secrets: BTreeMap<String, Secret>,
    /// Of the values that could be read at the start or at the last reload.
    digests: BTreeMap<String, u128>,
    /// How many reloads have changed something.
    revision: u64,
    /// The revision that last added, changed or removed each secret.
    changed_in: BTreeMap<String, u64>,
}

/// The secrets by name. All clones follow a reload.
#[derive(Clone, Default, Deserialize)]
#[serde(from = "BTreeMap<String, Secret>")]
pub struct Secrets(Arc<RwLock<State>>);

impl From<BTreeMap<String, Secret>> for Secrets {
    fn from(secrets: BTreeMap<String, Secret>) -> Secrets {
        Secrets(Arc::new(RwLock::new(State { secrets, ..State::default() })))
    }
}

impl PartialEq for Secrets {
    fn eq(&self, other: &Secrets) -> bool {
        self.definitions() == other.definitions()
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.read().secrets.keys()).finish()
    }
}

impl Secrets {
    fn definitions(&self) -> BTreeMap<String, Secret> {
        self.0.read().secrets.clone()
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let invalid = self.definitions().into_iter().filter(|(_, it)| !it.has_one_source());
        invalid.map(|(name, _)| format!("{name}: {ONE_SOURCE}")).collect()
    }

    /// The secret `name`, if `vhost` may use it with `server`.
    pub(crate) fn find(&self, vhost: &str, name: &str, server: &Uri) -> Option<Secret> {
        let is_bound = |secret: &&Secret| {
            matches_any(&secret.vhosts, vhost) && secret.hosts.iter().any(|host| server.is_at(host))
        };
        self.0.read().secrets.get(name).filter(is_bound).cloned()
    }

    /// Reads the values, so that the first reload can tell which of them have changed.
    pub fn record_values(&self) {
        let digest = |(name, secret): (String, Secret)| Some((name, secret.digest().ok()?));
        let digests = self.definitions().into_iter().filter_map(digest).collect();
        self.0.write().digests = digests;
    }

    /// Replaces them with `new`. Returns the names of those that were added, changed or removed.
    ///
    /// # Errors
    /// If a value cannot be read, unless that was so before. Nothing changes then.
    pub fn reload(&self, new: &Secrets) -> Result<Vec<String>, String> {
        let secrets = new.definitions();
        let values: Vec<_> = secrets.values().map(Secret::digest).collect();
        let mut state = self.0.write();
        let (mut digests, mut changed) = (BTreeMap::new(), Vec::new());
        for ((name, secret), value) in secrets.iter().zip(values) {
            if state.secrets.get(name) != Some(secret)
                || state.digests.get(name) != value.as_ref().ok()
            {
                value.as_ref().map_err(|problem| format!("secrets: {name}: {problem}"))?;
                changed.push(name.clone());
            }
            digests.extend(value.ok().map(|digest| (name.clone(), digest)));
        }
        changed.extend(state.secrets.keys().filter(|name| !secrets.contains_key(*name)).cloned());
        state.revision += u64::from(!changed.is_empty());
        let revision = state.revision;
        state.changed_in.extend(changed.iter().map(|name| (name.clone(), revision)));
        (state.secrets, state.digests) = (secrets, digests);
        Ok(changed)
    }

    /// A number that grows whenever a reload changes something.
    pub fn revision(&self) -> u64 {
        self.0.read().revision
    }

    /// The same for the secrets that `text` names. In a URI, they may be percent-encoded.
    pub fn revision_of_text(&self, text: &str) -> u64 {
        let state = self.0.read();
        if state.revision == 0 {
            return 0;
        }
        let text = percent_decode_str(text).decode_utf8_lossy();
        let names = text.split("${secret.").skip(1).filter_map(|rest| rest.split_once('}'));
        names.filter_map(|(name, _)| state.changed_in.get(name).copied()).max().unwrap_or(0)
    }

    /// The same for a whole definition.
    pub(crate) fn revision_of(&self, definition: &Value) -> u64 {
        match definition {
            Value::String(text) => Some(self.revision_of_text(text)),
            Value::List(items) => items.iter().map(|item| self.revision_of(item)).max(),
            Value::Map(table) => table.0.iter().map(|(_, value)| self.revision_of(value)).max(),
            _ => None,
        }
        .unwrap_or(0)
    }
}
