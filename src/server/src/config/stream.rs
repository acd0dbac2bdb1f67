//! `[stream]`

use std::net::SocketAddr;

use super::checks::keep_alive;
use super::declare::settings;
use super::{ByteSize, TimeSpan};

settings! {
    /// RabbitMQ's stream protocol. See docs/reference/stream-protocol.md.
    struct StreamProtocol in "stream" {
        /// The host that clients are told to connect to. If empty, it is the one at which the
        /// client has reached this node. Set it and the ports behind NAT, a container's port
        /// mapping or a load balancer.
        advertised_host: String = "", check(|host| advertised_host(host));
        /// The port for plain-text clients; 0 for the one that the client has reached.
        advertised_port: u32 = 0, range(0..=65_535);
        /// The same for TLS clients.
        advertised_tls_port: u32 = 0, range(0..=65_535);
        /// The frame size offered to clients. They may choose a smaller one.
        frame_bytes_max: ByteSize = "1 MiB", range("4 KiB"..="16 MiB");
        /// The heartbeat interval offered to clients. They may choose any other.
        heartbeat: TimeSpan = "60s",
            check(|span| keep_alive(*span)), described("0s (none) to 65535s");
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
fn advertised_host(host: &str) -> Result<(), String> {
    let is_name =
        host.len() <= 253 && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
    if is_name || host.parse::<std::net::IpAddr>().is_ok() {
        return Ok(());
    }
    Err("must be a host name or an IP address, without a port".to_owned())
}
