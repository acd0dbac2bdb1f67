//! The unencrypted records at the start of a TLS connection, for what rustls does not offer to
//! clients with small buffers.

use crate::first::TLS_HANDSHAKE;

/// The length of a record's header.
pub const HEADER_BYTES: usize = 5;

/// The largest payload of a record.
pub const PAYLOAD_BYTES_MAX: usize = 16 * 1024;

const MAX_FRAGMENT_LENGTH: [u8; 2] = [0, 1];

/// Splits off a field that is preceded by its length in `width` bytes.
pub(crate) fn take_field<'b>(bytes: &mut &'b [u8], width: usize) -> Option<&'b [u8]> {
    let length = bytes.split_off(..width)?;
    bytes.split_off(..length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
}

/// The joined payloads of the leading handshake records, and the bytes after them.
fn handshake_payload(mut records: &[u8]) -> (Vec<u8>, &[u8]) {
    let mut payload = Vec::new();
    while let Some(([TLS_HANDSHAKE, _, _], mut rest)) = records.split_first_chunk()
        && let Some(fragment) = take_field(&mut rest, 2)
    {
        payload.extend_from_slice(fragment);
        records = rest;
    }
    (payload, records)
}

/// The record size that the ClientHello in `records` requests (RFC 6066, section 4).
pub fn max_fragment_length(records: &[u8]) -> Option<usize> {
    let (payload, _) = handshake_payload(records);
    let hello = take_field(&mut payload.get(1..)?, 3)?;
    // Skips the version and the random, then session ID, cipher suites and compression methods.
    let mut rest = hello.get(2 + 32..)?;
    for width in [1, 2, 1] {
        take_field(&mut rest, width)?;
    }
    let mut extensions = take_field(&mut rest, 2)?;
    loop {
        let kind = extensions.split_off(..2)?;
        if let [code @ 1..=4] = take_field(&mut extensions, 2)?
            && kind == MAX_FRAGMENT_LENGTH
        {
            return Some(256 << code);
        }
    }
}

/// Rewrites a server's first flight, so that each unencrypted message has a record of its own.
///
/// rustls splits the flight at arbitrary offsets, and mbedTLS 2 cannot reassemble a message. Record
/// boundaries are not part of the handshake's transcript.
pub fn align_to_messages(flight: &[u8]) -> Vec<u8> {
    let (payload, encrypted) = handshake_payload(flight);
    let mut aligned = Vec::with_capacity(flight.len());
    let mut rest = &payload[..];
    while let Some(mut body) = rest.get(1..) {
        let length = take_field(&mut body, 3).map_or(rest.len(), |body| 4 + body.len());
        for fragment in rest[..length].chunks(PAYLOAD_BYTES_MAX) {
            // The content type and the version.
            aligned.extend_from_slice(&flight[..3]);
            aligned.extend_from_slice(&(fragment.len() as u16).to_be_bytes());
            aligned.extend_from_slice(fragment);
        }
        rest = &rest[length..];
    }
    aligned.extend_from_slice(encrypted);
    aligned
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(payload: &[u8], size: usize) -> Vec<u8> {
        let record = |part: &[u8]| [&[22, 3, 3, 0, part.len() as u8][..], part].concat();
        payload.chunks(size).flat_map(record).collect()
    }

    fn hello(code: u8) -> Vec<u8> {
        let rest = [0, 0, 2, 0xC0, 0x2B, 1, 0, 0, 10, 0, 9, 0, 1, 3, 0, 1, 0, 1, code];
        [&[1, 0, 0, 53][..], &[3; 34], &rest].concat()
    }

    #[test]
    fn requested_length_is_read_from_a_fragmented_hello() {
        for (code, expected) in [(0, None), (1, Some(512)), (4, Some(4096)), (5, None)] {
            for size in [1, 7, 200] {
                assert_eq!(max_fragment_length(&records(&hello(code), size)), expected);
            }
        }
        assert_eq!(max_fragment_length(&records(&hello(1)[..56], 200)), None);
    }

    #[test]
    fn each_message_gets_one_record() {
        let (first, second, encrypted) = (hello(1), vec![14, 0, 0, 0], vec![20, 3, 3, 0, 1, 1]);
        let expected = [records(&first, 200), records(&second, 200), encrypted.clone()].concat();
        let flight = [records(&[first, second].concat(), 25), encrypted].concat();
        assert_eq!(align_to_messages(&flight), expected);
    }
}
