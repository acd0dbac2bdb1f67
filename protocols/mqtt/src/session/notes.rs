//! What a session stores in the broker (its notes) to be able to resume.
//!
//! | key | value | meaning |
//! |-|-|-|
//! | `s` filter | options, and 4 bytes of Subscription Identifier if it has one | a subscription |
//! | `q` lane | | a durable queue of its own |
//! | `p` packet identifier | its [`Digest`], or empty in old data | a QoS 2 publish of the client is taken, and not released |
//! | `r` packet identifier | | a QoS 2 delivery is recorded by the client, and not complete |
//! | `c` packet identifier | the message ([`super::claims`]) | a group's message is this client's, and not recorded |
//! | `d` [`CopyId`] | | the client has recorded one QoS 2 copy of a message that is still in its lane |
//! | `o` | | QoS 0 subscriptions may be bound to durable queues |
//! | `v` filter | | an earlier release has suspended the subscription, and removed its binding |
//! | `u` | | the session is imported, and its client has not connected yet |
//! | `import` | | the progress of that import, which only the importer reads |
//! | [`OFFSET_NOTE`] name | the stream | the stored offset of a replay, which the broker deletes with the session |

use std::sync::Arc;

use isthmus_model::mqtt::{CLAIM_NOTE, SUSPENDED_NOTE};
use isthmus_model::stream::OFFSET_NOTE;
use isthmus_model::{Note, QueueId};

use super::copies::CopyId;
use super::lanes::Lane;
use crate::codec::{Qos, RetainHandling, Subscription};

const SUBSCRIPTION: u8 = b's';
const LANE: u8 = b'q';
const RECEIVED: u8 = b'p';
const RECORDED: u8 = b'r';
const CLAIMED: u8 = CLAIM_NOTE;
const COPY_TAKEN: u8 = b'd';
const UNUSED: u8 = b'u';
const QUEUED_QOS0: u8 = b'o';
const SUSPENDED: u8 = SUSPENDED_NOTE;

const NO_LOCAL: u8 = 0x04;
const RETAIN_AS_PUBLISHED: u8 = 0x08;
const RETAIN_HANDLING_SHIFT: u32 = 4;

/// A hash of a message's topic and payload.
pub(super) type Digest = [u8; 8];

/// What a subscription was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) qos: Qos,
    pub(super) no_local: bool,
    pub(super) retain_as_published: bool,
    pub(super) retain_handling: RetainHandling,
    /// The Subscription Identifier.
    pub(super) id: Option<u32>,
    /// Whether it uses a durable lane even with QoS 0. That follows the settings, and is not stored.
    pub(super) is_queued: bool,
}

impl Options {
    pub(super) fn of(subscription: &Subscription<'_>, id: Option<u32>) -> Options {
        let Subscription { qos, no_local, retain_as_published, retain_handling, .. } =
            *subscription;
        Options { qos, no_local, retain_as_published, retain_handling, id, is_queued: false }
    }

    /// The lane that its messages come by, if it is not a shared one.
    pub(super) fn lane(&self) -> Lane {
        Lane::of(if self.is_queued { Qos::AtLeastOnce } else { self.qos }, self.no_local)
    }

    fn to_bytes(self) -> Arc<[u8]> {
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let options = self.qos.bits()
            | flag(self.no_local, NO_LOCAL)
            | flag(self.retain_as_published, RETAIN_AS_PUBLISHED)
            | (self.retain_handling as u8) << RETAIN_HANDLING_SHIFT;
        match self.id {
            Some(id) => {
                let [a, b, c, d] = id.to_be_bytes();
                Arc::from([options, a, b, c, d])
            }
            None => Arc::from([options]),
        }
    }

    fn from_bytes(bytes: &[u8]) -> Option<Options> {
        let (&options, id) = bytes.split_first()?;
        let id = match id {
            [] => None,
            id => Some(u32::from_be_bytes(id.try_into().ok()?)),
        };
        Some(Options {
            qos: Qos::from_bits(options & 3)?,
            no_local: options & NO_LOCAL != 0,
            retain_as_published: options & RETAIN_AS_PUBLISHED != 0,
            retain_handling: match options >> RETAIN_HANDLING_SHIFT {
                0 => RetainHandling::Send,
                1 => RetainHandling::SendIfNew,
                2 => RetainHandling::DoNotSend,
                _ => return None,
            },
            id,
            is_queued: false,
        })
    }
}

/// A note, read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StoredNote<'a> {
    Subscription(&'a str, Options),
    Lane(Lane),
    Received(u16, Option<Digest>),
    Recorded(u16),
    Claimed(u16, &'a [u8]),
    CopyTaken(CopyId),
    Unused,
    QueuedQos0,
    Suspended(&'a str),
}

/// Reads `note`; `None` for one that a later version has written.
pub(super) fn read(note: &Note) -> Option<StoredNote<'_>> {
    let (&kind, key) = note.key.split_first()?;
    let packet_id = || Some(u16::from_be_bytes(key.try_into().ok()?));
    match kind {
        SUBSCRIPTION => {
            let options = Options::from_bytes(note.value.as_deref()?)?;
            Some(StoredNote::Subscription(std::str::from_utf8(key).ok()?, options))
        }
        LANE => match key {
            [lane] => Lane::from_number(u64::from(*lane)).map(StoredNote::Lane),
            _ => None,
        },
        RECEIVED => {
            let digest = note.value.as_deref().and_then(|value| value.try_into().ok());
            Some(StoredNote::Received(packet_id()?, digest))
        }
        RECORDED => packet_id().map(StoredNote::Recorded),
        COPY_TAKEN => read_copy(key).map(StoredNote::CopyTaken),
        QUEUED_QOS0 => Some(StoredNote::QueuedQos0),
        SUSPENDED => std::str::from_utf8(key).ok().map(StoredNote::Suspended),
        UNUSED => Some(StoredNote::Unused),
        CLAIMED => Some(StoredNote::Claimed(packet_id()?, note.value.as_deref()?)),
        _ => None,
    }
}

fn read_copy(key: &[u8]) -> Option<CopyId> {
    let (&lane, rest) = key.split_first()?;
    let (queue, rest) = rest.split_first_chunk()?;
    let (sequence, rest) = rest.split_first_chunk()?;
    let (subscription, repetition) = rest.split_first_chunk()?;
    Some(CopyId {
        lane,
        queue: QueueId(u64::from_be_bytes(*queue)),
        sequence: u64::from_be_bytes(*sequence),
        subscription: u32::from_be_bytes(*subscription),
        repetition: u32::from_be_bytes(repetition.try_into().ok()?),
    })
}

fn note(kind: u8, key: &[u8], value: Option<Arc<[u8]>>) -> Note {
    Note { key: [&[kind], key].concat().into(), value }
}

fn mark(kind: u8, key: &[u8], is_there: bool) -> Note {
    note(kind, key, is_there.then(|| Arc::from([])))
}

/// That there is a subscription, or none any more.
pub(super) fn subscription(filter: &str, options: Option<Options>) -> Note {
    note(SUBSCRIPTION, filter.as_bytes(), options.map(Options::to_bytes))
}

/// That the session has a stored offset in `stream`, or none any more.
pub(super) fn stored_offset(name: &str, stream: Option<&str>) -> Note {
    let key = [OFFSET_NOTE, name.as_bytes()].concat().into();
    Note { key, value: stream.map(|stream| stream.as_bytes().into()) }
}

/// That the session has the durable queue of `lane`.
pub(super) fn lane(lane: Lane) -> Note {
    mark(LANE, &[lane.number() as u8], true)
}

/// That the client's publish `packet_id` is taken and not released.
pub(super) fn received(packet_id: u16, digest: Option<Digest>) -> Note {
    let value = digest.as_ref().map_or(&[][..], Digest::as_slice);
    note(RECEIVED, &packet_id.to_be_bytes(), Some(value.into()))
}

/// That it is released.
pub(super) fn released(packet_id: u16) -> Note {
    note(RECEIVED, &packet_id.to_be_bytes(), None)
}

/// Whether the client has recorded the delivery `packet_id`, which is not complete.
pub(super) fn recorded(packet_id: u16, is_there: bool) -> Note {
    mark(RECORDED, &packet_id.to_be_bytes(), is_there)
}

/// That the client has a message of a group's for itself, or has recorded it.
pub(super) fn claimed(packet_id: u16, message: Option<Arc<[u8]>>) -> Note {
    note(CLAIMED, &packet_id.to_be_bytes(), message)
}

/// Whether the client has recorded a copy of a message that is not settled yet.
pub(super) fn copy_taken(copy: CopyId, is_there: bool) -> Note {
    let key = [
        &[copy.lane][..],
        &copy.queue.0.to_be_bytes(),
        &copy.sequence.to_be_bytes(),
        &copy.subscription.to_be_bytes(),
        &copy.repetition.to_be_bytes(),
    ];
    mark(COPY_TAKEN, &key.concat(), is_there)
}

/// Whether the session is imported, and its client has not connected yet.
pub(super) fn unused(is_there: bool) -> Note {
    mark(UNUSED, &[], is_there)
}

/// Whether QoS 0 subscriptions may be bound to durable lanes.
pub(super) fn queued_qos0(is_there: bool) -> Note {
    mark(QUEUED_QOS0, &[], is_there)
}

/// That a subscription whose binding an earlier release removed has it again, or has ended.
pub(super) fn not_suspended(filter: &str) -> Note {
    mark(SUSPENDED, filter.as_bytes(), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_survive_a_round_trip() {
        let options = Options {
            qos: Qos::ExactlyOnce,
            no_local: true,
            retain_as_published: true,
            retain_handling: RetainHandling::DoNotSend,
            id: Some(268_435_455),
            is_queued: false,
        };
        let plain = Options {
            qos: Qos::AtMostOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::SendIfNew,
            id: None,
            is_queued: false,
        };
        for options in [options, plain] {
            let note = subscription("a/+", Some(options));
            assert_eq!(read(&note), Some(StoredNote::Subscription("a/+", options)));
        }
        assert_eq!(read(&lane(Lane::Qos1NoLocal)), Some(StoredNote::Lane(Lane::Qos1NoLocal)));
        for digest in [None, Some([7; 8])] {
            assert_eq!(read(&received(65_535, digest)), Some(StoredNote::Received(65_535, digest)));
        }
        assert_eq!(read(&recorded(1, true)), Some(StoredNote::Recorded(1)));
        assert_eq!(recorded(1, false).value, None);
        let message = claimed(9, Some(Arc::from(*b"m")));
        assert_eq!(read(&message), Some(StoredNote::Claimed(9, b"m")));
        for (key, value) in [
            (&b""[..], &b""[..]),
            (b"x", b""),
            (b"p\x01", b""),
            (b"p\x01\x02\x03", b""),
            (b"q\x04", b""),
            (b"q", b""),
            (b"sa", b""),
            (b"sa", b"\x03"),
            (b"sa", b"\x30"),
            (b"sa", b"\x00\x00"),
            (b"s\xFF", b"\x00"),
        ] {
            let note = Note { key: key.into(), value: Some(value.into()) };
            assert_eq!(read(&note), None, "{key:02X?} {value:02X?}");
        }
    }
}
