//! What a stream stores, and how it is written to segments and read from them.
//!
//! Messages enter by [`Fact::Enqueue`](crate::Fact::Enqueue) and form the stream's *tail*, in
//! memory. Each node moves its tail to *segments*: chunks of messages and an index of them, stored
//! as pages of a file that never changes. Offsets, retention and names follow the log, so they are
//! the same on all nodes; the segments are not. See `docs/internals/adr/0029-streams.md`.

mod read;
mod selection;
mod write;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isthmus_model::Sequence;
use isthmus_model::stream::{FILTER_BYTES_MIN, SEGMENT_BYTES_MAX, StreamOptions};
use isthmus_model::timeline::{Timeline, Timelines};
use rpds::RedBlackTreeMapSync;

use crate::paging::PageKey;

pub(crate) use self::read::{Buffer, Found, Requester, Target, Task};
pub use self::read::{ReadError, ReadPage, StreamRead, StreamReadResult};
pub(crate) use self::selection::{Bloom, Selection};
pub use self::write::SegmentPlan;

/// Begins the names of the offsets that Firehose stores in its sources.
pub const FIREHOSE_OFFSET_PREFIX: &str = "firehose:";

/// The retention period of a new Kinesis data stream.
pub const DEFAULT_RETENTION_MS: u64 = 24 * 3_600_000;

/// Numbers by name. A copy costs nothing.
pub type Names = RedBlackTreeMapSync<Arc<str>, u64>;

/// A place in a stream, before a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The sequence of that message.
    pub sequence: Sequence,
    /// Bytes of heads and bodies of all earlier messages, including trimmed ones.
    pub bytes: u64,
}

/// Consecutive messages of a stream in one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Where it begins. The file may also hold earlier messages, which do not count.
    pub first: Position,
    /// Where it ends.
    pub end: Position,
    /// When its last message was appended, in milliseconds of log time.
    pub last_ms: u64,
    /// The page that lists its chunks.
    pub index: PageKey,
    /// The size of its chunks and its index.
    pub file_bytes: u64,
}

/// One chunk in the index of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub(crate) first: Position,
    /// When its last message was appended, in milliseconds of log time.
    pub(crate) last_ms: u64,
    pub(crate) page: PageKey,
    pub(crate) bloom: Bloom,
}

/// How segments are written. It is logged, because only the leader matches policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The largest size of a segment.
    pub segment_bytes_max: u64,
    /// The size of each chunk's Bloom filter.
    pub filter_bytes: u8,
}

impl Layout {
    pub(crate) fn of(options: &StreamOptions) -> Layout {
        Layout {
            segment_bytes_max: options.segment_bytes_max.unwrap_or(SEGMENT_BYTES_MAX),
            filter_bytes: options.filter_bytes.unwrap_or(FILTER_BYTES_MIN),
        }
    }
}

/// The settings of a stream that change without a new declaration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Control {
    /// Replaces the declared `x-max-age`, in milliseconds.
    pub age_ms_max: Option<u64>,
    /// Whether it is a closed shard, which takes no more messages.
    pub is_closed: bool,
}

impl Control {
    /// Whether the age limit in `options` is the default of a data stream. Nobody has asked for that,
    /// so it keeps what Firehose has not delivered.
    pub fn has_default_retention(self, options: StreamOptions) -> bool {
        self.age_ms_max == Some(DEFAULT_RETENTION_MS) && options.age_ms_max == self.age_ms_max
    }
}

/// A change of a stream other than an append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamChange {
    /// Earlier messages are removed.
    Trim {
        /// The oldest message that stays.
        first: Position,
        /// When it was appended, or an earlier time.
        first_ms: u64,
    },
    /// The offset that is read next under a name; `None` deletes the name.
    Offset(Arc<str>, Option<u64>),
    /// The highest publishing id of a publisher; `None` forgets it.
    Publisher(Arc<str>, Option<u64>),
    /// How segments are written from now on.
    Layout(Layout),
    /// Its retention has changed, or it was closed.
    Control(Control),
    /// The end of the stream, in a checkpoint.
    End {
        /// [`StreamLedger::bytes`]
        bytes: u64,
        /// [`StreamLedger::last_batch`]
        last_batch: Sequence,
        /// [`StreamLedger::last_ms`]
        last_ms: u64,
    },
    /// The next segment, in a checkpoint.
    Segment(Segment),
    /// All timelines, in a checkpoint.
    Timelines(Timelines),
    /// The timestamps of moved messages that the same entry appends from this sequence on, as counts
    /// and milliseconds of log time.
    Times(Sequence, Vec<(u32, u64)>),
}

/// What the ledger has of a stream beside its tail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamLedger {
    /// The oldest message that is kept.
    pub first: Position,
    /// When it was appended, or an earlier time, in milliseconds of log time.
    pub first_ms: u64,
    /// Bytes of heads and bodies of all messages, including trimmed ones.
    pub bytes: u64,
    /// The first sequence of the batch that was appended last.
    pub last_batch: Sequence,
    /// When that was.
    pub last_ms: u64,
    /// How segments are written.
    pub layout: Layout,
    /// What was set after its declaration.
    pub control: Control,
    /// Without gaps, from `first` or earlier up to the tail.
    pub segments: Arc<VecDeque<Segment>>,
    /// The offset that is read next under each name.
    pub offsets: Names,
    /// The highest publishing id of each named publisher.
    pub publishers: Names,
    /// The terms in which it was created and appended to.
    pub timelines: Timelines,
    /// [`StreamChange::Times`] by sequence, until the messages follow. Empty between entries.
    pub(crate) times: BTreeMap<Sequence, (u32, u64)>,
}

impl StreamLedger {
    pub(crate) fn new(options: &StreamOptions, timeline: Timeline) -> StreamLedger {
        StreamLedger {
            first: Position { sequence: 1, bytes: 0 },
            first_ms: 0,
            bytes: 0,
            last_batch: 1,
            last_ms: 0,
            layout: Layout::of(options),
            control: Control::default(),
            segments: Arc::default(),
            offsets: Names::default(),
            publishers: Names::default(),
            timelines: Timelines::new(timeline),
            times: BTreeMap::new(),
        }
    }

    /// Where the tail begins.
    pub fn tail(&self) -> Position {
        self.segments.back().map_or(self.first, |segment| segment.end)
    }

    /// The segment that holds `sequence`, which must not be trimmed; `None` if the tail does.
    pub(crate) fn segment_of(&self, sequence: Sequence) -> Option<&Segment> {
        self.segments.get(self.segments.partition_point(|s| s.end.sequence <= sequence))
    }
}

/// Sets or removes a name.
pub(crate) fn set_name(names: &mut Names, name: &Arc<str>, number: Option<u64>) {
    match number {
        Some(number) => names.insert_mut(Arc::clone(name), number),
        None => drop(names.remove_mut(name)),
    }
}
