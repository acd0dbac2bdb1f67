//! Keys, and their ids.

use std::fmt;

use isthmus_ciphers::aead::{Aes256Gcm, KEY_BYTES};
use zeroize::Zeroizing;

use super::Randomness;

/// The random id of a data key. It is shown in hex.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub [u8; 16]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The 32 bytes of a key. They are overwritten when this is dropped.
#[derive(Clone)]
pub struct Secret(Zeroizing<[u8; KEY_BYTES]>);

impl Secret {
    /// `None` unless there are 32 bytes.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Secret> {
        Some(Secret(Zeroizing::new(bytes.try_into().ok()?)))
    }

    /// A new key.
    #[must_use]
    pub fn generate(randomness: &Randomness) -> Secret {
        Secret(Zeroizing::new(randomness.bytes()))
    }

    /// The bytes, for a key service.
    #[must_use]
    pub fn expose(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    pub(super) fn derive(&self, salt: &[u8], purpose: &str) -> Aes256Gcm {
        Aes256Gcm::derive(&self.0, salt, purpose.as_bytes())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// An unwrapped data key. Every open file holds its key, so the reference count tells whether a key
/// is in use.
#[derive(Debug)]
pub(super) struct DataKey {
    pub(super) id: KeyId,
    pub(super) secret: Secret,
    pub(super) randomness: Randomness,
}
