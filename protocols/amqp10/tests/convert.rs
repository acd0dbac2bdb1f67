//! Neutral properties survive the way through an AMQP 1.0 message.

use isthmus_amqp10::Amqp10Encoding;
use isthmus_amqp10::convert::{Foreign, batch_of};
use isthmus_contract::jms::Destination;
use isthmus_model::{Encoding, Properties, Table, Typed, Value};
use proptest::collection::vec;
use proptest::option::of;
use proptest::prelude::*;

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int),
        any::<u64>().prop_map(Value::Uint),
        (-1e9..1e9).prop_map(Value::Double),
        any::<(u8, i32)>().prop_map(|(scale, unscaled)| Value::Decimal { scale, unscaled }),
        any::<i64>().prop_map(Value::Timestamp),
        ".{0,150}".prop_map(Value::String),
        vec(any::<u8>(), 0..300).prop_map(Value::Binary),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        let map = vec(("[a-z]{0,3}", inner.clone()), 0..4).prop_map(|map| Value::Map(Table(map)));
        prop_oneof![vec(inner, 0..4).prop_map(Value::List), map]
    })
}

prop_compose! {
    fn properties()(
        message_id in of("m.{0,9}|urn:uuid:[0-9a-fA]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"),
        correlation_id in of(any::<u64>()),
        reply_to in of("(/topic/|/exchange/x/)?[a-zé.,]{1,9}"),
        expiry_ms in of(0..1u64 << 33),
        (durable, priority) in any::<(bool, Option<u8>)>(),
        texts in prop::array::uniform6(of(".{0,5}")),
        timestamp_ms in of(1..i64::MAX),
        body_is_text in of(Just(true)),
        headers in vec(("(x-)?[ab]?", value()), 0..6),
    ) -> Properties {
        let [subject, content_type, content_encoding, group_id, user_id, app_id] = texts;
        Properties {
            message_id: message_id.map(Value::String),
            correlation_id: correlation_id.map(Value::Uint),
            headers: Table(headers),
            reply_to, expiry_ms, durable, priority, subject, content_type, content_encoding,
            group_id, user_id, app_id, timestamp_ms, body_is_text,
        }
    }
}

/// Head and body as the broker stores the message when a client sends it back.
fn stored(message: &Foreign<'_>) -> (Vec<u8>, Vec<u8>) {
    let batch = batch_of(message.encode().into(), &Destination::queue("q"), 0).expect("valid");
    (batch.head(&batch.records[0]).to_vec(), batch.body(&batch.records[0]).to_vec())
}

proptest! {
    #[test]
    fn properties_come_back(mut sent in properties(), text in ".{0,300}") {
        let (head, body) = stored(&Foreign::new(&sent, text.as_bytes()));
        let mut back = Amqp10Encoding::DEFAULT.properties(&head);
        for properties in [&mut sent, &mut back] {
            properties.headers.0.sort_by(|a, b| a.0.cmp(&b.0));
        }
        prop_assert_eq!(Amqp10Encoding::DEFAULT.may_have_group(&head), sent.group_id.is_some());
        prop_assert_eq!((back, body), (sent, text.into_bytes()));
    }
}

#[test]
fn maps_and_streams_keep_their_types() {
    let all = [Typed::Byte(-1), Typed::Short(2), Typed::Int(3), Typed::Long(4), Typed::Char('é')];
    let (list, none) = (Typed::List(all.to_vec()), Properties::default());
    for typed in [Typed::Map(vec![("all".to_owned(), list.clone())]), list] {
        let json = typed.to_json();
        let (head, body) =
            stored(&Foreign { typed_body: Some(typed.clone()), ..Foreign::new(&none, &json) });
        assert_eq!((Amqp10Encoding::DEFAULT.typed_body(&head, &body), body), (Some(typed), json));
    }
}
