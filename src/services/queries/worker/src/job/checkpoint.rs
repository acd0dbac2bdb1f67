//! The state that the broker keeps for a query: a copy, then a journal of what has changed it.
//!
//! Each entry is its length (8 bytes, little-endian) and a frame whose head is an [`Entry`]. Rows are
//! in Arrow's IPC format. A new copy is written once the journal is longer than the last one, so the
//! bytes written stay proportional to the input, and a restart reads at most twice the state.

use arrow::array::RecordBatch;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use datafusion_common::{Result, exec_datafusion_err, exec_err};
use isthmus_query_protocol::frame;
use serde::{Deserialize, Serialize};

use super::legacy_state::LegacyState;
use crate::input::progress::Saved;
use crate::ops::layout::Part;
use crate::ops::{Journal, Out, size_of_rows};
use crate::output::{Chunk, Outbox};
use crate::plan::Program;

/// Changes with the meaning of an entry, or with the columns of an operator's state.
const FORMAT: u32 = 1;

/// The journal of a small state may grow this long, so that not every commit replaces it.
const JOURNAL_BYTES_MIN: usize = 64 << 10;

/// About what an entry with rows takes beside their values, and the broker for a commit.
const ENTRY_BYTES: usize = 1_000;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Entry {
    /// Begins a copy.
    Copy { format: u32 },
    /// The tail has a part of an operator's state.
    State { operator: usize, side: usize },
    /// The tail has rows that entered an operator at these watermarks.
    Rows { operator: usize, side: usize, watermarks: Vec<i64> },
    /// The watermarks of all operators, and the progress of all inputs.
    Progress { watermarks: Vec<Vec<i64>>, inputs: Vec<Saved> },
    /// The tail has results that did not fit into their commit.
    Results { output: Option<usize>, records: usize },
    /// The oldest of those were committed.
    Sent { chunks: usize },
    /// The tail has results that their target had no room for. They come before all others.
    Returned { output: Option<usize>, records: usize },
    /// The oldest results were committed, after a commit had to shrink.
    SentRecords { records: usize },
}

/// Takes the next bytes of the state.
pub type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<()>;

#[derive(Default)]
pub struct Checkpoints {
    /// What has entered operators since the last commit.
    pending: Vec<(Entry, RecordBatch)>,
    pending_bytes: usize,
    /// How much more the journal may take; `None` if the next commit writes a copy.
    room: Option<usize>,
}

impl Journal for Checkpoints {
    fn record(&mut self, operator: usize, side: usize, watermarks: &[i64], rows: &RecordBatch) {
        let Some(room) = self.room else { return };
        self.pending_bytes += ENTRY_BYTES + size_of_rows(rows);
        if self.pending_bytes > room {
            *self = Checkpoints::default();
            return;
        }
        let watermarks = watermarks.to_vec();
        self.pending.push((Entry::Rows { operator, side, watermarks }, rows.clone()));
    }
}

impl Checkpoints {
    /// Writes what a commit adds to the state, or replaces it with, and returns whether it replaces
    /// it. `unsent` are the results that the commit cannot take.
    pub fn write<'a>(
        &mut self,
        program: &mut Program,
        unsent: impl Iterator<Item = &'a Chunk>,
        sink: Sink<'_>,
    ) -> Result<bool> {
        let Checkpoints { pending, room, .. } = std::mem::take(self);
        let mut written = 0;
        let mut write = |entry: &Entry, tail: &[u8]| {
            written += write_entry(entry, tail, sink)?;
            Ok(())
        };
        if room.is_none() {
            write(&Entry::Copy { format: FORMAT }, &[])?;
            for (operator, held) in program.graph.held().enumerate() {
                held.operator.save(&mut |side, state| {
                    write(&Entry::State { operator, side }, &encode(&state)?)
                })?;
            }
        }
        pending.into_iter().try_for_each(|(entry, rows)| write(&entry, &encode(&rows)?))?;
        let watermarks = program.graph.held().map(|held| held.watermarks.clone()).collect();
        let inputs = program.inputs.iter().map(|input| input.progress.save()).collect();
        write(&Entry::Progress { watermarks, inputs }, &[])?;

        let mut has_unsent = false;
        for &Chunk { output, records, ref bytes } in unsent {
            write(&Entry::Results { output, records }, bytes)?;
            has_unsent = true;
        }
        // Results are soon obsolete, and the next copy drops them.
        self.room = match room {
            _ if has_unsent => None,
            Some(room) => room.checked_sub(written + ENTRY_BYTES),
            None => Some(written.max(JOURNAL_BYTES_MIN)),
        };
        Ok(room.is_none())
    }

    /// Adds the results of a refused commit to what [`Checkpoints::write`] has written for it.
    pub fn write_returned<'a>(
        &mut self,
        chunks: impl DoubleEndedIterator<Item = &'a Chunk>,
        sink: Sink<'_>,
    ) -> Result<()> {
        for &Chunk { output, records, ref bytes } in chunks.rev() {
            let written = write_entry(&Entry::Returned { output, records }, bytes, sink)?;
            // Each may need a commit of its own.
            self.room = self.room.and_then(|it| it.checked_sub(written + records * ENTRY_BYTES));
        }
        Ok(())
    }
}

/// Writes that `chunks` of the unsent results are in this commit.
pub fn write_sent(chunks: usize, sink: Sink<'_>) -> Result<()> {
    write_entry(&Entry::Sent { chunks }, &[], sink).map(drop)
}

/// The same once chunks were split.
pub fn write_sent_records(records: usize, sink: Sink<'_>) -> Result<()> {
    write_entry(&Entry::SentRecords { records }, &[], sink).map(drop)
}

fn write_entry(entry: &Entry, tail: &[u8], sink: Sink<'_>) -> Result<usize> {
    let head = frame::encode(entry);
    let length = head.len() + tail.len();
    [&(length as u64).to_le_bytes(), &head[..], tail].into_iter().try_for_each(sink)?;
    Ok(length)
}

fn encode(rows: &RecordBatch) -> Result<Vec<u8>> {
    let mut writer = StreamWriter::try_new(Vec::new(), rows.schema_ref())?;
    writer.write(rows)?;
    Ok(writer.into_inner()?)
}

fn decode(bytes: &[u8]) -> Result<RecordBatch> {
    let rows = StreamReader::try_new(bytes, None)?.next().transpose()?;
    rows.ok_or_else(|| exec_datafusion_err!("an entry has no rows"))
}

/// Restores the state from its bytes, part by part.
pub struct Restorer {
    buffer: Vec<u8>,
    legacy: Option<LegacyState>,
}

impl Restorer {
    pub fn new(legacy: Option<LegacyState>) -> Restorer {
        Restorer { buffer: Vec::new(), legacy }
    }

    pub fn read(&mut self, part: &[u8], program: &mut Program, outbox: &mut Outbox) -> Result<()> {
        self.buffer.extend_from_slice(part);
        let mut rest = self.buffer.as_slice();
        while let Some((length, after)) = rest.split_first_chunk()
            && let Some((entry, after)) =
                after.split_at_checked(u64::from_le_bytes(*length) as usize)
        {
            let (entry, tail) = frame::decode(entry).map_err(|e| exec_datafusion_err!("{e}"))?;
            apply(entry, tail, self.legacy.as_ref(), program, outbox)?;
            rest = after;
        }
        let used = self.buffer.len() - rest.len();
        self.buffer.drain(..used);
        Ok(())
    }

    pub fn finish(self) -> Result<()> {
        if self.buffer.is_empty() { Ok(()) } else { exec_err!("it ends within an entry") }
    }
}

fn apply(
    entry: Entry,
    tail: &[u8],
    legacy: Option<&LegacyState>,
    program: &mut Program,
    outbox: &mut Outbox,
) -> Result<()> {
    // What the operators emit again was committed before.
    let mut out = Out { rows: Vec::new(), outbox: &mut Outbox::default() };
    let rows = |operator, part| match legacy {
        Some(legacy) => legacy.convert(operator, part, &decode(tail)?),
        None => decode(tail),
    };
    match entry {
        Entry::Copy { format: FORMAT } => {}
        Entry::Copy { format } => {
            return exec_err!("it has format {format}, and this worker reads {FORMAT}: upgrade it");
        }
        Entry::State { operator, side } => {
            let state = rows(operator, Part::State(side))?;
            program.graph.held_at(operator)?.operator.load(side, &state)?;
        }
        Entry::Rows { operator, side, watermarks } => {
            let rows = rows(operator, Part::Input(side))?;
            let operator = &mut program.graph.held_at(operator)?.operator;
            operator.advance(&watermarks, &mut out)?;
            operator.push(side, &rows, &mut out)?;
        }
        Entry::Progress { watermarks, inputs } => {
            legacy.map_or(Ok(()), |legacy| legacy.check_operators(watermarks.len()))?;
            for (held, watermarks) in program.graph.held().zip(watermarks) {
                held.operator.advance(&watermarks, &mut out)?;
                held.watermarks = watermarks;
            }
            program.inputs.iter_mut().zip(inputs).for_each(|(it, saved)| it.progress.load(saved));
        }
        Entry::Results { output, records } => {
            outbox.chunks.push_back(Chunk { output, records, bytes: tail.to_vec() });
        }
        Entry::Returned { output, records } => {
            outbox.chunks.push_front(Chunk { output, records, bytes: tail.to_vec() });
        }
        Entry::SentRecords { records } => {
            let chunks = outbox.split_after(records).map_err(|e| exec_datafusion_err!("{e}"))?;
            outbox.chunks.drain(..chunks);
        }
        Entry::Sent { chunks } => drop(outbox.chunks.drain(..chunks.min(outbox.chunks.len()))),
    }
    Ok(())
}
