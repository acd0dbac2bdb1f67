use super::*;
use crate::payload::Bodies;
use crate::plan::Sizes;

/// A Deliver frame for subscription 0, with each body as a data section.
pub(crate) fn deliver(first_offset: u64, bodies: &[Vec<u8>]) -> Vec<u8> {
    let mut entries = Vec::new();
    for body in bodies {
        entries.extend((body.len() as u32 + 5).to_be_bytes());
        entries.extend([0x00, 0x53, 0x75, 0xa0, body.len() as u8]);
        entries.extend(body);
    }
    let mut out = Vec::new();
    frame(&mut out, DELIVER, |out| {
        out.extend([0, 0x50, 0]);
        out.extend((bodies.len() as u16).to_be_bytes());
        out.extend((bodies.len() as u32).to_be_bytes());
        out.extend([0; 16]);
        out.extend(first_offset.to_be_bytes());
        out.extend(crc32fast::hash(&entries).to_be_bytes());
        out.extend((entries.len() as u32).to_be_bytes());
        out.extend([0; 8]);
        out.extend(&entries);
    });
    out
}

fn error(input: &[u8]) -> String {
    decode(input).expect_err("an error").to_string()
}

#[test]
fn requests_are_encoded_as_specified() {
    let mut out = Vec::new();
    subscribe(&mut out, 7, "s", 10);
    assert_eq!(out, b"\0\0\0\x14\0\x07\0\x01\0\0\0\x07\x07\0\x01s\0\x01\0\x0a\0\0\0\0");
    out.clear();
    credit(&mut out, 7);
    assert_eq!(out, b"\0\0\0\x07\0\x09\0\x01\x07\0\x01");
    out.clear();
    request(&mut out, CLOSE, 0, |out| out.extend([0, 1, 0, 0]));
    assert_eq!(out, GOODBYE);
}

#[test]
fn messages_are_data_sections_and_fit_their_frame() {
    for size in [16, 255, 256, 5000] {
        let bodies = Bodies::new(0, &Sizes::parse(&size.to_string()).expect("a size"));
        let count = messages_per_frame(20_000, size) as u32;
        let mut out = Vec::new();
        publish(&mut out, 3, (0..count).map(|n| (n.into(), bodies.body(0, n.into(), 0))));
        assert!(out.len() <= 20_000, "{size}");
        let mut fields = Fields(&out[8..]);
        assert_eq!((fields.u8().ok(), fields.u32().ok()), (Some(3), Some(count)));
        for id in 0..u64::from(count) {
            assert_eq!(fields.array().ok(), Some(id.to_be_bytes()));
            let len = fields.u32().expect("a length");
            let message = fields.bytes(len as usize).expect("a message");
            assert_eq!(body_of(message).map(<[u8]>::len), Some(size));
            assert_eq!(body_of(&message[..message.len() - 1]), None);
        }
        assert!(fields.0.is_empty());
    }
}

#[test]
fn a_chunk_is_decoded_once_it_is_complete() {
    let input = deliver(42, &[b"one".to_vec(), b"two".to_vec()]);
    assert!((0..input.len()).all(|len| matches!(decode(&input[..len]), Ok(None))));
    let Ok(Some((Frame::Deliver { mut chunk, .. }, used))) = decode(&input) else {
        panic!("not a delivery");
    };
    assert_eq!((chunk.first_offset, chunk.count, used), (42, 2, input.len()));
    for body in [b"one", b"two"] {
        assert_eq!(chunk.next_message().ok().and_then(body_of), Some(&body[..]));
    }
    assert!(chunk.next_message().is_err());
}

#[test]
fn a_changed_chunk_fails_its_crc() {
    let mut input = deliver(42, &[b"one".to_vec()]);
    *input.last_mut().expect("bytes") ^= 1;
    assert!(error(&input).contains("offset 42 has a wrong CRC"));
}

#[test]
fn refusals_say_why() {
    let refused = b"\0\0\0\x13\0\x04\0\x01\0\0\0\0\x01\0\0\0\0\0\0\0\x09\0\x10";
    assert!(error(refused).contains("a message: access refused (code 0x10)"));
    let deleted = b"\0\0\0\x09\0\x10\0\x01\0\x06\0\x01s";
    assert!(error(deleted).contains("stream 's': stream not available"));
    assert!(error(b"\0\0\0\x09\0\x03\0\x01\0\xff\xff\xff\xff").contains("too short"));
}
