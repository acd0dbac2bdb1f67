//! A message as its publisher encoded it, and what the broker writes beside it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::binding::BatchVerdicts;
use crate::{BatchAnnotations, BatchBuilder, EncodingId, Forms, Stamp, Table, Time};

/// A range of bytes of a chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The first byte's offset in the chunk.
    pub start: u32,
    /// How many bytes.
    pub len: u32,
}

impl Span {
    /// The span of `len` bytes from `start`.
    ///
    /// # Panics
    /// If the span ends past 4 GiB: chunks are bounded far below that.
    #[inline]
    pub fn new(start: usize, len: usize) -> Span {
        assert!(start + len <= u32::MAX as usize, "a chunk is smaller than 4 GiB");
        Span { start: start as u32, len: len as u32 }
    }

    /// The bytes of `chunk` in this span.
    ///
    /// # Panics
    /// If the chunk is not the one that the span was made for.
    #[inline]
    pub fn of(self, chunk: &[u8]) -> &[u8] {
        &chunk[self.start as usize..self.start as usize + self.len as usize]
    }

    /// Whether `other` has the same bytes of `chunk`. Neighbours in a batch often share a span, and
    /// then the chunk need not be in the cache.
    #[inline]
    pub fn has_same_bytes(self, other: Span, chunk: &[u8]) -> bool {
        self.len == other.len
            && (self.start == other.start || self.len == 0 || self.of(chunk) == other.of(chunk))
    }

    /// The offset just past the last byte.
    #[inline]
    pub fn end(self) -> u32 {
        self.start + self.len
    }
}

/// Yes-or-no properties of a message that the broker acts on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordFlags(u8);

impl RecordFlags {
    /// To be kept through a restart where the queue is durable.
    pub const DURABLE: RecordFlags = RecordFlags(1);
    /// To be returned to its publisher if no queue takes it.
    pub const MANDATORY: RecordFlags = RecordFlags(2);
    /// [`Record::ttl_ms`] has been spent: a dead-lettered message does not expire again.
    pub const TTL_SPENT: RecordFlags = RecordFlags(4);
    /// Its head names more routing keys ([`Encoding::more_routing_keys`]), by which it is routed
    /// as well.
    ///
    /// [`Encoding::more_routing_keys`]: crate::Encoding::more_routing_keys
    pub const MORE_KEYS: RecordFlags = RecordFlags(8);
    /// To be kept by its exchange as the latest message of its routing key, for those who ask for
    /// it later ([`Recall`](crate::Recall)); one with an empty body removes what is kept.
    pub const RETAIN: RecordFlags = RecordFlags(16);
    /// To be held by its virtual host as its [`Schedule`](crate::Schedule) says, whatever it is
    /// published to: exchanges that delay look at the header `x-delay` alone.
    pub const DELAYED: RecordFlags = RecordFlags(32);
    /// It states no delivery mode, and its publisher waits for a confirm. A durable queue stores it
    /// unless its policy forbids that, but consumers see no delivery mode. Format 7.
    pub const CONFIRMED: RecordFlags = RecordFlags(64);
    /// Not allowed to its publisher, who is to be told of it beside its neighbours
    /// ([`PublishRefusal::Forbidden`](crate::PublishRefusal::Forbidden)). Never stored.
    pub const FORBIDDEN: RecordFlags = RecordFlags(128);

    /// The flags of a delivery mode: persistent, transient or not stated. `is_confirmed` tells
    /// whether the publisher waits for a confirm, a receipt or a commit.
    #[inline]
    pub fn of_mode(is_persistent: Option<bool>, is_confirmed: bool) -> RecordFlags {
        match is_persistent {
            Some(true) => RecordFlags::DURABLE,
            None if is_confirmed => RecordFlags::CONFIRMED,
            Some(false) | None => RecordFlags::default(),
        }
    }

    /// Only the flags that [`RecordFlags::of_mode`] gives.
    #[inline]
    #[must_use]
    pub fn mode(self) -> RecordFlags {
        RecordFlags(self.0 & (RecordFlags::DURABLE.0 | RecordFlags::CONFIRMED.0))
    }

    /// Whether its publisher accepts its loss: it is transient, or has no mode and no confirm.
    #[inline]
    pub fn is_at_most_once(self) -> bool {
        self.mode() == RecordFlags::default()
    }

    /// Whether every flag of `other` is set.
    #[inline]
    pub fn has(self, other: RecordFlags) -> bool {
        self.0 & other.0 == other.0
    }

    /// Both sets of flags.
    #[inline]
    #[must_use]
    pub fn with(self, other: RecordFlags) -> RecordFlags {
        RecordFlags(self.0 | other.0)
    }

    /// These flags, except those of `other`.
    #[inline]
    #[must_use]
    pub fn without(self, other: RecordFlags) -> RecordFlags {
        RecordFlags(self.0 & !other.0)
    }

    /// The flags as they are stored.
    pub const fn bits(self) -> u8 {
        self.0
    }

    /// The flags of stored bits; `None` if bits are set that this version does not know.
    pub fn from_bits(bits: u8) -> Option<RecordFlags> {
        (bits < RecordFlags::FORBIDDEN.0).then_some(RecordFlags(bits))
    }
}

/// Milliseconds after which a message expires, if it does: up to 8,900 years.
///
/// In 48 bits, which a [`Record`] has room for without growing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TtlMs([u16; 3]);

/// [`Record::ttl_ms`] of a message that does not expire by itself.
pub const NO_TTL: TtlMs = TtlMs([u16::MAX; 3]);

impl TtlMs {
    /// `ms` milliseconds; [`NO_TTL`] if they do not fit.
    #[inline]
    pub const fn new(ms: u64) -> TtlMs {
        if ms >> 48 != 0 {
            return NO_TTL;
        }
        TtlMs([ms as u16, (ms >> 16) as u16, (ms >> 32) as u16])
    }

    /// The milliseconds; `None` for [`NO_TTL`].
    #[inline]
    pub fn get(self) -> Option<u64> {
        let [low, middle, high] = self.0;
        let ms = u64::from(low) | u64::from(middle) << 16 | u64::from(high) << 32;
        // One number is compared, and not three: the log asks this of every message.
        (ms != (1 << 48) - 1).then_some(ms)
    }
}

impl Default for TtlMs {
    /// For ever.
    fn default() -> TtlMs {
        NO_TTL
    }
}

impl fmt::Debug for TtlMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.get() {
            Some(ms) => write!(f, "{ms} ms"),
            None => f.write_str("never"),
        }
    }
}

/// One message: offsets into its batch's chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// The exchange that it was published to (UTF-8); empty for the default exchange.
    pub exchange: Span,
    /// The routing key that it was published with (UTF-8).
    pub routing_key: Span,
    /// The publisher's own encoding of its properties; the batch's [`EncodingId`] tells how to
    /// read it.
    pub head: Span,
    /// The body.
    pub body: Span,
    /// When it expires, from its arrival in a queue on; [`NO_TTL`] for never.
    pub ttl_ms: TtlMs,
    /// Higher is delivered sooner in a queue with priorities.
    pub priority: u8,
    /// Durable, mandatory and so on.
    pub flags: RecordFlags,
}

/// Messages that arrived together: one chunk of bytes, and records of offsets into it.
///
/// Reference counts are held on the whole and move a batch at a time; see
/// [`Batch::compacted`] for what keeps a few survivors from pinning a large chunk.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// How the records' heads are encoded.
    pub encoding: EncodingId,
    /// The bytes that the records point into.
    pub chunk: Bytes,
    /// The messages, in the order of their publishing.
    pub records: Vec<Record>,
    /// What protocols have made of it.
    pub forms: Forms,
    /// What the filters of bindings decided about it, until it is routed.
    pub verdicts: BatchVerdicts,
    /// The marks of forwarded messages.
    pub marks: BatchAnnotations,
    /// What random exchanges route it by.
    pub seed: crate::BatchSeed,
}

impl Batch {
    /// A batch of `records` that point into `chunk`, whose heads are encoded in `encoding`.
    pub fn new(encoding: EncodingId, chunk: Bytes, records: Vec<Record>) -> Batch {
        Batch {
            encoding,
            chunk,
            records,
            forms: Forms::default(),
            verdicts: BatchVerdicts::default(),
            marks: BatchAnnotations::default(),
            seed: crate::BatchSeed::default(),
        }
    }

    /// The exchange that `record` was published to; spans of a batch are checked to be UTF-8
    /// when it is made, so what is not reads as empty.
    #[inline]
    pub fn exchange(&self, record: &Record) -> &str {
        std::str::from_utf8(record.exchange.of(&self.chunk)).unwrap_or_default()
    }

    /// The routing key that `record` was published with.
    #[inline]
    pub fn routing_key(&self, record: &Record) -> &str {
        std::str::from_utf8(record.routing_key.of(&self.chunk)).unwrap_or_default()
    }

    /// The publisher's encoding of the properties of `record`.
    #[inline]
    pub fn head(&self, record: &Record) -> &[u8] {
        record.head.of(&self.chunk)
    }

    /// The body of `record`.
    #[inline]
    pub fn body(&self, record: &Record) -> &[u8] {
        record.body.of(&self.chunk)
    }

    /// Bytes of the bodies of `len` records from `first`: what queues are measured in.
    #[inline]
    pub fn body_bytes(&self, first: u32, len: u32) -> u64 {
        let records = &self.records[first as usize..(first + len) as usize];
        records.iter().map(|r| u64::from(r.body.len)).sum()
    }

    /// Bytes of heads and bodies of `len` records from `first`: what memory and the log hold.
    #[inline]
    pub fn payload_bytes(&self, first: u32, len: u32) -> u64 {
        let records = &self.records[first as usize..(first + len) as usize];
        records.iter().map(|r| u64::from(r.head.len) + u64::from(r.body.len)).sum()
    }

    /// A copy of `len` records from `first` with a chunk of just their bytes.
    ///
    /// Used where few messages of a large batch are left, so that 16 bytes never pin 64 KiB.
    #[must_use]
    pub fn compacted(&self, first: u32, len: u32) -> Batch {
        Batch::joined(self.encoding, std::iter::once((self, first, len)))
    }

    /// A batch with copies of the records of others, each given as (batch, first record, how
    /// many), and a chunk of just their bytes. All must be of `encoding`.
    #[must_use]
    pub fn joined<'b>(
        encoding: EncodingId,
        parts: impl Iterator<Item = (&'b Batch, u32, u32)> + Clone,
    ) -> Batch {
        let kept = parts.flat_map(|(batch, first, len)| {
            let records = &batch.records[first as usize..(first + len) as usize];
            records.iter().map(move |record| (batch, record))
        });
        let (messages, bytes) = kept.clone().fold((0, 0), |(messages, bytes), (_, r)| {
            let len = r.exchange.len + r.routing_key.len + r.head.len + r.body.len;
            (messages + 1, bytes + len as usize)
        });
        let mut builder = BatchBuilder::with_capacity(encoding, messages, bytes);
        kept.for_each(|(batch, record)| builder.add_copy(batch, record));
        builder.finish()
    }
}

/// Why a message left a queue for a dead-letter exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeathReason {
    /// A consumer rejected it.
    Rejected,
    /// Its time to live ran out.
    Expired,
    /// The queue was over its length limit.
    MaxLength,
    /// It was delivered more often than the queue allows.
    DeliveryLimit,
}

impl DeathReason {
    /// Its name, as RabbitMQ tells it to consumers.
    pub fn name(self) -> &'static str {
        match self {
            DeathReason::Rejected => "rejected",
            DeathReason::Expired => "expired",
            DeathReason::MaxLength => "maxlen",
            DeathReason::DeliveryLimit => "delivery_limit",
        }
    }
}

/// One kind of death of a message, as RabbitMQ's `x-death` tells it: deaths in the same queue for
/// the same reason are counted, not listed again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Death {
    /// The queue's name.
    pub queue: Arc<str>,
    /// Why.
    pub reason: DeathReason,
    /// How often.
    pub count: u64,
    /// When first, in Unix time.
    pub first_at: Time,
    /// The exchange through which it had come to that queue.
    pub exchange: Arc<str>,
    /// The routing keys with which it had come.
    pub routing_keys: Vec<Arc<str>>,
    /// The time to live that was taken off it, in milliseconds.
    pub original_ttl_ms: Option<u64>,
}

/// What the broker writes beside a message that it moved.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Annotations {
    /// The exchange it went through last, where that is not the publisher's.
    pub exchange: Option<Arc<str>>,
    /// The routing key it went with last, where that is not the publisher's.
    pub routing_key: Option<Arc<str>>,
    /// Its deaths, latest first.
    pub deaths: Vec<Death>,
    /// Whether an exchange has held it for as long as it asked for: it is not held again.
    pub delay_spent: bool,
    /// Whether it is not news but what an exchange has kept ([`RecordFlags::RETAIN`]).
    pub recalled: bool,
    /// The mark of the binding that it followed ([`binding::MARK`](crate::binding::MARK)).
    pub mark: Option<Arc<str>>,
    /// The queue that it was marked for, if neither its place nor its first death tells.
    pub marked_for: Option<Arc<str>>,
    /// Identifies the publish of a marked message.
    pub stamp: Option<Stamp>,
    /// Headers that consumers added when they gave it back.
    pub headers: Table,
    /// When it was last redriven, in Unix time. SQS shows it as a message that was sent then.
    pub redriven_at: Option<Time>,
}

impl Annotations {
    /// The very first death. The list is ordered by the latest death in each queue, so it may be
    /// anywhere in it; of several at the same time it is the last.
    pub fn first_death(&self) -> Option<&Death> {
        self.deaths.iter().rev().min_by_key(|death| death.first_at)
    }

    /// Whether it does not expire by itself any more: a dead letter would where it goes.
    pub fn expiry_spent(&self) -> bool {
        !self.deaths.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_to_live_have_48_bits() {
        assert_eq!(size_of::<Record>(), 40, "there is one for each message in memory");
        for ms in [0, 1, 65_536, u64::from(u32::MAX), 315_360_000_000, (1 << 48) - 2] {
            assert_eq!(TtlMs::new(ms).get(), Some(ms));
        }
        assert_eq!((TtlMs::new(1 << 48), TtlMs::new(u64::MAX)), (NO_TTL, NO_TTL));
    }

    #[test]
    fn a_compacted_batch_says_the_same_and_holds_no_more() {
        let chunk = Bytes::from_static(b"..ex.key.head.body..ex2.k2.h2.b2....................");
        let record = |ex: (usize, usize), key, head, body| {
            let span = |(s, l): (usize, usize)| Span::new(s, l);
            Record {
                exchange: span(ex),
                routing_key: span(key),
                head: span(head),
                body: span(body),
                ttl_ms: TtlMs::new(5),
                priority: 3,
                flags: RecordFlags::DURABLE,
            }
        };
        let batch = Batch::new(
            EncodingId::AMQP_0_9_1,
            chunk,
            vec![
                record((2, 2), (5, 3), (9, 4), (14, 4)),
                record((20, 3), (24, 2), (27, 2), (30, 2)),
            ],
        );
        let kept = batch.compacted(1, 1);
        let r = &kept.records[0];
        assert_eq!((kept.exchange(r), kept.routing_key(r)), ("ex2", "k2"));
        assert_eq!((kept.head(r), kept.body(r)), (&b"h2"[..], &b"b2"[..]));
        assert_eq!((r.ttl_ms.get(), r.priority, r.flags), (Some(5), 3, RecordFlags::DURABLE));
        assert_eq!(kept.chunk.len(), 9);
    }
}
