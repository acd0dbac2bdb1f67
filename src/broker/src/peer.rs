//! The remote end of a connection.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use isthmus_cluster::peer::TunnelHealth;
use isthmus_contract::LoginTarget;

/// The other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its address; behind a proxy that is believed, the client's.
    pub address: SocketAddr,
    /// What its TLS says; `None` in plain text.
    pub tls: Option<Arc<TlsPeer>>,
    /// The user that its listener gives clients without credentials.
    pub anonymous_user: Option<Arc<str>>,
    /// The STOMP dialect of its listener.
    pub stomp_dialect: StompDialect,
    /// Set if a standby forwards it.
    pub tunnel: Option<TunnelHealth>,
    /// Set only for a login, and only if the protocol tells it by then.
    pub login_target: Option<Box<LoginTarget>>,
    /// Set only for a login whose caller logs failures. It receives the cause, which the client must
    /// not learn.
    pub login_failure: Option<Arc<OnceLock<String>>>,
}

/// The broker whose behaviour a listener's STOMP clients expect. Nodes exchange the numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StompDialect {
    /// RabbitMQ, with the headers of other brokers where they do not conflict.
    #[default]
    RabbitMq = 0,
    /// ActiveMQ Classic.
    ActiveMq = 1,
}

impl From<u8> for StompDialect {
    fn from(number: u8) -> StompDialect {
        if number == Self::ActiveMq as u8 { Self::ActiveMq } else { Self::RabbitMq }
    }
}

impl Peer {
    /// The user whose permissions its certificate gets, if its CA has a template.
    pub fn template(&self) -> Option<&Arc<str>> {
        match &self.certificate()?.template {
            Template::User(user) => Some(user),
            Template::Unknown | Template::Unverified | Template::None => None,
        }
    }

    /// Its verified client certificate.
    pub fn certificate(&self) -> Option<&CertificateIdentity> {
        self.tls.as_ref()?.certificate.as_ref()
    }

    /// Whether it has the placeholder address of a client within the broker, such as a bridge.
    pub fn is_internal(&self) -> bool {
        self.address.port() == 0 && self.address.ip().is_loopback()
    }

    /// A client that connects in plain text.
    pub fn plain(address: SocketAddr) -> Peer {
        Peer {
            address,
            tls: None,
            anonymous_user: None,
            stomp_dialect: StompDialect::default(),
            tunnel: None,
            login_target: None,
            login_failure: None,
        }
    }
}

/// A TLS connection, and the client's certificate where it gave one that was verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPeer {
    /// The protocol's version, like `TLSv1.3`.
    pub version: String,
    /// The cipher suite, by its name in the standards.
    pub cipher: String,
    /// The host name that the client requested (SNI), if the server's certificate is valid for it.
    pub server_name: Option<Box<str>>,
    /// The client's certificate.
    pub certificate: Option<CertificateIdentity>,
}

/// Whom a verified certificate names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateIdentity {
    /// The subject's distinguished name, as RFC 4514 writes it.
    pub subject: String,
    /// The same as RabbitMQ and openssl write it, if that differs: with hexadecimal escapes for
    /// characters beyond ASCII.
    pub subject_in_ascii: Option<String>,
    /// The subject's common name.
    pub common_name: Option<String>,
    /// The DNS names among the subject's alternative names, in their order.
    pub dns_names: Vec<String>,
    /// The e-mail addresses among them.
    pub emails: Vec<String>,
    /// The URIs among them.
    pub uris: Vec<String>,
    /// The distinguished name of the authority that has issued it, as RFC 4514 writes it.
    pub issuer: String,
    /// The identifier of that authority's key in hexadecimal digits; empty if it has none.
    pub issuer_key: String,
    /// The serial number in hexadecimal digits.
    pub serial: String,
    /// The permission template of its CA.
    pub template: Template,
    /// Its SHA-256 fingerprint, if it was accepted as a pinned certificate.
    pub pin: Option<[u8; 32]>,
    /// Its validity period in seconds since 1970; `None` behind a TLS proxy.
    pub validity: Option<(i64, i64)>,
    /// The subject of a CA that the client has sent, if it expires first. `validity` is then its.
    pub expiring_ca: Option<Box<str>>,
    /// The CA certificates that its verification may have used.
    pub chain: Arc<[ChainLink]>,
    /// A digest of the CAs, revocation lists and pins that it was verified with.
    pub verified_with: Option<u64>,
}

/// What is kept of a CA's certificate, to find it in later revocation lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainLink {
    /// A digest of its subject and key, which renewed and cross-signed certificates share.
    pub ca: [u8; 32],
    /// Whether this CA has issued the client's certificate.
    pub is_direct: bool,
    /// Whether it was in `tls.client_ca`, and not sent by the client.
    pub is_configured: bool,
    /// As [`CertificateIdentity::issuer`].
    pub issuer: String,
    /// As [`CertificateIdentity::issuer_key`].
    pub issuer_key: String,
    /// As [`CertificateIdentity::serial`].
    pub serial: String,
}

/// What the node that verified a certificate has established about its CA.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Template {
    /// Nothing: that node has no templates.
    #[default]
    Unknown,
    /// That node has templates, but could not tell which applies.
    Unverified,
    /// The CA has no template.
    None,
    /// The CA's certificates get the permissions of this user.
    User(Arc<str>),
}
