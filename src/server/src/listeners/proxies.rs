//! Proxies that send the address of their client in a PROXY header.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Peer, Refusal, RefusalKind, RefusalLog, Template, TlsPeer};
use isthmus_front::proxy::{Header, Source};
use isthmus_front::proxy_tls::{ProxyCertificate, ProxyTls};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::config::{Config, Listeners};
use crate::tls;

/// The bytes of a header that are read at a time.
const PIECE_BYTES: usize = 512;

/// The trusted proxies. Cloning costs a reference count.
#[derive(Clone, Debug)]
pub(crate) struct Proxies(Arc<Trusted>);

#[derive(Debug)]
struct Trusted {
    listeners: Listeners,
    /// Of the certificates that they report.
    template: Template,
    /// How long a header may take.
    timeout: Duration,
}

impl Proxies {
    /// As configured.
    pub(crate) fn new(config: &Config) -> Proxies {
        let listeners = config.listeners.clone();
        Proxies(Arc::new(Trusted {
            listeners,
            template: config.auth.certificate_templates.of_proxies(),
            timeout: config.limits.handshake_timeout.0,
        }))
    }

    /// The client of a connection from `address` to the listener called `name`. If that
    /// is a trusted proxy, it must send a PROXY header, which gives the address; `None` if it is
    /// missing or malformed. From other addresses nothing is read.
    pub(super) async fn client<S>(
        &self,
        name: &str,
        stream: &mut S,
        address: SocketAddr,
        refusals: &RefusalLog,
    ) -> Option<Peer>
    where
        S: AsyncRead + Unpin,
    {
        if !self.0.listeners.proxy_protocol_from.at(name).contains(address.ip()) {
            return Some(Peer::plain(address));
        }
        let trusts_certificates = self.0.listeners.proxy_certificates.get(name) == Some(&true);
        let mut header = Header::default();
        let error = match tokio::time::timeout(self.0.timeout, read(stream, &mut header)).await {
            Ok(Ok(Source::Client(client))) if trusts_certificates => {
                return tls_client(name, client, &header, &self.0.template, refusals);
            }
            Ok(Ok(Source::Client(client))) => return Some(Peer::plain(client)),
            Ok(Ok(Source::Proxy)) => return Some(Peer::plain(address)),
            // Not the proxy's own address: it may be on this machine, from where `guest` may log
            // in.
            Ok(Ok(Source::Unknown)) => return Some(Peer::plain((Ipv4Addr::UNSPECIFIED, 0).into())),
            // The proxy has disconnected, or was only checking the port.
            Ok(Err(error)) if error.kind() != io::ErrorKind::InvalidData => {
                tracing::debug!(listener = name, proxy = %address, %error, "a proxy disconnected before it sent a PROXY header");
                return None;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no PROXY header within limits.handshake_timeout".to_owned(),
        };
        let remedy = "its address is in listeners.proxy_protocol_from: configure it to send a \
             PROXY header, or remove it from that list";
        let refusal = Refusal::new(RefusalKind::Connection, address, &error);
        refusals.log(&Refusal { protocol: Some(name), remedy: Some(remedy), ..refusal });
        None
    }
}

/// The client of a proxy that terminates TLS; `None` if it is refused, which is logged.
fn tls_client(
    listener: &str,
    address: SocketAddr,
    header: &Header,
    template: &Template,
    refusals: &RefusalLog,
) -> Option<Peer> {
    let refuse = |client: Option<&str>, reason: &str| {
        let remedy = Some(
            "the proxy must verify and name the certificate for listeners.proxy_certificates \
             (HAProxy: verify required, send-proxy-v2-ssl-cn)",
        );
        let refusal = Refusal::new(RefusalKind::Tls, address, reason);
        refusals.log(&Refusal { protocol: Some(listener), client, remedy, ..refusal });
        None
    };
    let ProxyTls { version, cipher, certificate } = match ProxyTls::read(header.tlvs()) {
        Ok(Some(reported)) => reported,
        Ok(None) => return Some(Peer::plain(address)),
        Err(error) => return refuse(None, &error.to_string()),
    };
    let certificate = match certificate {
        None => None,
        Some(ProxyCertificate { common_name, is_verified: false }) => {
            return refuse(Some(common_name), "the proxy could not verify the client certificate");
        }
        Some(ProxyCertificate { common_name: "", .. }) => {
            return refuse(None, "the proxy sent no common name for the client certificate");
        }
        Some(ProxyCertificate { common_name, .. }) => {
            Some(tls::proxy_identity(common_name, template.clone()))
        }
    };
    let (version, cipher) = (version.to_owned(), cipher.to_owned());
    let tls = TlsPeer { version, cipher, server_name: None, certificate };
    Some(Peer { tls: Some(Arc::new(tls)), ..Peer::plain(address) })
}

async fn read<S: AsyncRead + Unpin>(stream: &mut S, header: &mut Header) -> io::Result<Source> {
    let mut piece = [0; PIECE_BYTES];
    loop {
        let wants = header.wants().min(piece.len());
        let read = stream.read(&mut piece[..wants]).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let taken = header.take(&piece[..read]);
        if let Some(source) =
            taken.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?
        {
            return Ok(source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Networks;

    async fn client(from: &str, mut bytes: &[u8]) -> (Option<String>, Vec<u8>) {
        let mut config = Config::default();
        config.listeners.proxy_protocol_from.everywhere = Networks::of("192.0.2.0/24");
        let address = format!("{from}:5");
        let proxies = Proxies::new(&config);
        let client = proxies
            .client("amqp", &mut bytes, address.parse().expect("one"), &RefusalLog::default())
            .await;
        (client.map(|client| client.address.to_string()), bytes.to_vec())
    }

    #[tokio::test]
    async fn only_trusted_proxies_give_client_addresses() {
        let header = b"PROXY TCP4 198.51.100.9 192.0.2.1 7 5672\r\nAMQP";
        let told = client("192.0.2.3", header).await;
        assert_eq!(told, (Some("198.51.100.9:7".to_owned()), b"AMQP".to_vec()));
        let told = client("192.0.3.3", header).await;
        assert_eq!(told, (Some("192.0.3.3:5".to_owned()), header.to_vec()));
        let (told, _) = client("192.0.2.3", b"AMQP\0\0\x09\x01AMQP\0\0\x09\x01").await;
        assert_eq!(told, None);
        let (told, _) = client("192.0.2.3", &header[..20]).await;
        assert_eq!(told, None);
    }

    #[tokio::test]
    async fn unknown_client_does_not_get_the_address_of_the_proxy() {
        let (told, _) = client("192.0.2.3", b"PROXY UNKNOWN\r\n").await;
        assert_eq!(told, Some("0.0.0.0:0".to_owned()));
        let local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
        assert_eq!(client("192.0.2.3", local).await.0, Some("192.0.2.3:5".to_owned()));
    }
}
