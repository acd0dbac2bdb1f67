//! `[mqtt]`

use std::time::Duration;

use isthmus_broker::ShareOptions;
use isthmus_contract::model::Overflow;

use super::checks::{empty_or, keep_alive, vhost_name};
use super::cluster::Nodes;
use super::declare::settings;
use super::value::{Setting, Value, read_word, span_or};
use super::{ByteSize, TimeSpan};

settings! {
    struct Mqtt in "mqtt" {
        /// The virtual host of clients; amqp.default_vhost if empty. A client can select another
        /// one with a prefix of its user name ("things:sensor"; "things:" if it logs in with a
        /// certificate).
        vhost: String = "", check(|name| empty_or(name, vhost_name));
        /// The topic exchange for publishes and subscriptions. The topic a/b is the routing key
        /// a.b.
        exchange: String = "amq.topic", check(|name| vhost_name(name));
        /// Check topic permissions for each delivered message instead of each subscription, as
        /// Mosquitto does: a subscription to # then gets what its user may read, and a client
        /// with a forbidden will is accepted without it. See docs/reference/mqtt.md.
        authorize_deliveries: bool = false;
        /// Ignore the password of a client that has a certificate, as Mosquitto's
        /// use_identity_as_username does. A user name without a password is always ignored.
        prefer_certificate: bool = false;
        /// The largest packet.
        packet_bytes_max: ByteSize = "16 MiB", range("1 KiB"..="16 MiB");
        /// Publishes with a larger payload are dropped and counted, as with Mosquitto's
        /// message_size_limit. 5.0 clients get an error, and older ones an acknowledgement.
        payload_bytes_max: ByteSize = "16 MiB", range("1"..="16 MiB");
        /// Acknowledge, drop and count the forbidden QoS 1 and 2 publishes of 3.1 and 3.1.1 clients,
        /// as Mosquitto does. Otherwise they are disconnected, and most then repeat the publish.
        acknowledge_forbidden: bool = false;
        /// The highest topic alias that clients may use.
        topic_alias_max: u32 = 16, range(0..=65_535);
        /// The largest CONNECT. packet_bytes_max limits it too.
        // The default has room for the longest client identifier.
        connect_bytes_max: ByteSize = "128 KiB", range("1 KiB"..="1 MiB");
        /// The maximum number of unacknowledged QoS 1 and 2 deliveries per client. A 5.0 client
        /// may request fewer. Other clients start with 20, and get more if that makes them faster.
        inflight_max: u32 = 1000, range(1..=65_535);
        /// The maximum number of unacknowledged QoS 1 and 2 publishes per 5.0 client (Receive
        /// Maximum).
        receive_max: u32 = 1000, range(1..=65_535);
        /// Subscriptions per client.
        subscriptions_max: u32 = 10000, range(1..=1_000_000);
        /// The maximum keep alive: 5.0 clients that request a longer one, or none, must use this
        /// one. "0s" is no limit. It does not apply to 3.1.1.
        keep_alive_max: TimeSpan = "0s",
            check(|span| keep_alive(*span)), described("whole seconds, up to 65535s");
        /// The maximum time that the session of a disconnected client is kept; "0s" keeps none.
        session_expiry_max: SessionExpiry = "never", accepts(r#"up to 36500d, or "never""#);
        /// The maximum number of messages in a client's queue for QoS 1 and 2; 0 is no limit.
        /// Existing queues keep the limits that they were created with; policies can lower them.
        queue_messages_max: u32 = 0, range(0..=1_000_000_000);
        /// The same for the total size of their bodies.
        queue_bytes_max: ByteSize = "0", range("0"..="1 TiB");
        /// If the queue is full, "drop-head" drops the oldest messages, and "drop-newest" the
        /// newest, as Mosquitto does; both drop QoS 0 messages first. "reject-publish" rejects
        /// new ones with the reason code 0x97 (Quota exceeded); with 3.1.1 it closes the
        /// publisher's connection. It also keeps the broker from ending a session whose backlog
        /// fills the disk.
        queue_overflow: QueueOverflow = "drop-head";
        /// Whether the QoS 1 and 2 subscriptions of offline clients also collect QoS 0 messages.
        queue_qos0_messages: bool = false;
        /// Whether the QoS 0 subscriptions of persistent sessions also collect messages while their
        /// client is offline. They then use its queue for QoS 1 and 2.
        queue_qos0_subscriptions: bool = false;
        /// A lower limit on the messages that an offline client's queue collects; newer ones are
        /// dropped. 0 is no such limit.
        offline_messages_max: u32 = 0, range(0..=1_000_000_000);
        /// The same for the total size of their bodies.
        offline_bytes_max: ByteSize = "0", range("0"..="1 TiB");
        /// The maximum number of messages in a connected client's queue for QoS 0. Beyond its
        /// limits, messages are dropped, never rejected.
        qos0_messages_max: u32 = 10000, range(1..=10_000_000);
        /// The maximum total size of their bodies.
        qos0_bytes_max: ByteSize = "64 MiB", range("1 KiB"..="16 GiB");
        /// How long wills wait for clients that a node's restart or failure has disconnected. Set it
        /// above your devices' reconnect time. It also delays the wills of those that do not return.
        /// A client that may have seen no close first gets two of its keep alives.
        reconnect_grace: TimeSpan = "5s", range("1s"..="1h");
        /// How long the queue of an unused shared subscription is kept.
        shared_expires: TimeSpan = "1h", range("1s"..="365d");
        /// The prefix of response topics, for 5.0 clients that request it (Response Information).
        response_information: String = "", check(|text| topic_prefix(text));
        /// The interval at which statistics are published below $SYS/broker, as Mosquitto does.
        sys_interval: SysInterval = "10s", accepts(r#"100ms to 1h, or "off""#);
        /// The plain-text addresses of the cluster's nodes for clients, as "1@host:port". A standby
        /// that rejects clients (cluster.standby_clients) sends 5.0 clients to the leader's
        /// address.
        servers: Nodes = [];
        /// The same for TLS clients.
        tls_servers: Nodes = [];
    }
}

impl Mqtt {
    /// The limits of sessions that the dispatcher needs.
    pub(crate) fn share_options(&self) -> ShareOptions {
        let or_unlimited = |limit: u64| if limit == 0 { u64::MAX } else { limit };
        ShareOptions {
            offline_messages_max: or_unlimited(self.offline_messages_max.into()),
            offline_bytes_max: or_unlimited(self.offline_bytes_max.0),
            queue_messages_max: or_unlimited(self.queue_messages_max.into()),
            queue_bytes_max: or_unlimited(self.queue_bytes_max.0),
            ..ShareOptions::default()
        }
    }
}

/// How messages beyond the limits of a session's queue are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueOverflow {
    DropHead,
    DropNewest,
    RejectPublish,
}

impl QueueOverflow {
    /// What queues are declared with. Which end they drop from is not stored.
    pub(crate) fn declared(self) -> Overflow {
        match self {
            Self::DropHead | Self::DropNewest => Overflow::DropHead,
            Self::RejectPublish => Overflow::RejectPublish,
        }
    }

    pub(crate) fn drops_newest(self) -> bool {
        self == Self::DropNewest
    }
}

impl std::str::FromStr for QueueOverflow {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "drop-head" => Ok(Self::DropHead),
            "drop-newest" => Ok(Self::DropNewest),
            "reject-publish" => Ok(Self::RejectPublish),
            _ => Err(()),
        }
    }
}

impl Setting for QueueOverflow {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"drop-newest\", \"drop-head\" or \"reject-publish\"")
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
fn topic_prefix(text: &str) -> Result<(), String> {
    let is_bad = |c: char| matches!(c, '+' | '#' | '\0');
    if text.len() > 1024 || text.contains(is_bad) || text.starts_with('$') {
        let text = "must be a topic prefix: up to 1024 bytes without +, # or U+0000, and no $ at \
             its start";
        return Err(text.to_owned());
    }
    Ok(())
}
