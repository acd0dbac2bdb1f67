//! Upstreams: RabbitMQ's parameters `federation-upstream` and `federation-upstream-set`.

use std::sync::Arc;
use std::time::Duration;

use isthmus_bridge::Failure;
use isthmus_bridge::remote::{AmqpUri, Trust};
use isthmus_model::{TTL_MS_MAX, Table, Value};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::mesh::MeshConfig;

/// The component of the parameters that define upstreams.
pub const UPSTREAM: &str = "federation-upstream";

/// The component of the parameters that list upstreams.
pub const UPSTREAM_SET: &str = "federation-upstream-set";

const KEYS: &str = "uri, exchange, queue, prefetch-count, reconnect-delay, max-hops, expires, message-ttl, \
    max-length-bytes, overflow, queue-type, trust-user-id, ack-mode, resource-cleanup-mode, consumer-tag, \
    bind-nowait and channel-use-mode";

/// The same failure is logged again after this long.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Another failure is logged after this long. One outage has several wordings.
const LOG_SPACING: Duration = Duration::from_secs(10);

/// The settings of an upstream.
#[derive(Clone, PartialEq)]
pub(crate) struct Settings {
    /// As they were written, with passwords.
    pub(crate) uris: Vec<String>,
    pub(crate) exchange: Option<Arc<str>>,
    pub(crate) queue: Option<Arc<str>>,
    pub(crate) prefetch: u16,
    pub(crate) reconnect_delay: Option<Duration>,
    pub(crate) hops_max: usize,
    /// The arguments of the queue that an exchange link declares upstream.
    pub(crate) queue_arguments: Table,
    pub(crate) trusts_user_id: bool,
    /// Whether that queue stays when its link is deleted.
    pub(crate) keeps_queue: bool,
    pub(crate) consumer_tag: Option<Arc<str>>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            uris: Vec::new(),
            exchange: None,
            queue: None,
            prefetch: 1_000,
            reconnect_delay: None,
            hops_max: 1,
            queue_arguments: Table::default(),
            trusts_user_id: false,
            keeps_queue: false,
            consumer_tag: None,
        }
    }
}

fn number(key: &str, value: &Value, min: u64, max: u64) -> Result<u64, String> {
    let number = value.as_i64().and_then(|number| u64::try_from(number).ok());
    let expected = || format!("'{key}' must be an integer from {min} to {max}");
    number.filter(|number| (min..=max).contains(number)).ok_or_else(expected)
}

fn name(key: &str, value: &Value) -> Result<Option<Arc<str>>, String> {
    let name = value.as_str().filter(|name| name.len() <= 255);
    let name = name.ok_or_else(|| format!("'{key}' must be a string of up to 255 bytes"))?;
    Ok((!name.is_empty()).then(|| name.into()))
}

fn one_of<'v>(key: &str, value: &'v Value, choices: &[&str]) -> Result<&'v str, String> {
    let choice = value.as_str().filter(|choice| choices.contains(choice));
    choice.ok_or_else(|| format!("'{key}' must be one of: {}", choices.join(", ")))
}

fn flag(key: &str, value: &Value) -> Result<bool, String> {
    match value {
        Value::Bool(flag) => Ok(*flag),
        _ => Err(format!("'{key}' must be true or false")),
    }
}

fn uris(value: &Value) -> Result<Vec<String>, String> {
    let values = if let Value::List(values) = value { values } else { std::slice::from_ref(value) };
    let texts: Option<Vec<String>> =
        values.iter().map(|uri| uri.as_str().map(str::to_owned)).collect();
    let texts =
        texts.filter(|texts| !texts.is_empty()).ok_or("'uri' must be a URI or a list of URIs")?;
    for text in &texts {
        AmqpUri::parse(text).map_err(|problem| {
            format!("'uri' {problem}; it looks like amqp://USER:PASSWORD@HOST:PORT/VHOST")
        })?;
    }
    Ok(texts)
}

impl Settings {
    /// Reads the value of a `federation-upstream`.
    pub(crate) fn read(value: &Value) -> Result<Settings, String> {
        let Value::Map(table) = value else {
            return Err("an upstream must be an object".to_owned());
        };
        let mut settings = Settings {
            uris: uris(table.get("uri").ok_or("'uri' is missing")?)?,
            ..Settings::default()
        };
        settings.apply(table, "uri")?;
        Ok(settings)
    }

    /// Applies all keys of `table` except `own`.
    pub(crate) fn apply(&mut self, table: &Table, own: &str) -> Result<(), String> {
        // Terraform's provider sends null and 0 for what is not set.
        let given = table.0.iter().filter(|(key, value)| key != own && *value != Value::Null);
        for (key, value) in given {
            let key = key.as_str();
            let mut argument =
                |value| self.queue_arguments.merge(&Table(vec![(format!("x-{key}"), value)]));
            match key {
                "expires" | "message-ttl" if value.as_i64() == Some(0) => {}
                "expires" | "message-ttl" => {
                    argument(Value::Uint(number(key, value, 1, TTL_MS_MAX)?))
                }
                "max-length-bytes" => {
                    argument(Value::Uint(number(key, value, 1, i64::MAX as u64)?))
                }
                "overflow" => argument(Value::String(
                    one_of(key, value, &["drop-head", "reject-publish"])?.to_owned(),
                )),
                "queue-type" => {
                    argument(Value::String(one_of(key, value, &["classic", "quorum"])?.to_owned()))
                }
                "exchange" => self.exchange = name(key, value)?,
                "queue" => self.queue = name(key, value)?,
                "consumer-tag" => self.consumer_tag = name(key, value)?,
                "prefetch-count" => {
                    let count = number(key, value, 0, u16::MAX.into())? as u16;
                    self.prefetch = if count == 0 { u16::MAX } else { count };
                }
                "reconnect-delay" => {
                    let seconds = number(key, value, 0, 86_400)?;
                    self.reconnect_delay = (seconds > 0).then(|| Duration::from_secs(seconds));
                }
                "max-hops" => self.hops_max = number(key, value, 1, 255)? as usize,
                "trust-user-id" => self.trusts_user_id = flag(key, value)?,
                "resource-cleanup-mode" => {
                    self.keeps_queue = one_of(key, value, &["default", "never"])? == "never"
                }
                // These trade safety for speed in RabbitMQ. Links here always confirm, and never wait
                // for a binding.
                "ack-mode" => drop(one_of(key, value, &["on-confirm", "on-publish", "no-ack"])?),
                "bind-nowait" => drop(flag(key, value)?),
                "channel-use-mode" => drop(one_of(key, value, &["multiple", "single"])?),
                _ => return Err(format!("'{key}' is not a key of upstreams; they have {KEYS}")),
            }
        }
        Ok(())
    }

    /// The settings of the links to a member with these URIs.
    pub(crate) fn of_member(mesh: &MeshConfig, uris: &[String]) -> Settings {
        let overflow = if mesh.drops_oldest { "drop-head" } else { "reject-publish" };
        let queue_arguments = Table(vec![
            ("x-max-length-bytes".to_owned(), Value::Uint(mesh.buffer_bytes)),
            ("x-overflow".to_owned(), Value::String(overflow.to_owned())),
            // A default type of quorum would bring a delivery limit, which reconnects would use up.
            ("x-queue-type".to_owned(), Value::String("classic".to_owned())),
        ]);
        Settings {
            uris: uris.to_vec(),
            prefetch: mesh.prefetch,
            queue_arguments,
            ..Settings::default()
        }
    }

    /// The URIs. They were checked when they were read.
    pub(crate) fn parsed_uris(&self) -> Vec<AmqpUri> {
        self.uris.iter().filter_map(|uri| AmqpUri::parse(uri).ok()).collect()
    }

    /// A number that grows when a reload changes a secret that its URIs name.
    pub(crate) fn secrets_revision(&self, bridges: &isthmus_bridge::Config) -> u64 {
        self.uris.iter().map(|uri| bridges.secrets.revision_of_text(uri)).max().unwrap_or(0)
    }

    /// Checks that an author with this trust may use these settings in `vhost`.
    pub(crate) fn allow(
        &self,
        bridges: &isthmus_bridge::Config,
        vhost: &str,
        trust: Trust,
    ) -> Result<(), String> {
        if self.trusts_user_id && trust == Trust::Policymaker {
            return Err("only administrators may set 'trust-user-id'".to_owned());
        }
        self.parsed_uris().iter().try_for_each(|uri| bridges.allow_amqp(vhost, trust, uri))
    }
}

/// Reads the value of a `federation-upstream-set`: each upstream's name, and what overrides its keys.
pub(crate) fn read_set(value: &Value) -> Result<Vec<(&str, &Table)>, String> {
    let expected = "an upstream set must be a list of objects that each have 'upstream'";
    let Value::List(entries) = value else { return Err(expected.to_owned()) };
    let mut set = Vec::new();
    for entry in entries {
        let Value::Map(table) = entry else { return Err(expected.to_owned()) };
        let name = table.get("upstream").and_then(Value::as_str).ok_or(expected)?;
        if table.get("uri").is_some() {
            return Err(format!(
                "the entry for '{name}' cannot have 'uri'; set it on the upstream"
            ));
        }
        Settings::default()
            .apply(table, "upstream")
            .map_err(|problem| format!("the entry for '{name}': {problem}"))?;
        set.push((name, table));
    }
    Ok(set)
}

/// An upstream of one virtual host, or another member of the mesh.
pub(crate) struct Upstream {
    /// The local virtual host.
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) is_mesh: bool,
    pub(crate) settings: Settings,
    /// The user whose permissions its links have here; `None` for all permissions.
    pub(crate) user: Option<Arc<str>>,
    /// How far its author is trusted, or why its links do not run.
    pub(crate) trust: Result<Trust, Failure>,
    /// The revision of the secrets that its URIs name.
    pub(crate) secrets: u64,
    /// The last failure that was logged, and when.
    pub(crate) logged: Mutex<Option<(Arc<str>, Instant)>>,
}

impl Upstream {
    /// Whether links need no restart when `other` replaces it.
    pub(crate) fn is_same(&self, other: &Upstream) -> bool {
        (&self.settings, &self.user, &self.trust) == (&other.settings, &other.user, &other.trust)
            && self.secrets == other.secrets
    }

    /// The virtual host at `uri`. As in RabbitMQ, it defaults to the local one.
    pub(crate) fn remote_vhost<'u>(&'u self, uri: &'u AmqpUri) -> &'u str {
        uri.vhost().filter(|_| !self.is_mesh).unwrap_or(&self.vhost)
    }

    /// Whether a failure is worth logging. All links of an upstream fail alike when it is down.
    pub(crate) fn is_news(&self, failure: &Failure) -> bool {
        let mut logged = self.logged.lock();
        let interval = |text| if text == failure.text() { LOG_INTERVAL } else { LOG_SPACING };
        if logged.as_ref().is_some_and(|(text, at)| at.elapsed() < interval(text)) {
            return false;
        }
        *logged = Some((Arc::clone(failure.text()), Instant::now()));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &[(&str, Value)]) -> Result<Settings, String> {
        let uri = ("uri", Value::String("amqp://user:secret@host".into()));
        let keys = keys.iter().chain([&uri]).map(|(key, value)| ((*key).to_owned(), value.clone()));
        Settings::read(&Value::Map(Table(keys.collect())))
    }

    #[test]
    fn keys_become_settings_and_arguments() {
        let keys = [
            ("max-hops", Value::Int(2)),
            ("expires", Value::Int(9)),
            ("message-ttl", Value::Int(0)),
        ];
        let settings = read(&keys).expect("valid");
        assert_eq!((settings.hops_max, settings.prefetch), (2, 1_000));
        assert_eq!(settings.queue_arguments.0, [("x-expires".to_owned(), Value::Uint(9))]);
    }

    #[test]
    fn errors_name_the_key_and_never_the_password() {
        for wrong in [
            ("max-hops", Value::Int(0)),
            ("prefetch-count", Value::Int(70_000)),
            ("ack-mode", Value::String("never".into())),
            ("max_hops", Value::Int(1)),
            ("uri", Value::String("http://user:secret@host".into())),
        ] {
            let error = read(std::slice::from_ref(&wrong)).err().expect("refused");
            assert!(error.contains(wrong.0) && !error.contains("secret"), "{error}");
        }
    }
}
