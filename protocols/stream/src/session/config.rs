//! The settings of a session.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::Encodings;

use crate::Groups;

/// The settings of a [`StreamSession`](super::StreamSession).
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// The host that the client is told to connect to for every stream.
    pub advertised_host: Arc<str>,
    /// Its port.
    pub advertised_port: u16,
    /// The frame size that is offered.
    pub frame_bytes_max: u32,
    /// The heartbeat interval that is offered, in seconds; 0 for none.
    pub heartbeat_s: u32,
    /// The largest message.
    pub message_bytes_max: usize,
    /// How long the client may take to open its virtual host.
    pub handshake_timeout: Duration,
    /// Whether the client has shown a certificate, by which it may log in.
    pub has_certificate: bool,
    /// Reads the messages of other protocols.
    pub encodings: Encodings,
    /// Shared with all other sessions.
    pub groups: Arc<Groups>,
}

impl Default for SessionConfig {
    fn default() -> SessionConfig {
        SessionConfig {
            advertised_host: "localhost".into(),
            advertised_port: 5552,
            frame_bytes_max: 1 << 20,
            heartbeat_s: 60,
            message_bytes_max: 16 << 20,
            handshake_timeout: Duration::from_secs(10),
            has_certificate: false,
            encodings: Encodings(&[]),
            groups: Arc::default(),
        }
    }
}
