//! The keys and values that protocols and bridges store in a persistent session.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use isthmus_model::mqtt::{CLAIM_NOTE, SUSPENDED_NOTE};
use isthmus_model::stream::OFFSET_NOTE;
use isthmus_model::{CommandError, Note};

/// The most notes that one session may have.
pub const NOTES_MAX: usize = 200_000;

/// The most bytes in the keys and values of one session's notes: all of them are in memory.
pub const NOTES_BYTES_MAX: u64 = 64 << 20;

/// A key after its first eight bytes, which decide most comparisons without following the pointer:
/// a bridge adds and removes a note for each message.
type Key = (u64, Arc<[u8]>);

fn key_of(bytes: &Arc<[u8]>) -> Key {
    let mut start = [0; 8];
    start.iter_mut().zip(bytes.iter()).for_each(|(to, from)| *to = *from);
    (u64::from_be_bytes(start), Arc::clone(bytes))
}

fn bytes_of(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

/// Notes of one session, in the order of their keys. Clones share them until one is changed.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    map: Arc<BTreeMap<Key, Arc<[u8]>>>,
    bytes: u64,
}

impl Notes {
    /// How many.
    pub fn len(&self) -> usize {
        self.map.len()
    }

    /// The size of their keys and values.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// Every note.
    pub fn iter(&self) -> impl Iterator<Item = Note> + '_ {
        let notes = self.map.iter();
        notes.map(|((_, key), value)| Note { key: Arc::clone(key), value: Some(Arc::clone(value)) })
    }

    /// The stored offsets that end with the session: the names of stream and offset.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = (&str, &str)> {
        self.map.range(key_of(&OFFSET_NOTE.into())..).filter_map(|((_, key), stream)| {
            let name = key.strip_prefix(OFFSET_NOTE)?;
            str::from_utf8(stream).ok().zip(str::from_utf8(name).ok())
        })
    }

    /// The number of messages that an MQTT session holds outside of queues.
    pub fn claims(&self) -> u64 {
        static FIRST: LazyLock<Key> = LazyLock::new(|| key_of(&[CLAIM_NOTE].as_slice().into()));
        let keys = self.map.range::<Key, _>(&*FIRST..).map(|((_, key), _)| key);
        keys.take_while(|key| key.starts_with(&[CLAIM_NOTE])).filter(|key| key.len() == 3).count()
            as u64
    }

    /// The filter of an MQTT session's first suspended subscription.
    pub fn first_suspended(&self) -> Option<&str> {
        static FIRST: LazyLock<Key> = LazyLock::new(|| key_of(&[SUSPENDED_NOTE].as_slice().into()));
        let ((_, key), _) = self.map.range::<Key, _>(&*FIRST..).next()?;
        str::from_utf8(key.strip_prefix(&[SUSPENDED_NOTE])?).ok()
    }

    /// Sets `note`, or removes it if it has no value.
    pub(crate) fn set(&mut self, note: &Note) {
        let map = Arc::make_mut(&mut self.map);
        let old = match &note.value {
            Some(value) => {
                self.bytes += bytes_of(&note.key, value);
                map.insert(key_of(&note.key), Arc::clone(value))
            }
            None => map.remove(&key_of(&note.key)),
        };
        self.bytes -= old.map_or(0, |old| bytes_of(&note.key, &old));
    }

    /// Whether all of `notes` may be set.
    ///
    /// # Errors
    /// [`CommandError::Limit`] if the session would have too many notes, or too many bytes.
    pub(crate) fn check(&self, notes: &[Note]) -> Result<(), CommandError> {
        let values = || notes.iter().filter_map(|note| Some((&note.key, note.value.as_ref()?)));
        let added: u64 = values().map(|(key, value)| bytes_of(key, value)).sum();
        if self.len() + values().count() <= NOTES_MAX && self.bytes + added <= NOTES_BYTES_MAX {
            return Ok(());
        }
        // Near the limits, count exactly: notes may replace or remove others.
        let last: BTreeMap<_, _> = notes.iter().map(|note| (&note.key, &note.value)).collect();
        let (mut len, mut bytes) = (self.len(), self.bytes);
        for (key, new) in last {
            if let Some(old) = self.map.get(&key_of(key)) {
                (len, bytes) = (len - 1, bytes - bytes_of(key, old));
            }
            if let Some(new) = new {
                (len, bytes) = (len + 1, bytes + bytes_of(key, new));
            }
        }
        if len > NOTES_MAX {
            return Err(CommandError::Limit(format!(
                "a session has {NOTES_MAX} notes at the most"
            )));
        }
        if bytes > NOTES_BYTES_MAX {
            return Err(CommandError::Limit(format!(
                "the notes of a session are {} MiB at the most",
                NOTES_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(key: &[u8], value: Option<&[u8]>) -> Note {
        Note { key: key.into(), value: value.map(Arc::from) }
    }

    #[test]
    fn notes_are_in_the_order_of_their_keys() {
        let keys: [&[u8]; 7] = [b"", b"\0", b"a", b"a\0", b"abcdefgh", b"abcdefgh\0", b"b"];
        let mut notes = Notes::default();
        keys.iter().rev().for_each(|key| notes.set(&note(key, Some(b"v"))));
        let before = notes.clone();
        notes.set(&note(b"a", None));
        assert!(before.iter().map(|note| note.key.to_vec()).eq(keys));
        assert_eq!((notes.len(), notes.bytes), (6, before.bytes - 2));
    }

    #[test]
    fn a_full_session_can_replace_its_notes() {
        let mut notes = Notes::default();
        (0..NOTES_MAX as u32).for_each(|n| notes.set(&note(&n.to_be_bytes(), Some(b""))));
        let (new, old) = (|value| note(b"new", value), |value| note(&[0; 4], value));
        assert!(notes.check(&[new(Some(b""))]).is_err());
        assert!(notes.check(&[old(None), new(Some(b"")), old(Some(b""))]).is_err());
        assert!(notes.check(&[old(Some(b"other"))]).is_ok());
        assert!(notes.check(&[new(Some(b"")), new(Some(b"again")), old(None)]).is_ok());
    }
}
