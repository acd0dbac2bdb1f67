//! RSA signatures of envelopes.
//!
//! Version 1, the default of SNS, uses SHA-1. aws-lc-rs verifies such signatures but does not make
//! them, so this module calls AWS-LC itself.

#![allow(unsafe_code, reason = "aws-lc-rs has no safe RSA signing with SHA-1")]

use std::collections::HashMap;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest;
use aws_lc_sys as ffi;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_RSA_SHA256, RsaKeySize};
use tokio::sync::Semaphore;

use crate::Failure;

/// At least this many recent signatures are cached, and at most twice as many (about 15 MB).
const CACHED: usize = 16_384;

/// A topic's `SignatureVersion`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum SignatureVersion {
    /// `1`
    #[default]
    Sha1,
    /// `2`
    Sha256,
}

impl SignatureVersion {
    /// The hash function, and AWS-LC's number for it.
    fn algorithm(self) -> (&'static digest::Algorithm, i32) {
        match self {
            SignatureVersion::Sha1 => (&digest::SHA1_FOR_LEGACY_USE_ONLY, ffi::NID_sha1),
            SignatureVersion::Sha256 => (&digest::SHA256, ffi::NID_sha256),
        }
    }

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

/// The hash that a signature covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Digest {
    version: SignatureVersion,
    /// SHA-1's 20 bytes are followed by zeros.
    hash: [u8; 32],
}

impl Digest {
    /// The digest of the joined `parts`.
    pub(crate) fn of<'t>(
        version: SignatureVersion,
        parts: impl Iterator<Item = &'t str>,
    ) -> Digest {
        let mut context = digest::Context::new(version.algorithm().0);
        parts.for_each(|part| context.update(part.as_bytes()));
        let (found, mut hash) = (context.finish(), [0; 32]);
        hash[..found.as_ref().len()].copy_from_slice(found.as_ref());
        Digest { version, hash }
    }
}

/// A signature, once it is made. Whoever needs it meanwhile waits for it.
type Slot = Arc<OnceLock<Option<Vec<u8>>>>;

/// Recent signatures, in two generations.
#[derive(Default)]
struct Cache {
    new: HashMap<Digest, Slot>,
    old: HashMap<Digest, Slot>,
}

impl Cache {
    fn slot(&mut self, digest: Digest) -> Slot {
        if let Some(slot) = self.new.get(&digest).or_else(|| self.old.get(&digest)) {
            return Arc::clone(slot);
        }
        if self.new.len() >= CACHED {
            self.old = std::mem::take(&mut self.new);
        }
        Arc::clone(self.new.entry(digest).or_default())
    }
}

/// Signs envelopes. A signature takes about 1 ms of CPU, so all subscribers of a message share one.
pub struct Signer {
    key: RsaKey,
    certificate_path: String,
    /// Tells this key's stored signatures from those of another.
    key_id: [u8; 8],
    cache: Mutex<Cache>,
    /// One permit per core, so that signing does not fill the pool of blocking threads.
    threads: Arc<Semaphore>,
    count: Arc<AtomicU64>,
}

impl Signer {
    /// A signer that adds each signature to `count`. `None` if the key is not an RSA key.
    pub fn new(key: &SigningKey, count: Arc<AtomicU64>) -> Option<Signer> {
        let hash = digest::digest(&digest::SHA256, key.certificate.as_bytes());
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Some(Signer {
            key: RsaKey::parse(&key.private)?,
            certificate_path: SigningKey::path_of(&key.certificate),
            key_id: *hash.as_ref().first_chunk()?,
            cache: Mutex::default(),
            threads: Arc::new(Semaphore::new(cores)),
            count,
        })
    }

    pub(crate) fn certificate_path(&self) -> &str {
        &self.certificate_path
    }

    /// Fills the cache on another thread, so that the runtime keeps serving other clients.
    pub async fn sign_ahead(self: &Arc<Self>, digests: Vec<Digest>) {
        let is_missing = |(_, slot): &(Digest, Slot)| slot.get().is_none();
        let slots = digests.into_iter().map(|digest| (digest, self.cache.lock().slot(digest)));
        let missing: Vec<_> = slots.filter(is_missing).collect();
        self.fill(missing).await;
    }

    /// Signs on another thread. Returns what [`Envelope::sign`](crate::Envelope::sign) takes in
    /// place of signing again: the key's id, the start of the digest, and the signature.
    pub async fn sign_for_storage(self: &Arc<Self>, digests: Vec<Digest>) -> Vec<Option<Vec<u8>>> {
        let slots: Vec<_> = digests.into_iter().map(|digest| (digest, Slot::default())).collect();
        self.fill(slots.clone()).await;
        let stored = |(digest, slot): &(Digest, Slot)| {
            Some([&self.label(digest), &slot.get()?.as_ref()?[..]].concat())
        };
        slots.iter().map(stored).collect()
    }

    async fn fill(self: &Arc<Self>, slots: Vec<(Digest, Slot)>) {
        if slots.is_empty() {
            return;
        }
        let (permit, signer) = (Arc::clone(&self.threads).acquire_owned().await, Arc::clone(self));
        let work = move || {
            for (digest, slot) in &slots {
                slot.get_or_init(|| signer.compute(digest));
            }
            drop(permit);
        };
        // What is missing after a failure is signed when it is needed.
        tokio::task::spawn_blocking(work).await.ok();
    }

    /// What precedes a stored signature.
    fn label(&self, digest: &Digest) -> Vec<u8> {
        [&self.key_id, &digest.hash[..16]].concat()
    }

    /// The signature in base64. `stored` is used if this key made it for this digest.
    pub(crate) fn sign(&self, digest: Digest, stored: Option<&[u8]>) -> Result<String, Failure> {
        if let Some(signature) = stored.and_then(|all| all.strip_prefix(&*self.label(&digest))) {
            return Ok(STANDARD.encode(signature));
        }
        let slot = self.cache.lock().slot(digest);
        let signature = slot.get_or_init(|| self.compute(&digest)).as_ref();
        let failed = || Failure::Temporary("signing the message failed".into());
        Ok(STANDARD.encode(signature.ok_or_else(failed)?))
    }

    fn compute(&self, digest: &Digest) -> Option<Vec<u8>> {
        let (algorithm, nid) = digest.version.algorithm();
        self.count.fetch_add(1, Ordering::Relaxed);
        self.key.sign(nid, &digest.hash[..algorithm.output_len()])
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
        let signer = Signer::new(&key, Arc::default()).expect("RSA");
        let (_, pem) = x509_parser::pem::parse_x509_pem(key.certificate.as_bytes()).expect("PEM");
        let certificate = pem.parse_x509().expect("X.509");
        for (version, algorithm) in [
            (SignatureVersion::Sha1, &signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY),
            (SignatureVersion::Sha256, &signature::RSA_PKCS1_2048_8192_SHA256),
        ] {
            let made =
                signer.sign(Digest::of(version, ["a", "b"].into_iter()), None).expect("signed");
            let made = STANDARD.decode(made).expect("base64");
            let public = &certificate.public_key().subject_public_key.data;
            let public = UnparsedPublicKey::new(algorithm, public);
            assert!(public.verify(b"ab", &made).is_ok() && public.verify(b"ac", &made).is_err());
        }
        assert!(RsaKey::parse(&key.private[..100]).is_none());
    }

    fn digest_of(text: &str) -> Digest {
        Digest::of(SignatureVersion::Sha1, [text].into_iter())
    }

    #[tokio::test]
    async fn a_stored_signature_is_used_only_for_its_text_and_key() {
        let count = Arc::new(AtomicU64::new(0));
        let [signer, other] = [(); 2].map(|()| {
            let key = SigningKey::generate().expect("a key");
            Arc::new(Signer::new(&key, Arc::clone(&count)).expect("RSA"))
        });
        let stored = signer.sign_for_storage(vec![digest_of("a")]).await.remove(0);
        let reused = signer.sign(digest_of("a"), stored.as_deref());
        assert_eq!(count.load(Ordering::Relaxed), 1);
        assert_eq!(reused, signer.sign(digest_of("a"), None));
        assert_ne!(reused, signer.sign(digest_of("b"), stored.as_deref()));
        assert_ne!(reused, other.sign(digest_of("a"), stored.as_deref()));

        let before = count.load(Ordering::Relaxed);
        let ahead = || signer.sign_ahead(vec![digest_of("c"), digest_of("d")]);
        tokio::join!(ahead(), ahead(), ahead());
        assert!(signer.sign(digest_of("c"), None).is_ok());
        assert_eq!(count.load(Ordering::Relaxed), before + 2);
    }

    #[test]
    fn the_cache_keeps_recent_signatures_and_is_bounded() {
        let mut cache = Cache::default();
        let slots: Vec<_> =
            (0..2 * CACHED + 1).map(|n| cache.slot(digest_of(&n.to_string()))).collect();
        assert_eq!(cache.new.len() + cache.old.len(), CACHED + 1);
        assert!(Arc::ptr_eq(&slots[CACHED], &cache.slot(digest_of(&CACHED.to_string()))));
    }
}
