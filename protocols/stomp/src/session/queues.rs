//! The queues that a session declares: what its headers say of them, and what they are called.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_contract::declare;
use isthmus_model::internal::STOMP_SUBSCRIPTION_PREFIX;
use isthmus_model::{Lifetime, QueueDef, REPLY_QUEUE_PREFIX, Table, TopologyChange, Value};

use super::StompSession;
use crate::codec::{Headers, truth};
use crate::fault::Fault;

/// How many declared queues are remembered at the most. Others are declared again, which does no
/// harm.
const DECLARED_MAX: usize = 10_000;

/// The prefix of the routing keys of temporary topics.
const TEMPORARY_PREFIX: &str = "stomp-temp-topic.";

/// Headers of a SUBSCRIBE or SEND that are arguments of its queue, as RabbitMQ has them, by the
/// types of their values.
const NUMBERS: [&str; 9] = [
    "x-message-ttl",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-delivery-limit",
    "x-quorum-initial-group-size",
    "x-stream-max-segment-size-bytes",
    "x-stream-filter-size-bytes",
];
const TEXTS: [&str; 7] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-overflow",
    "x-queue-type",
    "x-queue-mode",
    "x-queue-version",
    "x-max-age",
];
const SWITCHES: [&str; 1] = ["x-single-active-consumer"];

/// The queues that a session has declared.
#[derive(Debug, Default)]
pub(super) struct Queues {
    /// Those of `/queue/` destinations that are known to be there.
    declared: HashSet<Box<str>>,
    /// The one that a SEND waits for.
    declaring: Option<Box<str>>,
    /// Its declaration, while it is being looked up.
    pub(super) declaration: Option<Box<TopologyChange>>,
    /// Temporary queues, by the client's names for them.
    pub(super) temporary: HashMap<String, Arc<str>>,
    /// Names made so far.
    made: u64,
}

impl Queues {
    /// Whether a queue of this name was declared.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.declared.contains(name)
    }

    /// Whether a SEND waits for its queue.
    pub(super) fn is_declaring(&self) -> bool {
        self.declaring.is_some()
    }

    pub(super) fn declare(&mut self, name: &str) {
        self.declaring = Some(name.into());
    }

    /// The queue that a SEND waited for is declared.
    pub(super) fn declared(&mut self) {
        if let Some(name) = self.declaring.take() {
            if self.declared.len() >= DECLARED_MAX {
                self.declared.clear();
            }
            self.declared.insert(name);
        }
    }
}

/// Whether a frame asks for no particular kind of queue. As in ActiveMQ, it then uses an existing one
/// whatever its arguments are, and without the configure permission.
pub(super) fn is_default(def: &QueueDef) -> bool {
    def.lifetime == Lifetime::Durable && !def.auto_delete && def.arguments.is_empty()
}

/// A header that is `true` or `false`.
pub(super) fn switch(headers: Headers<'_>, name: &str, default: bool) -> Result<bool, Fault> {
    let Some(value) = headers.get(name) else { return Ok(default) };
    truth(&value).ok_or_else(|| Fault::header(name, format!("'{value}' is neither true nor false")))
}

/// Whether a SUBSCRIBE asks for a durable subscription, or an UNSUBSCRIBE ends one: RabbitMQ has
/// `durable` and, from older versions, `persistent`; ActiveMQ has names.
pub(super) fn is_durable(headers: Headers<'_>) -> Result<bool, Fault> {
    let is_persistent = || headers.get("persistent").and_then(|value| truth(&value)) == Some(true);
    Ok(switch(headers, "durable", false)?
        || is_persistent()
        || subscription_name(headers).is_some())
}

/// A header that is a number.
pub(super) fn number<T: std::str::FromStr>(
    headers: Headers<'_>,
    name: &str,
) -> Result<Option<T>, Fault> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let parsed = value.trim().parse();
    parsed
        .map(Some)
        .map_err(|_| Fault::header(name, format!("'{value}' is not a number, or out of range")))
}

/// The arguments of a queue that headers give.
fn arguments(headers: Headers<'_>) -> Result<Table, Fault> {
    let mut table = Table::default();
    for raw in headers.raw().filter(|raw| raw.name.starts_with("x-")) {
        let name = raw.name;
        if table.get(name).is_some() {
            // Of several the first counts.
            continue;
        }
        let value = if NUMBERS.contains(&name) {
            Value::Int(number(headers, name)?.unwrap_or_default())
        } else if TEXTS.contains(&name) {
            Value::String(headers.unescaped(raw.value).into_owned())
        } else if SWITCHES.contains(&name) {
            Value::Bool(switch(headers, name, false)?)
        } else {
            continue;
        };
        table.0.push((name.to_owned(), value));
    }
    Ok(table)
}

impl StompSession {
    /// The queue that `headers` describe, beside its name. The headers `durable`, `auto-delete`
    /// and `exclusive` say how long it lives.
    pub(super) fn queue_def(
        &self,
        name: Arc<str>,
        headers: Headers<'_>,
        durable: bool,
        auto_delete: bool,
    ) -> Result<QueueDef, Fault> {
        let lifetime = if switch(headers, "exclusive", false)? {
            Lifetime::Exclusive(self.config.id)
        } else if switch(headers, "durable", durable)? {
            Lifetime::Durable
        } else {
            Lifetime::Volatile
        };
        let auto_delete = switch(headers, "auto-delete", auto_delete)?;
        self.def(name, lifetime, auto_delete, headers)
    }

    /// A queue of this session alone, which goes with its consumer.
    pub(super) fn own_queue_def(
        &mut self,
        prefix: &str,
        headers: Headers<'_>,
    ) -> Result<QueueDef, Fault> {
        self.queues.made += 1;
        let (secret, made) = (self.config.name_secret, self.queues.made);
        let name = format!("{prefix}{secret:032x}.{made:x}").into();
        self.def(name, Lifetime::Exclusive(self.config.id), true, headers)
    }

    /// The queue of a subscription of this session alone.
    pub(super) fn subscription_queue_def(
        &mut self,
        headers: Headers<'_>,
    ) -> Result<QueueDef, Fault> {
        self.own_queue_def(STOMP_SUBSCRIPTION_PREFIX, headers)
    }

    /// The routing key of a temporary topic. It cannot be guessed, and everybody who is told it may
    /// publish to it.
    pub(super) fn temporary_key(&self, name: &str) -> Result<String, Fault> {
        let key = format!("{TEMPORARY_PREFIX}{:032x}.{name}", self.config.name_secret);
        if key.len() > 255 {
            let why = "has a name longer than this broker's topics may be: shorten it";
            return Err(Fault::new(
                "Invalid destination",
                format!("header 'destination': '/temp-topic/{name}' {why}"),
            ));
        }
        Ok(key)
    }

    /// A queue for replies. Its name cannot be guessed, and everybody who is told it may reply.
    pub(super) fn reply_queue_def(&mut self) -> Result<QueueDef, Fault> {
        let prefix = format!("{REPLY_QUEUE_PREFIX}stomp.");
        self.own_queue_def(&prefix, Headers::NONE)
    }

    fn def(
        &self,
        name: Arc<str>,
        lifetime: Lifetime,
        auto_delete: bool,
        headers: Headers<'_>,
    ) -> Result<QueueDef, Fault> {
        let arguments = arguments(headers)?;
        declare::queue(name, lifetime, auto_delete, arguments, &self.config.vhost)
            .map_err(|error| Fault::refused(&error))
    }

    /// The name of the queue of a durable subscription: the same for the same client, subscription
    /// and destination, whoever connects.
    pub(super) fn durable_name(
        &self,
        headers: Headers<'_>,
        destination: &str,
    ) -> Result<Arc<str>, Fault> {
        if let Some(name) = headers.get("x-queue-name") {
            return Ok((&*name).into());
        }
        let active_mq = subscription_name(headers);
        let (owner, id) = match active_mq {
            Some(name) if self.peer.client_id.is_empty() => {
                let detail = format!(
                    "the durable subscription '{name}' belongs to a client: give CONNECT a header \
                     'client-id'"
                );
                return Err(Fault::header("activemq.subscriptionName", detail));
            }
            Some(name) => (self.peer.client_id.as_str(), Some(name)),
            None => (self.peer.client_id.as_str(), headers.get("id").map(|id| id.into_owned())),
        };
        let id = id.ok_or_else(|| {
            let detail = "a durable subscription is found again by its id: give SUBSCRIBE a header \
                          'id', the same each time";
            Fault::header("id", detail)
        })?;
        let part = |text: &str| text.replace('%', "%25").replace(':', "%3A");
        let (owner, id) = (part(owner), part(&id));
        let name = format!("{STOMP_SUBSCRIPTION_PREFIX}{owner}:{id}:{destination}");
        if name.len() > 255 {
            let detail = format!(
                "the queue of this durable subscription, '{name}', would have a name longer than \
                 255 bytes: shorten 'id', 'client-id' or 'destination', or name the queue with \
                 'x-queue-name'"
            );
            return Err(Fault::header("id", detail));
        }
        Ok(name.into())
    }
}

/// ActiveMQ's name of a durable subscription.
fn subscription_name(headers: Headers<'_>) -> Option<String> {
    // ActiveMQ's documentation had the second spelling for years.
    let names = [
        "activemq.subscriptionName",
        "activemq.subcriptionName",
        "durable-subscription-name",
        "durable-subscriber-name",
    ];
    names.into_iter().find_map(|name| headers.get(name)).map(|name| name.into_owned())
}
