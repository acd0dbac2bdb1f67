//! The table of keys: the field each one sets, and the range it allows.
//!
//! A table, and not derived deserialization, because every source (file, environment, command
//! line) then goes through the same code, every problem is reported with its key instead of the
//! first alone, and the list of known keys is there to suggest from.

mod auth;
mod aws;
mod cluster;
mod encryption;
mod protocols;
mod server;

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::elsewhere::instead_of;
use super::value::{Setting, Value, read_word};
use super::volume::AutoSize;
use super::{ByteSize, TimeSpan};
use super::{Config, LogFormat, LogLevel};
use crate::protocols::Protocols;

type Apply = Box<dyn Fn(&mut Config, &Value) -> Result<(), String> + Send + Sync>;

/// A key of the configuration.
struct Key {
    /// Its path, sections separated by dots.
    path: String,
    /// Reads a value into the key's field.
    apply: Apply,
}

/// Every key of a configuration.
pub(super) struct Keys(Vec<Key>);

impl Keys {
    /// The keys of a server that speaks `protocols`.
    pub(super) fn new(protocols: Protocols) -> Self {
        let mut keys = server::server_keys();
        keys.extend(server::listener_keys(protocols));
        keys.extend(protocols::mqtt_keys());
        keys.extend(protocols::stomp_keys());
        keys.extend(aws::aws_keys());
        keys.extend(aws::cloudwatch_keys());
        keys.extend(aws::mobile_keys());
        keys.extend(aws::firehose_keys());
        keys.extend(protocols::openwire_keys());
        keys.extend(protocols::stream_keys());
        keys.extend(server::traces_keys());
        keys.extend(server::bridge_keys());
        keys.extend(server::sql_keys());
        keys.extend(server::mesh_keys());
        keys.extend(server::outgoing_keys());
        keys.extend(cluster::cluster_keys());
        keys.extend(auth::oauth2_keys());
        keys.extend(auth::oidc_keys());
        keys.extend(auth::ldap_keys());
        keys.extend(auth::auth_http_keys());
        keys.extend(encryption::encryption_keys());
        Self(keys)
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

/// The range of timeouts for requests to other servers.
const REQUEST_TIMEOUT: RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_millis(100))..=TimeSpan(Duration::from_secs(60));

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

/// A key of any value its type allows.
fn plain<T: Setting + 'static>(path: &str, field: fn(&mut Config) -> &mut T) -> Key {
    checked(path, field, |_| Ok(()))
}

/// A key whose value must lie in a range.
fn ranged<T>(path: &str, field: fn(&mut Config) -> &mut T, range: RangeInclusive<T>) -> Key
where
    T: Setting + PartialOrd + Display + Send + Sync + 'static,
{
    checked(path, field, move |value| within(&range, value))
}

/// A key whose value is `"auto"` or a size in a range.
fn auto_sized(
    path: &str,
    field: fn(&mut Config) -> &mut AutoSize,
    range: RangeInclusive<ByteSize>,
) -> Key {
    checked(path, field, move |size| size.0.map_or(Ok(()), |size| within(&range, &size)))
}

fn within<T: PartialOrd + Display>(range: &RangeInclusive<T>, value: &T) -> Result<(), String> {
    if range.contains(value) {
        Ok(())
    } else {
        Err(format!("must be from {} to {}, not {value}", range.start(), range.end()))
    }
}

/// A key whose value must pass a check.
fn checked<T: Setting + 'static>(
    path: &str,
    field: fn(&mut Config) -> &mut T,
    check: impl Fn(&T) -> Result<(), String> + Send + Sync + 'static,
) -> Key {
    let apply = move |config: &mut Config, value: &Value| {
        let value = T::read(value)?;
        check(&value)?;
        *field(config) = value;
        Ok(())
    };
    Key { path: path.to_owned(), apply: Box::new(apply) }
}

fn empty_or(text: &str, check: fn(&str) -> Result<(), String>) -> Result<(), String> {
    if text.is_empty() { Ok(()) } else { check(text) }
}

fn vhost_name(name: &str) -> Result<(), String> {
    // AMQP 0-9-1 sends it as a short string.
    if (1..=255).contains(&name.len()) && !name.contains(char::is_control) {
        Ok(())
    } else {
        Err("must be 1 to 255 bytes without control characters".to_owned())
    }
}

impl Setting for LogLevel {
    fn read(value: &Value) -> Result<Self, String> {
        let words = "off, error, warn, info, debug or trace, \
                     alone or with levels of modules like \"info,isthmus_storage=debug\"";
        read_word(value, words)
    }
}

impl Setting for LogFormat {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"text\" or \"json\"")
    }
}
