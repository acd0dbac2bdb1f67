//! `[mqtt]`

use std::time::Duration;

use isthmus_contract::model::Overflow;

use super::cluster::Nodes;
use super::value::{Setting, Value, read_word, span_or};
use super::{ByteSize, TimeSpan};

/// `[mqtt]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mqtt {
    /// The virtual host of clients that name none in their user name; empty for
    /// `amqp.default_vhost`.
    pub(crate) vhost: String,
    /// The topic exchange that clients publish to and subscribe at.
    pub(crate) exchange: String,
    /// Whether topic permissions are checked for each delivery instead of each subscription.
    pub(crate) authorize_deliveries: bool,
    /// The largest packet.
    pub(crate) packet_bytes_max: ByteSize,
    /// The largest CONNECT.
    pub(crate) connect_bytes_max: ByteSize,
    /// The highest topic alias that clients may use.
    pub(crate) topic_alias_max: u32,
    /// The most deliveries of QoS 1 and 2 that a client may leave unacknowledged.
    pub(crate) inflight_max: u32,
    /// The most publishes of QoS 1 and 2 that may wait for an acknowledgement.
    pub(crate) receive_max: u32,
    /// Subscriptions per client.
    pub(crate) subscriptions_max: u32,
    /// The longest keep alive of MQTT 5.0 clients; 0s for no limit.
    pub(crate) keep_alive_max: TimeSpan,
    /// The longest time for which the session of a disconnected client is kept.
    pub(crate) session_expiry_max: SessionExpiry,
    /// The most messages in a client's queue for QoS 1 and 2.
    pub(crate) queue_messages_max: u32,
    /// The most bytes of their bodies.
    pub(crate) queue_bytes_max: ByteSize,
    /// How further messages are handled.
    pub(crate) queue_overflow: QueueOverflow,
    /// The most messages in a client's queue for QoS 0.
    pub(crate) qos0_messages_max: u32,
    /// The most bytes of their bodies.
    pub(crate) qos0_bytes_max: ByteSize,
    /// How long the queue of an unused shared subscription is kept.
    pub(crate) shared_expires: TimeSpan,
    /// The Response Information for MQTT 5.0 clients that request it.
    pub(crate) response_information: String,
    /// The interval at which the topics below `$SYS` are published.
    pub(crate) sys_interval: SysInterval,
    /// The addresses of the cluster's nodes for clients.
    pub(crate) servers: Nodes,
    /// Their addresses for clients that use TLS.
    pub(crate) tls_servers: Nodes,
}

impl Default for Mqtt {
    fn default() -> Self {
        Self {
            vhost: String::new(),
            exchange: "amq.topic".to_owned(),
            authorize_deliveries: false,
            packet_bytes_max: ByteSize::mib(16),
            // Room for the longest client identifier.
            connect_bytes_max: ByteSize::kib(128),
            topic_alias_max: 16,
            inflight_max: 1000,
            receive_max: 1000,
            subscriptions_max: 10_000,
            keep_alive_max: TimeSpan::secs(0),
            session_expiry_max: SessionExpiry(None),
            queue_messages_max: 100_000,
            queue_bytes_max: ByteSize::gib(1),
            queue_overflow: QueueOverflow(Overflow::DropHead),
            qos0_messages_max: 10_000,
            qos0_bytes_max: ByteSize::mib(64),
            shared_expires: TimeSpan::secs(3600),
            response_information: String::new(),
            sys_interval: SysInterval(Some(Duration::from_secs(10))),
            servers: Nodes::default(),
            tls_servers: Nodes::default(),
        }
    }
}

/// How messages beyond the limits of a session's queue are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueOverflow(pub(crate) Overflow);

impl std::str::FromStr for QueueOverflow {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "drop-head" => Ok(Self(Overflow::DropHead)),
            "reject-publish" => Ok(Self(Overflow::RejectPublish)),
            _ => Err(()),
        }
    }
}

impl Setting for QueueOverflow {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"drop-head\" or \"reject-publish\"")
    }
}

/// The longest time for which a session is kept; `None` for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionExpiry(pub(crate) Option<Duration>);

/// The longest time that can be set; beyond it "never" is meant.
const EXPIRY_MAX: TimeSpan = TimeSpan::secs(100 * 365 * 86_400);

impl Setting for SessionExpiry {
    fn read(value: &Value) -> Result<Self, String> {
        let span = span_or(value, "never")?;
        match span {
            Some(span) if span > EXPIRY_MAX => {
                Err(format!("must be from 0s to {EXPIRY_MAX}, or \"never\", not {span}"))
            }
            span => Ok(Self(span.map(|span| span.0))),
        }
    }
}

/// The interval of the topics below `$SYS`; `None` turns them off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SysInterval(pub(crate) Option<Duration>);

/// The shortest interval, and the longest.
const INTERVAL: (TimeSpan, TimeSpan) = (TimeSpan(Duration::from_millis(100)), TimeSpan::secs(3600));

impl Setting for SysInterval {
    fn read(value: &Value) -> Result<Self, String> {
        let (min, max) = INTERVAL;
        match span_or(value, "off")? {
            Some(span) if span < min || span > max => {
                Err(format!("must be from {min} to {max}, or \"off\", not {span}"))
            }
            span => Ok(Self(span.map(|span| span.0))),
        }
    }
}

/// Checks that `text` can be the beginning of a topic: clients make response topics of it.
pub(super) fn topic_prefix(text: &str) -> Result<(), String> {
    let is_bad = |c: char| matches!(c, '+' | '#' | '\0');
    if text.len() > 1024 || text.contains(is_bad) || text.starts_with('$') {
        let text = "must be a topic prefix: up to 1024 bytes without +, # or U+0000, and no $ at \
             its start";
        return Err(text.to_owned());
    }
    Ok(())
}
