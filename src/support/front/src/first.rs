//! What a client speaks, by its first bytes.

/// Bytes that tell any protocol: no more are ever waited for.
pub const FIRST_BYTES_MAX: usize = 16;

/// The first byte of a TLS handshake (RFC 8446, section 5.1).
pub const TLS_HANDSHAKE: u8 = 0x16;

/// How clients of a protocol begin: with one word, or with two that have a gap between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstBytes {
    word: &'static [u8],
    /// Bytes of any value behind the word.
    gap: usize,
    second: &'static [u8],
}

impl FirstBytes {
    /// Clients begin with `word`.
    ///
    /// # Panics
    /// If it is empty or longer than [`FIRST_BYTES_MAX`].
    #[must_use]
    pub const fn word(word: &'static [u8]) -> FirstBytes {
        FirstBytes::words(word, 0, &[])
    }

    /// Clients begin with `word`, `gap` bytes of any value and `second`.
    ///
    /// # Panics
    /// If `word` is empty, or all of it is longer than [`FIRST_BYTES_MAX`].
    #[must_use]
    pub const fn words(word: &'static [u8], gap: usize, second: &'static [u8]) -> FirstBytes {
        let first_bytes = FirstBytes { word, gap, second };
        assert!(!word.is_empty(), "every client would begin like that");
        assert!(first_bytes.len() <= FIRST_BYTES_MAX, "more bytes than are waited for");
        first_bytes
    }

    const fn len(&self) -> usize {
        self.word.len() + self.gap + self.second.len()
    }

    /// Whether `first` is like this as far as both go.
    fn agrees_with(&self, first: &[u8]) -> bool {
        let is_like = |word: &[u8], first: &[u8]| word.iter().zip(first).all(|(a, b)| a == b);
        let behind = first.get(self.word.len() + self.gap..).unwrap_or_default();
        is_like(self.word, first) && is_like(self.second, behind)
    }
}

/// What a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum First<T> {
    /// One of the protocols that were asked about.
    Protocol(T),
    /// HTTP, which may become a WebSocket.
    Http,
}

/// Why nothing can be made of a client's first bytes, and what its operator may do about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrecognised {
    /// TLS where plain text is expected.
    #[error("TLS at a plain-text listener: connect to the TLS listener instead")]
    Tls,
    /// A PROXY header from an address that is not trusted with one.
    #[error("PROXY header from an address that is not in listeners.proxy_protocol_from")]
    Proxy,
    /// Anything else.
    #[error("unrecognised protocol")]
    Unknown,
}

/// What is common before every protocol.
#[derive(Clone, Copy)]
enum Common {
    Http,
    Mistake(Unrecognised),
}

const COMMON: [(FirstBytes, Common); 10] = [
    (FirstBytes::word(b"GET "), Common::Http),
    (FirstBytes::word(b"POST "), Common::Http),
    (FirstBytes::word(b"PUT "), Common::Http),
    (FirstBytes::word(b"HEAD "), Common::Http),
    (FirstBytes::word(b"DELETE "), Common::Http),
    (FirstBytes::word(b"OPTIONS "), Common::Http),
    (FirstBytes::word(b"PATCH "), Common::Http),
    (FirstBytes::word(&[TLS_HANDSHAKE]), Common::Mistake(Unrecognised::Tls)),
    (FirstBytes::word(b"PROXY "), Common::Mistake(Unrecognised::Proxy)),
    (FirstBytes::word(crate::proxy::SIGNATURE), Common::Mistake(Unrecognised::Proxy)),
];

/// Which of the `known` protocols a client speaks that began with `first`; `None` if more bytes
/// must come to tell, which is never so with [`FIRST_BYTES_MAX`] of them.
///
/// The longest match counts, and is waited for: versions of a protocol may begin with the same word
/// and differ behind it.
///
/// # Errors
/// If no protocol begins like that.
pub fn tell<T>(
    first: &[u8],
    known: impl IntoIterator<Item = (FirstBytes, T)>,
) -> Result<Option<First<T>>, Unrecognised> {
    let common = COMMON.into_iter().map(|(first_bytes, common)| {
        let told = match common {
            Common::Http => Ok(First::Http),
            Common::Mistake(mistake) => Err(mistake),
        };
        (first_bytes, told)
    });
    let known =
        known.into_iter().map(|(first_bytes, known)| (first_bytes, Ok(First::Protocol(known))));
    let mut longest = None;
    for (first_bytes, told) in common.chain(known).filter(|(bytes, _)| bytes.agrees_with(first)) {
        if first_bytes.len() > first.len() {
            return Ok(None);
        }
        if longest.as_ref().is_none_or(|(len, _)| *len < first_bytes.len()) {
            longest = Some((first_bytes.len(), told));
        }
    }
    longest.map_or(Err(Unrecognised::Unknown), |(_, told)| told.map(Some))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KNOWN: [(FirstBytes, &str); 7] = [
        (FirstBytes::word(b"AMQP"), "AMQP"),
        (FirstBytes::word(b"AMQP\0\x01\0\0"), "AMQP 1.0"),
        (FirstBytes::word(b"AMQP\x03\x01\0\0"), "AMQP 1.0"),
        (FirstBytes::word(b"\x10"), "MQTT"),
        (FirstBytes::word(b"CONNECT"), "STOMP"),
        (FirstBytes::word(b"STOMP"), "STOMP"),
        (FirstBytes::words(b"\0", 3, b"\x01ActiveMQ"), "OpenWire"),
    ];

    #[test]
    fn first_bytes_tell_the_protocol() {
        let protocol = |name| Some(First::Protocol(name));
        for (first, expected) in [
            (&b""[..], None),
            (b"A", None),
            (b"AMQP", None),
            (b"AMQP\0", None),
            (b"AMQP\0\0", protocol("AMQP")),
            (b"AMQP\0\0\x09\x01", protocol("AMQP")),
            (b"AMQP\0\x01\0\0", protocol("AMQP 1.0")),
            (b"AMQP\x03\x01\0\0", protocol("AMQP 1.0")),
            (b"\x10", protocol("MQTT")),
            (b"\x10\x0c\0\x04MQTT", protocol("MQTT")),
            (b"CONNEC", None),
            (b"CONNECT\n", protocol("STOMP")),
            (b"STOMP\r\n", protocol("STOMP")),
            (b"P", None),
            (b"GET", None),
            (b"GET / HTTP/1.1", Some(First::Http)),
            (b"POST /", Some(First::Http)),
            (b"\0\0\x01\x40\x01Active", None),
            (b"\0\0\x01\x40\x01ActiveMQ", protocol("OpenWire")),
            (b"\r\n\r\n", None),
        ] {
            assert_eq!(tell(first, KNOWN), Ok(expected), "{first:?}");
        }
    }

    #[test]
    fn common_mistakes_are_recognised() {
        for (first, expected) in [
            (&b"\x16\x03\x01"[..], Unrecognised::Tls),
            (b"SEND", Unrecognised::Unknown),
            (b"AMQX", Unrecognised::Unknown),
            (b"PROXY TCP4 ", Unrecognised::Proxy),
            (b"\r\n\r\n\0\r\nQUIT\n", Unrecognised::Proxy),
            (b"\0\0\x01\x40\x02", Unrecognised::Unknown),
            (b"\0\0\x01\x40\x01ActiveMX", Unrecognised::Unknown),
            (b"\x20", Unrecognised::Unknown),
        ] {
            assert_eq!(tell(first, KNOWN), Err(expected), "{first:?}");
        }
        assert_eq!(
            tell(b"AMQP", [(KNOWN[3].0, ())]),
            Err(Unrecognised::Unknown),
            "not asked about"
        );
    }

    proptest! {
        #[test]
        fn decision_is_final_and_in_time(bytes in first_bytes()) {
            let mut decided = None;
            for end in 0..=bytes.len() {
                let told = tell(&bytes[..end], KNOWN);
                match decided {
                    None if told == Ok(None) => prop_assert!(end < FIRST_BYTES_MAX),
                    None => decided = Some(told),
                    Some(decided) => prop_assert_eq!(told, decided),
                }
            }
        }
    }

    /// Any bytes; most begin with a known word or a part of one.
    fn first_bytes() -> impl Strategy<Value = Vec<u8>> {
        let words = prop::sample::select(vec![
            &b"AMQP\0\x01\0\0"[..],
            b"CONNECT",
            b"STOMP\n",
            b"PROXY ",
            b"\r\n\r\n\0\r\nQUIT\n",
            b"\0\0\0\x01\x01ActiveMQ",
            b"DELETE ",
            b"",
        ]);
        (words, 0..14usize, prop::collection::vec(any::<u8>(), 0..70))
            .prop_map(|(word, len, rest)| [&word[..len.min(word.len())], &rest[..]].concat())
    }
}
