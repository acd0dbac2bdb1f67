//! RSA signatures of envelopes.
//!
//! Version 1, the default of SNS, uses SHA-1. aws-lc-rs verifies such signatures but does not make
//! them, so this module calls AWS-LC itself.

#![allow(unsafe_code, reason = "aws-lc-rs has no safe RSA signing with SHA-1")]

use std::collections::HashMap;
use std::ptr::NonNull;

use aws_lc_rs::digest;
use aws_lc_sys as ffi;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_RSA_SHA256, RsaKeySize};

use crate::Failure;

/// Signatures that are remembered, so that a message is signed once for all its subscribers.
const REMEMBERED_MAX: usize = 4_096;

/// A topic's `SignatureVersion`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SignatureVersion {
    /// `1`
    #[default]
    Sha1,
    /// `2`
    Sha256,
}

impl SignatureVersion {
    pub(crate) fn name(self) -> &'static str {
        match self {
            SignatureVersion::Sha1 => "1",
            SignatureVersion::Sha256 => "2",
        }
    }
}

/// A key as it is stored.
pub struct SigningKey {
    /// The private key, in PKCS #8.
    pub private: Vec<u8>,
    /// Its self-signed certificate, in PEM.
    pub certificate: String,
}

impl SigningKey {
    /// What the paths of all certificates begin with.
    pub const PATH_PREFIX: &str = "/SimpleNotificationService-";

    /// Makes a key. That can take a second.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn generate() -> Result<SigningKey, rcgen::Error> {
        let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048)?;
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, "Isthmus SNS");
        let certificate = parameters.self_signed(&key)?.pem();
        Ok(SigningKey { private: key.serialize_der(), certificate })
    }

    /// The path at which a certificate is served. Validators cache certificates by their URL, so
    /// each has its own.
    pub fn path_of(certificate: &str) -> String {
        let hash = digest::digest(&digest::SHA256, certificate.as_bytes());
        let id = hash.as_ref().iter().fold(0, |id, byte| id << 8 | u128::from(*byte));
        format!("{}{id:032x}.pem", SigningKey::PATH_PREFIX)
    }
}

/// Signs envelopes.
pub struct Signer {
    key: RsaKey,
    certificate_path: String,
    /// By digest.
    remembered: Mutex<HashMap<Vec<u8>, String>>,
}

impl Signer {
    /// `None` if the key is not an RSA key.
    pub fn new(key: &SigningKey) -> Option<Signer> {
        Some(Signer {
            key: RsaKey::parse(&key.private)?,
            certificate_path: SigningKey::path_of(&key.certificate),
            remembered: Mutex::default(),
        })
    }

    pub(crate) fn certificate_path(&self) -> &str {
        &self.certificate_path
    }

    /// The signature of the joined `parts`, in base64.
    pub(crate) fn sign<'t>(
        &self,
        version: SignatureVersion,
        parts: impl Iterator<Item = &'t str>,
    ) -> Result<String, Failure> {
        let (algorithm, nid) = match version {
            SignatureVersion::Sha1 => (&digest::SHA1_FOR_LEGACY_USE_ONLY, ffi::NID_sha1),
            SignatureVersion::Sha256 => (&digest::SHA256, ffi::NID_sha256),
        };
        let mut context = digest::Context::new(algorithm);
        parts.for_each(|part| context.update(part.as_bytes()));
        let hash = context.finish();
        if let Some(known) = self.remembered.lock().get(hash.as_ref()) {
            return Ok(known.clone());
        }
        let failed = || Failure::Temporary("signing the message failed".into());
        let signature = STANDARD.encode(self.key.sign(nid, hash.as_ref()).ok_or_else(failed)?);
        let mut remembered = self.remembered.lock();
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(hash.as_ref().to_vec(), signature.clone());
        Ok(signature)
    }
}

/// Owns one reference to a private key.
struct RsaKey(NonNull<ffi::RSA>);

// SAFETY: an `RSA` is reference-counted and belongs to no thread.
unsafe impl Send for RsaKey {}
// SAFETY: AWS-LC documents signing as non-mutating, and so safe from several threads at once.
unsafe impl Sync for RsaKey {}

impl RsaKey {
    fn parse(pkcs8: &[u8]) -> Option<RsaKey> {
        aws_lc_rs::init();
        let mut input = ffi::CBS { data: pkcs8.as_ptr(), len: pkcs8.len() };
        // SAFETY: `input` describes a live slice, which is only read. `get1` returns a reference of
        // its own or null, so the wrapper can be freed.
        unsafe {
            let wrapper = NonNull::new(ffi::EVP_parse_private_key(&raw mut input))?;
            let key = ffi::EVP_PKEY_get1_RSA(wrapper.as_ptr());
            ffi::EVP_PKEY_free(wrapper.as_ptr());
            NonNull::new(key).map(RsaKey)
        }
    }

    /// Signs a digest by RSASSA-PKCS1-v1_5.
    fn sign(&self, nid: i32, hash: &[u8]) -> Option<Vec<u8>> {
        let (key, mut len) = (self.0.as_ptr(), 0);
        // SAFETY: the key is live, and `RSA_sign` writes `RSA_size` bytes at the most.
        unsafe {
            let mut out = vec![0; ffi::RSA_size(key) as usize];
            let status =
                ffi::RSA_sign(nid, hash.as_ptr(), hash.len(), out.as_mut_ptr(), &raw mut len, key);
            out.truncate(len as usize);
            (status == 1).then_some(out)
        }
    }
}

impl Drop for RsaKey {
    fn drop(&mut self) {
        // SAFETY: this gives up the reference that `parse` took.
        unsafe { ffi::RSA_free(self.0.as_ptr()) }
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{self, UnparsedPublicKey};

    use super::*;

    #[test]
    fn the_certificate_verifies_both_versions() {
        let key = SigningKey::generate().expect("a key");
        let signer = Signer::new(&key).expect("RSA");
        let (_, pem) = x509_parser::pem::parse_x509_pem(key.certificate.as_bytes()).expect("PEM");
        let certificate = pem.parse_x509().expect("X.509");
        for (version, algorithm) in [
            (SignatureVersion::Sha1, &signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY),
            (SignatureVersion::Sha256, &signature::RSA_PKCS1_2048_8192_SHA256),
        ] {
            let made = signer.sign(version, ["a", "b"].into_iter()).expect("signed");
            let made = STANDARD.decode(made).expect("base64");
            let public = &certificate.public_key().subject_public_key.data;
            let public = UnparsedPublicKey::new(algorithm, public);
            assert!(public.verify(b"ab", &made).is_ok() && public.verify(b"ac", &made).is_err());
        }
        assert!(RsaKey::parse(&key.private[..100]).is_none());
    }
}
