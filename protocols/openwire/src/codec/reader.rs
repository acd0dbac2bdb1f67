//! Reads the primitive fields of a frame.

use super::{Malformed, Text};

/// What is left of a frame. Every method fails if its field is cut short.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// The next `len` bytes.
    #[inline]
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..len).ok_or(Malformed::Truncated)
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    /// A byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_be_bytes)
    }

    /// A boolean.
    #[inline]
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        Ok(self.u8()? != 0)
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_be_bytes)
    }

    /// An `int`.
    #[inline]
    pub fn i32(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i64(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    /// Text behind a length of two bytes.
    #[inline]
    pub(crate) fn utf(&mut self) -> Result<Text<'a>, Malformed> {
        let len = self.u16()?;
        self.take(len.into()).map(Text)
    }

    /// Bytes behind a length of four bytes.
    #[inline]
    pub fn sized(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.i32()?.cast_unsigned();
        self.take(len as usize)
    }

    /// Text, or null.
    #[inline]
    pub fn text(&mut self) -> Result<Option<Text<'a>>, Malformed> {
        if self.bool()? { self.utf().map(Some) } else { Ok(None) }
    }

    /// Bytes, or null.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        if self.bool()? { self.sized().map(Some) } else { Ok(None) }
    }

    /// The type of the object that follows, or null.
    #[inline]
    pub fn object(&mut self) -> Result<Option<u8>, Malformed> {
        if self.bool()? { self.u8().map(Some) } else { Ok(None) }
    }

    /// Whether an object of the type `kind` follows, rather than null.
    #[inline]
    pub(crate) fn has(&mut self, kind: u8) -> Result<bool, Malformed> {
        match self.object()? {
            Some(other) if other != kind => Err(Malformed::Type(other)),
            found => Ok(found.is_some()),
        }
    }
}
