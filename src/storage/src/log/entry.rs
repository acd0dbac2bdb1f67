//! What goes into the log, and its layout on disk.

/// The term and index of an entry, which identify it in its consensus group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogId {
    /// The term of the leader that proposed it.
    pub term: u64,
    /// Its index; the first entry has 1.
    pub index: u64,
}

impl LogId {
    /// Before the first entry.
    pub const ZERO: Self = Self { term: 0, index: 0 };
}

/// What the log stores about an entry besides its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EntryMeta {
    /// The consensus group; always 0 so far.
    pub group: u32,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// One more than the index of the entry before it.
    pub index: u64,
    /// A tag for the caller's use.
    pub kind: u8,
}

/// An entry to append, with its payload in pieces.
#[derive(Debug, Clone, Copy)]
pub struct AppendEntry<'a> {
    /// Its term, index and kind.
    pub meta: EntryMeta,
    /// The pieces that make up the payload, in order.
    pub payload: &'a [&'a [u8]],
}

/// An entry as read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Its term, index and kind.
    pub meta: EntryMeta,
    /// Its payload.
    pub payload: Vec<u8>,
}

/// The largest payload of an entry that any log accepts, in bytes.
pub const ENTRY_BYTES_MAX: usize = 1 << 30;

/// How to lay out the log.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// Size of a segment in bytes; 64 MiB by default. A larger entry gets a segment of its own.
    pub segment_bytes: u64,
    /// Largest payload of an entry in bytes, at most [`ENTRY_BYTES_MAX`]; 64 MiB by default.
    pub entry_bytes_max: usize,
    /// How many spare segments are made in advance while syncs are small; 2 by default.
    pub spares: usize,
    /// How many spare segments are kept when segments are recycled; 8 by default.
    pub spares_max: usize,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, entry_bytes_max: 64 << 20, spares: 2, spares_max: 8 }
    }
}
