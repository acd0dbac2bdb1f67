//! The header that has the offset of a message from a stream
//! (<https://www.rabbitmq.com/docs/streams#consuming>).

use isthmus_model::stream::{OFFSET, Offset};

use super::head::flag;
use super::reader::{Malformed, Reader};
use super::table::{self, Entries};

/// Appends `head` with the header [`OFFSET`], which replaces the publisher's. Everything else is
/// copied without being decoded.
pub fn write_with_offset(out: &mut Vec<u8>, head: &[u8], offset: Offset) {
    // A head that cannot be read is delivered as it is: it was checked when it was published.
    let Ok(Parts { flags, before, headers, after }) = Parts::of(head) else {
        return out.extend_from_slice(head);
    };
    out.extend_from_slice(&(flags | flag::HEADERS).to_be_bytes());
    out.extend_from_slice(before);
    table::with_length(out, |out| {
        if table::find(headers, OFFSET).is_none() {
            out.extend_from_slice(headers);
        } else {
            let entries = Entries::new(headers).map_while(Result::ok);
            let others = entries.filter(|entry| entry.name != OFFSET.as_bytes());
            others.for_each(|entry| out.extend_from_slice(entry.raw));
        }
        table::write_short_string(out, OFFSET.as_bytes());
        out.push(b'l');
        out.extend_from_slice(&offset.to_be_bytes());
    });
    out.extend_from_slice(after);
}

/// A head, split at its headers table.
struct Parts<'a> {
    flags: u16,
    before: &'a [u8],
    /// Without its length.
    headers: &'a [u8],
    after: &'a [u8],
}

impl<'a> Parts<'a> {
    fn of(head: &'a [u8]) -> Result<Parts<'a>, Malformed> {
        let mut r = Reader::new(head);
        let flags = r.u16()?;
        for bit in [flag::CONTENT_TYPE, flag::CONTENT_ENCODING] {
            if flags & bit != 0 {
                r.short_string()?;
            }
        }
        let before = &head[2..head.len() - r.rest().len()];
        let headers = if flags & flag::HEADERS == 0 { &[][..] } else { r.long_string()? };
        Ok(Parts { flags, before, headers, after: r.rest() })
    }
}
