//! TLS of the listeners: certificates, client certificates and revocation lists, all reloaded
//! without a restart.
//!
//! [`files`] reads and checks the configured files, [`resolver`] selects the certificate for a
//! client, [`verifier`], [`authorities`] and [`identity`] check client certificates, and [`reload`] watches the
//! files. A reload replaces the configuration of handshakes as a whole; of the open connections it
//! closes those of clients whose certificates or CAs have been revoked or removed.

mod authorities;
mod dates;
mod deadline;
mod failure;
mod files;
mod handshake;
mod hello;
mod identity;
mod legacy;
mod lockouts;
mod name;
pub(crate) mod pem_file;
mod reload;
mod resolver;
mod revocation;
mod sessions;
mod stores;
mod templates;
mod verifier;

use std::collections::{HashMap, HashSet};
use std::num::NonZero;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use arc_swap::ArcSwap;
use isthmus_broker::{Broker, CertificateIdentity, TlsPeer};
use isthmus_front::records;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{HandshakeKind, ServerConfig};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_rustls::server::TlsStream;

pub(crate) use dates::{Dated, Kind, keep_warning, warn_of};
pub(crate) use failure::Failure;
pub(crate) use files::TlsError;
pub(crate) use identity::proxy_identity;
pub(crate) use reload::{Files, at_each_change, reload, reload_at_change};
pub(crate) use stores::server_chain;

use self::deadline::Deadline;
use self::files::Loaded;
use self::handshake::Handshake;
use self::hello::Hello;
use self::lockouts::Lockouts;
use self::resolver::BySni;
use self::sessions::SessionCache;
use self::templates::Templates;
use self::verifier::Verifier;
use crate::aws::AWS;
use crate::config::{ANY, ByteSize, Config, HTTP, Listeners};
use crate::login_queue::LoginQueue;
use crate::protocols::MQTT;

/// One signature may be made at a time for so many cores. With RSA one takes about a millisecond of
/// a core, and a flood of handshakes must not take all cores from messaging.
const CORES_PER_SIGNATURE: usize = 2;

/// The state that all TLS listeners share. Clones share it.
#[derive(Clone)]
pub(crate) struct Tls {
    current: Arc<ArcSwap<Current>>,
    lockouts: Arc<Lockouts>,
    /// Held while the server signs, and never while it waits for a client: slow clients would keep
    /// others out.
    signatures: Arc<LoginQueue>,
    deadline: Arc<Deadline>,
    files: Arc<Files>,
    reload_error: Arc<Mutex<Option<String>>>,
    /// Wakes the callers of [`Tls::revocation_of`].
    closing_revoked: Arc<Notify>,
}

/// The configurations of handshakes.
struct Current {
    /// By the name of the listener.
    configs: HashMap<&'static str, Arc<ServerConfig>>,
    resolver: Arc<BySni>,
    /// `None` if clients are not asked for certificates.
    verifier: Option<Verifier>,
    /// See [`CertificateIdentity::verified_with`].
    digest: u64,
    dates: Vec<Dated>,
    /// `None` without permission templates.
    templates: Option<Templates>,
    pins: HashSet<[u8; 32]>,
    flight_bytes: usize,
}

impl Current {
    fn load(config: &Config) -> Result<Current, TlsError> {
        let Loaded { configs, resolver, verifier, dates, pins, flight_bytes } =
            files::load(&config.tls, &config.listeners)?;
        let finish = |(listener, mut server): (&'static str, ServerConfig)| {
            // Only at `anys` and `awss` may the client select its protocol. It is refused if it
            // offers only unknown ones (RFC 7301, section 3.2).
            if listener == ANY.tls.name {
                let names = config.protocols.alpn().chain([ALPN_HTTP]);
                server.alpn_protocols = names.map(|name| name.as_bytes().to_vec()).collect();
            } else if listener == AWS.tls.name {
                server.alpn_protocols = ALPN_AWS.map(|name| name.as_bytes().to_vec()).into();
            }
            let record_size = config.listeners.tls_record_bytes_max.get(listener);
            server.max_fragment_size = record_size.map(|size| size.0 + records::HEADER_BYTES);
            configure_resumption(&mut server, listener, &config.listeners);
            (listener, Arc::new(server))
        };
        Ok(Current {
            configs: configs.into_iter().map(finish).collect(),
            resolver,
            templates: Templates::load(config)?,
            digest: verifier
                .as_ref()
                .map_or(0, |it| it.revocations.digest ^ it.authorities.digest())
                ^ u64::from(pins_digest(&pins)),
            verifier,
            dates,
            pins,
            flight_bytes,
        })
    }

    /// Adds what the files say about a client that was accepted with `leaf` and `sent`.
    fn complete(
        &self,
        certificate: &mut CertificateIdentity,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
    ) {
        let Some(verifier) = &self.verifier else { return };
        certificate.verified_with = Some(self.digest);
        if !self.pins.is_empty() {
            certificate.pin = Some(identity::fingerprint(leaf)).filter(|it| self.pins.contains(it));
        }
        // A revoked CA must not select a template either.
        let unrevoked = match sent {
            [] => Vec::new(),
            _ => verifier.revocations.check(leaf, sent, UnixTime::now()).unwrap_or(sent.to_vec()),
        };
        if certificate.pin.is_none() {
            certificate.chain = verifier.authorities.chain_of(leaf, verifier.usable(&unrevoked));
            if let Some(ca) = verifier.authorities.expiring_sent(leaf, verifier.usable(&unrevoked))
            {
                let (from, until) = (ca.validity().not_before, ca.validity().not_after);
                certificate.validity = Some((from.timestamp(), until.timestamp()));
                certificate.expiring_ca = Some(name::text(ca.subject()).into());
            }
        }
        if let Some(templates) = &self.templates {
            certificate.template = templates.of(&[vec![leaf.clone()], unrevoked].concat());
        }
    }

    /// Whether a certificate that was accepted with other files has lost its pin or its CA, or
    /// either is in a CRL.
    fn revokes(&self, certificate: &CertificateIdentity) -> bool {
        let CertificateIdentity { issuer, issuer_key, serial, pin, chain, .. } = certificate;
        certificate.verified_with != Some(self.digest)
            && self.verifier.as_ref().is_some_and(
                |Verifier { revocations, authorities, .. }| {
                    revocations.lists(issuer, issuer_key, serial)
                        || authorities.is_revoked(chain, revocations)
                        || pin.is_some_and(|pin| !self.pins.contains(&pin))
                },
            )
    }
}

fn pins_digest(pins: &HashSet<[u8; 32]>) -> u32 {
    let start = |pin: &[u8; 32]| u32::from_le_bytes([pin[0], pin[1], pin[2], pin[3]]);
    pins.iter().map(start).fold(0, u32::wrapping_add)
}

fn configure_resumption(server: &mut ServerConfig, listener: &str, settings: &Listeners) {
    let serves_devices = listener == MQTT.tls.name || listener == ANY.tls.name;
    let default = ByteSize::mib(if serves_devices { 32 } else { 1 });
    let cache = settings.tls_session_cache_bytes.get(listener).unwrap_or(&default);
    server.session_storage = Arc::new(SessionCache::new(cache.0.try_into().unwrap_or(usize::MAX)));
    match settings.tls13_tickets.get(listener) {
        // A device has one connection, so a second ticket would only fill the cache.
        Some(&is_enabled) => server.send_tls13_tickets = is_enabled.into(),
        // rustls's ticket nonces have 32 bytes, and wolfSSL fails on more than 8.
        None if serves_devices || listener == HTTP.tls.name => server.send_tls13_tickets = 0,
        None => {}
    }
}

/// The ALPN name of clients that open a WebSocket.
pub(crate) const ALPN_HTTP: &str = "http/1.1";

/// The ALPN names at `awss`, the preferred one first. HTTP/1.1 costs less CPU.
const ALPN_AWS: [&str; 3] = [ALPN_HTTP, "h2", "http/1.0"];

impl Tls {
    /// Reads the files that the configuration names.
    ///
    /// # Errors
    ///
    /// [`TlsError`], naming the file and what is wrong with it.
    pub(crate) fn load(config: &Config) -> Result<Self, TlsError> {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let exempt = config.auth.cas_without_template.0.iter().map(PathBuf::as_path);
        let files = Arc::new(Files::watch(
            config.tls.files().chain(config.auth.certificate_templates.files()).chain(exempt),
        ));
        Ok(Self {
            current: Arc::new(ArcSwap::from_pointee(Current::load(config)?)),
            lockouts: Arc::default(),
            signatures: Arc::new(LoginQueue::new((cores / CORES_PER_SIGNATURE).max(1))),
            deadline: Arc::new(Deadline::new(config)),
            files,
            reload_error: Arc::default(),
            closing_revoked: Arc::default(),
        })
    }

    /// Has `broker` check forwarded clients against this node's files: their standby may not have
    /// reloaded its own yet.
    pub(crate) fn attach(&self, broker: &Broker) {
        let current = Arc::clone(&self.current);
        broker.refuse_certificates(move |certificate| current.load().revokes(certificate));
    }

    /// Reads the files again, for new handshakes.
    ///
    /// # Errors
    ///
    /// As [`Tls::load`]; then the current certificates stay in use.
    pub(crate) fn reload(&self, config: &Config) -> Result<(), TlsError> {
        let loaded = Current::load(config);
        *self.reload_error.lock() = loaded.as_ref().err().map(ToString::to_string);
        self.current.store(Arc::new(loaded?));
        Ok(())
    }

    /// Why the last reload failed, if it did.
    pub(crate) fn reload_error(&self) -> Option<String> {
        self.reload_error.lock().clone()
    }

    /// Identifies the set of pinned client certificates; 0 if it is empty.
    pub(crate) fn pins_digest(&self) -> u32 {
        pins_digest(&self.current.load().pins)
    }

    /// The subjects of the expired certificates that clients were refused for recently.
    pub(crate) fn expired_clients(&self) -> Vec<String> {
        self.lockouts.subjects()
    }

    /// When the files in use expire.
    pub(crate) fn dates(&self) -> Vec<Dated> {
        self.current.load().dates.clone()
    }

    /// The file and subject of each CA in `tls.client_ca` that has expired and was not renewed.
    pub(crate) fn expired_cas(&self) -> Vec<(PathBuf, String)> {
        let current = self.current.load();
        current.verifier.iter().flat_map(|it| it.authorities.expired(dates::now())).collect()
    }

    /// Completes when the connection of `peer` must be closed because of its certificate. It is for
    /// HTTP connections, which the broker does not list.
    pub(crate) async fn revocation_of(self, peer: Option<Arc<TlsPeer>>) {
        let Some(certificate) = peer.as_ref().and_then(|peer| peer.certificate.as_ref()) else {
            return std::future::pending().await;
        };
        loop {
            self.closing_revoked.notified().await;
            if self.current.load().revokes(certificate) {
                return;
            }
        }
    }

    /// Closes the connections of clients whose certificates have been revoked since they connected.
    fn close_revoked(&self, broker: &Broker) {
        self.closing_revoked.notify_waiters();
        let current = self.current.load_full();
        for connection in broker.connections() {
            let tls = connection.peer.tls.as_deref();
            let certificate = tls.and_then(|tls| tls.certificate.as_ref());
            if let Some(certificate) = certificate.filter(|it| current.revokes(it))
                && broker.close_revoked(connection.id)
            {
                tracing::info!(
                    client = %connection.peer.address,
                    subject = certificate.subject,
                    "closing a connection: the client's certificate or its CA has been revoked or removed"
                );
            }
        }
    }

    /// Does the server's part of a handshake at `listener` within the configured time.
    ///
    /// # Errors
    ///
    /// See [`Failure`].
    pub(crate) async fn accept(
        &self,
        mut stream: TcpStream,
        listener: &str,
    ) -> Result<(TlsStream<TcpStream>, TlsPeer), Failure> {
        // Pinned here, so that the futures around it do not each reserve room for it.
        let exchange = pin!(async {
            let started = Instant::now();
            let hello = self.deadline.limit(Duration::ZERO, pin!(Hello::read(&mut stream))).await?;
            let spent = started.elapsed();
            Handshake::with(|handshake| handshake.offered = hello.cipher_suites());
            let permit = self.deadline.wait_in(&self.signatures, &stream).await?;
            let current = self.current.load_full();
            let config = current.configs.get(listener).ok_or(io::ErrorKind::Unsupported)?;
            let response = pin!(hello.respond(stream, Arc::clone(config), current.flight_bytes));
            drop(permit);
            let stream = self.deadline.limit(spent, response).await?;
            let connection = stream.get_ref().1;
            if connection.handshake_kind() == Some(HandshakeKind::Resumed)
                && let Some((verifier, chain)) =
                    current.verifier.as_ref().zip(connection.peer_certificates())
            {
                verifier.check_resumed(chain).map_err(io::Error::other)?;
            }
            Ok::<_, io::Error>((stream, current))
        });
        let (stream, used) = handshake::run(&self.lockouts, exchange).await?;
        let connection = stream.get_ref().1;
        let server_name =
            connection.server_name().filter(|name| used.resolver.valid_for(name).is_some());
        let mut peer = identity::of_connection(connection, server_name);
        if let Some(certificate) = &mut peer.certificate
            && let Some([leaf, sent @ ..]) = connection.peer_certificates()
        {
            used.complete(certificate, leaf, sent);
            // `close_revoked` does not see clients in their handshake.
            if self.current.load().revokes(certificate) {
                return Err(failure::revoked(&certificate.subject));
            }
        }
        Ok((stream, peer))
    }
}
