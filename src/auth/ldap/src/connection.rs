//! Connections to the LDAP servers.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, SearchEntry};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use crate::config::Config;
use crate::error::{ConfigError, Error};
use crate::secret::Secret;

/// Result codes of RFC 4511 appendix A.
const CONSTRAINT_VIOLATION: u32 = 19;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
const INAPPROPRIATE_AUTHENTICATION: u32 = 48;
const INVALID_CREDENTIALS: u32 = 49;
const UNWILLING_TO_PERFORM: u32 = 53;

/// After this long without a response, new connections begin with the next server. Waiting for the
/// timeout would not do: the client, or its login's deadline, may cancel the request before.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The account of a connection.
#[derive(Debug, Clone)]
pub(crate) enum Credentials {
    Anonymous,
    Account { dn: String, password: Secret },
}

/// Opens connections.
pub(crate) struct Connector {
    servers: Vec<String>,
    /// The index of the server that is tried first: the last one that responded.
    preferred: Arc<AtomicUsize>,
    starttls: bool,
    tls: Arc<ClientConfig>,
    timeout: Duration,
}

/// A server's place in the order of attempts.
struct Place {
    index: usize,
    next: usize,
    preferred: Arc<AtomicUsize>,
}

impl Place {
    fn prefer(&self) {
        self.preferred.store(self.index, Ordering::Relaxed);
    }

    fn pass_over(&self) {
        let order = Ordering::Relaxed;
        self.preferred.compare_exchange(self.index, self.next, order, order).ok();
    }

    /// Awaits `request`, and passes the server over if it is slow.
    async fn watch<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Ok(response) = tokio::time::timeout(SLOW_AFTER, &mut request).await {
            return response;
        }
        self.pass_over();
        request.await
    }
}

/// Why a connection cannot be used.
pub(crate) enum OpenError {
    /// Name or password is wrong.
    Refused,
    Unavailable(String),
}

impl Connector {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let is_protected = |server: &String| config.starttls || server.starts_with("ldaps:");
        if let Some(server) = config.servers.iter().find(|server| !is_protected(server)) {
            tracing::warn!(
                server,
                "passwords are sent to the LDAP server without TLS; use ldaps:// or starttls"
            );
        }
        Ok(Self {
            servers: config.servers.clone(),
            preferred: Arc::default(),
            starttls: config.starttls,
            tls: Arc::new(tls(config.ca_file.as_deref())?),
            timeout: Duration::from_millis(config.timeout_ms),
        })
    }

    /// Connects to the first server that is available, beginning with the preferred one, and logs in.
    pub(crate) async fn open(&self, credentials: &Credentials) -> Result<Connection, OpenError> {
        let mut reasons = Vec::new();
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.servers.len());
        for index in (first..count).chain(0..first) {
            let server = &self.servers[index];
            let preferred = Arc::clone(&self.preferred);
            let place = Place { index, next: (index + 1) % count, preferred };
            let attempt = Box::pin(self.open_one(server, credentials));
            match place.watch(tokio::time::timeout(self.timeout, attempt)).await {
                Ok(Ok(ldap)) => {
                    place.prefer();
                    return Ok(Connection { ldap, place, timeout: self.timeout });
                }
                Ok(Err(OpenError::Refused)) => return Err(OpenError::Refused),
                Ok(Err(OpenError::Unavailable(reason))) => {
                    tracing::warn!(server, reason, "LDAP server unavailable");
                    reasons.push(format!("{server}: {reason}"));
                }
                Err(_) => {
                    tracing::warn!(server, "LDAP server timed out");
                    reasons.push(format!("{server}: no response in time"));
                }
            }
            place.pass_over();
        }
        Err(OpenError::Unavailable(reasons.join("; ")))
    }

    async fn open_one(&self, server: &str, credentials: &Credentials) -> Result<Ldap, OpenError> {
        let unavailable = |error: ldap3::LdapError| OpenError::Unavailable(error.to_string());
        let settings = LdapConnSettings::new()
            .set_conn_timeout(self.timeout)
            .set_starttls(self.starttls)
            .set_config(Arc::clone(&self.tls));
        let (connection, mut ldap) =
            LdapConnAsync::with_settings(settings, server).await.map_err(unavailable)?;
        // This task ends when the last handle is dropped.
        tokio::spawn(async move {
            if let Err(error) = connection.drive().await {
                tracing::debug!(%error, "LDAP connection lost");
            }
        });
        if let Credentials::Account { dn, password } = credentials {
            // With an empty name or password this would be an unauthenticated bind, which may
            // succeed.
            if dn.is_empty() || password.reveal().is_empty() {
                return Err(OpenError::Refused);
            }
            let result = ldap.simple_bind(dn, password.reveal()).await.map_err(unavailable)?;
            match result.rc {
                0 => {}
                INVALID_CREDENTIALS
                | INAPPROPRIATE_AUTHENTICATION
                | INVALID_DN_SYNTAX
                | NO_SUCH_OBJECT
                // 389 Directory Server's codes for locked and disabled accounts.
                | CONSTRAINT_VIOLATION
                | UNWILLING_TO_PERFORM => return Err(OpenError::Refused),
                _ => return Err(OpenError::Unavailable(result.to_string())),
            }
        }
        Ok(ldap)
    }
}

/// A connection that has logged in.
pub(crate) struct Connection {
    ldap: Ldap,
    place: Place,
    timeout: Duration,
}

impl Connection {
    /// Searches. A base that does not exist gives no entries.
    pub(crate) async fn search(
        &mut self,
        base: &str,
        scope: ldap3::Scope,
        filter: &str,
        attribute: &str,
    ) -> Result<Vec<SearchEntry>, Error> {
        let failed = |reason: String| Error::Search { base: base.to_owned(), reason };
        let search =
            self.ldap.with_timeout(self.timeout).search(base, scope, filter, vec![attribute]);
        let ldap3::SearchResult(entries, result) =
            self.place.watch(search).await.map_err(|error| {
                self.place.pass_over();
                failed(error.to_string())
            })?;
        self.place.prefer();
        match result.rc {
            0 => Ok(entries
                .into_iter()
                .filter(|entry| !entry.is_ref() && !entry.is_intermediate())
                .map(SearchEntry::construct)
                .collect()),
            NO_SUCH_OBJECT => Ok(Vec::new()),
            _ => Err(failed(result.to_string())),
        }
    }

    /// Closes the connection with an unbind request.
    pub(crate) async fn close(mut self) {
        let _ = self.ldap.with_timeout(self.timeout).unbind().await;
    }
}

fn tls(ca_file: Option<&Path>) -> Result<ClientConfig, ConfigError> {
    let mut roots = RootCertStore::empty();
    match ca_file {
        Some(path) => {
            let wrong = |reason: String| ConfigError::CaFile { path: path.to_owned(), reason };
            let pem = isthmus_text::read_pem(path).map_err(|error| wrong(error.to_string()))?;
            for certificate in CertificateDer::pem_slice_iter(&pem) {
                let certificate = certificate.map_err(|error| wrong(error.to_string()))?;
                roots.add(certificate).map_err(|error| wrong(error.to_string()))?;
            }
            if roots.is_empty() {
                return Err(wrong("it contains no certificate".to_owned()));
            }
        }
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    let provider = isthmus_ciphers::provider();
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| ConfigError::Tls(error.to_string()))?
        .with_root_certificates(roots)
        .with_no_client_auth())
}
