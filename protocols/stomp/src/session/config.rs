//! What a session is told about its node.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{Encodings, SessionId};

use crate::Dialect;
use crate::codec::{Limits, Version};

/// Settings of one session. Cloning costs a few reference counts.
#[derive(Clone)]
pub struct SessionConfig {
    /// The session's id, the owner of its queues.
    pub id: SessionId,
    /// The virtual host of clients who name none.
    pub vhost: Arc<str>,
    /// Whether the header `host` of a CONNECT names a virtual host. ActiveMQ does not look at it,
    /// and its clients put the name of the machine there.
    pub host_is_vhost: bool,
    /// How clients write destinations.
    pub dialect: Dialect,
    /// The versions that are spoken, the preferred one first: the latest, or the one that the
    /// client's transport has agreed on.
    pub versions: &'static [Version],
    /// The largest frames that are accepted.
    pub limits: Limits,
    /// How long a client may take from connecting to being accepted.
    pub connect_timeout: Duration,
    /// The shortest time between heart-beats, to a client and from it.
    pub heartbeat_min: Duration,
    /// Subscriptions of one client at the most.
    pub subscriptions_max: usize,
    /// Transactions of one client at the most that are open at once.
    pub transactions_max: usize,
    /// Whether the client has shown a certificate that was verified.
    pub has_certificate: bool,
    /// Whether the listener has an anonymous user.
    pub allows_anonymous: bool,
    /// Whether clients with incomplete credentials get that user too.
    pub anonymous_fallback: bool,
    /// Queue names that nobody may guess are made from it. It must be unpredictable and unique to
    /// this session.
    pub name_secret: u128,
    /// The first part of every `message-id`. It should be random: session ids repeat after a restart,
    /// and a late ACK would then settle another message.
    pub id_prefix: u64,
    /// Milliseconds from 1970 to the zero of the session's time, by which `expires` is understood.
    pub unix_ms_at_zero: i64,
    /// What messages of other protocols are read with.
    pub encodings: Encodings,
}

impl SessionConfig {
    /// The default settings for the session called `id`.
    pub fn new(id: SessionId) -> SessionConfig {
        SessionConfig {
            id,
            vhost: Arc::from("/"),
            host_is_vhost: true,
            dialect: Dialect::default(),
            versions: &Version::ALL,
            limits: Limits::default(),
            connect_timeout: Duration::from_secs(10),
            heartbeat_min: Duration::from_millis(500),
            subscriptions_max: 10_000,
            transactions_max: 100,
            has_certificate: false,
            allows_anonymous: false,
            anonymous_fallback: false,
            name_secret: 0,
            id_prefix: id.0,
            unix_ms_at_zero: 0,
            encodings: Encodings(&[]),
        }
    }
}
