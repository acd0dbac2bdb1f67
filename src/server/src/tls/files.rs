//! Reading certificates, keys and revocation lists.

use std::collections::HashSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::pem;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate, X509Version};

use super::authorities::Authorities;
use super::dates::{Dated, Kind};
use super::identity::fingerprint;
use super::legacy::Issuers;
use super::pem_file::{all_in_pem, first_in_pem};
use super::resolver::BySni;
use super::revocation::Revocations;
use super::stores;
use super::verifier::{Anchors, Verifier};
use crate::config::{ClientAuth, Listeners, Tls as TlsConfig, TlsVersion};

/// The encrypted part of the server's TLS 1.3 handshake, without certificates and CA names. It
/// allows for an RSA-8192 signature.
const FLIGHT_OVERHEAD_BYTES: usize = 1280;

/// A file that cannot be used for TLS.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {path}: {what}")]
pub(crate) struct TlsError {
    /// The configuration key that names the file.
    key: &'static str,
    path: String,
    what: String,
}

impl TlsError {
    pub(super) fn new(key: &'static str, path: &Path, what: impl Display) -> Self {
        Self { key, path: path.display().to_string(), what: format!("{what}") }
    }
}

/// What the files contain.
pub(super) struct Loaded {
    /// The configuration of handshakes at each TLS listener.
    pub(super) configs: Vec<(&'static str, ServerConfig)>,
    pub(super) resolver: Arc<BySni>,
    /// `None` if clients are not asked for certificates.
    pub(super) verifier: Option<Verifier>,
    /// When each file expires.
    pub(super) dates: Vec<Dated>,
    /// The fingerprints of the pinned client certificates.
    pub(super) pins: HashSet<[u8; 32]>,
    /// An upper bound for the encrypted part of the server's TLS 1.3 handshake.
    pub(super) flight_bytes: usize,
}

/// Reads all files that `config` names.
///
/// # Errors
///
/// [`TlsError`] for the first file that cannot be used.
pub(super) fn load(config: &TlsConfig, listeners: &Listeners) -> Result<Loaded, TlsError> {
    let provider = isthmus_ciphers::provider();
    let mut certificates = Vec::new();
    let mut dates = Vec::new();
    let mut chain_bytes = 0_usize;
    for (chain, key) in config.certificate.0.iter().zip(&config.key.0) {
        let certified = certified_key(config, chain, key, &provider)?;
        warn_if_not_valid_yet(chain, &certified.cert);
        dates.extend(Dated::of(Kind::Certificate, chain, &certified.cert));
        // Each entry has two length fields.
        chain_bytes = chain_bytes.max(certified.cert.iter().map(|der| der.len() + 5).sum());
        certificates.push(certified);
    }
    let resolver = BySni::new(certificates)
        .map_err(|what| TlsError::new("tls.certificate", &first(&config.certificate.0), what))?;
    let both: &[&SupportedProtocolVersion] = &[&TLS13, &TLS12];
    let versions = match config.min_version {
        TlsVersion::V1_2 => both,
        TlsVersion::V1_3 => &both[..1],
    };
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)
        .map_err(|e| TlsError::new("tls.min_version", Path::new("-"), e))?;
    let verifies =
        !config.client_ca.0.is_empty() || !config.pinned_client_certificates.0.is_empty();
    let verifier = verifies.then(|| client_verifier(config, provider, &mut dates)).transpose()?;
    let resolver = Arc::new(resolver);
    let for_listener = |name: &'static str| {
        let client_auth = listeners.client_auth.get(name).copied().unwrap_or(config.client_auth);
        let verifier = verifier.clone().filter(|_| client_auth != ClientAuth::Off);
        let is_mandatory = client_auth == ClientAuth::Required;
        let builder = match verifier {
            Some(verifier) => builder
                .clone()
                .with_client_cert_verifier(Arc::new(Verifier { is_mandatory, ..verifier })),
            None => builder.clone().with_no_client_auth(),
        };
        (name, builder.with_cert_resolver(resolver.clone()))
    };
    let secure = listeners.iter().filter(|each| each.is_tls);
    let configs = secure.map(|each| for_listener(each.listener.name)).collect();
    let pins =
        verifier.iter().flat_map(|it| it.pinned.iter()).map(|der| fingerprint(der)).collect();
    let hint_bytes: usize = verifier
        .iter()
        .flat_map(Verifier::root_hint_subjects)
        .map(|name| name.as_ref().len() + 2)
        .sum();
    Ok(Loaded {
        pins,
        flight_bytes: FLIGHT_OVERHEAD_BYTES + chain_bytes + hint_bytes,
        configs,
        resolver,
        verifier,
        dates,
    })
}

fn first(paths: &[PathBuf]) -> PathBuf {
    paths.first().cloned().unwrap_or_default()
}

fn client_verifier(
    config: &TlsConfig,
    provider: Arc<rustls::crypto::CryptoProvider>,
    dates: &mut Vec<Dated>,
) -> Result<Verifier, TlsError> {
    let mut roots = RootCertStore::empty();
    let mut configured = Vec::new();
    for path in &config.client_ca.0 {
        for certificate in stores::client_cas(config, path)? {
            configured.push((path.clone(), certificate.clone()));
            roots.add(certificate).map_err(|e| TlsError::new("tls.client_ca", path, e))?;
        }
    }
    let cas = Vec::from_iter(configured.iter().map(|(_, der)| der.clone()));
    let mut lists = Vec::new();
    for path in &config.crls.0 {
        let read = all_in_pem::<CertificateRevocationListDer<'static>>(path);
        let read = read.map_err(|e| unreadable("tls.crls", path, &e))?;
        if read.is_empty() {
            return Err(TlsError::new("tls.crls", path, "it contains no X509 CRL in PEM"));
        }
        lists.extend(read.into_iter().map(|list| (path.clone(), list)));
    }
    // Certificates of authorities without a list here are not checked for revocation: not every
    // authority publishes a list.
    let revocations = Revocations::new(&lists, &cas, config.expired_crls)
        .map_err(|(path, why)| TlsError::new("tls.crls", &path, why))?;
    let authorities = Authorities::new(&configured, &revocations)
        .map_err(|path| TlsError::new("tls.client_ca", &path, "it has an invalid certificate"))?;
    dates.extend(authorities.dates().into_iter().chain(revocations.dates()));
    let mut pinned = HashSet::new();
    for path in &config.pinned_client_certificates.0 {
        let key = "tls.pinned_client_certificates";
        for certificate in stores::pins(config, path)? {
            X509Certificate::from_der(&certificate).map_err(|e| TlsError::new(key, path, e))?;
            pinned.insert(certificate.to_vec());
        }
    }
    let algorithms = provider.signature_verification_algorithms;
    let chains = (!roots.is_empty())
        .then(|| WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build())
        .transpose()
        .map_err(|e| TlsError::new("tls.client_ca", &first(&config.client_ca.0), e))?;
    let legacy = config.legacy_client_certificates.then(|| Issuers::new(&cas));
    let configured = Anchors { chains, legacy };
    let unrevoked = Arc::new(configured.trusted_at(&authorities, i64::MIN));
    Ok(Verifier {
        authorities: Arc::new(authorities),
        configured: Arc::new(configured),
        unexpired: Arc::new(Mutex::new((0, Arc::clone(&unrevoked)))),
        unrevoked,
        pinned: Arc::new(pinned),
        revocations: Arc::new(revocations),
        algorithms,
        is_mandatory: true,
    })
}

/// Also accepts a blank file, so that the last pin can be removed.
pub(super) fn certificates_or_none(
    key: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    if isthmus_text::read_pem(path).is_ok_and(|bytes| bytes.trim_ascii().is_empty()) {
        return Ok(Vec::new());
    }
    certificates(key, path)
}

pub(super) fn certificates(
    key: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read =
        all_in_pem::<CertificateDer<'static>>(path).map_err(|e| unreadable(key, path, &e))?;
    if read.is_empty() {
        return Err(TlsError::new(key, path, "it contains no CERTIFICATE in PEM"));
    }
    Ok(read)
}

fn certified_key(
    config: &TlsConfig,
    chain: &Path,
    key: &Path,
    provider: &rustls::crypto::CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let certificates = stores::server_chain(config, chain)?;
    let leaf = certificates.first().map(|leaf| X509Certificate::from_der(leaf));
    if let Some(Ok((_, leaf))) = leaf
        && leaf.version() != X509Version::V3
    {
        let what = "an X.509 certificate of version 1, which clients refuse; reissue it with \
             `openssl x509 -req -extfile FILE` and an extension in FILE, such as `subjectAltName \
             = DNS:broker.example.com`";
        return Err(TlsError::new("tls.certificate", chain, what));
    }
    warn_of_mode(key);
    let private = match stores::identity(config, "tls.key", key)? {
        Some(identity) => PrivateKeyDer::Pkcs8(identity.key.into()),
        None => first_in_pem(key).map_err(|e| match e {
            pem::Error::NoItemsFound => {
                TlsError::new("tls.key", key, "it contains no unencrypted PRIVATE KEY in PEM")
            }
            e => unreadable("tls.key", key, &e),
        })?,
    };
    let signing = provider
        .key_provider
        .load_private_key(private)
        .map_err(|e| TlsError::new("tls.key", key, format!("unusable private key: {e}")))?;
    let certified = CertifiedKey::new(certificates, signing);
    certified.keys_match().map_err(|_| {
        let chain = chain.display();
        TlsError::new("tls.key", key, format!("it is not the key of the certificate in {chain}"))
    })?;
    Ok(certified)
}

fn unreadable(key: &'static str, path: &Path, error: &pem::Error) -> TlsError {
    match error {
        pem::Error::Io(error) => TlsError::new(key, path, error),
        error => TlsError::new(key, path, format!("invalid PEM: {error:?}")),
    }
}

fn warn_if_not_valid_yet(path: &Path, chain: &[CertificateDer<'_>]) {
    let Some(Ok((_, leaf))) = chain.first().map(|leaf| X509Certificate::from_der(leaf)) else {
        return;
    };
    let from = leaf.validity().not_before;
    if from > ASN1Time::now() {
        tracing::warn!(path = %path.display(), %from, "this TLS certificate is not valid yet; clients will refuse it");
    }
}

/// Warns if every user can read a key.
fn warn_of_mode(path: &Path) {
    use std::os::unix::fs::PermissionsExt;
    if let Ok(metadata) = std::fs::metadata(path)
        && metadata.permissions().mode() & 0o007 != 0
    {
        tracing::warn!(path = %path.display(), "this private key is world-readable: run chmod 600 on it");
    }
}
