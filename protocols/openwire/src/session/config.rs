//! What a session is told about its node.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{Encodings, SessionId};

use super::{IdleConnections, ReplyBoards};

/// Settings of one session.
#[derive(Clone)]
pub struct SessionConfig {
    /// The session's id, the owner of its temporary queues.
    pub id: SessionId,
    /// The virtual host of clients that name none.
    pub vhost: Arc<str>,
    /// The largest body, after inflating it.
    pub message_bytes_max: usize,
    /// How long a client may take to log in.
    pub connect_timeout: Duration,
    /// The client's address.
    pub address: IpAddr,
    /// The node's connections that have outlasted `connect_timeout` without a login.
    pub idle_connections: Arc<IdleConnections>,
    /// How many of them there may be.
    pub idle_connections_max: usize,
    /// The most consumers of a connection; each queue of a consumer counts. The same limit holds for
    /// its sessions, temporary destinations and producers with a window.
    pub consumers_max: usize,
    /// Whether queues that are created by use deliver by priority.
    pub prioritized_messages: bool,
    /// Whether messages get their sender's login as `JMSXUserID`.
    pub populate_user_id: bool,
    /// Whether the client translates for another protocol. It cannot pull or inflate, and reads
    /// advisories as maps.
    pub is_translated: bool,
    /// Whether the client has shown a certificate that was verified.
    pub has_certificate: bool,
    /// Whether the listener has an anonymous user.
    pub allows_anonymous: bool,
    /// Whether clients with incomplete credentials get that user too.
    pub anonymous_fallback: bool,
    /// Unpredictable and unique to this session, for the names of its subscriptions' queues.
    pub name_secret: u128,
    /// Milliseconds from 1970 to the zero of the session's time.
    pub unix_ms_at_zero: i64,
    /// Reads the messages of other protocols.
    pub encodings: Encodings,
    /// Shared by all sessions of a node.
    pub reply_boards: Arc<ReplyBoards>,
}

impl SessionConfig {
    /// The default settings for the session called `id`.
    pub fn new(id: SessionId) -> SessionConfig {
        SessionConfig {
            id,
            vhost: "/".into(),
            message_bytes_max: 128 << 20,
            connect_timeout: Duration::from_secs(10),
            address: Ipv4Addr::UNSPECIFIED.into(),
            idle_connections: Arc::default(),
            idle_connections_max: 10_000,
            consumers_max: 10_000,
            prioritized_messages: false,
            populate_user_id: false,
            is_translated: false,
            has_certificate: false,
            allows_anonymous: false,
            anonymous_fallback: false,
            name_secret: 0,
            unix_ms_at_zero: 0,
            encodings: Encodings(&[]),
            reply_boards: Arc::default(),
        }
    }
}
