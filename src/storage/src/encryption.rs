//! Encryption at rest: log records, pages and checkpoint blocks, with AES-256-GCM.
//!
//! There are three levels of keys:
//! - A [`MasterKey`], which is outside of the data directory, wraps the data keys.
//! - The data keys are in the file `KEYS`. New files use the *active* one.
//! - Each file has a key of its own, derived from a data key and a random salt. The file's *stamp*
//!   names both.
//!
//! Headers stay readable and checksums cover the ciphertext, so damage can be found without a key.
//! A valid checksum with an invalid tag is tampering, never a torn write.
//!
//! Page files and checkpoints are written once, under a fresh salt, so their nonces are positions.
//! A segment of the log may be continued in two copies of a directory, so its nonces are random.
//!
//! A file is *outdated* if it does not use the active key: plain after encryption was enabled,
//! under an earlier key after a rotation, or encrypted after encryption was disabled. Once all such
//! files are replaced, [`Keyring::retire`] drops the other keys and refuses plain files.

mod file_key;
mod key;
mod key_file;
mod keyring;
mod master;
mod randomness;
mod recovery;
mod unlock;
mod usage;

pub(crate) use self::{
    file_key::{ActiveKey, FileKey, FileKind, Protection, STAMP_BYTES, Stamp, position, tampered},
    key_file::{KEYS_NAMES, examine},
};
pub use self::{
    key::{KeyId, Secret},
    key_file::{StoredKey, StoredKeys, check_keys, is_encrypted, stored_keys},
    keyring::Keyring,
    master::{KeyError, LocalMasterKey, MasterKey, Wrapping},
    randomness::Randomness,
    recovery::{RecoveryKey, recovery_key_name, rekey, unlock_for_recovery},
    unlock::{EncryptionOptions, Mode, unlock},
    usage::{Coverage, Usage, usage},
};
pub use isthmus_ciphers::aead::{KEY_BYTES, NONCE_BYTES, TAG_BYTES};

use crate::fs::Storage;

/// The data key of new files; `None` if they are plain.
#[must_use]
pub fn active_key(storage: &dyn Storage) -> Option<KeyId> {
    ActiveKey::of(storage).map(|key| key.id())
}
