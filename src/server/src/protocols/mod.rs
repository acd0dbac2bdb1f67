//! The table of protocols, [`ROWS`].
//!
//! Everything else in this crate follows from its rows: configuration keys (`listeners.NAME`),
//! sockets, detection at `any`, names in TLS handshakes, WebSockets, the `ready` line, and how a
//! standby refuses clients. `docs/internals/adding-a-protocol.md` shows how to add a protocol.

mod amqp091;
mod amqp10;
mod mqtt;
mod openwire;
mod stomp;
mod stream;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_aws::{AwsEncoding, KinesisEncoding};
use isthmus_broker::{Peer, StompDialect};
use isthmus_contract::model::{Encoding, EncodingId, Encodings, SessionId, Time};
use isthmus_contract::{HANDSHAKE_GRACE, Session};
use isthmus_front::first::FirstBytes;
use isthmus_front::upgrade::Subprotocol;

use crate::config::Config;
pub(crate) use mqtt::{MQTT, SYSTEM_EXCHANGE, delivery_checks, mqtt_mapping, mqtt_settings};
pub(crate) use openwire::IDLE_CONNECTIONS;
pub(crate) use stream::LISTENERS as STREAM;

/// The protocols of this version, in the order of the `ready` line.
static ROWS: [Protocol; 6] =
    [amqp091::ROW, amqp10::ROW, mqtt::ROW, stomp::ROW, openwire::ROW, stream::ROW];

/// A protocol: its row of the table.
pub(crate) struct Protocol {
    /// Its name in `listeners.server_names`.
    pub(crate) name: &'static str,
    /// Its own listeners; `None` for a protocol that is spoken at `any` and `anys` alone. Protocols
    /// with the same listeners are told apart there by their first bytes; a client that begins like
    /// none of them gets the first.
    pub(crate) listeners: Option<ListenerPair>,
    /// How its clients begin, for `any`. If several rows match, the longest match counts.
    pub(crate) first_bytes: &'static [FirstBytes],
    /// Its names in TLS handshakes at `anys` (ALPN).
    pub(crate) alpn: &'static [&'static str],
    /// Its names in the handshakes of WebSockets. Protocols that share one are told apart by their
    /// first bytes.
    pub(crate) subprotocols: &'static [Subprotocol],
    /// How the properties of messages are encoded that its clients publish.
    pub(crate) encoding: (EncodingId, &'static dyn Encoding),
    /// Whether its sessions can refer clients to another node ([`NewClient::refer_to`]). Otherwise
    /// a standby that refuses clients closes their connections without a word.
    pub(crate) can_refer: bool,
    /// Its name in a migration's routes. `None` if its clients are always served here.
    pub(crate) relayed_as: Option<RelayProtocol>,
    /// Reads the configuration, once at a start; what it returns makes the sessions.
    pub(crate) sessions: fn(&Config, Encodings) -> OpenSession,
}

/// A plain-text listener and its twin with TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListenerPair {
    pub(crate) plain: Listener,
    pub(crate) tls: Listener,
    /// What they serve, for the documentation of `[listeners]`.
    pub(crate) description: &'static str,
}

/// A listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    /// Its key in `[listeners]`.
    pub(crate) name: &'static str,
    /// Its port on 127.0.0.1, unless it is configured.
    pub(crate) default_port: u16,
    /// See [`ListenerPair::optional`].
    pub(crate) is_optional: bool,
}

impl ListenerPair {
    /// Two listeners, each by its name and default port.
    pub(crate) const fn new(
        plain: (&'static str, u16),
        tls: (&'static str, u16),
        description: &'static str,
    ) -> ListenerPair {
        ListenerPair {
            plain: Listener { name: plain.0, default_port: plain.1, is_optional: false },
            tls: Listener { name: tls.0, default_port: tls.1, is_optional: false },
            description,
        }
    }

    /// Whether one of the two is called `name`.
    pub(crate) fn has(&self, name: &str) -> bool {
        name == self.plain.name || name == self.tls.name
    }

    /// Unless the listeners are configured, a port that is in use is only logged. Every new
    /// listener must be optional or off by default, so that older configurations still start.
    pub(crate) const fn optional(mut self) -> Self {
        (self.plain.is_optional, self.tls.is_optional) = (true, true);
        self
    }
}

/// Makes the session of a client that has just connected.
pub(crate) type OpenSession = Arc<dyn Fn(NewClient, Time) -> Box<dyn Session> + Send + Sync>;

/// What a session is told of its client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewClient<'a> {
    /// The session's number.
    pub(crate) id: SessionId,
    /// Random bits for names that nobody can guess, such as those of temporary queues.
    pub(crate) name_secret: u128,
    /// A random number that is no secret, for ids that must not repeat after a restart.
    pub(crate) nonce: u64,
    /// Milliseconds from 1970 to the zero of the session's time.
    pub(crate) unix_ms_at_zero: i64,
    /// Its address.
    pub(crate) address: IpAddr,
    /// See [`Client::advertised`](crate::any::Client::advertised).
    pub(crate) advertised: &'a str,
    /// The cluster's name, once it has one.
    pub(crate) cluster_name: Option<&'a Arc<str>>,
    /// Whether it connected over TLS.
    pub(crate) is_tls: bool,
    /// Whether it has shown a client certificate, by which it may log in.
    pub(crate) has_certificate: bool,
    /// Whether its listener has an anonymous user.
    pub(crate) allows_anonymous: bool,
    /// The STOMP dialect of its listener.
    pub(crate) stomp_dialect: StompDialect,
    /// The virtual hosts as it connects.
    pub(crate) vhosts: &'a Arc<BTreeSet<Arc<str>>>,
    /// The virtual host of its certificate template, which replaces the protocol's default.
    pub(crate) default_vhost: Option<&'a Arc<str>>,
    /// What is left of `limits.handshake_timeout` for its login.
    pub(crate) handshake_timeout: Duration,
    /// The WebSocket subprotocol that was agreed on.
    pub(crate) subprotocol: Option<&'static str>,
    /// This node refuses clients: the session tells its client to connect to the node with this
    /// number in `cluster.nodes`, and closes.
    pub(crate) refer_to: Option<u16>,
}

impl<'a> NewClient<'a> {
    /// Has what decides how `peer` logs in, and placeholders for the rest.
    pub(crate) fn of(
        peer: &Peer,
        vhosts: &'a Arc<BTreeSet<Arc<str>>>,
        template_vhosts: &'a BTreeMap<Arc<str>, Arc<str>>,
    ) -> NewClient<'a> {
        NewClient {
            id: SessionId(0),
            name_secret: 0,
            nonce: 0,
            unix_ms_at_zero: 0,
            address: peer.address.ip(),
            advertised: "",
            cluster_name: None,
            is_tls: peer.tls.is_some(),
            has_certificate: peer.certificate().is_some(),
            allows_anonymous: peer.anonymous_user.is_some(),
            stomp_dialect: peer.stomp_dialect,
            vhosts,
            default_vhost: peer.template().and_then(|it| template_vhosts.get(it)),
            handshake_timeout: HANDSHAKE_GRACE,
            subprotocol: None,
            refer_to: None,
        }
    }
}

/// A table of protocols.
#[derive(Clone, Copy)]
pub(crate) struct Protocols(&'static [Protocol]);

impl Default for Protocols {
    fn default() -> Protocols {
        Protocols(&ROWS)
    }
}

/// By name: rows never change.
impl PartialEq for Protocols {
    fn eq(&self, other: &Protocols) -> bool {
        self.iter().map(|row| row.name).eq(other.iter().map(|row| row.name))
    }
}

impl fmt::Debug for Protocols {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|row| row.name)).finish()
    }
}

impl Protocols {
    /// The rows, in their order.
    pub(crate) fn iter(self) -> impl Iterator<Item = &'static Protocol> + Clone {
        self.0.iter()
    }

    /// The listeners of all protocols, each pair once.
    pub(crate) fn listeners(self) -> Vec<ListenerPair> {
        let mut pairs: Vec<ListenerPair> = Vec::new();
        for pair in self.iter().filter_map(|row| row.listeners) {
            if !pairs.contains(&pair) {
                pairs.push(pair);
            }
        }
        pairs
    }

    /// The names of the protocols in TLS handshakes.
    pub(crate) fn alpn(self) -> impl Iterator<Item = &'static str> {
        self.iter().flat_map(|row| row.alpn).copied()
    }

    /// The WebSocket subprotocols of all protocols.
    pub(crate) fn subprotocols(self) -> Vec<Subprotocol> {
        let mut all: Vec<_> = self.iter().flat_map(|row| row.subprotocols).copied().collect();
        // The rows of protocols that share one are neighbours.
        all.dedup();
        all
    }

    /// The encodings of all protocols. What is returned lives as long as the process: call it once
    /// a start.
    pub(crate) fn encodings(self) -> Encodings {
        // SQS and Kinesis have no sessions, and so no rows.
        let aws: [(EncodingId, &'static dyn Encoding); 2] =
            [(EncodingId::AWS, &AwsEncoding), (EncodingId::KINESIS, &KinesisEncoding)];
        Encodings(self.iter().map(|row| row.encoding).chain(aws).collect::<Vec<_>>().leak())
    }

    /// The same with the address settings of `config`.
    pub(crate) fn configured_encodings(self, config: &Config) -> Encodings {
        let mut all = self.encodings().0.to_vec();
        if let Some((_, encoding)) = all.iter_mut().find(|(id, _)| *id == EncodingId::AMQP_1_0) {
            *encoding = amqp10::encoding(config);
        }
        Encodings(all.leak())
    }

    /// The protocols as a server with this configuration serves them.
    pub(crate) fn serve(self, config: &Config, encodings: Encodings) -> Arc<[Served]> {
        let serve = |row: &'static Protocol| Served {
            row,
            open_session: (row.sessions)(config, encodings),
        };
        self.iter().map(serve).collect()
    }
}

/// A protocol that is served.
#[derive(Clone)]
pub(crate) struct Served {
    pub(crate) row: &'static Protocol,
    pub(crate) open_session: OpenSession,
}

impl Protocol {
    /// Whether clients that come by `name` may speak it: one of its listeners, a WebSocket
    /// subprotocol or its own name.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        let is_listener =
            self.listeners.is_some_and(|pair| name == pair.plain.name || name == pair.tls.name);
        name == self.name || is_listener || self.subprotocol(name).is_some()
    }

    /// Its WebSocket subprotocol called `name`.
    pub(crate) fn subprotocol(&self, name: &str) -> Option<&'static str> {
        self.subprotocols.iter().map(|subprotocol| subprotocol.name).find(|known| *known == name)
    }
}
