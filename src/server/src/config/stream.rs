//! `[stream]`

use std::net::SocketAddr;

use super::{ByteSize, TimeSpan};

/// Settings of RabbitMQ's stream protocol.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamProtocol {
    /// The host that clients are told to connect to; empty for the one that they have reached.
    pub(crate) advertised_host: String,
    /// The port for plain-text clients; 0 for the one that they have reached.
    pub(crate) advertised_port: u32,
    /// The same for TLS clients.
    pub(crate) advertised_tls_port: u32,
    /// The frame size that is offered.
    pub(crate) frame_bytes_max: ByteSize,
    /// The heartbeat interval that is offered.
    pub(crate) heartbeat: TimeSpan,
}

impl Default for StreamProtocol {
    fn default() -> Self {
        Self {
            advertised_host: String::new(),
            advertised_port: 0,
            advertised_tls_port: 0,
            frame_bytes_max: ByteSize::mib(1),
            heartbeat: TimeSpan::secs(60),
        }
    }
}

impl StreamProtocol {
    /// `HOST:PORT` for a client that has connected to `local`. A TLS client has to reconnect by the
    /// `server_name` that it has sent, because the certificate is for that name.
    pub(crate) fn advertised(
        &self,
        local: SocketAddr,
        is_tls: bool,
        server_name: Option<&str>,
    ) -> String {
        let port = match if is_tls { self.advertised_tls_port } else { self.advertised_port } {
            0 => local.port().into(),
            port => port,
        };
        let configured = Some(self.advertised_host.as_str()).filter(|host| !host.is_empty());
        match configured.or(server_name) {
            Some(host) => format!("{host}:{port}"),
            None => format!("{}:{port}", local.ip().to_canonical()),
        }
    }
}

/// Accepts a host name or an IP address without a port, or nothing.
pub(super) fn advertised_host(host: &str) -> Result<(), String> {
    let is_name =
        host.len() <= 253 && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
    if is_name || host.parse::<std::net::IpAddr>().is_ok() {
        return Ok(());
    }
    Err("must be a host name or an IP address, without a port".to_owned())
}
