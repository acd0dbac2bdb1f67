//! AES-256-GCM with keys from HKDF-SHA256, for data at rest.

use aws_lc_rs::{aead, hkdf};
use zeroize::Zeroizing;

/// The size of a key in bytes.
pub const KEY_BYTES: usize = 32;
/// The size of a nonce in bytes.
pub const NONCE_BYTES: usize = 12;
/// The size of an authentication tag in bytes.
pub const TAG_BYTES: usize = 16;

const KEY_FITS: &str = "AES-256 takes 32 bytes";
const TEXT_FITS: &str = "nothing of 64 GiB is encrypted at once";

/// A key. Both libraries read what the other wrote.
pub struct Aes256Gcm(Library);

enum Library {
    AwsLc(aead::LessSafeKey),
    #[cfg(target_arch = "x86_64")]
    Ring(Box<ring::aead::LessSafeKey>),
}

impl std::fmt::Debug for Aes256Gcm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Aes256Gcm")
    }
}

impl Aes256Gcm {
    /// Derives a key from `secret`.
    pub fn derive(secret: &[u8; KEY_BYTES], salt: &[u8], info: &[u8]) -> Aes256Gcm {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
        let filled =
            extracted.expand(&[info], hkdf::HKDF_SHA256).and_then(|okm| okm.fill(&mut *key));
        filled.expect("SHA-256 has the size of a key");
        #[cfg(target_arch = "x86_64")]
        if crate::avx2::is_widest() {
            return Aes256Gcm::with_ring(&key);
        }
        Aes256Gcm::with_aws_lc(&key)
    }

    fn with_aws_lc(key: &[u8; KEY_BYTES]) -> Aes256Gcm {
        let key = aead::UnboundKey::new(&aead::AES_256_GCM, key).expect(KEY_FITS);
        Aes256Gcm(Library::AwsLc(aead::LessSafeKey::new(key)))
    }

    #[cfg(target_arch = "x86_64")]
    fn with_ring(key: &[u8; KEY_BYTES]) -> Aes256Gcm {
        let key = ring::aead::UnboundKey::new(&ring::aead::AES_256_GCM, key).expect(KEY_FITS);
        Aes256Gcm(Library::Ring(Box::new(ring::aead::LessSafeKey::new(key))))
    }

    /// Encrypts `text` in place and returns its tag. A nonce must be used only once with a key.
    pub fn encrypt(
        &self,
        nonce: [u8; NONCE_BYTES],
        associated: &[u8],
        text: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        let mut tag = [0; TAG_BYTES];
        match &self.0 {
            Library::AwsLc(key) => {
                let nonce = aead::Nonce::assume_unique_for_key(nonce);
                let made = key.seal_in_place_separate_tag(nonce, aead::Aad::from(associated), text);
                tag.copy_from_slice(made.expect(TEXT_FITS).as_ref());
            }
            #[cfg(target_arch = "x86_64")]
            Library::Ring(key) => {
                let nonce = ring::aead::Nonce::assume_unique_for_key(nonce);
                let associated = ring::aead::Aad::from(associated);
                let made = key.seal_in_place_separate_tag(nonce, associated, text);
                tag.copy_from_slice(made.expect(TEXT_FITS).as_ref());
            }
        }
        tag
    }

    /// Decrypts a ciphertext, followed by its tag, in place. `None` if it is not authentic; the
    /// content of `sealed` is then unspecified.
    pub fn decrypt<'t>(
        &self,
        nonce: [u8; NONCE_BYTES],
        associated: &[u8],
        sealed: &'t mut [u8],
    ) -> Option<&'t mut [u8]> {
        match &self.0 {
            Library::AwsLc(key) => {
                let nonce = aead::Nonce::assume_unique_for_key(nonce);
                key.open_in_place(nonce, aead::Aad::from(associated), sealed).ok()
            }
            #[cfg(target_arch = "x86_64")]
            Library::Ring(key) => {
                let nonce = ring::aead::Nonce::assume_unique_for_key(nonce);
                key.open_in_place(nonce, ring::aead::Aad::from(associated), sealed).ok()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computed with OpenSSL, through Python's `cryptography`.
    const SEALED: [u8; 20] =
        [46, 138, 65, 126, 25, 150, 51, 21, 174, 133, 44, 241, 214, 78, 18, 136, 146, 50, 63, 83];

    #[test]
    fn matches_another_implementation() {
        let key = Aes256Gcm::derive(&[1; KEY_BYTES], b"salt", b"info");
        let mut text = *b"text";
        let tag = key.encrypt([2; NONCE_BYTES], b"place", &mut text);
        assert_eq!([&text[..], &tag].concat(), SEALED);
        let decrypt =
            |place| key.decrypt([2; NONCE_BYTES], place, &mut { SEALED }).map(|t| t.to_vec());
        assert_eq!(decrypt(b"place").as_deref(), Some(&b"text"[..]));
        assert_eq!(decrypt(b"other"), None);
        assert_eq!(key.decrypt([2; NONCE_BYTES], b"place", &mut [0; TAG_BYTES - 1]), None);
    }

    #[cfg(target_arch = "x86_64")]
    #[test]
    fn data_can_move_to_another_processor() {
        let keys = [Aes256Gcm::with_ring(&[3; KEY_BYTES]), Aes256Gcm::with_aws_lc(&[3; KEY_BYTES])];
        for (writer, reader) in [(&keys[0], &keys[1]), (&keys[1], &keys[0])] {
            let mut text = vec![7; 1000];
            let tag = writer.encrypt([4; NONCE_BYTES], b"place", &mut text);
            text.extend(tag);
            let read = reader.decrypt([4; NONCE_BYTES], b"place", &mut text);
            assert_eq!(read.as_deref(), Some(&[7; 1000][..]));
        }
    }
}
