//! WebSocket messages for STOMP: one for each STOMP frame, of text if the frame is UTF-8.
//!
//! RabbitMQ does the same, and some clients read each message as one frame. A text message that is
//! not UTF-8 would end the connection (RFC 6455, section 8.1), so frames with other bodies are sent
//! as binary messages, which clients accept as well.

use std::io::IoSlice;

/// A position in a stream of STOMP frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    /// Before a frame, or among the line ends between two.
    #[default]
    Between,
    /// Directly after a frame.
    Ended,
    /// In the header lines, with what is known of the current line and of the content length.
    Head { line: Line, content_length: Option<u64> },
    /// In a body with so many bytes left, which a zero follows.
    Body(u64),
    /// In a body that ends with the first zero.
    Open,
}

/// The current header line, which may be `content-length`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Line {
    /// The first so many bytes of that name.
    Name(usize),
    /// Its value so far.
    Length(u64),
    /// Another header.
    Other,
}

const NAME: &[u8] = b"content-length:";

/// Finds the ends of frames.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cutter(Place);

impl Cutter {
    /// Whether `slices` begin with the line feed after a frame. A message needs no such separator,
    /// and ActiveMQ sends none.
    pub(crate) fn skip_trailer(&mut self, slices: &[IoSlice<'_>]) -> bool {
        let skips =
            self.0 == Place::Ended && slices.iter().find_map(|it| it.first()) == Some(&b'\n');
        if skips {
            self.0 = Place::Between;
        }
        skips
    }

    /// Reads `bytes` up to the end of a frame, or of the line ends between two; returns its offset,
    /// or `None` if it is not in `bytes`.
    pub(crate) fn cut(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut at = 0;
        while at < bytes.len() {
            match &mut self.0 {
                Place::Ended => self.0 = Place::Between,
                Place::Between if matches!(bytes[at], b'\n' | b'\r') => {
                    let ends = bytes[at..].iter().take_while(|byte| matches!(byte, b'\n' | b'\r'));
                    return Some(at + ends.count());
                }
                // The first line is the command.
                Place::Between => {
                    self.0 = Place::Head { line: Line::Other, content_length: None };
                }
                Place::Head { line, content_length } => {
                    let byte = bytes[at];
                    at += 1;
                    if byte != b'\n' {
                        line.read(byte);
                        continue;
                    }
                    match *line {
                        Line::Name(0) => {
                            self.0 = content_length.map_or(Place::Open, Place::Body);
                            continue;
                        }
                        // The first one counts (1.2, "Repeated Header Entries").
                        Line::Length(length) => *content_length = content_length.or(Some(length)),
                        Line::Name(_) | Line::Other => {}
                    }
                    *line = Line::Name(0);
                }
                Place::Body(left) => {
                    let part = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len() - at);
                    *left -= part as u64;
                    at += part;
                    if at < bytes.len() {
                        self.0 = Place::Ended;
                        return Some(at + 1);
                    }
                }
                Place::Open => {
                    let end = memchr::memchr(0, &bytes[at..])?;
                    self.0 = Place::Ended;
                    return Some(at + end + 1);
                }
            }
        }
        None
    }

    /// The first message in `slices`. If they contain only a part of a frame, that part is a
    /// message.
    pub(crate) fn next(&mut self, slices: &[IoSlice<'_>]) -> Message {
        let mut message = Message { len: 0, is_text: true, is_whole: false };
        let mut text = Utf8::default();
        for slice in slices.iter().filter(|slice| !slice.is_empty()) {
            let end = self.cut(slice);
            let part = &slice[..end.unwrap_or(slice.len())];
            message.is_text = message.is_text && text.take(part);
            message.len += part.len();
            if end.is_some() {
                message.is_whole = true;
                break;
            }
        }
        message.is_text &= text.is_whole();
        message
    }
}

/// A message to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) len: usize,
    pub(crate) is_text: bool,
    /// Whether it contains whole frames only.
    pub(crate) is_whole: bool,
}

impl Line {
    fn read(&mut self, byte: u8) {
        *self = match *self {
            Line::Name(at) if NAME[at] == byte && at + 1 == NAME.len() => Line::Length(0),
            Line::Name(at) if NAME[at] == byte => Line::Name(at + 1),
            Line::Length(length) if byte.is_ascii_digit() => {
                Line::Length(length.saturating_mul(10).saturating_add(u64::from(byte - b'0')))
            }
            // Spaces before the value (STOMP 1.0) and carriage returns (1.2).
            Line::Length(length) if matches!(byte, b' ' | b'\r') => Line::Length(length),
            Line::Name(0) if byte == b'\r' => Line::Name(0),
            _ => Line::Other,
        };
    }
}

/// Verifies that bytes which arrive in pieces are UTF-8.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Utf8 {
    /// The beginning of a character that was cut at the end of a piece.
    cut: [u8; 4],
    len: usize,
}

impl Utf8 {
    /// Whether `bytes` are valid after those before them.
    pub(crate) fn take(&mut self, mut bytes: &[u8]) -> bool {
        while self.len > 0 {
            let Some((&first, rest)) = bytes.split_first() else { return true };
            // A character has at most four bytes, so no more than three are ever left over.
            self.cut[self.len] = first;
            self.len += 1;
            bytes = rest;
            match std::str::from_utf8(&self.cut[..self.len]) {
                Ok(_) => self.len = 0,
                Err(error) if error.error_len().is_some() => return false,
                Err(_) => {}
            }
        }
        match std::str::from_utf8(bytes) {
            Ok(_) => true,
            Err(error) if error.error_len().is_some() => false,
            Err(error) => {
                let cut = &bytes[error.valid_up_to()..];
                self.cut[..cut.len()].copy_from_slice(cut);
                self.len = cut.len();
                true
            }
        }
    }

    /// Whether the last character is complete.
    pub(crate) fn is_whole(&self) -> bool {
        self.len == 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The messages for `bytes`, which are passed in slices of this size.
    fn messages(bytes: &[u8], piece: usize) -> Vec<(Vec<u8>, bool)> {
        let (mut cutter, mut at, mut found) = (Cutter::default(), 0, Vec::new());
        while at < bytes.len() {
            let slices: Vec<_> = bytes[at..].chunks(piece).map(IoSlice::new).collect();
            let message = cutter.next(&slices);
            found.push((bytes[at..at + message.len].to_vec(), message.is_text));
            at += message.len;
        }
        found
    }

    #[test]
    fn each_frame_is_a_message_however_it_is_sliced() {
        let frames = [
            (&b"CONNECTED\nversion:1.2\n\n\0"[..], true),
            (b"\n\n", true),
            ("MESSAGE\nname:\u{e4}\ncontent-length:5\n\na\0b\0c\0".as_bytes(), true),
            (b"MESSAGE\ncontent-length:2\n\n\xff\n\0", false),
            (b"MESSAGE\ncontent-length: 1\ncontent-length:7\n\nx\0", true),
            (b"MESSAGE\nx-content-length:3\ncontent-lengths:3\n\n\0", true),
            (b"MESSAGE\ncontent-length:0\n\n\0", true),
            (b"ERROR\nmessage:no\n\nnothing\n\0", true),
        ];
        let all: Vec<u8> = frames.iter().flat_map(|(frame, _)| *frame).copied().collect();
        let expected: Vec<_> =
            frames.iter().map(|(frame, is_text)| (frame.to_vec(), *is_text)).collect();
        for piece in (3..20).chain([all.len()]) {
            assert_eq!(messages(&all, piece), expected, "by {piece}");
        }
    }

    #[test]
    fn partial_frame_continues_in_another_message() {
        let mut cutter = Cutter::default();
        let pieces = ["MESSAGE\ncontent-len".as_bytes(), b"gth:4\n\na\0", b"b\xc3", b"\0\n"];
        let cut = pieces.map(|piece| cutter.next(&[IoSlice::new(piece)]));
        let message = |len, is_text, is_whole| Message { len, is_text, is_whole };
        assert_eq!(
            cut,
            [
                message(19, true, false),
                message(9, true, false),
                message(2, false, false),
                message(1, true, true),
            ]
        );
        assert_eq!(cutter.next(&[IoSlice::new(b"\n")]), message(1, true, true));
    }

    proptest! {
        #[test]
        fn utf8_check_is_independent_of_pieces(
            bytes in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..12),
                any::<String>().prop_map(String::into_bytes),
            ],
            piece in 1..6usize,
        ) {
            let mut utf8 = Utf8::default();
            let is_text = bytes.chunks(piece).all(|piece| utf8.take(piece)) && utf8.is_whole();
            prop_assert_eq!(is_text, std::str::from_utf8(&bytes).is_ok());
        }
    }
}
