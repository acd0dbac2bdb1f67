//! The recovery key: an X25519 key pair that opens a directory whose master key is lost.
//!
//! A node has only the public key. `KEYS.recovery` has the format of `KEYS`, with the data keys
//! wrapped for it, and is durable before a new data key is used. Earlier releases ignore the file.
//!
//! A wrapping is an ephemeral public key, then the data key and its tag. Its key is derived from
//! the shared secret and both public keys.

use std::{fmt, sync::Arc};

use isthmus_ciphers::{aead::Aes256Gcm, x25519};
use zeroize::Zeroizing;

use super::{
    KeyError, KeyId, Keyring, MasterKey, NONCE_BYTES, Randomness, Secret, StoredKeys, Wrapping,
    key_file,
    keyring::Keys,
    unlock::{EncryptedStorage, unwrap},
    usage,
};
use crate::{
    error::Result,
    fs::{self, SharedStorage, Storage},
    small,
    verify::Findings,
};

const NAME: &str = "KEYS.recovery";

/// Each derived key encrypts one text.
const NONCE: [u8; NONCE_BYTES] = [0; NONCE_BYTES];

/// The public half of a recovery key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryKey([u8; 32]);

impl RecoveryKey {
    /// The start of its text and of its name.
    pub const PREFIX: &str = "recovery:";

    /// The public half of `private`.
    #[must_use]
    pub fn of(private: &Secret) -> RecoveryKey {
        RecoveryKey(x25519::public_key(private.expose()))
    }

    /// From the key and its checksum. Without that, a typo would show only in a disaster.
    #[must_use]
    pub fn from_checked_bytes(bytes: &[u8]) -> Option<RecoveryKey> {
        let (key, checksum) = bytes.split_first_chunk::<32>()?;
        (checksum == crc32c::crc32c(key).to_be_bytes()).then_some(RecoveryKey(*key))
    }

    /// The first digits of its text, for operators.
    #[must_use]
    pub fn name(&self) -> String {
        self.to_string()[..Self::PREFIX.len() + 16].to_owned()
    }

    fn cipher(&self, shared: &[u8; 32], ephemeral: &[u8; 32]) -> Aes256Gcm {
        Aes256Gcm::derive(shared, &[*ephemeral, self.0].concat(), b"isthmus recovery key")
    }

    fn wrap(&self, id: KeyId, secret: &Secret, random: &Randomness) -> Result<Wrapping, KeyError> {
        let private = Secret::generate(random);
        let ephemeral = x25519::public_key(private.expose());
        let invalid = || KeyError::Refused(format!("{} is not a valid public key", self.name()));
        let shared = x25519::agree(private.expose(), &self.0).ok_or_else(invalid)?;
        let mut text = *secret.expose();
        let tag = self.cipher(&shared, &ephemeral).encrypt(NONCE, &id.0, &mut text);
        Ok(Wrapping { master: self.name(), ciphertext: [&ephemeral[..], &text, &tag].concat() })
    }
}

impl fmt::Display for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::PREFIX)?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        write!(f, "{:08x}", crc32c::crc32c(&self.0))
    }
}

/// Both halves, in place of a master key.
struct KeyPair {
    private: Secret,
    public: RecoveryKey,
}

impl MasterKey for KeyPair {
    fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError> {
        self.public.wrap(id, secret, &Randomness::system())
    }

    fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        let parts = wrapping.ciphertext.split_first_chunk::<32>();
        let secret = parts.and_then(|(ephemeral, sealed)| {
            let shared = x25519::agree(self.private.expose(), ephemeral)?;
            let mut sealed = Zeroizing::new(sealed.to_vec());
            let cipher = self.public.cipher(&shared, ephemeral);
            Secret::from_bytes(cipher.decrypt(NONCE, &id.0, &mut sealed)?)
        });
        secret.ok_or_else(|| {
            KeyError::Refused(format!(
                "data key {id} fails authentication: {NAME} was tampered with"
            ))
        })
    }

    fn is_current(&self, wrapping: &Wrapping) -> bool {
        wrapping.master == self.public.name()
    }

    fn recovery_key(&self) -> Option<RecoveryKey> {
        Some(self.public)
    }
}

/// The name of the recovery key that opens the directory, if it has an intact file for one.
#[must_use]
pub fn recovery_key_name(storage: &dyn Storage) -> Option<String> {
    let mut stored = key_file::read_copy(storage, NAME).ok()??.stored;
    let current = key_file::stored_keys(storage).ok().flatten().unwrap_or_default();
    // An earlier release rotates data keys without updating the file.
    let has_all = current.keys.iter().all(|key| stored.keys.iter().any(|own| own.id == key.id));
    stored.keys.pop().filter(|_| has_all).map(|key| key.wrapping.master)
}

/// Makes the file match `keys` and `recovery`, durably. Writes nothing if it does already.
pub(super) fn update(
    storage: &dyn Storage,
    recovery: Option<RecoveryKey>,
    keys: &Keys,
) -> Result<()> {
    let found = key_file::read_copy(storage, NAME);
    let Some(recovery) = recovery.filter(|_| !keys.unwrapped.is_empty()) else {
        return if matches!(found, Ok(None)) { Ok(()) } else { small::remove(storage, NAME) };
    };
    let shape =
        |stored: &StoredKeys| (stored.keys.len(), stored.accepts_plain, stored.writes_plain);
    if let Ok(Some(file)) = found
        && shape(&file.stored) == shape(&keys.stored)
        && file.stored.keys.iter().all(|key| key.wrapping.master == recovery.name())
        && file.authenticate(&keys.unwrapped).is_ok()
    {
        return Ok(());
    }
    let mut stored = keys.stored.clone();
    for (stored, key) in stored.keys.iter_mut().zip(&keys.unwrapped) {
        stored.wrapping = recovery.wrap(key.id, &key.secret, &key.randomness)?;
    }
    small::write(storage, NAME, &key_file::encode(0, &stored, &keys.unwrapped))
}

/// Unwraps the data keys with the matching one of the `private` keys.
fn open(storage: &dyn Storage, private: &[Secret]) -> Result<(KeyPair, Keys)> {
    let Some(file) = key_file::read_copy(storage, NAME)? else {
        let reason = format!("the data has no recovery key: there is no file {NAME}");
        return Err(KeyError::Refused(reason).into());
    };
    let needed = &file.stored.keys[0].wrapping;
    let mut pairs =
        private.iter().map(|key| KeyPair { private: key.clone(), public: RecoveryKey::of(key) });
    let pair = pairs.find(|pair| pair.is_current(needed)).ok_or_else(|| {
        let needed = needed.master.escape_debug();
        KeyError::Refused(format!("wrong recovery key: the data needs {needed}"))
    })?;
    let keys = unwrap(&file, &pair, &Randomness::system())?;
    Ok((pair, keys))
}

/// Opens a directory for reading with one of the `private` recovery keys. The caller holds its lock.
///
/// # Errors
/// [`crate::Error::Key`] if none of the keys fits, and if `KEYS.recovery` cannot be read.
pub fn unlock_for_recovery(storage: SharedStorage, private: &[Secret]) -> Result<SharedStorage> {
    let (pair, keys) = open(&*storage, private)?;
    let keyring = Keyring::new(storage, Arc::new(pair), Randomness::system(), (0, keys));
    Ok(Arc::new(EncryptedStorage(keyring)))
}

/// Replaces a lost master key: wraps the data keys with `master`, and returns its name. Only `KEYS`
/// and its copy change, so it can be repeated after a crash. Blocks.
///
/// # Errors
/// As [`unlock_for_recovery`], and if `master` fails or the directory is in use.
pub fn rekey(
    storage: &SharedStorage,
    private: &[Secret],
    master: Arc<dyn MasterKey>,
) -> Result<String> {
    let (_, mut keys) = open(&**storage, private)?;
    let _lock = fs::lock(&**storage)?;
    // An outdated file must not replace the only copy of a newer data key.
    usage(&**storage, &|_| None)?.check_covered_by(&keys.stored)?;
    Keyring::new(Arc::clone(storage), master, Randomness::system(), (0, Keys::default()))
        .wrap_again(&mut keys, |_| true)?;
    let replaced = key_file::read(&**storage).ok().flatten();
    let generation = replaced.map_or(0, |(file, _)| file.generation).saturating_add(1);
    key_file::write(&**storage, generation, &keys.stored, &keys.unwrapped)?;
    Ok(keys.stored.keys.swap_remove(0).wrapping.master)
}

/// Verifies the file, for [`crate::verify`].
pub(super) fn examine(storage: &dyn Storage, findings: &mut Findings<'_>) {
    if storage.open(NAME).is_ok() && recovery_key_name(storage).is_none() {
        findings.harmless(
            NAME,
            0,
            "the file is damaged or outdated, so the recovery key may not open the data",
            "start the broker with its master key, which writes the file again",
        );
    }
}
