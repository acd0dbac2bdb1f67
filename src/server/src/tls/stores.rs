//! The files of `[tls]` that may be Java's stores instead of PEM.

use std::path::Path;

use isthmus_key_store::{self as store, Identity, Trusted};
use rustls::pki_types::CertificateDer;

use super::files::{TlsError, certificates, certificates_or_none};
use crate::config::Tls as TlsConfig;

type Certificates = Vec<CertificateDer<'static>>;

/// `None` for other files, also unreadable ones, which the reader of PEM reports.
fn read<T>(
    (key, password_key): (&'static str, &str),
    path: &Path,
    open: impl FnOnce(&[u8]) -> Result<T, store::Error>,
) -> Result<Option<T>, TlsError> {
    let bytes = std::fs::read(path).ok().filter(|bytes| store::is_store(bytes));
    let explain = |error| match error {
        store::Error::Password => TlsError::new(key, path, format!("{error}; set {password_key}")),
        error => TlsError::new(key, path, error),
    };
    bytes.map(|bytes| open(&bytes).map_err(explain)).transpose()
}

pub(super) fn identity(
    config: &TlsConfig,
    key: &'static str,
    path: &Path,
) -> Result<Option<Identity>, TlsError> {
    let password = config.key_store_password.0.reveal();
    read((key, "tls.key_store_password"), path, |bytes| store::identity(bytes, password))
}

fn trusted(
    config: &TlsConfig,
    key: &'static str,
    path: &Path,
) -> Result<Option<Trusted>, TlsError> {
    let password = config.trust_store_password.0.reveal();
    read((key, "tls.trust_store_password"), path, |bytes| store::trusted(bytes, password))
}

fn typed(all: Vec<Vec<u8>>) -> Certificates {
    all.into_iter().map(CertificateDer::from).collect()
}

/// A file of `tls.certificate`.
pub(crate) fn server_chain(config: &TlsConfig, path: &Path) -> Result<Certificates, TlsError> {
    let key = "tls.certificate";
    identity(config, key, path)?.map_or_else(|| certificates(key, path), |it| Ok(typed(it.chain)))
}

/// A file of `tls.client_ca`.
pub(super) fn client_cas(config: &TlsConfig, path: &Path) -> Result<Certificates, TlsError> {
    let key = "tls.client_ca";
    match trusted(config, key, path)? {
        Some(store) if store.authorities.is_empty() => {
            Err(TlsError::new(key, path, "it has no CA; use tls.pinned_client_certificates"))
        }
        Some(store) => Ok(typed(store.authorities)),
        None => certificates(key, path),
    }
}

/// A file of `tls.pinned_client_certificates`.
pub(super) fn pins(config: &TlsConfig, path: &Path) -> Result<Certificates, TlsError> {
    let key = "tls.pinned_client_certificates";
    let store = trusted(config, key, path)?;
    store.map_or_else(|| certificates_or_none(key, path), |store| Ok(typed(store.peers)))
}
