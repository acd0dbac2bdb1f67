//! Patterns of scopes: percent-encoded text with `*` for any text.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// A parsed pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pattern {
    /// The texts between the wildcards. A single part means an exact match.
    parts: Vec<Vec<u8>>,
}

impl Pattern {
    /// Parses `text`, or `None` if its percent-encoding is wrong.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parts = text.split('*').map(decode).collect::<Option<Vec<_>>>()?;
        Some(Self { parts })
    }

    /// Whether every text matches: there are wildcards and nothing else.
    pub(crate) fn matches_all(&self) -> bool {
        self.parts.len() > 1 && self.parts.iter().all(Vec::is_empty)
    }

    /// Whether the whole of `subject` matches. Takes no more than `subject × pattern` steps.
    pub(crate) fn matches(&self, subject: &str) -> bool {
        let subject = subject.as_bytes();
        let Some((first, rest)) = self.parts.split_first() else { return false };
        let Some((last, middle)) = rest.split_last() else { return subject == first.as_slice() };
        let Some(subject) = subject.strip_prefix(first.as_slice()) else { return false };
        let Some(mut subject) = subject.strip_suffix(last.as_slice()) else { return false };
        // Greedy: the earliest match leaves most text to the following parts.
        for part in middle.iter().filter(|part| !part.is_empty()) {
            let Some(at) = subject.windows(part.len()).position(|window| window == part) else {
                return false;
            };
            subject = &subject[at + part.len()..];
        }
        true
    }
}

/// Decodes `%XX`, and `+` as a space, as in forms.
fn decode(text: &str) -> Option<Vec<u8>> {
    let is_escape = |rest: &str| {
        rest.get(..2).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
    };
    let is_valid = text.split('%').skip(1).all(is_escape);
    is_valid.then(|| percent_decode_str(&text.replace('+', " ")).collect())
}

/// Encodes `text` so that a pattern matches it exactly.
pub(crate) fn encode(text: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pattern: &str, subject: &str, expected: bool) {
        let matches = Pattern::parse(pattern).is_some_and(|pattern| pattern.matches(subject));
        assert_eq!(matches, expected, "{pattern} against {subject}");
    }

    #[test]
    fn only_wildcards_match_any_text() {
        check("*", "", true);
        check("*", "anything/at all", true);
        check("", "", true);
        check("", "x", false);
        check("orders", "orders", true);
        check("orders", "orders2", false);
        check("orders*", "orders", true);
        check("orders*", "my-orders", false);
        check("*a", "aba", true);
        check("ab*ba", "aba", false);
        check("a*b*c", "a-b-b-c", true);
        check("a**c", "abc", true);
        check("a*b*c", "a-c-b", false);
        check("*b*", "abc", true);
    }

    #[test]
    fn percent_encoding_hides_separators_and_wildcards() {
        check("%2F", "/", true);
        check("a%2a", "a*", true);
        check("a%2a", "ab", false);
        check("a+b", "a b", true);
        check("%C3%A4", "ä", true);
        check("%2", "%2", false);
        check("%zz", "%zz", false);
    }

    #[test]
    fn encoded_text_matches_only_itself() {
        for text in ["/", "*", "a/b*c%d+e f", "ä{vhost}"] {
            check(&encode(text), text, true);
            check(&encode(text), "other", false);
        }
    }
}
