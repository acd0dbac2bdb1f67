//! Builds a [`Batch`] by copying messages into a new chunk.

use std::mem;

use crate::{Batch, EncodingId, Record, RecordFlags, Span, TtlMs};

/// An exchange and a routing key in a builder's chunk. Any number of messages can share one.
///
/// The default is the default exchange with an empty key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordAddress {
    exchange: Span,
    routing_key: Span,
}

/// The fields of a [`Record`] that are not in the chunk. The default is a transient message of
/// priority 0 that does not expire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordOptions {
    /// See [`Record::ttl_ms`].
    pub ttl_ms: TtlMs,
    /// See [`Record::priority`].
    pub priority: u8,
    /// See [`Record::flags`].
    pub flags: RecordFlags,
}

impl From<RecordFlags> for RecordOptions {
    #[inline]
    fn from(flags: RecordFlags) -> RecordOptions {
        RecordOptions { flags, ..RecordOptions::default() }
    }
}

/// A batch under construction. Each byte is copied once, into the chunk that the batch keeps.
///
/// A decoder that can point into its read buffer copies nothing, and uses [`Batch::new`] instead.
///
/// ```
/// use isthmus_model::{BatchBuilder, EncodingId, RecordFlags};
///
/// let mut builder = BatchBuilder::new(EncodingId::AMQP_0_9_1);
/// let address = builder.address("", "jobs");
/// builder.add(address, b"", b"first", RecordFlags::DURABLE.into());
/// builder.add(address, b"", b"second", RecordFlags::DURABLE.into());
/// let batch = builder.finish();
/// assert_eq!(batch.body(&batch.records[1]), b"second");
/// ```
#[derive(Debug)]
pub struct BatchBuilder {
    encoding: EncodingId,
    chunk: Vec<u8>,
    records: Vec<Record>,
}

impl BatchBuilder {
    /// A builder for messages whose heads are in `encoding`. It does not allocate yet.
    #[inline]
    pub fn new(encoding: EncodingId) -> BatchBuilder {
        BatchBuilder::with_capacity(encoding, 0, 0)
    }

    /// A builder with room for `messages` whose addresses, heads and bodies total `bytes`.
    #[inline]
    pub fn with_capacity(encoding: EncodingId, messages: usize, bytes: usize) -> BatchBuilder {
        let (chunk, records) = (Vec::with_capacity(bytes), Vec::with_capacity(messages));
        BatchBuilder { encoding, chunk, records }
    }

    /// The number of messages, which is also the index of the next one.
    #[inline]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether no message has been added.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The size of the chunk so far.
    #[inline]
    pub fn chunk_bytes(&self) -> usize {
        self.chunk.len()
    }

    /// Copies an exchange and a routing key into the chunk.
    #[inline]
    pub fn address(&mut self, exchange: &str, routing_key: &str) -> RecordAddress {
        let exchange = self.append(exchange.as_bytes());
        RecordAddress { exchange, routing_key: self.append(routing_key.as_bytes()) }
    }

    /// Adds a message, and copies its head and body.
    #[inline]
    pub fn add(
        &mut self,
        address: RecordAddress,
        head: &[u8],
        body: &[u8],
        options: RecordOptions,
    ) {
        self.add_with(address, |chunk| chunk.extend_from_slice(head), body, options);
    }

    /// Adds a message whose head `write_head` encodes directly at the end of the chunk.
    #[inline]
    pub fn add_with(
        &mut self,
        address: RecordAddress,
        write_head: impl FnOnce(&mut Vec<u8>),
        body: &[u8],
        options: RecordOptions,
    ) {
        let start = self.chunk.len();
        write_head(&mut self.chunk);
        let head = Span::new(start, self.chunk.len() - start);
        let body = self.append(body);
        self.add_spans(address, head, body, options);
    }

    /// Adds a message whose head and body are in the chunk already. Messages can share them.
    #[inline]
    pub fn add_spans(
        &mut self,
        address: RecordAddress,
        head: Span,
        body: Span,
        options: RecordOptions,
    ) {
        debug_assert!(head.end().max(body.end()) as usize <= self.chunk.len());
        let RecordAddress { exchange, routing_key } = address;
        let RecordOptions { ttl_ms, priority, flags } = options;
        self.records.push(Record { exchange, routing_key, head, body, ttl_ms, priority, flags });
    }

    /// Adds a copy of `record`, a message of `batch`.
    #[inline]
    pub(crate) fn add_copy(&mut self, batch: &Batch, record: &Record) {
        let mut copy = |span: Span| self.append(span.of(&batch.chunk));
        let record = Record {
            exchange: copy(record.exchange),
            routing_key: copy(record.routing_key),
            head: copy(record.head),
            body: copy(record.body),
            ..*record
        };
        self.records.push(record);
    }

    /// The chunk, for an encoder that writes both head and body before [`BatchBuilder::add_spans`].
    /// Bytes that a message or an address refers to must stay as they are.
    #[inline]
    pub fn chunk_mut(&mut self) -> &mut Vec<u8> {
        &mut self.chunk
    }

    /// The batch. It takes over the chunk, with any spare capacity.
    #[inline]
    pub fn finish(self) -> Batch {
        Batch::new(self.encoding, self.chunk.into(), self.records)
    }

    /// Returns the batch and empties the builder, which invalidates its addresses and spans.
    ///
    /// A batch may stay in memory for long. So a chunk that is less than three quarters full is
    /// copied, and the builder keeps its buffer for the next batch.
    pub fn take(&mut self) -> Batch {
        let chunk = match self.chunk.len() < self.chunk.capacity() / 4 * 3 {
            true => self.chunk.clone(),
            false => mem::take(&mut self.chunk),
        };
        self.chunk.clear();
        Batch::new(self.encoding, chunk.into(), mem::take(&mut self.records))
    }

    #[inline]
    fn append(&mut self, bytes: &[u8]) -> Span {
        let start = self.chunk.len();
        self.chunk.extend_from_slice(bytes);
        Span::new(start, bytes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NO_TTL;

    /// Exchange, routing key, head and body of each message.
    fn messages(batch: &Batch) -> Vec<[&str; 4]> {
        let text = |bytes| std::str::from_utf8(bytes).expect("UTF-8");
        let parts =
            |r| [batch.exchange(r), batch.routing_key(r), text(batch.head(r)), text(batch.body(r))];
        batch.records.iter().map(parts).collect()
    }

    #[test]
    fn messages_keep_their_parts_and_options() {
        let options =
            RecordOptions { ttl_ms: TtlMs::new(5), priority: 3, flags: RecordFlags::DURABLE };
        let mut builder = BatchBuilder::new(EncodingId::MQTT);
        let address = builder.address("ex", "key");
        builder.add(address, b"h1", b"b1", options);
        builder.add_with(address, |out| out.extend(b"h2"), b"b2", RecordFlags::RETAIN.into());
        builder.add(RecordAddress::default(), b"", b"", RecordOptions::default());
        assert_eq!((builder.len(), builder.chunk_bytes()), (3, 13));

        let batch = builder.finish();
        assert_eq!(batch.encoding, EncodingId::MQTT);
        let expected = [["ex", "key", "h1", "b1"], ["ex", "key", "h2", "b2"], [""; 4]];
        assert_eq!(messages(&batch), expected);
        let options: Vec<_> =
            batch.records.iter().map(|r| (r.ttl_ms, r.priority, r.flags)).collect();
        let expected = [
            (TtlMs::new(5), 3, RecordFlags::DURABLE),
            (NO_TTL, 0, RecordFlags::RETAIN),
            (NO_TTL, 0, RecordFlags::default()),
        ];
        assert_eq!(options, expected);
    }

    #[test]
    fn messages_to_several_addresses_share_head_and_body() {
        let mut builder = BatchBuilder::new(EncodingId::OPENWIRE);
        builder.chunk_mut().extend(b"headbody");
        for queue in ["a", "b"] {
            let address = builder.address("", queue);
            builder.add_spans(address, Span::new(0, 4), Span::new(4, 4), RecordOptions::default());
        }
        let batch = builder.finish();
        assert_eq!(messages(&batch), [["", "a", "head", "body"], ["", "b", "head", "body"]]);
        assert_eq!(batch.chunk.len(), 10);
    }

    #[test]
    fn the_batch_takes_over_the_buffers_without_a_copy() {
        let mut builder = BatchBuilder::with_capacity(EncodingId::AWS, 2, 100);
        let buffers = (builder.chunk.as_ptr(), builder.records.as_ptr());
        let address = builder.address("", "q");
        for body in [b"one", b"two"] {
            builder.add(address, b"head", body, RecordOptions::default());
        }
        let batch = builder.finish();
        assert_eq!((batch.chunk.as_ptr(), batch.records.as_ptr()), buffers);
    }

    #[test]
    fn take_copies_only_a_chunk_with_much_spare_capacity() {
        let mut builder = BatchBuilder::with_capacity(EncodingId::OPENWIRE, 0, 100);
        let buffer = builder.chunk.as_ptr();
        for (bytes, is_copied) in [(74, true), (75, false)] {
            let body = "x".repeat(bytes);
            builder.add(RecordAddress::default(), b"", body.as_bytes(), RecordOptions::default());
            let batch = builder.take();
            assert_eq!(messages(&batch), [["", "", "", &*body]]);
            assert_eq!(batch.chunk.as_ptr() != buffer, is_copied, "{bytes} bytes");
            assert!(builder.is_empty() && builder.chunk_bytes() == 0);
        }
    }
}
