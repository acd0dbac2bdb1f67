//! Finds the content and the end of a request's body, in whatever pieces its bytes come.

use bytes::{Buf, BytesMut};

use super::request::{Framing, number};

/// The longest line of a chunked body: a size with its extensions, or a trailer field.
const LINE_BYTES_MAX: usize = 1_024;

/// Trailer fields at the most. They are skipped.
const TRAILERS_MAX: u8 = 16;

/// What comes next of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// So many bytes, more than none, and then the end.
    Rest(u64),
    /// The size of a chunk.
    Size,
    /// So many bytes of a chunk, and then the end of a line.
    Chunk(u64),
    /// Up to so many trailer fields, and then an empty line.
    Trailers(u8),
    Ended,
}

/// The chunks of a body are not written as RFC 9112 says.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BadChunk;

impl Body {
    pub(crate) fn new(framing: Framing) -> Body {
        match framing {
            Framing::Length(0) => Body::Ended,
            Framing::Length(len) => Body::Rest(len),
            Framing::Chunked => Body::Size,
        }
    }

    /// Takes the next piece of content off `input`; `None` if more bytes are needed, or the body has
    /// ended.
    pub(crate) fn next(&mut self, input: &mut BytesMut) -> Result<Option<BytesMut>, BadChunk> {
        loop {
            match *self {
                Body::Ended => return Ok(None),
                _ if input.is_empty() => return Ok(None),
                Body::Rest(left) | Body::Chunk(left @ 1..) => {
                    let len = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
                    *self = match (*self, left - len as u64) {
                        (Body::Rest(_), 0) => Body::Ended,
                        (Body::Rest(_), left) => Body::Rest(left),
                        (_, left) => Body::Chunk(left),
                    };
                    return Ok(Some(input.split_to(len)));
                }
                _ => {
                    let Some(line) = line(input)? else { return Ok(None) };
                    *self = self.after(line)?;
                    input.advance(line.len() + 2);
                }
            }
        }
    }

    /// The number of bytes that the client has announced and not sent yet.
    pub(crate) fn announced(self) -> u64 {
        match self {
            Body::Rest(left) | Body::Chunk(left) => left,
            Body::Size | Body::Trailers(_) | Body::Ended => 0,
        }
    }

    /// What follows a line.
    fn after(self, line: &[u8]) -> Result<Body, BadChunk> {
        match self {
            Body::Size => {
                let digits = line.split(|byte| *byte == b';').next().unwrap_or_default();
                match number(digits.trim_ascii_end(), 16).ok_or(BadChunk)? {
                    0 => Ok(Body::Trailers(TRAILERS_MAX)),
                    size => Ok(Body::Chunk(size)),
                }
            }
            Body::Chunk(_) if line.is_empty() => Ok(Body::Size),
            Body::Trailers(_) if line.is_empty() => Ok(Body::Ended),
            Body::Trailers(left @ 1..) => Ok(Body::Trailers(left - 1)),
            _ => Err(BadChunk),
        }
    }
}

/// The first line of `input` without its CR LF; `None` if it is not whole yet.
fn line(input: &[u8]) -> Result<Option<&[u8]>, BadChunk> {
    let front = &input[..input.len().min(LINE_BYTES_MAX)];
    match memchr::memchr2(b'\r', b'\n', front).map(|at| input.split_at(at)) {
        Some((line, [b'\r', b'\n', ..])) => Ok(Some(line)),
        Some((_, [b'\r'])) => Ok(None),
        None if front.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(BadChunk),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The content of a body that comes `step` bytes at a time, and the bytes behind it.
    fn read(framing: Framing, text: &str, step: usize) -> Result<(String, String), BadChunk> {
        let (mut body, mut input, mut content) = (Body::new(framing), BytesMut::new(), Vec::new());
        for bytes in text.as_bytes().chunks(step) {
            input.extend_from_slice(bytes);
            while let Some(piece) = body.next(&mut input)? {
                content.extend_from_slice(&piece);
            }
        }
        assert_eq!(body, Body::Ended, "{text:?}");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok((text(&content), text(&input)))
    }

    #[test]
    fn bodies_are_read_in_any_pieces() {
        let chunked = "2\r\nab\r\n00A ;x=y\r\n\r\n34567890\r\n0\r\nTrailer: a\r\n\r\nnext";
        for (framing, text) in
            [(Framing::Chunked, chunked), (Framing::Length(12), "ab\r\n34567890next")]
        {
            for step in 1..=text.len() {
                let expected = ("ab\r\n34567890".to_owned(), "next".to_owned());
                assert_eq!(read(framing, text, step), Ok(expected), "{step}");
            }
        }
    }

    #[test]
    fn ambiguous_chunks_are_refused() {
        let long = format!("1;{}\r\na\r\n0\r\n\r\n", "x".repeat(LINE_BYTES_MAX));
        let trailers = format!("0\r\n{}\r\n", "a: b\r\n".repeat(usize::from(TRAILERS_MAX) + 1));
        for text in [
            "\r\n\r\n",
            "1\na\r\n0\r\n\r\n",
            "1;x\na\r\n0\r\n\r\n",
            "1;x\ra\r\n0\r\n\r\n",
            "1\r\nab\r\n0\r\n\r\n",
            "1\r\na\n0\r\n\r\n",
            " 1\r\na\r\n0\r\n\r\n",
            "+1\r\na\r\n0\r\n\r\n",
            "0x1\r\na\r\n0\r\n\r\n",
            "10000000000000001\r\na\r\n0\r\n\r\n",
            "0\r\n\n",
            &long,
            &trailers,
        ] {
            for step in [1, text.len()] {
                assert_eq!(read(Framing::Chunked, text, step), Err(BadChunk), "{text:?}");
            }
        }
    }
}
