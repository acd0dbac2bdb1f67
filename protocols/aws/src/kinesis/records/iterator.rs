//! Shard iterators: a position in a shard, with a MAC. They are valid on every node, also after a
//! restart, and the broker keeps no state for them.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut};
use isthmus_model::QueueId;
use isthmus_model::stream::Offset;
use isthmus_model::timeline::Timeline;

use crate::common::error::{Code, Error};
use crate::common::keys::HandleKeys;
use crate::kinesis::errors::invalid;

/// Has no timeline. Release 0.5 issues it for records from before data format 5.
const VERSION_LEGACY: u8 = 1;
const VERSION: u8 = 2;

/// Version, number of the key, queue, shard, offset and time. The timeline and `ACCOUNT/STREAM` follow.
const FIXED_BYTES: usize = 2 + 8 + 4 + 8 + 8;
const TIMELINE_BYTES: usize = 4 + 4;
const MAC_BYTES: usize = 16;

const VALID_FOR_MS: u64 = 300_000;

/// What an iterator stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShardIterator {
    pub(super) account: String,
    pub(super) stream: String,
    pub(super) shard: u32,
    /// The id of the shard's stream. It differs if the stream was deleted and created again.
    pub(super) id: QueueId,
    pub(super) next: Offset,
    /// That of the gap before `next`.
    pub(super) timeline: Timeline,
}

fn mac(key: &[u8; 32], bytes: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), bytes)
}

impl ShardIterator {
    /// Its text, which is valid from `now_ms` on.
    pub(super) fn seal(&self, keys: &dyn HandleKeys, now_ms: u64) -> String {
        let (number, key) = keys.newest();
        let mut bytes = Vec::with_capacity(256);
        bytes.put_slice(&[VERSION, number]);
        bytes.put_u64(self.id.0);
        bytes.put_u32(self.shard);
        bytes.put_u64(self.next);
        bytes.put_u64(now_ms);
        bytes.put_u32(self.timeline.term);
        bytes.put_u32(self.timeline.salt);
        [&*self.account, "/", &self.stream].iter().for_each(|part| bytes.put(part.as_bytes()));
        let mac = mac(&key, &bytes);
        bytes.put_slice(&mac.as_ref()[..MAC_BYTES]);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// # Errors
    /// If the broker has not issued `text`, or it has expired.
    pub(crate) fn open(keys: &dyn HandleKeys, text: &str, now_ms: u64) -> Result<Self, Error> {
        let malformed = || invalid("Invalid ShardIterator.");
        // Shell scripts pass on the quotes of the AWS CLI's JSON output, and AWS accepts that.
        let text = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| malformed())?;
        let (signed, given) = bytes.split_last_chunk::<MAC_BYTES>().ok_or_else(malformed)?;
        let (number, fixed_bytes) = match *signed {
            [VERSION_LEGACY, number, ..] => (number, FIXED_BYTES),
            [VERSION, number, ..] => (number, FIXED_BYTES + TIMELINE_BYTES),
            _ => return Err(malformed()),
        };
        let (fixed, names) = signed.split_at_checked(fixed_bytes).ok_or_else(malformed)?;
        let mut fields = &fixed[2..];
        let is_right = |key: [u8; 32]| {
            verify_slices_are_equal(&mac(&key, signed).as_ref()[..MAC_BYTES], given).is_ok()
        };
        match keys.get(number).map(is_right) {
            Some(true) => {}
            Some(false) if number != 0 => return Err(malformed()),
            // The key was rotated out, or is key 0 of a node with another secret. Consumers recover
            // from an expired iterator, but not from an invalid one.
            _ => {
                let text = "Iterator expired. The key that signed it is not available.";
                return Err(Error::new(Code::EXPIRED_ITERATOR, text));
            }
        }
        let (id, shard, next) = (QueueId(fields.get_u64()), fields.get_u32(), fields.get_u64());
        let age_ms = now_ms.saturating_sub(fields.get_u64());
        if age_ms > VALID_FOR_MS {
            let text = format!(
                "Iterator expired. The iterator was created {age_ms} milliseconds ago, which is \
                 more than the tolerated delay of {VALID_FOR_MS} milliseconds."
            );
            return Err(Error::new(Code::EXPIRED_ITERATOR, text));
        }
        let timeline = match fields.is_empty() {
            true => Timeline::LEGACY,
            false => Timeline { term: fields.get_u32(), salt: fields.get_u32() },
        };
        let names = str::from_utf8(names).ok().and_then(|names| names.split_once('/'));
        let (account, stream) = names.ok_or_else(malformed)?;
        Ok(ShardIterator {
            account: account.into(),
            stream: stream.into(),
            shard,
            id,
            next,
            timeline,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The number of the only key, and its bytes.
    struct Keys(u8, u8);

    impl HandleKeys for Keys {
        fn newest(&self) -> (u8, [u8; 32]) {
            (self.0, [self.1; 32])
        }

        fn get(&self, number: u8) -> Option<[u8; 32]> {
            (number == self.0).then_some([self.1; 32])
        }
    }

    fn longest() -> ShardIterator {
        let (account, stream) = ("123456789012".to_owned(), "s".repeat(128));
        let timeline = Timeline { term: 4, salt: 7 };
        ShardIterator { account, stream, shard: 3, id: QueueId(9), next: 1 << 40, timeline }
    }

    fn open(keys: &Keys, text: &str, now_ms: u64) -> Result<ShardIterator, Code> {
        ShardIterator::open(keys, text, now_ms).map_err(|error| error.code)
    }

    #[test]
    fn an_iterator_is_valid_for_five_minutes() {
        let (keys, text) = (&Keys(7, 1), &longest().seal(&Keys(7, 1), 1_000));
        assert!(text.len() <= 512);
        assert_eq!(open(keys, text, 0), Ok(longest()), "the next leader's clock may be behind");
        assert_eq!(open(keys, text, 301_000), Ok(longest()));
        assert_eq!(open(keys, text, 301_001), Err(Code::EXPIRED_ITERATOR));
    }

    #[test]
    fn an_iterator_whose_key_is_gone_has_expired() {
        let sealed = |number| longest().seal(&Keys(number, 1), 0);
        assert_eq!(open(&Keys(8, 1), &sealed(7), 0), Err(Code::EXPIRED_ITERATOR));
        assert_eq!(open(&Keys(0, 2), &sealed(0), 0), Err(Code::EXPIRED_ITERATOR));
        assert_eq!(open(&Keys(7, 2), &sealed(7), 0), Err(Code::INVALID_ARGUMENT));
    }

    proptest! {
        #[test]
        fn a_changed_iterator_is_refused(at in 0..240_usize, insert in "[A-Za-z0-9_=é-]{0,3}") {
            let text = longest().seal(&Keys(7, 1), 0);
            for changed in [&text[..at], &format!("{}{insert}{}", &text[..at], &text[at + 1..])] {
                prop_assert_eq!(open(&Keys(7, 1), changed, 0).is_ok(), changed == text);
            }
        }
    }
}
