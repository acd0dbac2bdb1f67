//! What federation reads: an upstream's frames, another member's envelopes, and upstream parameters.
//! A message that a link stores makes no reader panic, and reaches its consumers well-formed.

#![no_main]

#[expect(dead_code, reason = "shared with the crate's tests")]
#[path = "../../../protocols/stomp/tests/common/mod.rs"]
mod stomp_rig;

use std::sync::Arc;

use isthmus_amqp10::Amqp10Encoding;
use isthmus_amqp10::codec::Sections;
use isthmus_amqp10::convert::entry::EntryEncoding;
use isthmus_amqp10::convert::{Audience, write_head};
use isthmus_amqp091::Amqp091Encoding;
use isthmus_amqp091::codec::envelope::{Envelope, MessageId};
use isthmus_amqp091::codec::table;
use isthmus_aws::{AwsEncoding, KinesisEncoding};
use isthmus_contract::{Event, Session};
use isthmus_federation::fuzzing;
use isthmus_model::{Annotations, Batch, Delivery, EncodingId, Encodings, Table, Value};
use isthmus_mqtt::MqttEncoding;
use isthmus_openwire::OpenWireEncoding;
use isthmus_stomp::StompEncoding;
use isthmus_stomp::codec::{Decoder, Limits, Version};
use libfuzzer_sys::fuzz_target;

const ENCODINGS: Encodings = Encodings(&[
    (EncodingId::AMQP_0_9_1, &Amqp091Encoding),
    (EncodingId::MQTT, &MqttEncoding),
    (EncodingId::STOMP, &StompEncoding),
    (EncodingId::AWS, &AwsEncoding),
    (EncodingId::AMQP_1_0, &Amqp10Encoding::DEFAULT),
    (EncodingId::OPENWIRE, &OpenWireEncoding),
    (EncodingId::STREAM, &EntryEncoding),
    (EncodingId::KINESIS, &KinesisEncoding),
]);

/// A head for each of [`ENCODINGS`], for the body "ab".
const HEADS: [&[u8]; 8] = [
    b"\x22\0\0\0\0\x2a\x0fx-received-fromA\0\0\0\x05F\0\0\0\0\x02CCA\0\0\0\x08S\0\0\0\x03k.1\x01q",
    b"\x02\x0b\x08\0\x01t\x26\0\x01a\0\x01b",
    b"\x02reply-to:/topic/t\ncontent-length:2\na:b\\c\n",
    b"\x01\0iiiiiiiiiiiiiiiimmmmmmmmmmmmmmmm\0\0\0\0\0\0\0\0\x01\x01\0\0\0g",
    b"\0\x53\x73\xc0\x08\x05\x40\x40\x40\x40\xa1\x01q\0\x53\x74\xc1\x06\x02\xa1\x01a\x54\x01\0\x53\x77\xa1\x02",
    b"\x1c\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x04\x01\x66\x01\0\x01q\0\0\0\0\0\0\0\0\0\
      \x01\x6e\0\x01\x7b\x01\0\x01c\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\
      \0\x01\0\0\0\x09\0\0\0\x01\0\x01a\x02\x01\x01\x01\0\0\0\x0a\x01\x6f\0\0\0\0\0\0\0\x01\0",
    b"\x01\0\x01f\0\x53\x75\xa0\x02",
    b"",
];

/// A delivery up to its content header.
const DELIVER: &[u8] = b"\x01\0\x01\0\0\0\x11\0\x3c\0\x3c\0\0\0\0\0\0\0\0\x01\0\0\x01k\xce";

/// `seed` with `edits`: pairs of a position and the byte that goes there.
fn edited(seed: &[u8], edits: &[u8]) -> Vec<u8> {
    let mut bytes = seed.to_vec();
    for &[at, byte] in edits.as_chunks().0.iter().filter(|_| !seed.is_empty()) {
        bytes[usize::from(at) % seed.len()] = byte;
    }
    bytes
}

fn enveloped(encoding: EncodingId, head: &[u8], is_annotated: bool) -> Vec<u8> {
    let annotations = is_annotated.then(|| Annotations {
        routing_key: Some("moved".into()),
        delay_spent: true,
        headers: Table(vec![("x-a".to_owned(), Value::List(vec![Value::Int(1)]))]),
        ..Annotations::default()
    });
    let envelope = Envelope {
        id: MessageId { salt: 1, queue: 1, sequence: 1 },
        encoding,
        options: Default::default(),
        exchange: "amq.topic",
        routing_key: "k",
        annotations: annotations.map(Arc::new),
        head,
    };
    let mut bytes = Vec::new();
    envelope.write(&mut bytes);
    bytes
}

fn framed(head: &[u8]) -> Vec<u8> {
    let len = (12 + head.len() as u32).to_be_bytes();
    let header = b"\0\x3c\0\0\0\0\0\0\0\0\0\x02";
    [DELIVER, b"\x02\0\x01", &len, header, head, b"\xce\x03\0\x01\0\0\0\x02ab\xce"].concat()
}

fn upstream() -> Vec<u8> {
    let uri = "amqps://u:${secret.a}@[::1]:1/%2f?heartbeat=1&cacertfile=a";
    let entries = [
        ("uri", Value::List(vec![Value::String(uri.to_owned())])),
        ("max-hops", Value::Int(2)),
        ("overflow", Value::String("drop-head".to_owned())),
    ];
    let mut bytes = Vec::new();
    entries.iter().for_each(|(name, value)| table::write_entry(&mut bytes, name, value));
    bytes
}

fn parameter(bytes: &[u8]) {
    let uri = Value::String(String::from_utf8_lossy(bytes).into_owned());
    let mut keys = table::read(bytes).unwrap_or_else(|_| Table(vec![("uri".to_owned(), uri)]));
    fuzzing::parameter(&Value::Map(keys.clone()));
    keys.0.retain(|(name, _)| name != "uri");
    keys.0.push(("upstream".to_owned(), Value::String("a".to_owned())));
    fuzzing::parameter(&Value::List(vec![Value::Map(keys)]));
}

fn read(batch: &Arc<Batch>) {
    let encoding = ENCODINGS.get(batch.encoding).expect("a known encoding");
    let (head, body) = (batch.head(&batch.records[0]), batch.body(&batch.records[0]));
    encoding.properties(head);
    drop((encoding.headers(head), encoding.typed_headers(head), encoding.typed_body(head, body)));
    drop((encoding.more_routing_keys(head), encoding.stream_filter_value(head)));
    for name in ["reply_to", "group_id", "expiration", isthmus_model::jms::TRANSACTION_PROPERTY] {
        encoding.property(head, name);
    }
    encoding.is_jms(head);
    encoding.may_have_group(head);
    let Event::Deliveries(run) = stomp_rig::delivery(1, batch, 1, false) else { return };
    let delivery = Delivery { annotations: batch.marks.of(0).cloned(), ..run[0].clone() };
    deliver_by_amqp10(&delivery);
    deliver_by_stomp(delivery);
}

fn deliver_by_amqp10(delivery: &Delivery) {
    for is_jms in [false, true] {
        let to = Audience { encodings: ENCODINGS, is_jms, is_rabbitmq: false };
        let mut message = Vec::new();
        let rest = write_head(&mut message, &to, delivery, 0);
        message.extend_from_slice(rest.of(&delivery.batch.chunk));
        let body = Sections::read(&message).expect("valid sections").body;
        assert!(body.plain().is_some() || body.for_each(drop).is_ok());
    }
}

fn deliver_by_stomp(delivery: Delivery) {
    let mut rig = stomp_rig::Rig::with(|config| config.encodings = ENCODINGS);
    rig.connect("1.2");
    rig.send("SUBSCRIBE\nid:s\ndestination:/amq/queue/q\n\n\0");
    let body = delivery.batch.body(&delivery.batch.records[0]).to_vec();
    let is_stomp = delivery.batch.encoding == EncodingId::STOMP && delivery.annotations.is_none();
    rig.session.handle_event(stomp_rig::NOW, Event::Deliveries(vec![delivery]));
    let bytes = rig.session.outbox().to_vec();
    // Other protocols' headers may have names that STOMP's own parser refuses, such as empty ones.
    if is_stomp {
        let limits = Limits { headers_max: bytes.len(), ..Limits::default() };
        let frame = Decoder::default().next(&bytes, Some(Version::V1_2), &limits);
        let frame = frame.expect("a valid frame").expect("a whole frame");
        assert_eq!((&bytes[frame.wire_len..], frame.body), (&b"\n"[..], &body[..]));
    }
}

fuzz_target!(|data: &[u8]| {
    let &[mode, variant, ref data @ ..] = data else { return };
    let at = usize::from(variant) % HEADS.len();
    let (encoding, seed) = (ENCODINGS.0[at].0, HEADS[at]);
    let (is_annotated, redelivered) = (variant & 8 != 0, variant & 16 != 0);
    let envelope = |head: &[u8]| enveloped(encoding, head, is_annotated);
    let message = |head: &[u8], body: &[u8]| fuzzing::message(head, body, redelivered, ENCODINGS);
    let batches = match mode % 9 {
        0 => fuzzing::frames(data, ENCODINGS),
        1 => fuzzing::frames(&edited(&framed(HEADS[0]), data), ENCODINGS),
        2 => message(data, b"ab"),
        3 => message(&edited(&envelope(seed), data), b"ab"),
        4 => message(&envelope(data), b"ab"),
        5 => message(&envelope(&edited(seed, data)), b"ab"),
        6 => message(&envelope(seed), data),
        7 => return parameter(data),
        _ => return parameter(&edited(&upstream(), data)),
    };
    let has_valid_seed = mode % 9 == 5 && data.is_empty();
    assert!(!has_valid_seed || batches.iter().any(|batch| batch.head(&batch.records[0]) == seed));
    batches.iter().for_each(read);
});
