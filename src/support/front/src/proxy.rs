//! The PROXY protocol, versions 1 and 2: a header in which a proxy sends the address of its client.
//!
//! Only the header is read from the socket, so that TLS or a protocol can read what follows:
//! [`Header::wants`] returns how many of the next bytes certainly belong to it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The beginning of a header of version 2 (section 2.2).
pub const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// The beginning of a header of version 1 (section 2.1).
const WORD: &[u8] = b"PROXY ";

/// The longest header of version 1, with its line end.
const LINE_BYTES_MAX: usize = 107;

/// The length of the fixed part of a header of version 2.
const FIXED_BYTES: usize = 16;

/// The accepted length of the rest of a header of version 2: addresses, of which those of Unix
/// sockets are the longest, and details of the client's TLS.
const REST_BYTES_MAX: usize = 16 * 1024;

/// The source of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A client with this address.
    Client(SocketAddr),
    /// A client whose address the proxy does not know.
    Unknown,
    /// The proxy itself, for a health check.
    Proxy,
}

/// Why a header is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wrong {
    /// Other bytes came first.
    #[error("the connection does not begin with a PROXY header")]
    None,
    /// A line that is too long.
    #[error("a PROXY header of version 1 has more than 107 bytes")]
    Endless,
    /// A malformed line.
    #[error(
        "a PROXY header of version 1 is malformed: it should be `PROXY TCP4|TCP6 source destination source-port destination-port` or `PROXY UNKNOWN`"
    )]
    Line,
    /// Another version than 2.
    #[error("the binary PROXY header has a version other than 2")]
    Version,
    /// An unknown command.
    #[error("a PROXY header of version 2 has a command other than LOCAL and PROXY")]
    Command,
    /// A length that is too short for the addresses.
    #[error("a PROXY header of version 2 is too short for its addresses")]
    Short,
    /// A length beyond the limit.
    #[error("a PROXY header of version 2 announces more than 16 KiB")]
    Long,
    /// Unreadable TLS details.
    #[error("a PROXY header of version 2 has a truncated, repeated or non-UTF-8 TLV")]
    Tlv,
}

/// Decodes a header.
#[derive(Clone, Debug)]
pub struct Header {
    /// The bytes so far, up to the end of the TCP addresses.
    bytes: [u8; LINE_BYTES_MAX],
    len: usize,
    /// The bytes after them.
    rest: Vec<u8>,
}

impl Default for Header {
    fn default() -> Header {
        Header { bytes: [0; LINE_BYTES_MAX], len: 0, rest: Vec::new() }
    }
}

impl Header {
    /// How many of the next bytes certainly belong to the header; at least 1 until it is complete.
    #[must_use]
    pub fn wants(&self) -> usize {
        const SHORTEST: usize = b"PROXY UNKNOWN\r\n".len();
        match &self.bytes[..self.len] {
            [] => SHORTEST,
            [b'P', ..] if self.len < SHORTEST => SHORTEST - self.len,
            [b'P', .., b'\r'] => 1,
            [b'P', ..] => (LINE_BYTES_MAX - self.len).min(2),
            _ if self.len < FIXED_BYTES => FIXED_BYTES - self.len,
            _ if self.len < FIXED_BYTES + self.kept() => FIXED_BYTES + self.kept() - self.len,
            _ => self.announced() - self.kept() - self.rest.len(),
        }
    }

    /// Takes the next `bytes`, at most [`Header::wants`]; returns the source once the header is
    /// complete.
    ///
    /// # Errors
    /// If the header is malformed. No more bytes may be taken then.
    ///
    /// # Panics
    /// If there are more `bytes` than are wanted.
    pub fn take(&mut self, bytes: &[u8]) -> Result<Option<Source>, Wrong> {
        assert!(bytes.len() <= self.wants(), "took {} bytes", bytes.len());
        if self.is_binary() && self.len == FIXED_BYTES + self.kept() {
            self.rest.extend_from_slice(bytes);
        } else {
            self.bytes[self.len..][..bytes.len()].copy_from_slice(bytes);
            self.len += bytes.len();
        }
        match self.bytes[..self.len] {
            [] => Ok(None),
            [b'P', ..] => self.line(),
            _ => self.binary(),
        }
    }

    /// The TLVs of a complete header. Empty unless it has version 2 and a TCP client.
    pub fn tlvs(&self) -> &[u8] {
        if self.is_binary() && self.kept() > 0 { &self.rest } else { &[] }
    }

    /// Whether this is a header of version 2 with a complete fixed part.
    fn is_binary(&self) -> bool {
        self.len >= FIXED_BYTES && self.bytes[0] == SIGNATURE[0]
    }

    /// Parses the line, if it is complete.
    fn line(&self) -> Result<Option<Source>, Wrong> {
        let taken = &self.bytes[..self.len];
        if !WORD.starts_with(&taken[..self.len.min(WORD.len())]) {
            return Err(Wrong::None);
        }
        let Some(line) = taken.strip_suffix(b"\r\n") else {
            return match self.len {
                // It is allowed at the end only.
                _ if taken.contains(&b'\n') => Err(Wrong::Line),
                LINE_BYTES_MAX => Err(Wrong::Endless),
                _ => Ok(None),
            };
        };
        let line = line.get(WORD.len()..).and_then(|line| std::str::from_utf8(line).ok());
        line.and_then(source_of_line).map(Some).ok_or(Wrong::Line)
    }

    /// The announced length of the rest after the fixed part.
    fn announced(&self) -> usize {
        usize::from(u16::from_be_bytes([self.bytes[14], self.bytes[15]]))
    }

    /// The length of the addresses, if they are of TCP; others are skipped.
    fn kept(&self) -> usize {
        match (self.bytes[12] & 0x0F, self.bytes[13]) {
            (1, 0x11) => 12,
            (1, 0x21) => 36,
            _ => 0,
        }
    }

    fn binary(&self) -> Result<Option<Source>, Wrong> {
        if !SIGNATURE.starts_with(&self.bytes[..self.len.min(SIGNATURE.len())]) {
            return Err(Wrong::None);
        }
        if self.len < FIXED_BYTES {
            return Ok(None);
        }
        let (version, command) = (self.bytes[12] >> 4, self.bytes[12] & 0x0F);
        let (announced, kept) = (self.announced(), self.kept());
        match (version, command) {
            (2, 0 | 1) => {}
            (2, _) => return Err(Wrong::Command),
            _ => return Err(Wrong::Version),
        }
        if announced < kept {
            return Err(Wrong::Short);
        }
        if announced > REST_BYTES_MAX {
            return Err(Wrong::Long);
        }
        if self.len < FIXED_BYTES + kept || self.rest.len() < announced - kept {
            return Ok(None);
        }
        Ok(Some(self.source(command)))
    }

    /// The source in a complete header of version 2.
    fn source(&self, command: u8) -> Source {
        let addresses = &self.bytes[FIXED_BYTES..self.len];
        let client = match addresses.len() {
            12 => {
                let ip = addresses.first_chunk::<4>().map(|ip| IpAddr::from(Ipv4Addr::from(*ip)));
                ip.map(|ip| (ip, &addresses[8..10]))
            }
            36 => {
                let ip = addresses.first_chunk::<16>().map(|ip| IpAddr::from(Ipv6Addr::from(*ip)));
                ip.map(|ip| (ip, &addresses[32..34]))
            }
            _ => None,
        };
        match client {
            _ if command == 0 => Source::Proxy,
            Some((ip, port)) => {
                Source::Client(SocketAddr::new(ip, u16::from_be_bytes([port[0], port[1]])))
            }
            None => Source::Unknown,
        }
    }
}

/// The source in a line of version 1, without `PROXY `.
fn source_of_line(line: &str) -> Option<Source> {
    let mut words = line.split(' ');
    let family = words.next()?;
    if family == "UNKNOWN" {
        // The rest of the line is to be ignored.
        return Some(Source::Unknown);
    }
    let (source, destination) = (words.next()?, words.next()?);
    let address = |word: &str| -> Option<IpAddr> {
        match family {
            "TCP4" => word.parse::<Ipv4Addr>().ok().map(IpAddr::from),
            "TCP6" => word.parse::<Ipv6Addr>().ok().map(IpAddr::from),
            _ => None,
        }
    };
    let (source, _) = (address(source)?, address(destination)?);
    let (port, _) = (port(words.next()?)?, port(words.next()?)?);
    words.next().is_none().then(|| Source::Client(SocketAddr::new(source, port)))
}

/// Parses a decimal port without a sign or leading zeros.
fn port(word: &str) -> Option<u16> {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_digit());
    let is_short = word == "0" || !word.starts_with('0');
    if is_plain && is_short { word.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reads the header at the beginning of `bytes` in pieces of at most `piece` bytes; also
    /// returns its length.
    fn read(bytes: &[u8], piece: usize) -> Result<Option<(Source, usize)>, Wrong> {
        let (mut header, mut at) = (Header::default(), 0);
        while at < bytes.len() {
            let end = (at + header.wants().min(piece)).min(bytes.len());
            assert!(end > at, "more is wanted until it is over");
            let source = header.take(&bytes[at..end])?;
            at = end;
            if let Some(source) = source {
                return Ok(Some((source, at)));
            }
        }
        Ok(None)
    }

    fn binary(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let len = u16::try_from(rest.len()).expect("short").to_be_bytes();
        [SIGNATURE, &[0x20 | command, family], &len, rest].concat()
    }

    fn client(text: &str) -> Source {
        Source::Client(text.parse().expect("an address"))
    }

    const V4: [u8; 12] = [192, 0, 2, 7, 10, 0, 0, 1, 0xC0, 0, 0x16, 0x28];

    #[test]
    fn headers_give_the_source() {
        let mut v6 = [0; 36];
        v6[..2].copy_from_slice(&[0x20, 0x01]);
        v6[15] = 9;
        v6[33] = 80;
        let noop = [4, 0, 1, 0, 0x20, 0, 2, 1, 1];
        for (bytes, expected) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 49152 5672\r\n".to_vec(), client("192.0.2.7:49152")),
            (b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n".to_vec(), client("[2001:db8::1]:1")),
            (b"PROXY UNKNOWN\r\n".to_vec(), Source::Unknown),
            (b"PROXY UNKNOWN ffff::1 what ever\r\n".to_vec(), Source::Unknown),
            (binary(1, 0x11, &V4), client("192.0.2.7:49152")),
            (binary(1, 0x11, &[&V4[..], &noop].concat()), client("192.0.2.7:49152")),
            (binary(1, 0x21, &v6), client("[2001::9]:80")),
            (binary(0, 0, &[]), Source::Proxy),
            (binary(0, 0x11, &V4), Source::Proxy),
            (binary(1, 0, &noop), Source::Unknown),
            (binary(1, 0x31, &[7; 216]), Source::Unknown),
            (binary(1, 0x12, &V4), Source::Unknown),
            (binary(1, 0xFF, &[7; 300]), Source::Unknown),
        ] {
            for piece in 1..=bytes.len() {
                let followed = [&bytes[..], b"AMQP\0\0\x09\x01"].concat();
                let read = read(&followed, piece);
                assert_eq!(read, Ok(Some((expected, bytes.len()))), "{bytes:?} by {piece}");
            }
            for end in 0..bytes.len() {
                assert_eq!(read(&bytes[..end], 1000), Ok(None), "{bytes:?} to {end}");
            }
        }
    }

    #[test]
    fn malformed_headers_are_refused_with_the_reason() {
        let long = [b"PROXY TCP4 ", &[b'1'; 200][..]].concat();
        let mut version = binary(1, 0x11, &V4);
        version[12] = 0x11;
        for (bytes, expected) in [
            (b"AMQP\0\0\x09\x01".to_vec(), Wrong::None),
            (b"PROXYISH".to_vec(), Wrong::None),
            (b"\r\n\r\n\0\r\nQUIT\r".to_vec(), Wrong::None),
            (long, Wrong::Endless),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 1 2\n more".to_vec(), Wrong::Line),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 1\r\n".to_vec(), Wrong::Line),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 1 2 3\r\n".to_vec(), Wrong::Line),
            (b"PROXY TCP4 192.0.2.07 10.0.0.1 1 2\r\n".to_vec(), Wrong::Line),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 65536 2\r\n".to_vec(), Wrong::Line),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 +1 2\r\n".to_vec(), Wrong::Line),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 01 2\r\n".to_vec(), Wrong::Line),
            (b"PROXY TCP4  192.0.2.7 10.0.0.1 1 2\r\n".to_vec(), Wrong::Line),
            (b"PROXY TCP6 192.0.2.7 10.0.0.1 1 2\r\n".to_vec(), Wrong::Line),
            (b"PROXY UDP4 192.0.2.7 10.0.0.1 1 2\r\n".to_vec(), Wrong::Line),
            (version, Wrong::Version),
            (binary(2, 0x11, &V4), Wrong::Command),
            (binary(1, 0x11, &V4[..11]), Wrong::Short),
            (binary(1, 0x21, &V4), Wrong::Short),
            (binary(1, 0, &[0; REST_BYTES_MAX + 1]), Wrong::Long),
        ] {
            for piece in [1, 2, 7, 1000] {
                assert_eq!(read(&bytes, piece), Err(expected), "{bytes:?} by {piece}");
            }
        }
    }

    proptest! {
        #[test]
        fn result_is_independent_of_pieces(header in headers(), piece in 1..40usize) {
            let whole = read(&header, usize::MAX);
            prop_assert_eq!(read(&header, piece), whole);
            if let Ok(Some((_, len))) = whole {
                // What follows does not matter.
                prop_assert_eq!(read(&header[..len], piece), whole);
            }
        }
    }

    /// Headers, most of them with some bytes changed.
    fn headers() -> impl Strategy<Value = Vec<u8>> {
        let line = "PROXY (TCP4 [0-9.]{7,15} 10.0.0.1|TCP6 [0-9a-f:]{2,9} ::1|UNKNOWN[a-z ]{0,90}) \
                    [0-9]{1,6} 5672\r\n";
        let line = line.prop_map(String::into_bytes);
        let rest = prop::collection::vec(any::<u8>(), 0..300);
        let family = prop::sample::select(vec![0, 0x11, 0x12, 0x21, 0x31, 0x77]);
        let binary = (0..3u8, family, rest).prop_map(|(c, family, rest)| binary(c, family, &rest));
        let change = prop::option::of((0..20usize, any::<u8>()));
        let tail = prop::collection::vec(any::<u8>(), 0..20);
        (prop_oneof![line, binary], change, tail).prop_map(|(mut header, change, tail)| {
            if let Some((at, byte)) = change {
                header[at % 15] = byte;
            }
            header.extend_from_slice(&tail);
            header
        })
    }
}
