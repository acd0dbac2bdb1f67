//! The entry point of the fuzz target.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use bytes::BytesMut;
use hyper::StatusCode;
use hyper::header::{HeaderValue, RETRY_AFTER};
use isthmus_amqp091::client::{Decoder, Incoming};
use isthmus_contract::jms::Kind;
use isthmus_model::{Encoding, EncodingId, Table, Value};
use isthmus_openwire::{OpenWireEncoding, client};
use tokio::time::Instant;

use crate::aws::errors::{Api, Error};
use crate::aws::inbound::Inbound;
use crate::aws::kinesis::shapes::RecordsResponse;
use crate::aws::lambda::response;
use crate::aws::shapes::{BatchResult, QueueResponse};
use crate::config::Config;
use crate::definition::{Changes, Definition, Output};
use crate::end::Failure;
use crate::http;
use crate::http::oauth::Token;
use crate::http::request::Secrets;
use crate::http::response::Answer;
use crate::message::Message;
use crate::rabbitmq::forms;
use crate::transform::json;

/// Feeds `bytes` to every parser of this crate: as frames, as responses, and as a definition with
/// one `key=value` in each line, whose last line is a message.
///
/// # Panics
/// If a parser does, if frames decode differently when they arrive in pieces, or if a message chooses
/// the server of its request.
pub fn parse(bytes: &[u8]) {
    assert_eq!(events(bytes, usize::MAX), events(bytes, 3));
    openwire_frame(bytes);
    isthmus_stream::client::Event::read(bytes).ok();
    rabbitmq_message(bytes);
    json::reference::compare(bytes);
    let mut refusal = hyper::Response::new(bytes.to_vec().into());
    *refusal.status_mut() = StatusCode::BAD_REQUEST;
    for api in [Api::Sqs, Api::Lambda] {
        Error::of_response(api, &refusal);
    }
    BatchResult::of_sns(bytes).ok();
    isthmus_outbound::aws::FunctionError::find(bytes);
    response::failed_items(bytes, &["1"].into()).ok();
    let response: QueueResponse = serde_json::from_slice(bytes).unwrap_or_default();
    for received in response.messages.unwrap_or_default() {
        let mut inbound = Inbound::new(received, "queue", true, 0);
        inbound.pointer();
        inbound.decode();
    }
    if let Ok(RecordsResponse { records, .. }) = serde_json::from_slice(bytes) {
        records.into_iter().flat_map(|record| record.unpack(true)).for_each(drop);
    }
    if let Ok(value) = HeaderValue::from_bytes(bytes) {
        refusal.headers_mut().insert(RETRY_AFTER, value);
    }
    Answer::of(&refusal, &["secret"], UNIX_EPOCH);
    Token::parse(bytes, Instant::now()).ok();
    forward(bytes);
}

/// A moved message is converted in each direction.
fn rabbitmq_message(bytes: &[u8]) {
    let mut message = crate::amqp10::source::message(bytes.to_vec(), "q", true, 0);
    forms::origin(&message);
    forms::wrapped(&message);
    forms::convert_to_amqp091(&mut message);
    crate::rabbitmq::pair::with_binary_properties(&message, bytes);
    forms::unwrapped(bytes, bytes);
}

/// A delivery is stored, and sent again.
fn openwire_frame(bytes: &[u8]) {
    client::advised_destination(bytes, 12);
    let Ok(client::Event::Dispatch(dispatch)) = client::Event::read(bytes, 12) else { return };
    let job = dispatch.job().map(|(_, _, schedule)| dispatch.store_job(&schedule, 1, 1 << 20));
    for stored in [dispatch.store(1 << 20, true)].into_iter().chain(job).flatten() {
        let (head, body) = stored.bytes.split_at(stored.body_at);
        let properties = &OpenWireEncoding.properties(head);
        let original = Some((EncodingId::OPENWIRE, &OpenWireEncoding as &dyn Encoding, head));
        let head = client::Outgoing { properties, body, original, expiration: Some(0) }.head();
        let sent = client::Commands::new(12, "c").send(
            &mut Vec::new(),
            (Kind::Queue, "q"),
            None,
            &head,
            body,
        );
        assert!(sent.is_ok());
    }
}

pub(crate) fn definition(lines: &str) -> Result<Definition, String> {
    let pairs = lines.lines().filter_map(|line| line.split_once('='));
    let value = Value::Map(Table(pairs.map(|(key, text)| (key.to_owned(), value(text))).collect()));
    Config::default().read("/", "name", &value)
}

/// An object or a list of strings if `text` is one in JSON; otherwise the text.
fn value(text: &str) -> Value {
    if let Ok(entries) = serde_json::from_str::<BTreeMap<String, String>>(text) {
        let entries = entries.into_iter().map(|(name, text)| (name, Value::String(text)));
        return Value::Map(Table(entries.collect()));
    }
    match serde_json::from_str::<Vec<String>>(text) {
        Ok(items) => Value::List(items.into_iter().map(Value::String).collect()),
        Err(_) => Value::String(text.to_owned()),
    }
}

/// Sends the last line of `bytes`, as a body and as every other value, by the definition before it.
fn forward(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let Ok(definition) = definition(&text) else { return };
    let last = text.lines().next_back().unwrap_or_default().to_owned();
    let mut message = Message { body: last.clone().into(), ..Message::default() };
    message.set_header("a", Value::String(last.clone()));
    message.properties.correlation_id = Some(Value::String(last.clone()));
    (message.properties.reply_to, message.routing_key) = (Some(last.clone()), last);
    let Changes { fields, wanted, group, .. } = &definition.changes;
    if let Ok(filtered) = json::filter(&message.body, fields.as_ref(), wanted.as_ref()) {
        message.body_values = filtered.values;
    }
    drop(group.as_ref().map(|template| template.render(&message)));
    if let Output::Http(api) = &definition.output
        && let Ok(request) = http::request::build(api, &Secrets::new(), "", &message)
    {
        let uri = request.uri();
        let origin = uri.scheme().zip(uri.authority()).map(|(it, host)| format!("{it}://{host}"));
        assert_eq!(origin, Some(api.url.server.origin()), "a message has chosen the server");
    }
}

fn events(bytes: &[u8], piece_bytes: usize) -> Vec<(u16, Incoming)> {
    let (mut decoder, mut input, mut events) =
        (Decoder::new(1, 1 << 20), BytesMut::new(), Vec::new());
    for piece in bytes.chunks(piece_bytes) {
        input.extend_from_slice(piece);
        while let Some(event) = decoder.next::<Failure>(&mut input).transpose() {
            let Ok(event) = event else { return events };
            events.push(event);
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;

    const DELIVERY: &[u8] = b"\x01\0\x01\0\0\0\x11\0\x3c\0\x3c\0\0\0\0\0\0\0\0\x01\0\0\x01k\xce\
        \x02\0\x01\0\0\0\x0e\0\x3c\0\0\0\0\0\0\0\0\0\x02\0\0\xce\x03\0\x01\0\0\0\x02hi\xce";

    const VALID: &[&[u8]] = &[
        DELIVERY,
        b"src-uri=amqps://u:${secret.a}@[::1]:1/%2f?heartbeat=1\nsrc-queue=q\ndest-exchange-key=${header.a}.b",
        b"src-queue=q\ndest-protocol=sns\ndest-uri=arn:aws:sns:eu-west-1:1:t\naws-bucket=b",
        br#"{"Messages":[{"MessageId":"1","ReceiptHandle":"h","Body":"aGk=","MessageAttributes":{"a":{"DataType":"Binary","BinaryValue":"aGk="}}}]}"#,
        b"src-queue=q\ndest-protocol=lambda\ndest-uri=arn:aws:lambda:eu-west-1:1:function:f:1",
        b"src-protocol=kinesis\nsrc-uri=arn:aws:kinesis:eu-west-1:1:stream/s\nsrc-start=1h\ndest-super-stream=s",
        br#"{"Records":[{"SequenceNumber":"1","Data":"84mawg==","ApproximateArrivalTimestamp":1.5E9}]}"#,
        include_bytes!("../../../../tests/fuzz/seeds/bridge_input/http.txt"),
        include_bytes!("../../../../tests/fuzz/seeds/bridge_input/fields.txt"),
        include_bytes!("../../../../tests/fuzz/seeds/bridge_input/cloud.txt"),
        br#"{"access_token":"a","token_type":"Bearer","expires_in":3600}"#,
        b"src-protocol=sqs\nsrc-uri=https://sqs.eu-west-1.amazonaws.com/1/q\ndest-queue=${reply_to}",
        br#"{"batchItemFailures":[{"itemIdentifier":"1"}]}"#,
        b"<R><PublishBatchResult><Failed><member><Id>1</Id></member></Failed></PublishBatchResult></R>",
    ];

    #[test]
    fn the_definitions_among_the_seeds_are_valid() {
        for seed in VALID.iter().filter(|seed| seed.starts_with(b"src-queue=")) {
            assert_eq!(definition(&String::from_utf8_lossy(seed)).err(), None);
        }
    }

    #[test]
    fn a_delivery_is_one_event() {
        assert!(matches!(events(DELIVERY, 1)[..], [(1, Incoming::Delivery(_))]));
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        for open in ["<a>", "<Error>", "[", r#"{"a":"#] {
            assert!(BatchResult::of_sns(open.repeat(50_000).as_bytes()).is_err());
            parse(open.repeat(50_000).as_bytes());
        }
    }

    proptest! {
        #[test]
        fn damaged_input_does_not_panic(
            valid in select(VALID),
            changes in prop::collection::vec(any::<(Index, u8)>(), 0..4),
        ) {
            let mut bytes = valid.to_vec();
            for (at, byte) in changes {
                *at.get_mut(&mut bytes) = byte;
            }
            parse(&bytes);
        }
    }
}
