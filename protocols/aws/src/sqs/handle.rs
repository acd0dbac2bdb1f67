//! Receipt handles: which delivery of which message a client has, sealed so that nobody can make
//! one up.
//!
//! The numbers in it are small, and whoever knows them may delete the message. Any node reads a
//! handle, also after a restart.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use blake2::Blake2sVarCore;
use blake2::digest::block_api::{Buffer, UpdateCore, VariableOutputCore};
use isthmus_model::{IdSalt, LeaseEpoch, QueueId, Sequence};

use crate::common::keys::HandleKeys;

/// The first byte of a handle, and its length before the seal: version, number of the key, queue,
/// sequence, epoch and time. Messages from before data format 4 have no salt.
const UNSALTED: (u8, usize) = (1, 2 + 3 * 8 + 4);

/// The same for a handle that ends with the message's salt.
const SALTED: (u8, usize) = (2, SEALED);

const SEALED: usize = UNSALTED.1 + 8;

/// The maximum length of a handle.
const LEN: usize = SEALED + SEAL_BYTES;

const SEAL_BYTES: usize = 8;

/// The same in base64.
const TEXT_BYTES: usize = (LEN * 4).div_ceil(3);

/// What a handle stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handle {
    pub(crate) queue: QueueId,
    pub(crate) sequence: Sequence,
    pub(crate) salt: IdSalt,
    pub(crate) epoch: LeaseEpoch,
    /// When the message was received, in seconds since 1970.
    pub(crate) received_s: u32,
}

/// Writes handles with the newest key.
pub(crate) struct Sealer {
    number: u8,
    mac: Mac,
}

impl Sealer {
    pub(crate) fn new(keys: &dyn HandleKeys) -> Sealer {
        let (number, key) = keys.newest();
        Sealer { number, mac: Mac::new(&key) }
    }

    /// The text of a handle, written into `text`.
    pub(crate) fn seal<'t>(&self, handle: &Handle, text: &'t mut [u8; TEXT_BYTES]) -> &'t [u8] {
        let (version, sealed) = if handle.salt == IdSalt::NONE { UNSALTED } else { SALTED };
        let mut bytes = [0; LEN];
        bytes[0] = version;
        bytes[1] = self.number;
        bytes[2..10].copy_from_slice(&handle.queue.0.to_le_bytes());
        bytes[10..18].copy_from_slice(&handle.sequence.to_le_bytes());
        bytes[18..26].copy_from_slice(&handle.epoch.0.to_le_bytes());
        bytes[26..30].copy_from_slice(&handle.received_s.to_le_bytes());
        bytes[30..38].copy_from_slice(&handle.salt.0.to_le_bytes());
        let seal = self.mac.of(&bytes[..sealed]);
        let bytes = &mut bytes[..sealed + SEAL_BYTES];
        bytes[sealed..].copy_from_slice(&seal);
        let len =
            URL_SAFE_NO_PAD.encode_slice(bytes, text).expect("the text has room for all bytes");
        &text[..len]
    }
}

/// Keyed BLAKE2s after the block of its key. `Blake2sMac` hashes that block again for each handle,
/// which doubles the work.
struct Mac(Blake2sVarCore);

impl Mac {
    fn new(key: &[u8; 32]) -> Mac {
        let mut state = Blake2sVarCore::new_with_params(&[], &[], key.len(), SEAL_BYTES);
        let mut block = [0; 64];
        block[..key.len()].copy_from_slice(key);
        state.update_blocks(&[block.into()]);
        Mac(state)
    }

    /// The seal of 1 to 64 bytes.
    fn of(&self, bytes: &[u8]) -> [u8; SEAL_BYTES] {
        let mut hash = Default::default();
        self.0.clone().finalize_variable_core(&mut Buffer::<Blake2sVarCore>::new(bytes), &mut hash);
        std::array::from_fn(|at| hash[at])
    }
}

/// Reads handles. Those of a request mostly have the same key, which is derived once.
pub(crate) struct Opener<'k> {
    keys: &'k dyn HandleKeys,
    /// The number of the last key, and what it verifies with.
    last: Option<(u8, Mac)>,
}

impl<'k> Opener<'k> {
    pub(crate) fn new(keys: &'k dyn HandleKeys) -> Opener<'k> {
        Opener { keys, last: None }
    }

    /// What a handle stands for; `None` if this broker has not made it.
    pub(crate) fn open(&mut self, text: &str) -> Option<Handle> {
        // The decoder wants room for whole groups.
        let mut bytes = [0; LEN + 4];
        let len = URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
        let sealed = len.checked_sub(SEAL_BYTES)?;
        if ![UNSALTED, SALTED].contains(&(bytes[0], sealed)) {
            return None;
        }
        if self.last.as_ref().is_none_or(|(number, _)| *number != bytes[1]) {
            self.last = Some((bytes[1], Mac::new(&self.keys.get(bytes[1])?)));
        }
        let (_, mac) = self.last.as_ref()?;
        verify_slices_are_equal(&mac.of(&bytes[..sealed]), &bytes[sealed..len]).ok()?;
        let number = |at: usize| {
            let mut number = [0; 8];
            number.copy_from_slice(&bytes[at..at + 8]);
            u64::from_le_bytes(number)
        };
        Some(Handle {
            queue: QueueId(number(2)),
            sequence: number(10),
            salt: if sealed == SEALED { IdSalt(number(30)) } else { IdSalt::NONE },
            epoch: LeaseEpoch(number(18)),
            received_s: u32::from_le_bytes([bytes[26], bytes[27], bytes[28], bytes[29]]),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two keys, of which the later one seals.
    struct Keys;

    impl HandleKeys for Keys {
        fn newest(&self) -> (u8, [u8; 32]) {
            (7, [7; 32])
        }

        fn get(&self, number: u8) -> Option<[u8; 32]> {
            [6, 7].contains(&number).then_some([number; 32])
        }
    }

    #[test]
    fn the_seal_is_keyed_blake2s() {
        use blake2::digest::{KeyInit, Mac as _, consts::U8};
        let (key, bytes) = ([9; 32], [4; SEALED]);
        let usual = <blake2::Blake2sMac<U8> as KeyInit>::new(&key.into()).chain_update(bytes);
        assert_eq!(Mac::new(&key).of(&bytes), usual.finalize().into_bytes()[..]);
    }

    #[test]
    fn only_handles_of_this_broker_are_read() {
        check_handles(IdSalt::NONE, 51);
        check_handles(IdSalt(u64::MAX), 62);
    }

    fn check_handles(salt: IdSalt, len: usize) {
        let mut opener = Opener::new(&Keys);
        let mut open = |text: &str| opener.open(text);
        let handle = Handle {
            queue: QueueId(3),
            sequence: 1 << 40,
            salt,
            epoch: LeaseEpoch::new(5, 6),
            received_s: 1_700_000_000,
        };
        let seal = |sealer: Sealer| {
            String::from_utf8(sealer.seal(&handle, &mut [0; _]).into()).expect("ASCII")
        };
        let text = seal(Sealer::new(&Keys));
        assert_eq!(text.len(), len);
        assert_eq!(open(&text), Some(handle));
        let earlier = seal(Sealer { number: 6, mac: Mac::new(&[6; 32]) });
        assert_eq!(open(&earlier), Some(handle));
        let gone = seal(Sealer { number: 5, mac: Mac::new(&[5; 32]) });
        assert_eq!(open(&gone), None);
        for at in 0..text.len() {
            let mut changed = text.clone().into_bytes();
            changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(changed).expect("ASCII");
            // The last character has bits that mean nothing; what they say must still be 0.
            assert_ne!(open(&changed), Some(handle), "{at}");
        }
        for text in ["", "garbage", &text[1..], &format!("{text}A"), "é"] {
            assert_eq!(open(text), None, "{text}");
        }
    }
}
