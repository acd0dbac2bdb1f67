//! Publish frames: a publisher's id, and entries that are a message or a sub-entry batch each.

use super::{Fault, Frame, Reader};

/// Set in the first byte of a sub-entry batch.
const IS_SUB_ENTRY: u8 = 0x80;

/// A Publish frame whose entries are being read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PublishFrame {
    pub(crate) publisher: u8,
    /// Version 2 has a filter value before each message.
    has_filter_values: bool,
    /// The bytes of the entries that are not read yet.
    pub(crate) left: usize,
}

/// What a publishing id stands for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) id: u64,
    /// Empty if it has none.
    pub(crate) filter_value: &'a [u8],
    pub(crate) sub_entry: Option<SubEntry>,
    /// The message, or the data of the sub-entry batch. The entry ends with it.
    pub(crate) data: &'a [u8],
    /// The bytes of the whole entry.
    pub(crate) len: usize,
}

/// Describes a sub-entry batch. Decompressed, its data is the messages, each after its length.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SubEntry {
    pub(super) compression: u8,
    pub(crate) messages: u16,
    pub(crate) decompressed_len: usize,
}

impl SubEntry {
    /// Reads the start of an entry, if that is a sub-entry batch.
    #[inline]
    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Option<SubEntry>, Fault> {
        Ok(match r.0.first() {
            Some(IS_SUB_ENTRY..) => Some(SubEntry {
                compression: r.u8()? >> 4 & 7,
                messages: r.u16()?,
                decompressed_len: r.u32()? as usize,
            }),
            _ => None,
        })
    }
}

impl PublishFrame {
    /// The bytes before the entries.
    pub(crate) const HEAD_BYTES: usize = Frame::HEAD_BYTES + 5;

    /// Reads the head of `frame`, which `bytes` begin with. As in RabbitMQ, the frame's size decides
    /// where the entries end, not their count.
    #[inline]
    pub(crate) fn read(frame: Frame, bytes: &[u8]) -> Result<PublishFrame, Fault> {
        if !matches!(frame.version, 1 | 2) {
            return Err(Fault::malformed(format!("unknown version {} of Publish", frame.version)));
        }
        let mut r = Reader(&bytes[Frame::HEAD_BYTES..frame.len]);
        let (publisher, _count) = (r.u8()?, r.u32()?);
        Ok(PublishFrame { publisher, has_filter_values: frame.version == 2, left: r.0.len() })
    }

    /// Reads its next entry, which `bytes` begin with.
    #[inline]
    pub(crate) fn next_entry<'a>(&mut self, bytes: &'a [u8]) -> Result<Entry<'a>, Fault> {
        let mut r = Reader(&bytes[..self.left]);
        let id = r.u64()?;
        let filter_value = if self.has_filter_values { r.short_bytes()? } else { &[] };
        let sub_entry = SubEntry::read(&mut r)?;
        let data = r.bytes()?;
        let len = self.left - r.0.len();
        self.left = r.0.len();
        Ok(Entry { id, filter_value, sub_entry, data, len })
    }
}
