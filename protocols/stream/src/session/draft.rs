//! From the entries of Publish frames to a batch. Messages stay where they were read.

use std::sync::Arc;

use bytes::BytesMut;
use isthmus_amqp10::convert::entry::{EntryHead, Split, split};
use isthmus_amqp10::convert::without_claimed_user;
use isthmus_contract::Input;
use isthmus_model::{Batch, EncodingId, NO_TTL, Record, RecordFlags, Span};

use crate::codec::{Entry, Fault, Reader, SubEntry};

/// The most bytes of a decompressed sub-entry batch.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The most that its messages may take when stored, with filter values and converted bodies.
const STORED_BYTES_MAX: usize = 2 * DECOMPRESSED_BYTES_MAX;

/// What a decompression counts for beside its output: a decoder takes time to set up.
const DECODER_COST: usize = 16 << 10;

/// Half of the largest read. [`Input::take`] copies less than that out of its buffer.
const COPIED_BYTES_MAX: usize = 128 << 10;

/// Marks a position in [`Draft::appended`].
const APPENDED: u32 = 1 << 31;

/// Records whose bytes are still in the input.
pub(super) struct Draft {
    records: Vec<Record>,
    /// What is not in the input, and follows it in the chunk. It begins with the stream's name.
    appended: Vec<u8>,
    routing_key: Span,
    message_bytes_max: usize,
    /// The only `user-id` that its messages may have; `None` for any.
    user_id: Option<Arc<str>>,
    /// The cost of work that has left no bytes.
    overhead: usize,
}

impl Draft {
    /// Other protocols see the messages as published to `stream` through the default exchange.
    pub(super) fn new(stream: &str, message_bytes_max: usize, user_id: Option<Arc<str>>) -> Draft {
        let routing_key = Span { start: APPENDED, len: stream.len() as u32 };
        let appended = stream.as_bytes().to_vec();
        Draft {
            records: Vec::new(),
            appended,
            routing_key,
            message_bytes_max,
            user_id,
            overhead: 0,
        }
    }

    /// The memory and work that it has taken beyond the input, in bytes.
    #[inline]
    pub(super) fn cost(&self) -> usize {
        self.records.len() * size_of::<Record>() + self.appended.len() + self.overhead
    }

    /// Adds an entry that ends at position `end` of the input. Returns the number of its messages,
    /// or `None` if it is too large.
    #[inline]
    pub(super) fn add(&mut self, entry: &Entry<'_>, end: usize) -> Result<Option<u32>, Fault> {
        let start = (end - entry.data.len()) as u32;
        let Some(sub_entry) = entry.sub_entry else {
            return Ok(self.add_message(entry.data, start, entry.filter_value).map(|_| 1));
        };
        let (records, appended, cost) = (self.records.len(), self.appended.len(), self.cost());
        let added = self.add_sub_entry(entry, sub_entry, start);
        if !matches!(added, Ok(Some(_))) {
            let spent = self.cost() - cost;
            self.records.truncate(records);
            self.appended.truncate(appended);
            self.overhead += spent;
        }
        added
    }

    fn add_sub_entry(
        &mut self,
        entry: &Entry<'_>,
        sub_entry: SubEntry,
        mut start: u32,
    ) -> Result<Option<u32>, Fault> {
        let decompressed;
        let mut data = entry.data;
        if sub_entry.is_compressed() {
            if sub_entry.decompressed_len > DECOMPRESSED_BYTES_MAX {
                return Ok(None);
            }
            decompressed = sub_entry.decompress(data)?;
            data = &decompressed;
            start = self.append(data).start;
            self.overhead += DECODER_COST;
        }
        let (mut rest, mut stored) = (Reader(data), 0);
        for _ in 0..sub_entry.messages {
            let message = rest.bytes()?;
            let at = start + (data.len() - rest.0.len() - message.len()) as u32;
            match self.add_message(message, at, entry.filter_value) {
                Some(len) if stored + len <= STORED_BYTES_MAX => stored += len,
                _ => return Ok(None),
            }
        }
        if !rest.0.is_empty() {
            return Err(Fault::malformed("a sub-entry batch has more messages than it declares"));
        }
        Ok(Some(sub_entry.messages.into()))
    }

    fn append(&mut self, bytes: &[u8]) -> Span {
        let start = APPENDED | self.appended.len() as u32;
        self.appended.extend_from_slice(bytes);
        Span { start, len: bytes.len() as u32 }
    }

    /// Adds a message that begins at `start`. Returns its stored size, or `None` if it is too large.
    #[inline]
    fn add_message(&mut self, message: &[u8], start: u32, filter_value: &[u8]) -> Option<usize> {
        if message.len() > self.message_bytes_max {
            return None;
        }
        let Split { head_len, converted, names_user } = split(message);
        // AMQP consumers of the stream trust that field.
        if names_user
            && let Some(user) = &self.user_id
            && let Some(moved) = without_claimed_user(message, user)
        {
            let start = self.append(&moved).start;
            return self.add_message(&moved, start, filter_value);
        }
        let mut head = Span { start, len: head_len as u32 };
        let mut body = Span { start: head.end(), len: (message.len() - head_len) as u32 };
        if let Some(converted) = &converted {
            if message.len() + converted.len() > self.message_bytes_max {
                self.overhead += converted.len();
                return None;
            }
            body = self.append(converted);
        }
        if converted.is_some() || !filter_value.is_empty() {
            let (sections, is_whole) = (&message[..head_len], converted.is_some());
            let start = self.appended.len();
            EntryHead { filter_value, sections, is_whole }.write(&mut self.appended);
            head =
                Span { start: APPENDED | start as u32, len: (self.appended.len() - start) as u32 };
        }
        self.records.push(Record {
            exchange: Span::default(),
            routing_key: self.routing_key,
            head,
            body,
            ttl_ms: NO_TTL,
            priority: 0,
            flags: RecordFlags::DURABLE,
        });
        Some((head.len + body.len) as usize)
    }

    /// Makes the batch of the first `len` bytes of the input. A large read buffer becomes its chunk
    /// if it has room for what is appended.
    pub(super) fn seal(self, input: &mut Input, len: usize) -> Batch {
        let Draft { mut records, appended, .. } = self;
        let copy = |bytes: &[u8]| {
            let mut copy = BytesMut::with_capacity(len + appended.len());
            copy.extend_from_slice(bytes);
            copy
        };
        let mut chunk;
        if len <= COPIED_BYTES_MAX {
            chunk = copy(&input.bytes()[..len]);
            input.skip(len);
        } else {
            chunk = input.take(len).try_into_mut().unwrap_or_else(|shared| copy(&shared));
            if !chunk.try_reclaim(appended.len()) {
                chunk = copy(&chunk);
            }
        }
        chunk.extend_from_slice(&appended);
        for record in &mut records {
            for span in [&mut record.routing_key, &mut record.head, &mut record.body] {
                if span.start & APPENDED != 0 {
                    span.start = span.start - APPENDED + len as u32;
                }
            }
        }
        Batch::new(EncodingId::STREAM, chunk.freeze(), records)
    }
}
