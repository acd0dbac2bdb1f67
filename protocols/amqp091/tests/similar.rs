//! Publishes of a known form are not read again, which must not change anything.

use amq_protocol::frame::AMQPFrame;
use amq_protocol::protocol::basic::AMQPProperties;
use amq_protocol::types::AMQPValue;
use isthmus_amqp091::codec::frame;
use isthmus_amqp091::codec::publish::{Limits, METHOD_PREFIX, Peeked, REPLY_TO, peek};
use isthmus_amqp091::codec::similar::Shapes;
use isthmus_contract::Stencil;
use isthmus_model::Record;
use proptest::prelude::*;

use crate::common::{self, Rig};

const CHANNEL: u16 = 1;
const LIMITS: Limits = Limits { payload_max: 4088, body_max: 40, is_confirmed: true };

/// Where the message begins in the bytes of these tests.
const AT: usize = 5;

fn message(key: &str, properties: AMQPProperties, body: &[u8]) -> Vec<u8> {
    let frames = common::publish_with(CHANNEL, common::to("x", key), properties, body, 10_000);
    [&[0; AT][..], &frames].concat()
}

/// The message as the session reads it without knowing its form.
fn read(bytes: &[u8], limits: Limits) -> Option<(Record, usize)> {
    let method = frame::next(&bytes[AT..], limits.payload_max).ok()??;
    let is_publish = (method.kind, method.channel) == (frame::METHOD, CHANNEL)
        && method.payload.starts_with(&METHOD_PREFIX);
    match peek(bytes, AT, &method, limits) {
        Peeked::Whole { record, end } if is_publish => Some((record, end)),
        _ => None,
    }
}

/// Knows the form of `example`, which it has seen at another offset.
fn shapes_of(example: &[u8], limits: Limits) -> Shapes {
    let bytes = &example[AT..];
    let method = frame::next(bytes, limits.payload_max).unwrap().unwrap();
    let Peeked::Whole { record, .. } = peek(bytes, 0, &method, limits) else { panic!("irregular") };
    let mut shapes = Shapes::new(CHANNEL, limits);
    (0..Stencil::MESSAGES_MIN).for_each(|_| shapes.missed(bytes, 0, &record));
    shapes
}

/// Properties of each kind. One changed byte makes several of them mean something else.
fn rich(id: &str, number: i32) -> AMQPProperties {
    let text = AMQPValue::LongString(id.into());
    let headers = common::table(&[
        ("CB", text.clone()),
        ("n", AMQPValue::LongInt(number)),
        ("inner", AMQPValue::FieldTable(common::table(&[("k", AMQPValue::Boolean(true))]))),
        ("last", text),
    ]);
    common::persistent()
        .with_content_type("text/plain".into())
        .with_headers(headers)
        .with_priority(3)
        .with_correlation_id(id.into())
        .with_reply_to(REPLY_TO.replace("-to", "-tp").into())
        .with_expiration("900".into())
        .with_message_id(id.into())
        .with_timestamp(number.unsigned_abs().into())
        .with_type(id.into())
        .with_app_id(id.into())
}

#[test]
fn ids_keys_and_bodies_may_differ() {
    let shapes = shapes_of(&message("a.b", rich("one", 1), b"body"), LIMITS);
    for body in [&b""[..], b"b", &[frame::END; 40]] {
        let other = message("c.d", rich("two", -7), body);
        assert_eq!(shapes.recognise(&other, AT), Some(read(&other, LIMITS).unwrap()));
        for cut in AT..other.len() {
            assert_eq!(shapes.recognise(&other[..cut], AT), None, "cut at {cut}");
        }
    }
}

#[test]
fn limits_of_bodies_and_frames_hold() {
    for (limits, len_max) in [(LIMITS, 40), (Limits { body_max: 9000, ..LIMITS }, 4088)] {
        let shapes = shapes_of(&message("k", rich("one", 1), b"body"), limits);
        let is_taken =
            |len| shapes.recognise(&message("k", rich("one", 1), &vec![7; len]), AT).is_some();
        assert!(is_taken(len_max) && !is_taken(len_max + 1));
    }
}

#[test]
fn no_changed_byte_is_taken_differently() {
    for key in ["a.b", "é"] {
        let example = message(key, rich("one", 1), b"body");
        let shapes = shapes_of(&example, LIMITS);
        assert!(shapes.recognise(&example, AT).is_some());
        for at in AT..example.len() {
            for byte in 0..=u8::MAX {
                let mut changed = example.clone();
                changed[at] = byte;
                if let Some(found) = shapes.recognise(&changed, AT) {
                    assert_eq!(Some(found), read(&changed, LIMITS), "{byte} at {at}");
                }
            }
        }
    }
}

/// What a consumer gets of 60 messages of three forms, which come in reads of `read_bytes`.
fn consumed(read_bytes: usize) -> Vec<AMQPFrame> {
    let mut rig = Rig::running();
    rig.send(&common::declare_queue(CHANNEL, "q", common::table(&[])));
    rig.send(&common::consume(CHANNEL, "q", "c", true));
    rig.take();
    let publish = |number: u8| {
        let properties = rich(&(u32::from(number) * 37 % 120).to_string(), number.into());
        let body = vec![number; usize::from(number % 5)];
        common::publish_with(CHANNEL, common::to("", "q"), properties, &body, 100)
    };
    let bytes: Vec<u8> = (0..60).flat_map(publish).collect();
    bytes.chunks(read_bytes).for_each(|read| rig.send(read));
    rig.take()
}

#[test]
fn long_runs_are_delivered_like_single_messages() {
    let at_once = consumed(usize::MAX);
    // Every fifth has no body frame.
    assert_eq!(at_once.len(), 60 * 3 - 12);
    assert_eq!(at_once, consumed(100));
}

proptest! {
    #[test]
    fn any_properties_fit_their_own_form(properties in crate::codec::properties(), len in 0..40_usize) {
        let shapes = shapes_of(&message("k", properties.clone(), b"body"), LIMITS);
        let other = message("l", properties, &vec![7; len]);
        prop_assert_eq!(shapes.recognise(&other, AT), Some(read(&other, LIMITS).unwrap()));
    }
}
