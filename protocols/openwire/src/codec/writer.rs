//! Writes the primitive fields of a frame.

use super::Text;

/// Appends fields to a buffer.
pub trait Put {
    /// An `int`.
    fn put_i32(&mut self, value: i32);
    /// A `long`.
    fn put_i64(&mut self, value: i64);
    /// Text behind a length of two bytes. Text that does not fit is shortened.
    fn put_utf(&mut self, text: Text<'_>);
    /// Text, or null.
    fn put_text(&mut self, text: Option<Text<'_>>);
    /// Text that is not null.
    fn put_str(&mut self, text: &str);
    /// Bytes behind a length of four bytes.
    fn put_sized(&mut self, bytes: &[u8]);
    /// Bytes, or null.
    fn put_bytes(&mut self, bytes: Option<&[u8]>);
    /// The beginning of an object that is not null.
    fn put_object(&mut self, kind: u8);
    /// Fields of `len` bytes that are null, false or 0.
    fn put_unset(&mut self, len: usize);
    /// A frame: its length, its type and what `fields` writes.
    fn put_frame(&mut self, kind: u8, fields: impl FnOnce(&mut Self));
    /// The frame of a command that asks for no response.
    fn put_command(&mut self, kind: u8, fields: impl FnOnce(&mut Self));
}

impl Put for Vec<u8> {
    #[inline]
    fn put_i32(&mut self, value: i32) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    #[inline]
    fn put_i64(&mut self, value: i64) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    #[inline]
    fn put_utf(&mut self, text: Text<'_>) {
        let Text(bytes) =
            if text.0.len() > usize::from(u16::MAX) { text.shortened() } else { text };
        self.extend_from_slice(&(bytes.len() as u16).to_be_bytes());
        self.extend_from_slice(bytes);
    }

    #[inline]
    fn put_text(&mut self, text: Option<Text<'_>>) {
        self.push(text.is_some().into());
        if let Some(text) = text {
            self.put_utf(text);
        }
    }

    fn put_str(&mut self, text: &str) {
        self.put_text(Some(Text(&Text::encode(text)).shortened()));
    }

    #[inline]
    fn put_sized(&mut self, bytes: &[u8]) {
        self.put_i32(bytes.len() as i32);
        self.extend_from_slice(bytes);
    }

    #[inline]
    fn put_bytes(&mut self, bytes: Option<&[u8]>) {
        self.push(bytes.is_some().into());
        if let Some(bytes) = bytes {
            self.put_sized(bytes);
        }
    }

    #[inline]
    fn put_object(&mut self, kind: u8) {
        self.extend_from_slice(&[1, kind]);
    }

    #[inline]
    fn put_unset(&mut self, len: usize) {
        self.resize(self.len() + len, 0);
    }

    #[inline]
    fn put_frame(&mut self, kind: u8, fields: impl FnOnce(&mut Self)) {
        let start = self.len();
        self.extend_from_slice(&[0, 0, 0, 0, kind]);
        fields(self);
        let len = (self.len() - start - 4) as u32;
        self[start..start + 4].copy_from_slice(&len.to_be_bytes());
    }

    #[inline]
    fn put_command(&mut self, kind: u8, fields: impl FnOnce(&mut Self)) {
        self.put_frame(kind, |out| {
            out.put_unset(5); // commandId, responseRequired
            fields(out);
        });
    }
}
