//! Which characters a message may have, escaping for JSON and XML, and the form of ids.

use std::borrow::Cow;

/// Whether a text has only characters that XML has, too: the others cannot be answered.
pub fn is_legal(text: &str) -> bool {
    let is_suspicious = |byte: u8| {
        ((byte < b' ') & (byte != b'\t') & (byte != b'\n') & (byte != b'\r')) | (byte == 0xef)
    };
    // U+FFFE and U+FFFF begin with EF, as many others do.
    find_special(text.as_bytes(), is_suspicious).is_none()
        || text.chars().all(|c| match c {
            '\t' | '\n' | '\r' => true,
            c => c >= ' ' && !matches!(c, '\u{fffe}' | '\u{ffff}'),
        })
}

/// Writes a text as a JSON string, with its quotation marks.
pub fn json_text(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    escaped(
        out,
        text,
        |byte| (byte < b' ') | (byte == b'"') | (byte == b'\\'),
        |out, byte| match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => {
                let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
                out.extend_from_slice(&[
                    b'\\',
                    b'u',
                    b'0',
                    b'0',
                    digit(byte >> 4),
                    digit(byte & 15),
                ]);
            }
        },
    );
    out.push(b'"');
}

/// Escapes the only characters of a JSON text that are not [legal](is_legal).
pub(crate) fn escape_noncharacters(json: &str) -> Cow<'_, str> {
    match is_legal(json) {
        true => json.into(),
        false => json.replace('\u{fffe}', "\\ufffe").replace('\u{ffff}', "\\uffff").into(),
    }
}

/// The position of the first special byte. Blocks are tested without a branch, which vectorises.
#[inline]
fn find_special(bytes: &[u8], is_special: impl Fn(u8) -> bool) -> Option<usize> {
    let is_clean =
        |block: &&[u8; 32]| !block.iter().fold(false, |any, byte| any | is_special(*byte));
    let clean = 32 * bytes.as_chunks::<32>().0.iter().take_while(is_clean).count();
    // Less than a block is left: the last 32 bytes cover it.
    if bytes.len() - clean < 32 && bytes.last_chunk().is_some_and(|last| is_clean(&last)) {
        return None;
    }
    bytes[clean..].iter().position(|byte| is_special(*byte)).map(|at| clean + at)
}

/// Copies `text`, but for bytes that are special, which `escape` writes.
#[inline]
pub fn escaped(
    out: &mut Vec<u8>,
    text: &str,
    is_special: impl Fn(u8) -> bool,
    escape: impl Fn(&mut Vec<u8>, u8),
) {
    let mut rest = text.as_bytes();
    while let Some(at) = find_special(rest, &is_special) {
        out.extend_from_slice(&rest[..at]);
        escape(out, rest[at]);
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
}

/// Writes two hexadecimal digits for each byte.
#[inline]
pub fn write_hex(bytes: &[u8], digits: &mut [u8]) {
    // Computed and not looked up, so that it vectorises.
    let digit = |value: u8| value + if value < 10 { b'0' } else { b'a' - 10 };
    for (byte, pair) in bytes.iter().zip(digits.as_chunks_mut::<2>().0) {
        pair[0] = digit(byte >> 4);
        pair[1] = digit(byte & 15);
    }
}

/// The id of a message as SQS shows it.
pub fn uuid(id: &[u8; 16]) -> String {
    String::from_utf8(uuid_digits(id).into()).unwrap_or_default()
}

/// As [`uuid`], in ASCII bytes.
#[inline]
pub fn uuid_digits(id: &[u8; 16]) -> [u8; 36] {
    let (mut digits, mut out) = ([0; 32], [b'-'; 36]);
    write_hex(id, &mut digits);
    for (dashes, part) in [0..8, 8..12, 12..16, 16..20, 20..32].into_iter().enumerate() {
        out[part.start + dashes..part.end + dashes].copy_from_slice(&digits[part]);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_those_of_xml() {
        for text in ["", "a\t\r\n b", "\u{7f}é€\u{fffd}\u{10ffff}", "ﬁ"] {
            assert!(is_legal(text), "{text:?}");
        }
        for text in ["\0", "a\u{1}", "\u{1f}", "\u{fffe}", "x\u{ffff}"] {
            assert!(!is_legal(text), "{text:?}");
        }
    }

    #[test]
    fn a_special_byte_is_found_at_any_place() {
        for len in 0..100 {
            for at in 0..=len {
                let bytes: Vec<u8> = (0..len).map(|each| u8::from(each == at)).collect();
                let found = find_special(&bytes, |byte| byte == 1);
                assert_eq!(found, (at < len).then_some(at), "{len}");
            }
        }
    }
}
