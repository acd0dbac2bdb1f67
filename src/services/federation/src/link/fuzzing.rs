//! The entry points of the fuzz targets.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use isthmus_amqp091::client::{Decoder, Incoming};
use isthmus_api::federation::LinkKind;
use isthmus_bridge::Failure;
use isthmus_bridge::remote::Trust;
use isthmus_model::{Batch, Encodings, Value};

use super::convert::Converter;
use super::forward::batches_of;
use super::replies::{Address, Path};
use super::{Object, ObjectKey, Plan};
use crate::amqp::{Delivery, Server};
use crate::upstream::{Settings, Upstream, read_set};

/// Decodes `bytes` as an upstream's frames, and converts each delivery as every kind of link does.
/// Returns what the links would store.
///
/// # Panics
/// If a parser does, if frames decode differently when they arrive in pieces, or if a link would
/// store a malformed message.
pub fn frames(bytes: &[u8], encodings: Encodings) -> Vec<Arc<Batch>> {
    let whole = deliveries(bytes, usize::MAX);
    assert_eq!(whole, deliveries(bytes, 3));
    whole.iter().flat_map(|delivery| converted(delivery, encodings)).collect()
}

/// The same for one delivery.
///
/// # Panics
/// As [`frames`].
pub fn message(
    head: &[u8],
    body: &[u8],
    redelivered: bool,
    encodings: Encodings,
) -> Vec<Arc<Batch>> {
    let [head, body] = [head, body].map(Bytes::copy_from_slice);
    converted(&Delivery { head, body, redelivered, ..Delivery::default() }, encodings)
}

/// Reads `value` as an upstream and as an upstream set.
pub fn parameter(value: &Value) {
    if let Ok(settings) = Settings::read(value) {
        settings.allow(&isthmus_bridge::Config::default(), "/", Trust::Policymaker).ok();
        settings.parsed_uris().iter().for_each(|uri| drop((uri.to_string(), uri.heartbeat_s())));
    }
    read_set(value).ok();
}

fn deliveries(bytes: &[u8], piece_bytes: usize) -> Vec<Delivery> {
    let mut decoder = Decoder::new(u16::MAX, 1 << 10).sharing_input();
    let (mut input, mut all) = (BytesMut::new(), Vec::new());
    for piece in bytes.chunks(piece_bytes) {
        input.extend_from_slice(piece);
        while let Some(next) = decoder.next::<Failure>(&mut input).transpose() {
            match next {
                Ok((_, Incoming::Delivery(delivery))) => all.push(delivery),
                Ok(_) => {}
                Err(_) => return all,
            }
        }
    }
    all
}

fn converted(delivery: &Delivery, encodings: Encodings) -> Vec<Arc<Batch>> {
    let mut batches = Vec::new();
    for kind in [LinkKind::Exchange, LinkKind::Queue] {
        for converter in [false, true].map(|is_mesh| converter(kind, is_mesh, encodings)) {
            let Ok(Some(message)) = converter.convert(delivery) else { continue };
            let encoding = encodings.get(message.encoding).expect("a known encoding");
            assert!(encoding.is_well_formed(&message.head, message.body));
            Address::of_reply(encodings, &message);
            Path::read(&message.exchange);
            batches.extend(batches_of(&converter.relay, None, &[message]));
        }
    }
    batches
}

fn converter(kind: LinkKind, is_mesh: bool, encodings: Encodings) -> Converter {
    let vhost = Arc::from("/");
    let upstream = Upstream {
        secrets: 0,
        vhost: Arc::clone(&vhost),
        name: "west".into(),
        is_mesh,
        settings: Settings { hops_max: 3, ..Settings::default() },
        user: None,
        trust: Ok(Trust::File),
        logged: Default::default(),
    };
    let plan = Plan {
        key: ObjectKey::new(kind, &vhost, &"name".into()),
        // The conversion goes by the key.
        object: Object::Replies,
        upstream: Arc::new(upstream),
        cluster: "east".into(),
    };
    let server =
        Server { uri: "amqp://west".into(), vhost, cluster: "west".into(), channels_max: 1 };
    Converter::new(&plan, &server, encodings, None)
}
