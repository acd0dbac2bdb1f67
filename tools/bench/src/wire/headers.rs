//! Properties as applications send them, for `--real`: ids, a time and a trace that differ from
//! message to message. Brokers have shortcuts for equal messages, which these do not allow.

/// The media type of every message.
pub(super) const CONTENT_TYPE: &str = "application/json";

/// How many different sets a producer sends in turns. They are encoded before the run, so that the
/// generator does not limit it.
const SETS: u64 = 64;

/// Names and values.
pub(super) type Headers = [(String, String)];

/// What a protocol writes for the properties of each message.
pub(super) struct Encoded(Vec<Vec<u8>>);

impl Encoded {
    /// Encodes each set with `encode`; unless `is_real`, one set without any headers.
    pub(super) fn new<E>(
        is_real: bool,
        mut encode: impl FnMut(&Headers) -> Result<Vec<u8>, E>,
    ) -> Result<Encoded, E> {
        if !is_real {
            return Ok(Encoded(vec![encode(&[])?]));
        }
        (0..SETS).map(|n| encode(&set(n))).collect::<Result<_, _>>().map(Encoded)
    }

    /// Those of message `n`.
    #[inline]
    pub(super) fn of(&self, n: u64) -> &[u8] {
        // The length is a power of two.
        &self.0[n as usize & (self.0.len() - 1)]
    }
}

fn set(n: u64) -> [(String, String); 7] {
    let id = (n + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let (trace, span) = (id.rotate_left(17), id.rotate_left(31));
    [
        ("event-id", format!("{id:016x}-{:016x}", id.rotate_left(7))),
        ("sent-at", (1_760_000_000 + n / 16).to_string()),
        ("event", "order.created".to_owned()),
        ("application", "shop".to_owned()),
        ("traceparent", format!("00-{id:016x}{trace:016x}-{span:016x}-01")),
        ("tenant", format!("customer-{}", id % 977)),
        ("attempt", (n % 3).to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
}
