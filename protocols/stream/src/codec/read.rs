//! Reading frames and their fields in place.

use super::{Code, Fault};

/// The most items of a list in a request. Each may become a command.
const ITEMS_MAX: usize = 16_384;

/// The start of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) key: u16,
    pub(crate) version: u16,
    /// Its bytes, including the size field.
    pub(crate) len: usize,
}

impl Frame {
    /// Size, key and version.
    pub(crate) const HEAD_BYTES: usize = 8;

    /// The frame that `bytes` begin with, which may be incomplete; `None` if its head is.
    /// `size_max` gives the limit for a key.
    #[inline]
    pub(crate) fn peek(
        bytes: &[u8],
        size_max: impl Fn(u16) -> usize,
    ) -> Result<Option<Frame>, Fault> {
        let Some(size) = bytes.first_chunk().map(|size| u32::from_be_bytes(*size) as usize) else {
            return Ok(None);
        };
        if size < 4 {
            return Err(Fault::malformed(format!(
                "a frame of {size} bytes has no key and version"
            )));
        }
        let Some(&[_, _, _, _, k0, k1, v0, v1]) = bytes.first_chunk() else { return Ok(None) };
        let (key, version) = (u16::from_be_bytes([k0, k1]), u16::from_be_bytes([v0, v1]));
        let max = size_max(key);
        if size > max {
            let text = format!("a frame with key {key:#06x} has {size} bytes; the limit is {max}");
            return Err(Fault::new(Code::FrameTooLarge, text));
        }
        Ok(Some(Frame { key, version, len: size + 4 }))
    }
}

/// The fields that are still to be read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

#[cold]
fn truncated() -> Fault {
    Fault::malformed("a size or count exceeds the bytes that follow")
}

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], Fault> {
        self.0.split_off(..len).ok_or_else(truncated)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let (array, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*array)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, Fault> {
        self.array().map(u8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Result<u16, Fault> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Result<u32, Fault> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u64(&mut self) -> Result<u64, Fault> {
        self.array().map(u64::from_be_bytes)
    }

    /// Bytes after a length of 32 bits. Null counts as empty.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        match self.u32()? {
            u32::MAX => Ok(&[]),
            len => self.take(len as usize),
        }
    }

    /// Bytes after a length of 16 bits. Null counts as empty.
    #[inline]
    pub(crate) fn short_bytes(&mut self) -> Result<&'a [u8], Fault> {
        match self.u16()? {
            u16::MAX => Ok(&[]),
            len => self.take(len.into()),
        }
    }

    pub(crate) fn str(&mut self) -> Result<&'a str, Fault> {
        str::from_utf8(self.short_bytes()?).map_err(|_| Fault::malformed("a string is not UTF-8"))
    }

    /// A list. Some clients omit an empty one at the end of a frame.
    pub(crate) fn list<T>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, Fault>,
    ) -> Result<Vec<T>, Fault> {
        let count = if self.0.is_empty() { 0 } else { self.u32()? as usize };
        if count > ITEMS_MAX {
            let text = format!("a list has {count} items; the limit is {ITEMS_MAX}");
            return Err(Fault::new(Code::FrameTooLarge, text));
        }
        (0..count).map(|_| item(self)).collect()
    }
}
