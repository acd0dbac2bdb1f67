//! The head of an HTTP/1 request (RFC 9112). `httparse` reads its syntax.
//!
//! A proxy in front of the broker must find the same end of each request, or one client's bytes
//! could pass as another's request. So whatever can be read in two ways is refused.

use std::mem::MaybeUninit;
use std::ops::Range;

use bytes::BytesMut;
use hyper::Uri;

use crate::common::transport::{HEAD_BYTES_MAX, Head, Headers};

/// Header fields at the most.
const FIELDS_MAX: usize = 100;

/// Why bytes are no request. The client is told, and the connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed {
    pub(super) status: u16,
    pub(super) text: &'static str,
}

const TOO_LARGE: Malformed = Malformed {
    status: 431,
    text: "The head of a request must have at most 16 KiB and 100 header fields.",
};

const fn bad(text: &'static str) -> Malformed {
    Malformed { status: 400, text }
}

/// How the end of a body is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// It has so many bytes.
    Length(u64),
    Chunked,
}

/// The head of a request.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) headers: Headers,
    method: Range<u16>,
    target: Target,
    pub(crate) framing: Framing,
    /// The client waits for `100 Continue` before it sends the body.
    pub(super) expects_continue: bool,
    /// The client may send another request on the connection.
    pub(super) keeps_alive: bool,
    pub(super) is_http_10: bool,
}

#[derive(Debug)]
enum Target {
    /// `/`, as nearly every request has it.
    Root,
    Other(Box<Uri>),
}

impl Request {
    /// Takes a head off the front of `input`; `None` if more bytes are needed.
    ///
    /// # Errors
    /// If the bytes are no request, or its end is ambiguous.
    pub(crate) fn take(input: &mut BytesMut) -> Result<Option<Request>, Malformed> {
        let bytes = &input[..input.len().min(HEAD_BYTES_MAX)];
        let mut room = [const { MaybeUninit::uninit() }; FIELDS_MAX];
        let mut parsed = httparse::Request::new(&mut []);
        let len = match parsed.parse_with_uninit_headers(bytes, &mut room).map_err(explain)? {
            httparse::Status::Complete(len) => len,
            httparse::Status::Partial if bytes.len() == HEAD_BYTES_MAX => return Err(TOO_LARGE),
            httparse::Status::Partial => return Ok(None),
        };
        if memchr::memchr_iter(b'\n', &bytes[..len]).any(|at| !bytes[..at].ends_with(b"\r")) {
            return Err(bad("Lines of a request must end with CR LF."));
        }
        // `httparse` returns parts of `bytes`, which has fewer than 64 KiB.
        let place = |part: &[u8]| match part {
            [] => 0..0,
            _ => {
                let start = (part.as_ptr().addr() - bytes.as_ptr().addr()) as u16;
                start..start + part.len() as u16
            }
        };
        let method = place(parsed.method.unwrap_or_default().as_bytes());
        let target = match parsed.path.unwrap_or_default() {
            "/" => Target::Root,
            other => Target::Other(Box::new(other.parse().map_err(|_| BAD_TARGET)?)),
        };
        let is_http_10 = parsed.version == Some(0);
        let fields = parsed.headers.iter();
        let fields: Vec<_> = fields.map(|h| (place(h.name.as_bytes()), place(h.value))).collect();
        let mut head = input.split_to(len);
        for (name, _) in &fields {
            head[name.start.into()..name.end.into()].make_ascii_lowercase();
        }
        let headers = Headers::new(head.freeze(), fields, is_http_10);
        let says = |name, word| has_word(&headers, name, word);
        Ok(Some(Request {
            framing: framing(&headers, is_http_10)?,
            expects_continue: !is_http_10 && says("expect", "100-continue"),
            keeps_alive: !says("connection", "close")
                && (!is_http_10 || says("connection", "keep-alive")),
            is_http_10,
            method,
            target,
            headers,
        }))
    }

    /// The head as the endpoint sees it.
    pub(crate) fn head(&self) -> Head<'_> {
        let (path, query) = match &self.target {
            Target::Root => ("/", ""),
            Target::Other(uri) => (uri.path(), uri.query().unwrap_or_default()),
        };
        // `httparse` has checked that it is ASCII.
        let method = std::str::from_utf8(self.headers.bytes(&self.method)).unwrap_or_default();
        Head { method, path, query, headers: &self.headers }
    }
}

const BAD_TARGET: Malformed = bad("The URL of the request is not valid.");

fn explain(error: httparse::Error) -> Malformed {
    match error {
        httparse::Error::TooManyHeaders => TOO_LARGE,
        httparse::Error::HeaderName => bad("The name of a header field is not valid."),
        httparse::Error::HeaderValue => bad("The value of a header field is not valid."),
        httparse::Error::Version => bad("Only HTTP/1.0, HTTP/1.1 and HTTP/2 are served."),
        _ => bad("This is no HTTP request. If the client uses TLS, connect to the listener awss."),
    }
}

/// Whether the field `name`, a list with commas, has `word`.
fn has_word(headers: &Headers, name: &str, word: &str) -> bool {
    let mut words = headers.all(name).flat_map(|value| value.split(|byte| *byte == b','));
    words.any(|each| each.trim_ascii().eq_ignore_ascii_case(word.as_bytes()))
}

fn framing(headers: &Headers, is_http_10: bool) -> Result<Framing, Malformed> {
    let (mut lengths, mut codings) =
        (headers.all("content-length"), headers.all("transfer-encoding"));
    match (lengths.next(), codings.next()) {
        (None, None) => Ok(Framing::Length(0)),
        (Some(length), None) if lengths.next().is_none() => number(length, 10)
            .map(Framing::Length)
            .ok_or(bad("Content-Length must be a decimal number.")),
        (None, Some(coding)) if codings.next().is_none() && !is_http_10 => {
            let is_chunked = coding.eq_ignore_ascii_case(b"chunked");
            is_chunked.then_some(Framing::Chunked).ok_or(bad("Transfer-Encoding must be chunked."))
        }
        _ => Err(bad(
            "A request may have either one Content-Length or, in HTTP/1.1, one Transfer-Encoding.",
        )),
    }
}

/// The value of digits, without a sign or spaces.
pub(super) fn number(digits: &[u8], radix: u32) -> Option<u64> {
    let add = |sum: u64, digit: &u8| {
        sum.checked_mul(radix.into())?.checked_add(char::from(*digit).to_digit(radix)?.into())
    };
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(text: &str) -> Result<Option<Request>, Malformed> {
        Request::take(&mut BytesMut::from(text))
    }

    fn request(text: &str) -> Request {
        take(text).expect("valid").expect("whole")
    }

    #[test]
    fn a_head_is_read_once_it_is_whole() {
        let text =
            "POST /a%20b?c=d HTTP/1.1\r\nHost: x\r\nX-Two: 1\r\nEmpty:\r\nx-TWO:  2 \r\n\r\n";
        for len in 0..text.len() {
            assert!(matches!(take(&text[..len]), Ok(None)), "{len}");
        }
        let mut input = BytesMut::from(&*format!("{text}next"));
        let request = Request::take(&mut input).expect("valid").expect("whole");
        let Head { method, path, query, headers } = request.head();
        assert_eq!((method, path, query, &input[..]), ("POST", "/a%20b", "c=d", &b"next"[..]));
        assert_eq!(headers.all("x-two").collect::<Vec<_>>(), [b"1", b"2"]);
        assert_eq!((headers.text("empty"), headers.text("none")), (Some(""), None));
    }

    #[test]
    fn proxies_may_send_whole_urls() {
        let request = request("GET http://queues.example/1/a?b HTTP/1.1\r\n\r\n");
        assert_eq!((request.head().path, request.head().query), ("/1/a", "b"));
    }

    #[test]
    fn connections_are_kept_by_version_and_header() {
        for (version, field, is_kept) in [
            ("1.1", "a: b", true),
            ("1.1", "Connection: TE, Close", false),
            ("1.0", "a: b", false),
            ("1.0", "Connection: Keep-Alive", true),
        ] {
            let request = request(&format!("GET / HTTP/{version}\r\n{field}\r\n\r\n"));
            assert_eq!(request.keeps_alive, is_kept, "{version} {field}");
        }
    }

    #[test]
    fn ambiguous_requests_are_refused() {
        let framing = |fields: &str| {
            let taken = take(&format!("POST / HTTP/1.1\r\n{fields}\r\n\r\n"));
            taken.map(|request| request.expect("whole").framing).map_err(|why| why.status)
        };
        assert_eq!(framing("Content-Length: 012"), Ok(Framing::Length(12)));
        assert_eq!(framing("Transfer-Encoding: Chunked"), Ok(Framing::Chunked));
        for fields in [
            "Content-Length: 1\r\nContent-Length: 1",
            "Content-Length: 1, 1",
            "Content-Length: +1",
            "Content-Length: -1",
            "Content-Length: 0x1",
            "Content-Length:",
            "Content-Length: 18446744073709551616",
            "Content-Length : 1",
            "Content-Length: 1\r\nTransfer-Encoding: chunked",
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
            "Transfer-Encoding: gzip, chunked",
            "Transfer-Encoding: identity",
            "A: b\r\n Transfer-Encoding: chunked",
            "A: b\nContent-Length: 1",
            "A: b\rContent-Length: 1",
            "A: b\0",
        ] {
            assert_eq!(framing(fields), Err(400), "{fields:?}");
        }
        assert!(take("POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n").is_err());
        assert_eq!(framing(&format!("A: {}", "a".repeat(HEAD_BYTES_MAX))), Err(431));
        assert_eq!(framing(&["A: b"; FIELDS_MAX + 1].join("\r\n")), Err(431));
    }
}
