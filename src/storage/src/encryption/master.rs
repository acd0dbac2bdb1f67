//! Master keys, which wrap data keys.

use super::{KEY_BYTES, KeyId, NONCE_BYTES, Randomness, RecoveryKey, Secret, TAG_BYTES};

/// Why a data key could not be wrapped, unwrapped or created. The text says how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// A later attempt may succeed, as when the key service is down.
    #[error("{0}")]
    Unavailable(String),
    /// The key is wrong, missing or disabled, or access to it is denied.
    #[error("{0}")]
    Refused(String),
}

/// A data key as a master key has encrypted it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wrapping {
    /// Names the master key, for example `file:0123456789abcdef`. It is shown to operators.
    pub master: String,
    /// At most 6 KiB.
    pub ciphertext: Vec<u8>,
}

/// The configured master key, and previous ones. Calls may block.
pub trait MasterKey: Send + Sync {
    /// Encrypts a data key with the current master key, bound to the data key's `id`.
    ///
    /// # Errors
    /// See [`KeyError`].
    fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError>;

    /// Decrypts a data key with the current master key or a previous one.
    ///
    /// # Errors
    /// See [`KeyError`].
    fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError>;

    /// Whether the current master key made `wrapping`. If not, a start wraps the data key again.
    fn is_current(&self, wrapping: &Wrapping) -> bool;

    /// The key that the data keys are also wrapped for, in case the master key is lost.
    fn recovery_key(&self) -> Option<RecoveryKey> {
        None
    }
}

/// Master keys in memory, as read from a key file.
///
/// A wrapping is a random salt, then the data key and its tag, encrypted with a key that is derived
/// from the master key and that salt.
#[derive(Debug, Clone)]
pub struct LocalMasterKey {
    current: Secret,
    previous: Vec<Secret>,
    randomness: Randomness,
}

const WRAP: &str = "isthmus data key";
/// Each derived key encrypts one text.
const NONCE: [u8; NONCE_BYTES] = [0; NONCE_BYTES];

impl LocalMasterKey {
    /// Wraps with `current`, and also unwraps with `previous`.
    #[must_use]
    pub fn new(current: Secret, previous: Vec<Secret>, randomness: Randomness) -> LocalMasterKey {
        LocalMasterKey { current, previous, randomness }
    }

    /// The name of a master key: `file:` and a fingerprint that reveals nothing about the key.
    #[must_use]
    pub fn name_of(key: &Secret) -> String {
        let tag = key.derive(&[], "isthmus fingerprint").encrypt(NONCE, &[], &mut []);
        format!("file:{:016x}", u128::from_be_bytes(tag) >> 64)
    }

    fn keys(&self) -> impl Iterator<Item = &Secret> {
        [&self.current].into_iter().chain(&self.previous)
    }
}

impl MasterKey for LocalMasterKey {
    fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError> {
        let salt: [u8; 32] = self.randomness.bytes();
        let mut text = *secret.expose();
        let tag = self.current.derive(&salt, WRAP).encrypt(NONCE, &id.0, &mut text);
        self.randomness.audit(salt, NONCE, tag);
        let ciphertext = [&salt[..], &text, &tag].concat();
        Ok(Wrapping { master: Self::name_of(&self.current), ciphertext })
    }

    fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        let needed = wrapping.master.escape_debug();
        let Some(key) = self.keys().find(|key| Self::name_of(key) == wrapping.master) else {
            let given: Vec<String> = self.keys().map(Self::name_of).collect();
            return Err(KeyError::Refused(format!(
                "wrong master key: the data needs {needed}, but the key file has {}. Add the \
                 needed key to the key file, on a line of its own",
                given.join(", ")
            )));
        };
        let secret = wrapping.ciphertext.split_first_chunk::<32>().and_then(|(salt, sealed)| {
            let sealed: [u8; KEY_BYTES + TAG_BYTES] = sealed.try_into().ok()?;
            let mut sealed = zeroize::Zeroizing::new(sealed);
            Secret::from_bytes(key.derive(salt, WRAP).decrypt(NONCE, &id.0, &mut *sealed)?)
        });
        secret.ok_or_else(|| {
            KeyError::Refused(format!(
                "data key {id} fails authentication with master key {needed}: the file KEYS was \
                 tampered with. Restore the data directory from a backup"
            ))
        })
    }

    fn is_current(&self, wrapping: &Wrapping) -> bool {
        wrapping.master == Self::name_of(&self.current)
    }
}
