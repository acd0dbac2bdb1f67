//! Results and rejected records, until they are committed.

mod encoder;
mod special;

use std::collections::VecDeque;

use isthmus_query_protocol::frame::{Malformed, Record};
pub use isthmus_query_protocol::rejected::{Reason, Source};
use isthmus_query_protocol::{Counts, RESULT_BYTES_MAX, RESULTS_MAX, rejected};

pub use self::encoder::{Encoder, KEY_BYTES_MAX, type_name};

/// A chunk is full at a tenth of what a commit takes.
const CHUNK_BYTES: usize = RESULT_BYTES_MAX / 10;
const CHUNK_RECORDS: usize = RESULTS_MAX / 10;

/// Records for one output, as the protocol encodes them. `None` is the stream of rejected records.
pub struct Chunk {
    pub output: Option<usize>,
    pub records: usize,
    pub bytes: Vec<u8>,
}

#[derive(Default)]
pub struct Outbox {
    pub chunks: VecDeque<Chunk>,
    /// Since the last commit. `written` is counted when chunks are sent.
    pub counts: Counts,
}

impl Outbox {
    pub fn add(&mut self, output: Option<usize>, key: &str, body: &[u8]) {
        let has_room = |chunk: &Chunk| {
            chunk.output == output
                && chunk.records < CHUNK_RECORDS
                && chunk.bytes.len() < CHUNK_BYTES
        };
        if !self.chunks.back().is_some_and(has_room) {
            self.chunks.push_back(Chunk { output, records: 0, bytes: Vec::new() });
        }
        if let Some(chunk) = self.chunks.back_mut() {
            Record { time_ms: 0, key, body }.write(&mut chunk.bytes);
            chunk.records += 1;
        }
    }

    pub fn reject(&mut self, reason: Reason, error: &str, source: Option<Source<'_>>, body: &[u8]) {
        *match reason {
            Reason::Late => &mut self.counts.late,
            Reason::Unreadable => &mut self.counts.unreadable,
            Reason::Failed => &mut self.counts.failed,
        } += 1;
        for object in rejected::objects(reason, error, source, body) {
            self.add(None, "", object.as_bytes());
        }
    }

    /// How many chunks fit into one commit.
    pub fn fitting(&self) -> usize {
        let (mut records, mut bytes) = (0, 0);
        let fit = self.chunks.iter().take_while(|chunk| {
            (records, bytes) = (records + chunk.records, bytes + chunk.bytes.len());
            records <= RESULTS_MAX && bytes <= RESULT_BYTES_MAX
        });
        fit.count().max(self.chunks.len().min(1))
    }

    /// Makes a chunk end after the first `records`, and returns how many chunks they are in.
    pub fn split_after(&mut self, mut records: usize) -> Result<usize, Malformed> {
        let mut at = 0;
        while let Some(chunk) = self.chunks.get_mut(at).filter(|_| records > 0) {
            at += 1;
            if chunk.records > records {
                let mut rest = &chunk.bytes[..];
                (0..records).try_for_each(|_| Record::read(&mut rest).map(drop))?;
                let end = chunk.bytes.len() - rest.len();
                let bytes = chunk.bytes.split_off(end);
                let rest = Chunk { output: chunk.output, records: chunk.records - records, bytes };
                chunk.records = records;
                self.chunks.insert(at, rest);
                break;
            }
            records -= chunk.records;
        }
        Ok(at)
    }

    /// Whether more input would probably not fit into the next commit.
    pub fn is_half_full(&self) -> bool {
        let sum = |size: fn(&Chunk) -> usize| self.chunks.iter().map(size).sum::<usize>();
        sum(|chunk| chunk.records) >= RESULTS_MAX / 2
            || sum(|chunk| chunk.bytes.len()) >= RESULT_BYTES_MAX / 2
    }
}
