//! Reads Java's key stores and trust stores in the PKCS #12 format. Certificates and keys are DER.

use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

/// The magic numbers of JKS and JCEKS.
const LEGACY: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];

/// Why a store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// JKS or JCEKS.
    #[error(
        "it has a legacy format; convert it to PKCS #12 with `keytool -importkeystore \
         -srckeystore FILE -destkeystore FILE -deststoretype PKCS12`"
    )]
    Legacy,
    /// The integrity check failed.
    #[error("the password is wrong")]
    Password,
    /// It is damaged, or has an unknown algorithm.
    #[error("it is not a readable PKCS #12 file: {0}")]
    Unreadable(String),
    /// It does not have exactly one key.
    #[error("it must have one private key, and has {0}; list its entries with `keytool -list`")]
    Keys(usize),
    /// It is empty.
    #[error("it has no trusted certificate; add one with `keytool -importcert`")]
    NothingTrusted,
}

/// A server's certificate and key.
pub struct Identity {
    /// Starts with the server's certificate.
    pub chain: Vec<Vec<u8>>,
    /// PKCS #8.
    pub key: Vec<u8>,
}

/// The certificates of a trust store.
pub struct Trusted {
    /// Those that may issue others.
    pub authorities: Vec<Vec<u8>>,
    /// Those that Java trusts only as a peer's own.
    pub peers: Vec<Vec<u8>>,
}

/// Whether a file is a store rather than PEM.
pub fn is_store(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x80..=0x84, ..]) || is_legacy(bytes)
}

fn is_legacy(bytes: &[u8]) -> bool {
    LEGACY.iter().any(|magic| bytes.starts_with(magic))
}

fn open(bytes: &[u8], password: &str) -> Result<KeyStore, Error> {
    if is_legacy(bytes) {
        return Err(Error::Legacy);
    }
    KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict).map_err(
        |error| match error {
            p12_keystore::error::Error::MacError(_) => Error::Password,
            other => Error::Unreadable(other.to_string()),
        },
    )
}

/// Reads a key store.
///
/// # Errors
/// If it cannot be opened, or does not have exactly one key.
pub fn identity(bytes: &[u8], password: &str) -> Result<Identity, Error> {
    let (store, mut all) = (open(bytes, password)?, Vec::new());
    for (_, entry) in store.entries() {
        if let KeyStoreEntry::PrivateKeyChain(entry) = entry {
            let chain = entry.certs().iter().map(|each| each.as_der().to_vec()).collect();
            all.push(Identity { chain, key: entry.key().as_der().to_vec() });
        }
    }
    let count = all.len();
    all.pop().filter(|_| count == 1).ok_or(Error::Keys(count))
}

/// Reads a trust store. As in Java, the certificate of a key is trusted, but not its issuers.
///
/// # Errors
/// If it cannot be opened, or is empty.
pub fn trusted(bytes: &[u8], password: &str) -> Result<Trusted, Error> {
    let store = open(bytes, password)?;
    let all = store.entries().filter_map(|(_, entry)| match entry {
        KeyStoreEntry::Certificate(certificate) => Some(certificate),
        KeyStoreEntry::PrivateKeyChain(entry) => entry.certs().first(),
        KeyStoreEntry::Secret(_) => None,
    });
    let (authorities, peers): (Vec<_>, Vec<_>) =
        all.map(|each| each.as_der().to_vec()).partition(|der| is_authority(der));
    if authorities.is_empty() && peers.is_empty() {
        return Err(Error::NothingTrusted);
    }
    Ok(Trusted { authorities, peers })
}

/// Version 1 has no basic constraints, so Java accepts its self-issued certificates as CAs.
fn is_authority(der: &[u8]) -> bool {
    parse_x509_certificate(der).is_ok_and(|(_, it)| {
        it.is_ca() || it.version() == X509Version::V1 && it.subject() == it.issuer()
    })
}
