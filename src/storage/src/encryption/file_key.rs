//! The key of one file, and the stamp from which it is derived.
//!
//! ```text
//! stamp, 68 bytes
//! offset size
//!      0   16  id of the data key
//!     16   32  salt
//!     48   16  tag of an empty text with nonce 0, and the file's header as associated data
//!     64    4  checksum of bytes 0..64 (CRC32C)
//! ```
//!
//! The file's key is HKDF-SHA256 of the data key, with that salt and the kind of file as info.

use std::sync::Arc;

use isthmus_ciphers::aead::Aes256Gcm;

use super::{KeyId, NONCE_BYTES, TAG_BYTES, key::DataKey};
use crate::{
    error::{Error, Result},
    fs::Storage,
};

/// Size of a stamp in bytes.
pub(crate) const STAMP_BYTES: usize = 68;

/// The kinds of files, whose keys differ.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FileKind {
    Segment,
    Pages,
    Checkpoint,
    Keys,
}

impl FileKind {
    fn purpose(self) -> &'static str {
        match self {
            Self::Segment => "isthmus log",
            Self::Pages => "isthmus pages",
            Self::Checkpoint => "isthmus checkpoint",
            Self::Keys => "isthmus keys",
        }
    }
}

/// Names the key of a file, and authenticates its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) key: KeyId,
    salt: [u8; 32],
    tag: [u8; TAG_BYTES],
}

impl Stamp {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = [&self.key.0[..], &self.salt, &self.tag].concat();
        out.extend(crc32c::crc32c(&out).to_le_bytes());
        out
    }

    /// Decodes the stamp at the beginning of `bytes`, if it is whole.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Stamp> {
        let (key, rest) = bytes.split_first_chunk()?;
        let (salt, rest) = rest.split_first_chunk()?;
        let (tag, rest) = rest.split_first_chunk()?;
        let is_whole = *rest.first_chunk()? == crc32c::crc32c(&bytes[..64]).to_le_bytes();
        is_whole.then_some(Stamp { key: KeyId(*key), salt: *salt, tag: *tag })
    }
}

/// The nonce for a position in a file that is written once. Position 0 is the stamp's.
pub(crate) fn position(position: u64) -> [u8; NONCE_BYTES] {
    let mut nonce = [0; NONCE_BYTES];
    nonce[..8].copy_from_slice(&position.to_le_bytes());
    nonce
}

/// The error for `what` with a valid checksum and an invalid tag.
pub(crate) fn tampered(file: &str, offset: u64, what: &str) -> Error {
    let reason =
        format!("{what} has a valid checksum but fails authentication: it was tampered with");
    Error::corrupt(file, offset, reason)
}

/// The data key of a file that is about to be created.
#[derive(Debug)]
pub(crate) struct ActiveKey(pub(super) Arc<DataKey>);

impl ActiveKey {
    /// `None` if new files are plain.
    pub(crate) fn of(storage: &dyn Storage) -> Option<ActiveKey> {
        storage.keyring()?.active().map(ActiveKey)
    }

    pub(crate) fn id(&self) -> KeyId {
        self.0.id
    }

    /// Makes the key of a new file with this header.
    pub(crate) fn stamp(self, kind: FileKind, header: &[u8]) -> (Stamp, FileKey) {
        let salt = self.0.randomness.bytes();
        let key = FileKey::derive(self.0, kind, salt);
        let tag = key.encrypt(position(0), header, &mut []);
        (Stamp { key: key.id(), salt, tag }, key)
    }
}

/// The key of one file.
#[derive(Debug)]
pub(crate) struct FileKey {
    cipher: Aes256Gcm,
    salt: [u8; 32],
    data_key: Arc<DataKey>,
}

impl FileKey {
    fn derive(data_key: Arc<DataKey>, kind: FileKind, salt: [u8; 32]) -> FileKey {
        FileKey { cipher: data_key.secret.derive(&salt, kind.purpose()), salt, data_key }
    }

    /// The key of an existing file; `None` if its header is not authentic.
    pub(super) fn open(
        data_key: Arc<DataKey>,
        kind: FileKind,
        stamp: &Stamp,
        header: &[u8],
    ) -> Option<FileKey> {
        let key = FileKey::derive(data_key, kind, stamp.salt);
        let is_authentic = key.decrypt(position(0), header, &mut { stamp.tag }).is_some();
        is_authentic.then_some(key)
    }

    fn id(&self) -> KeyId {
        self.data_key.id
    }

    pub(crate) fn random_nonce(&self) -> [u8; NONCE_BYTES] {
        self.data_key.randomness.bytes()
    }

    /// Encrypts `text` in place and returns its tag, which also covers `place`.
    pub(crate) fn encrypt(
        &self,
        nonce: [u8; NONCE_BYTES],
        place: &[u8],
        text: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        let tag = self.cipher.encrypt(nonce, place, text);
        self.data_key.randomness.audit(self.salt, nonce, tag);
        tag
    }

    /// Decrypts a ciphertext, followed by its tag, in place; `None` if it is not authentic.
    pub(crate) fn decrypt<'t>(
        &self,
        nonce: [u8; NONCE_BYTES],
        place: &[u8],
        sealed: &'t mut [u8],
    ) -> Option<&'t [u8]> {
        self.cipher.decrypt(nonce, place, sealed).map(|text| &*text)
    }
}

/// How the content of a file is stored.
#[derive(Debug)]
pub(crate) enum Protection {
    Plain,
    /// Encrypted, in a directory that was opened without keys. Only checksums can be verified.
    Locked(KeyId),
    Encrypted(FileKey),
}

impl Protection {
    /// Finds the key of the file `name`, and authenticates its header.
    pub(crate) fn open(
        storage: &dyn Storage,
        kind: FileKind,
        name: &str,
        header: &[u8],
        stamp: Option<&Stamp>,
    ) -> Result<Protection> {
        let Some(keyring) = storage.keyring() else {
            return Ok(stamp.map_or(Self::Plain, |stamp| Self::Locked(stamp.key)));
        };
        let Some(stamp) = stamp else {
            if keyring.accepts_plain() {
                return Ok(Self::Plain);
            }
            let reason = "the file is not encrypted, but all files of this directory must be: it \
                          was tampered with, or copied from another directory";
            return Err(Error::corrupt(name, 0, reason));
        };
        let unknown = || Error::UnknownKey { file: name.to_owned(), key: stamp.key };
        let data_key = keyring.find(stamp.key).ok_or_else(unknown)?;
        let key = FileKey::open(data_key, kind, stamp, header);
        key.map(Self::Encrypted).ok_or_else(|| tampered(name, 0, "the header"))
    }

    /// The data key; `None` if the file is plain.
    pub(crate) fn key_id(&self) -> Option<KeyId> {
        match self {
            Self::Plain => None,
            Self::Locked(id) => Some(*id),
            Self::Encrypted(key) => Some(key.id()),
        }
    }

    /// The key, if the file is encrypted and its key is known.
    pub(crate) fn key(&self) -> Option<&FileKey> {
        match self {
            Self::Encrypted(key) => Some(key),
            Self::Plain | Self::Locked(_) => None,
        }
    }

    /// Fails if the content of the file `name` cannot be read for lack of a key.
    pub(crate) fn check_unlocked(&self, name: &str) -> Result<()> {
        match self {
            Self::Locked(_) => Err(Error::Encrypted { file: name.to_owned() }),
            Self::Plain | Self::Encrypted(_) => Ok(()),
        }
    }
}
