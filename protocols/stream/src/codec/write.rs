//! Writing frames.

use super::{Code, key};

/// A frame that is being appended to a buffer. Dropping it fills in its size.
pub(crate) struct Writer<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
}

/// Fills in the size of what follows the four bytes at `start`.
#[inline]
fn set_size(out: &mut [u8], start: usize) {
    let size = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&size.to_be_bytes());
}

impl<'o> Writer<'o> {
    pub(crate) fn new(out: &'o mut Vec<u8>, key: u16) -> Writer<'o> {
        Writer::with_version(out, key, 1)
    }

    fn with_version(out: &'o mut Vec<u8>, key: u16, version: u16) -> Writer<'o> {
        let mut writer = Writer { start: out.len(), out };
        writer.u32(0).u16(key).u16(version);
        writer
    }

    #[inline]
    pub(crate) fn put(&mut self, bytes: &[u8]) -> &mut Self {
        self.out.extend_from_slice(bytes);
        self
    }

    pub(crate) fn u8(&mut self, value: u8) -> &mut Self {
        self.put(&[value])
    }

    pub(crate) fn u16(&mut self, value: u16) -> &mut Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn u32(&mut self, value: u32) -> &mut Self {
        self.put(&value.to_be_bytes())
    }

    #[inline]
    pub(crate) fn u64(&mut self, value: u64) -> &mut Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn code(&mut self, code: Code) -> &mut Self {
        self.u16(code as u16)
    }

    /// Truncates a string that is too long for its signed length.
    pub(crate) fn str(&mut self, text: &str) -> &mut Self {
        let text = &text[..text.floor_char_boundary(i16::MAX as usize)];
        self.u16(text.len() as u16).put(text.as_bytes())
    }

    #[inline]
    pub(crate) fn list<T>(
        &mut self,
        items: &[T],
        item: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        items.iter().fold(self.u32(items.len() as u32), item)
    }

    pub(crate) fn pairs(&mut self, pairs: &[(&str, &str)]) -> &mut Self {
        self.list(pairs, |w, (name, value)| w.str(name).str(value))
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        set_size(self.out, self.start);
    }
}

/// A Deliver frame that is being written: a chunk in the format of RabbitMQ's log, osiris.
pub(crate) struct Chunk<'o> {
    frame: Writer<'o>,
    /// Where its header begins.
    header: usize,
    entries: u16,
    bytes_max: usize,
}

impl<'o> Chunk<'o> {
    const HEADER_BYTES: usize = 48;
    /// Magic 5 and version 0.
    const MAGIC_VERSION: u8 = 0x50;

    /// Begins a frame of up to `bytes_max`. With a `committed_chunk`, it has version 2.
    pub(crate) fn new(
        out: &'o mut Vec<u8>,
        subscription: u8,
        committed_chunk: Option<u64>,
        bytes_max: usize,
    ) -> Chunk<'o> {
        let mut frame = Writer::with_version(out, key::DELIVER, committed_chunk.map_or(1, |_| 2));
        frame.u8(subscription);
        if let Some(offset) = committed_chunk {
            frame.u64(offset);
        }
        let header = frame.out.len();
        frame.put(&[0; Self::HEADER_BYTES]);
        Chunk { frame, header, entries: 0, bytes_max }
    }

    /// Adds an entry: what `head` writes, and the body that it returns. Returns false if the chunk
    /// has no room for it. The first entry is added whatever its size, as in RabbitMQ.
    #[inline]
    pub(crate) fn add<'b>(&mut self, head: impl FnOnce(&mut Vec<u8>) -> &'b [u8]) -> bool {
        let out = &mut *self.frame.out;
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        let body = head(out);
        let fits = out.len() + body.len() - self.frame.start <= self.bytes_max;
        if self.entries == u16::MAX || self.entries > 0 && !fits {
            out.truncate(start);
            return false;
        }
        out.extend_from_slice(body);
        set_size(out, start);
        self.entries += 1;
        true
    }

    /// Fills in the header, and returns the number of entries.
    pub(crate) fn finish(self, first_offset: u64, unix_ms: u64) -> u16 {
        const USER_CHUNK: u8 = 0;
        const EPOCH: u64 = 1;
        let Chunk { frame, header, entries, .. } = self;
        let (mut header, data) = frame.out[header..].split_at_mut(Self::HEADER_BYTES);
        // The lengths of the trailer and of the Bloom filter follow, and stay 0.
        let fields: [&[u8]; 8] = [
            &[Self::MAGIC_VERSION, USER_CHUNK],
            &entries.to_be_bytes(),
            &u32::from(entries).to_be_bytes(),
            &unix_ms.to_be_bytes(),
            &EPOCH.to_be_bytes(),
            &first_offset.to_be_bytes(),
            &crc32fast::hash(data).to_be_bytes(),
            &(data.len() as u32).to_be_bytes(),
        ];
        fields.into_iter().for_each(|field| bytes::BufMut::put_slice(&mut header, field));
        entries
    }
}
