//! Which servers are trusted, and which certificate is shown to them.

use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use rustls::client::WantsClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use crate::Error;

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

static SYSTEM: LazyLock<Arc<ClientConfig>> =
    LazyLock::new(|| Arc::new(trusting(Arc::clone(&SYSTEM_ROOTS)).with_no_client_auth()));

/// TLS settings of a client. The server's certificate and name are always verified.
#[derive(Clone, Debug)]
pub struct Tls(Option<Arc<ClientConfig>>);

impl Tls {
    /// Trusts the system's certificate authorities, which are read at the first TLS connection.
    pub fn system() -> Tls {
        Tls(None)
    }

    /// Trusts the authorities in `ca_file`, or else the system's. `identity` names the files with a
    /// client certificate and its key. All files are PEM.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn new(ca_file: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Tls, Error> {
        let roots = match ca_file {
            None if identity.is_none() => return Ok(Tls::system()),
            None => Arc::clone(&SYSTEM_ROOTS),
            Some(path) => {
                let mut roots = RootCertStore::empty();
                for certificate in certificates(path)? {
                    roots.add(certificate).map_err(|error| unusable(path, error))?;
                }
                Arc::new(roots)
            }
        };
        let config = match identity {
            None => trusting(roots).with_no_client_auth(),
            Some((chain, key_file)) => {
                let key = PrivateKeyDer::from_pem_file(key_file);
                let key = key.map_err(|error| unusable(key_file, error))?;
                let config = trusting(roots).with_client_auth_cert(certificates(chain)?, key);
                config.map_err(|error| unusable(key_file, error))?
            }
        };
        Ok(Tls(Some(Arc::new(config))))
    }

    /// Trusts only the CAs in `pem`, and skips what is unusable. `None` if it has no certificate.
    pub fn from_ca_pem(pem: &[u8]) -> Option<Tls> {
        let mut roots = RootCertStore::empty();
        let counts = roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).flatten());
        let config = trusting(Arc::new(roots)).with_no_client_auth();
        (counts != (0, 0)).then(|| Tls(Some(Arc::new(config))))
    }

    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(self.0.as_ref().unwrap_or_else(|| &SYSTEM))
    }
}

fn trusting(roots: Arc<RootCertStore>) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(isthmus_ciphers::provider())
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .with_root_certificates(roots)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    match all {
        Ok(all) if all.is_empty() => Err(unusable(path, "it has no PEM certificate")),
        all => all.map_err(|error| unusable(path, error)),
    }
}

fn unusable(path: &Path, reason: impl Display) -> Error {
    Error::Invalid(format!("cannot use {}: {reason}", path.display()))
}
