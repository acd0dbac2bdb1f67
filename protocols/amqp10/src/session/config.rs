//! The settings of a connection.

use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::jms::Prefixes;
use isthmus_model::{Credentials, Encodings, SessionId};

use crate::address::Syntax;

/// The settings of one connection.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// Its id, which owns its temporary and exclusive queues.
    pub id: SessionId,
    /// The virtual host of clients that name none.
    pub vhost: Arc<str>,
    /// The name of this node, which is the broker's container id.
    pub node: Arc<str>,
    /// The largest frame that a client may send.
    pub frame_bytes_max: u32,
    /// The largest frame before the connection is open.
    pub initial_frame_bytes_max: u32,
    /// The highest channel number.
    pub channel_max: u16,
    /// The largest message, with all its sections.
    pub message_bytes_max: usize,
    /// The idle time-out that is announced; zero for none. A client is closed after twice that.
    pub heartbeat: Duration,
    /// How long a client may take to log in and open the connection.
    pub handshake_timeout: Duration,
    /// Whether the client has shown a verified certificate.
    pub has_certificate: bool,
    /// What clients without credentials are logged in with; `None` refuses them.
    pub anonymous: Option<Credentials>,
    /// Random bits for the names of temporary queues and topics.
    pub name_secret: u128,
    /// Prefixes of addresses.
    pub prefixes: Prefixes,
    /// Whether `A::Q` is the queue `Q`, as in Artemis.
    pub splits_at_double_colon: bool,
    /// Whether a `user-id` that is not the sender's login becomes a property, instead of an error.
    pub accepts_unverified_user: bool,
    /// Whether a `JMSXUserID` property must be the sender's login.
    pub verifies_jms_user: bool,
    /// Milliseconds from 1970 to the zero of the session's time.
    pub unix_ms_at_zero: i64,
    /// Reads the messages of all protocols.
    pub encodings: Encodings,
}

impl SessionConfig {
    /// The default settings for the connection `id`.
    pub fn new(id: SessionId) -> SessionConfig {
        SessionConfig {
            id,
            vhost: "/".into(),
            node: "isthmus".into(),
            frame_bytes_max: 128 * 1024,
            initial_frame_bytes_max: 8 * 1024,
            channel_max: 2047,
            message_bytes_max: 128 << 20,
            heartbeat: Duration::from_secs(60),
            handshake_timeout: Duration::from_secs(10),
            has_certificate: false,
            anonymous: None,
            name_secret: 0,
            splits_at_double_colon: true,
            accepts_unverified_user: false,
            verifies_jms_user: false,
            prefixes: Prefixes::default(),
            unix_ms_at_zero: 0,
            encodings: Encodings(&[]),
        }
    }

    pub(super) fn syntax(&self) -> Syntax {
        Syntax {
            prefixes: self.prefixes.clone(),
            has_stream_options: true,
            splits_at_double_colon: self.splits_at_double_colon,
        }
    }
}
