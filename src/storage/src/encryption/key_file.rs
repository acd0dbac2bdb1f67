//! The file `KEYS`: the wrapped data keys of a directory. It is a [small file](crate::small), and
//! `KEYS.copy` is identical to it.
//!
//! ```text
//! u8  version
//! u64 generation: of two copies that have the keys of all files, the higher one counts
//! u8  flags: 1 plain files are accepted, 2 new files are plain
//! u8  number of keys; the last one is the newest
//! for each key:  16 id, u64 creation time, u16 length and name of the master key,
//!                u16 length and wrapped key
//! for each key:  a stamp, with everything before the first stamp as the header
//! ```
//!
//! Every key authenticates the whole file. Otherwise anybody who may call the key service to
//! encrypt could add a key of their own.

use std::sync::Arc;

use super::{
    ActiveKey, FileKey, FileKind, KeyId, STAMP_BYTES, Stamp, Wrapping, key::DataKey, tampered,
};
use crate::{
    error::{Error, Result},
    fs::Storage,
    small,
    verify::Findings,
};

/// The two copies, in the order in which they are written.
pub(crate) const KEYS_NAMES: [&str; 2] = ["KEYS", "KEYS.copy"];

const VERSION: u8 = 1;
const ACCEPTS_PLAIN: u8 = 1;
const WRITES_PLAIN: u8 = 2;

/// A data key without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredKey {
    /// Its id.
    pub id: KeyId,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The secret, encrypted with a master key.
    pub wrapping: Wrapping,
}

/// The data keys of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredKeys {
    /// Oldest first.
    pub keys: Vec<StoredKey>,
    /// Whether there may still be plain files.
    pub accepts_plain: bool,
    /// Whether encryption is being disabled.
    pub writes_plain: bool,
}

impl StoredKeys {
    /// The key of new files.
    #[must_use]
    pub fn active(&self) -> Option<&StoredKey> {
        self.keys.last().filter(|_| !self.writes_plain)
    }

    /// Whether no file can be outdated.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        if self.writes_plain {
            self.keys.is_empty()
        } else {
            self.keys.len() == 1 && !self.accepts_plain
        }
    }
}

/// One copy as it was read, not yet authenticated.
#[derive(Debug, PartialEq)]
pub(super) struct KeyFile {
    pub(super) generation: u64,
    pub(super) stored: StoredKeys,
    signed: Vec<u8>,
    stamps: Vec<Stamp>,
}

/// Whether the directory needs a master key.
///
/// # Errors
/// If it cannot be listed.
pub fn is_encrypted(storage: &dyn Storage) -> Result<bool> {
    let names = storage.list().map_err(|e| Error::io("list", &storage.location(), e))?;
    Ok(names.iter().any(|name| KEYS_NAMES.contains(&name.as_str())))
}

/// Fails if the directory has encrypted files that `KEYS` has no key for. It reads every file's header.
///
/// # Errors
/// [`Error::UnknownKey`], [`Error::Corrupt`] if `KEYS` is missing or damaged, and errors of the
/// operating system.
pub fn check_keys(storage: &dyn Storage) -> Result<()> {
    let usage = super::usage(storage, &|_| None)?;
    match stored_keys(storage)? {
        Some(stored) => usage.check_covered_by(&stored),
        None if usage.keys.is_empty() => Ok(()),
        None => Err(missing()),
    }
}

/// What `KEYS` says, without authenticating it; `None` if the directory is not encrypted.
///
/// # Errors
/// If no copy can be read.
pub fn stored_keys(storage: &dyn Storage) -> Result<Option<StoredKeys>> {
    Ok(read(storage)?.map(|(file, _)| file.stored))
}

/// The copy that counts, and whether the other one is the same.
pub(super) fn read(storage: &dyn Storage) -> Result<Option<(KeyFile, bool)>> {
    match KEYS_NAMES.map(|name| read_copy(storage, name)) {
        // An unreadable copy may be the newer one.
        [Err(error), _] | [_, Err(error)] if !matches!(error, Error::Corrupt { .. }) => Err(error),
        [Ok(Some(first)), Ok(Some(second))] if first == second => Ok(Some((first, true))),
        [Ok(Some(first)), Ok(Some(second))] => {
            // An operator may have replaced one with that of another directory.
            let usage = super::usage(storage, &|_| None)?;
            let rank =
                |file: &KeyFile| (usage.check_covered_by(&file.stored).is_ok(), file.generation);
            Ok(Some((if rank(&second) > rank(&first) { second } else { first }, false)))
        }
        [Ok(Some(file)), _] | [_, Ok(Some(file))] => Ok(Some((file, false))),
        [Err(error), _] | [_, Err(error)] => Err(error),
        [Ok(None), Ok(None)] => Ok(None),
    }
}

pub(super) fn read_copy(storage: &dyn Storage, name: &str) -> Result<Option<KeyFile>> {
    let Some(content) = small::read(storage, name)? else { return Ok(None) };
    if let Some(found) = content.first().filter(|version| **version != VERSION) {
        let (file, found) = (name.to_owned(), found.to_string());
        return Err(Error::UnknownVersion { file, found, supported: VERSION.into() });
    }
    decode(&content).map(Some).ok_or_else(|| Error::corrupt(name, 0, "the list of keys is invalid"))
}

fn decode(content: &[u8]) -> Option<KeyFile> {
    fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
        rest.split_off(..N)?.try_into().ok()
    }
    fn take_counted(rest: &mut &[u8]) -> Option<Vec<u8>> {
        let len = usize::from(u16::from_le_bytes(take(rest)?));
        rest.split_off(..len).map(<[u8]>::to_vec)
    }
    let rest = &mut content.get(1..)?;
    let generation = u64::from_le_bytes(take(rest)?);
    let [flags, count] = take(rest)?;
    let key = |_| {
        let (id, created_ms) = (KeyId(take(rest)?), u64::from_le_bytes(take(rest)?));
        let master = String::from_utf8(take_counted(rest)?).ok()?;
        let wrapping = Wrapping { master, ciphertext: take_counted(rest)? };
        Some(StoredKey { id, created_ms, wrapping })
    };
    let keys: Vec<StoredKey> = (0..count).map(key).collect::<Option<_>>()?;
    let signed = content[..content.len() - rest.len()].to_vec();
    let stamps: Vec<Stamp> = rest.chunks(STAMP_BYTES).map(Stamp::decode).collect::<Option<_>>()?;
    let (accepts_plain, writes_plain) = (flags & ACCEPTS_PLAIN != 0, flags & WRITES_PLAIN != 0);
    let is_valid = !keys.is_empty() && stamps.len() == keys.len();
    let stored = StoredKeys { keys, accepts_plain, writes_plain };
    is_valid.then_some(KeyFile { generation, stored, signed, stamps })
}

impl KeyFile {
    /// Checks the file with its unwrapped keys.
    pub(super) fn authenticate(&self, keys: &[Arc<DataKey>]) -> Result<()> {
        let is_authentic = keys.iter().zip(&self.stamps).all(|(key, stamp)| {
            stamp.key == key.id
                && FileKey::open(Arc::clone(key), FileKind::Keys, stamp, &self.signed).is_some()
        });
        if is_authentic { Ok(()) } else { Err(tampered(KEYS_NAMES[0], 0, "the list of keys")) }
    }
}

/// Replaces both copies, or removes them if there are no keys. Durable when this returns.
pub(super) fn write(
    storage: &dyn Storage,
    generation: u64,
    stored: &StoredKeys,
    keys: &[Arc<DataKey>],
) -> Result<()> {
    if keys.is_empty() {
        return KEYS_NAMES.iter().try_for_each(|name| small::remove(storage, name));
    }
    let content = encode(generation, stored, keys);
    KEYS_NAMES.iter().try_for_each(|name| small::write(storage, name, &content))
}

pub(super) fn encode(generation: u64, stored: &StoredKeys, keys: &[Arc<DataKey>]) -> Vec<u8> {
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    let flags = flag(stored.accepts_plain, ACCEPTS_PLAIN) | flag(stored.writes_plain, WRITES_PLAIN);
    let mut content = vec![VERSION];
    content.extend(generation.to_le_bytes());
    content.extend([flags, stored.keys.len() as u8]);
    for key in &stored.keys {
        content.extend(key.id.0);
        content.extend(key.created_ms.to_le_bytes());
        // A length that does not fit makes the file too large to be written.
        for field in [key.wrapping.master.as_bytes(), &key.wrapping.ciphertext] {
            content.extend((field.len() as u16).to_le_bytes());
            content.extend(field);
        }
    }
    let stamp = |key| ActiveKey(Arc::clone(key)).stamp(FileKind::Keys, &content).0.encode();
    let stamps: Vec<u8> = keys.iter().flat_map(stamp).collect();
    content.extend(stamps);
    content
}

/// The error for encrypted files without `KEYS`.
fn missing() -> Error {
    let reason =
        "the file is missing, but there are encrypted files, which cannot be read without it";
    Error::corrupt(KEYS_NAMES[0], 0, reason)
}

/// Verifies both copies, for [`crate::verify`].
pub(crate) fn examine(storage: &dyn Storage, findings: &mut Findings<'_>) {
    super::recovery::examine(storage, findings);
    // Other checks report files that cannot be read.
    let usage = || super::usage(storage, &|_| None).unwrap_or_default();
    let covers_all = |file: &KeyFile| usage().check_covered_by(&file.stored).is_ok();
    match read(storage) {
        Ok(Some((_, true))) => {}
        // The files that need another key are reported.
        Ok(Some((file, false))) if !covers_all(&file) => {}
        Ok(Some((_, false))) => findings.harmless(
            KEYS_NAMES[0],
            0,
            "one of the two copies of the data keys is missing, damaged or not the current one",
            "nothing: the next start writes both copies again",
        ),
        Ok(None) if usage().keys.is_empty() => {}
        Ok(None) => findings.error(&missing()),
        Err(error) => findings.error(&error),
    }
}
