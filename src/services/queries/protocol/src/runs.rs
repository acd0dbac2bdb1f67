//! What a running job asks for: its state, records, and commits.
//!
//! To the broker, the state is a string of bytes. A commit appends to it, or replaces it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Where a job starts.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Opened {
    /// One for each partition that the inputs have now: as committed, or else as its input's
    /// [`Start`](crate::Start) says.
    pub positions: Vec<Position>,
    /// The length of the committed state; 0 if there is none, or the SQL has changed since.
    pub state_bytes: u64,
    /// The state was written with the legacy semantics. It stays so until a commit replaces it.
    #[serde(default)]
    pub has_legacy_state: bool,
    /// The committed event-time watermark of each input. It outlasts a change of the SQL.
    pub watermarks: Vec<Option<i64>>,
    /// As [`Job::memory_limit_bytes`](crate::Job::memory_limit_bytes).
    pub memory_limit_bytes: Option<u64>,
}

/// The next record to read in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Position {
    /// The index in [`Plan::inputs`](crate::Plan::inputs).
    pub input: usize,
    /// [`Partition::id`].
    pub partition: String,
    /// The record's offset.
    pub offset: u64,
}

/// Asks for the next part of the committed state.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Restore {
    /// [`Restored::next`] of the part before; `None` for the first.
    pub cursor: Option<u64>,
}

/// A part of the committed state.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Restored {
    /// `None` after the last part.
    pub next: Option<u64>,
}

/// Asks for records. Partitions that it does not name are new, and are read from their beginning.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Read {
    /// The partitions that the job knows.
    pub partitions: Vec<Wanted>,
    /// How long to wait if no partition that is not paused has records; at most 1,000.
    pub wait_ms: u64,
    /// About how many bytes to return, shared fairly by the partitions; at least one record.
    pub bytes_max: u64,
    /// One for each input.
    pub needs: Vec<Needs>,
}

/// What an input needs of its messages beside time, key and body.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Needs {
    /// The records of a KPL aggregate instead of the aggregate. Release 0.5 does not always ask.
    pub unpacking: bool,
    /// [`Metadata::client_id`] and [`Metadata::user`].
    pub publisher: bool,
    /// [`Metadata::headers`].
    pub headers: bool,
}

/// What the broker knows of a message.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Metadata {
    /// The client ID of the connection that published it.
    pub client_id: Option<String>,
    /// The user of that connection.
    pub user: Option<String>,
    /// The publisher's headers, as a JSON object.
    pub headers: Option<String>,
}

/// A partition in a [`Read`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Wanted {
    /// Where to read.
    #[serde(flatten)]
    pub position: Position,
    /// The job has enough of its records: describe it, but return no records.
    pub is_paused: bool,
}

/// The answer to a [`Read`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Fetched {
    /// Every partition of every input. Their records follow in the tail, in this order. A shard has
    /// records only once the request's positions are at the end of its parents.
    pub partitions: Vec<Partition>,
    /// The broker's time before it looked at the partitions' ends. Later records are not older.
    pub now_ms: u64,
}

/// A stream that is all or part of an input.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Partition {
    /// The index in [`Plan::inputs`](crate::Plan::inputs).
    pub input: usize,
    /// Unique in the input, and different for a stream that was deleted and created again.
    pub id: String,
    /// What users call it.
    pub name: String,
    /// The offset of the first record here: the one asked for, unless retention has removed that.
    pub first: u64,
    /// How many messages it has in the tail. Their offsets have no gaps.
    pub count: u64,
    /// The number of records of each unpacked message, by its offset. Any other is one record.
    pub unpacked: BTreeMap<u64, usize>,
    /// One for each message, if its input [needs](Needs) any.
    pub metadata: Vec<Metadata>,
    /// The offset that the next record to arrive gets.
    pub end: u64,
    /// No more records will arrive.
    pub is_closed: bool,
    /// It is a shard whose parents have not been read to their end.
    pub waits_for_parents: bool,
    /// Set if a query writes to it. The results of one commit have the same arrival time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
}

/// The query that writes to a partition, or the one of several that is furthest behind.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Upstream {
    /// Its name, or that of the query before it that is furthest behind.
    pub query: String,
    /// Its [`Commit::complete_ms`], unless it has caught up.
    pub complete_ms: Option<u64>,
    /// Set if several queries write to the partition: the periods in which one of them was behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delays: Option<Vec<Delay>>,
}

/// A query's results are not delayed if it commits them this soon after their input has arrived.
pub const PUNCTUAL_MS: u64 = 2_000;

/// A period in which a query was behind, in Unix times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Delay {
    /// The arrival of the first delayed input.
    pub from_ms: u64,
    /// When it committed the last delayed results; `None` if it is still behind.
    pub until_ms: Option<u64>,
}

/// Stores results, positions and state: all or nothing.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Commit {
    /// All partitions.
    pub positions: Vec<Position>,
    /// The results at the start of the tail, in order.
    pub sections: Vec<Section>,
    /// Whether the parts that were staged since the last commit, and the rest of the tail, replace
    /// the state. Otherwise they are appended to it.
    pub replaces_state: bool,
    /// What has happened since the last commit.
    pub counts: Counts,
    /// The lowest watermark of the inputs, as Unix time.
    pub watermark_ms: Option<i64>,
    /// The memory that the job's process uses.
    pub memory_bytes: u64,
    /// All inputs are bounded and have been read, and these are the last results.
    pub is_finished: bool,
    /// The event-time watermark of each input.
    pub watermarks: Vec<Option<i64>>,
    /// How many results remain in the state.
    pub unsent: u64,
    /// It has results, so the broker may answer with [`Shrink`].
    pub can_shrink: bool,
    /// All records that entered the pipeline before this Unix time are processed and committed.
    pub complete_ms: Option<u64>,
    /// The earliest arrival of the records that were read since the last commit.
    pub oldest_ms: Option<u64>,
    /// Set while one partition holds the watermark far behind the others.
    pub stall: Option<Stall>,
}

/// A partition that holds the watermark back.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Stall {
    /// The name of its table.
    pub table: String,
    /// [`Partition::name`].
    pub partition: String,
    /// How far its event time is behind the newest one; `None` if it has had no record.
    pub behind_ms: Option<u64>,
    /// The query that writes to it, if that has a backlog.
    pub upstream_query: Option<String>,
}

/// Nothing was committed, because the targets have no room for so many results. Staged parts remain.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Shrink {
    /// How many of the first results to try next: at least one, and fewer than before.
    pub results: usize,
}

/// Results with one destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Section {
    /// The index in [`Plan::outputs`](crate::Plan::outputs). `None` is the stream of rejected
    /// records, whose bodies are JSON.
    pub output: Option<usize>,
    /// Their length in the tail.
    pub bytes: usize,
}

/// Numbers of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Counts {
    /// Read from the inputs.
    pub read: u64,
    /// Written to the outputs.
    pub written: u64,
    /// Rejected, because they came after their window had closed.
    pub late: u64,
    /// Rejected, because they do not fit their table.
    pub unreadable: u64,
    /// Rejected, because an expression failed on them or the result cannot be written.
    pub failed: u64,
    /// Removed by retention before they were read.
    pub missed: u64,
}

impl Counts {
    /// Adds `other`.
    pub fn add(&mut self, other: &Counts) {
        self.read = self.read.saturating_add(other.read);
        self.written = self.written.saturating_add(other.written);
        self.late = self.late.saturating_add(other.late);
        self.unreadable = self.unreadable.saturating_add(other.unreadable);
        self.failed = self.failed.saturating_add(other.failed);
        self.missed = self.missed.saturating_add(other.missed);
    }
}
