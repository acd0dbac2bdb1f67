//! Which servers are trusted, and which certificate is shown to them.

mod pinned;

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, RootCertStore};

use self::pinned::Verifier;
pub use self::pinned::verify_tls12_signature_with_raw_key;
use crate::Error;

static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

static SYSTEM: LazyLock<Arc<ClientConfig>> =
    LazyLock::new(|| trusting(SYSTEM_ROOTS.clone(), Vec::new()));

/// TLS settings of a client. The server's certificate and name are always verified.
///
/// A CA file may also hold a server's own certificate, which is then trusted whoever signed it.
#[derive(Clone, Debug)]
pub struct Tls(Option<Arc<ClientConfig>>);

impl Tls {
    /// Trusts the system's CAs, which are read at the first TLS connection.
    pub fn system() -> Tls {
        Tls(None)
    }

    /// Trusts the CAs in `ca_file`, or else the system's. `identity` names the files with a client
    /// certificate and its key. All files are PEM.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn new(ca_file: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Tls, Error> {
        let tls =
            ca_file.map_or(Ok(Tls::system()), |file| Tls::of(RootCertStore::empty(), &[file]));
        tls?.with_identity_files(identity)
    }

    /// Trusts the system's CAs and those in `ca_files`.
    pub(crate) fn system_and(ca_files: &[&Path]) -> Result<Tls, Error> {
        if ca_files.is_empty() {
            Ok(Tls::system())
        } else {
            Tls::of(SYSTEM_ROOTS.clone(), ca_files)
        }
    }

    fn of(mut roots: RootCertStore, ca_files: &[&Path]) -> Result<Tls, Error> {
        let mut listed = Vec::new();
        for path in ca_files {
            for certificate in certificates(&read(path)?).map_err(|why| unusable(path, why))? {
                roots.add(certificate.clone()).map_err(|error| unusable(path, error))?;
                listed.push(certificate);
            }
        }
        Ok(Tls(Some(trusting(roots, listed))))
    }

    /// Trusts only the CAs in `pem`, and skips what is unusable. `None` if it has no certificate.
    pub fn from_ca_pem(pem: &[u8]) -> Option<Tls> {
        let listed: Vec<_> = CertificateDer::pem_slice_iter(pem).flatten().collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.iter().cloned());
        (!listed.is_empty()).then(|| Tls(Some(trusting(roots, listed))))
    }

    /// Presents the client certificate in these files, if there are any: its chain and its key.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn with_identity_files(self, files: Option<(&Path, &Path)>) -> Result<Tls, Error> {
        let Some((chain_file, key_file)) = files else { return Ok(self) };
        let (key, chain) = (read(key_file)?, read(chain_file)?);
        certificates(&chain).map_err(|why| unusable(chain_file, why))?;
        self.with_identity(&chain, &key).map_err(|why| unusable(key_file, why))
    }

    pub(crate) fn with_identity(&self, chain: &[u8], key: &[u8]) -> Result<Tls, String> {
        let is_encrypted = || String::from_utf8_lossy(key).contains("ENCRYPTED");
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| match is_encrypted() {
            true => "the private key is encrypted; decrypt it with `openssl pkey -in KEY -out NEW`",
            false => "there is no PEM private key",
        })?;
        let key = isthmus_ciphers::provider().key_provider.load_private_key(key);
        let (key, chain) = (key.map_err(|error| error.to_string())?, certificates(chain)?);
        // rustls's own comparison cannot parse version 1 certificates.
        let (_, leaf) = x509_parser::parse_x509_certificate(&chain[0])
            .map_err(|error| format!("the client certificate is invalid: {error}"))?;
        if key.public_key().is_some_and(|public| public[..] != *leaf.public_key().raw) {
            return Err("the private key does not match the client certificate".to_owned());
        }
        let identity = SingleCertAndKey::from(CertifiedKey::new(chain, key));
        Ok(self.changed(|config| config.client_auth_cert_resolver = Arc::new(identity)))
    }

    /// A proxy speaks HTTP/1.1, whatever goes through it.
    pub(crate) fn for_proxy(&self) -> Tls {
        self.changed(|config| config.alpn_protocols.clear())
    }

    pub(crate) fn changed(&self, change: impl FnOnce(&mut ClientConfig)) -> Tls {
        let mut config = ClientConfig::clone(&self.config());
        // A session must not be resumed under another identity.
        config.resumption = Resumption::default();
        change(&mut config);
        Tls(Some(Arc::new(config)))
    }

    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(self.0.as_ref().unwrap_or_else(|| &SYSTEM))
    }
}

fn trusting(roots: RootCertStore, listed: Vec<CertificateDer<'static>>) -> Arc<ClientConfig> {
    let provider = isthmus_ciphers::provider();
    let verifier =
        Verifier { roots, listed, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions");
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    Arc::new(builder.with_no_client_auth())
}

/// What to do about a failed handshake, to be appended to its error.
pub(crate) fn advice(error: &io::Error) -> &'static str {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(problem)) => match problem {
            CertificateError::UnknownIssuer => {
                "; add the CA that signed the server's certificate to the CA file"
            }
            CertificateError::Other(_) => {
                "; to trust a self-signed or version 1 certificate, add that certificate to the CA file"
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                "; connect to a name in the certificate's subjectAltName"
            }
            _ => "",
        },
        Some(rustls::Error::InvalidMessage(_)) => "; check that this port uses TLS",
        _ => "",
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    isthmus_text::read_pem(path).map_err(|error| unusable(path, error))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err("it has no PEM certificate".to_owned()),
        all => all.map_err(|error| error.to_string()),
    }
}

fn unusable(path: &Path, reason: impl Display) -> Error {
    Error::Invalid(format!("cannot use {}: {reason}", path.display()))
}
