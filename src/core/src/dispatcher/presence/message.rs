//! Presence events as persistent messages with a JSON body.

use isthmus_model::presence::{EXCHANGE, ROOT};
use isthmus_model::{
    Batch, BatchBuilder, EncodingId, Properties, RecordFlags, RecordOptions, Typed,
};

use super::Event;
use crate::dispatcher::turn::Turn;

/// Every protocol converts it.
const ENCODING: EncodingId = EncodingId::AMQP_0_9_1;

/// The limit of AMQP 0-9-1.
const KEY_BYTES_MAX: usize = 255;

pub(super) fn encode(turn: &Turn, vhost: &str, event: &Event<'_>) -> Batch {
    let (name, connection, reason) = match event {
        Event::Connected(connection) => ("connected", Some(connection), None),
        Event::Disconnected(connection, reason) => ("disconnected", Some(connection), Some(reason)),
        Event::Reset => ("reset", None, None),
    };
    let text = |text: &str| Typed::String(text.to_owned());
    let number = |number: u64| Typed::Long(i64::try_from(number).unwrap_or(i64::MAX));
    let mut fields = vec![
        ("event", text(name)),
        ("vhost", text(vhost)),
        ("timestamp", number(turn.unix_time().as_millis())),
        ("term", number(turn.term)),
    ];
    if let Some(connection) = connection {
        fields.extend([
            ("connection", number(connection.id.0)),
            ("client_id", connection.client_id.map_or(Typed::Null, text)),
            ("user", text(connection.user)),
            ("address", text(&connection.address.ip().to_canonical().to_string())),
            ("port", number(connection.address.port().into())),
            ("protocol", text(connection.protocol)),
        ]);
    }
    fields.extend(reason.map(|reason| ("reason", text(reason.name()))));
    let body = Typed::Map(fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect()).to_json();
    let content_type = Some("application/json".to_owned());
    let properties = Properties { durable: true, content_type, ..Properties::default() };
    let key = key(name, connection.and_then(|it| it.client_id));
    persistent(turn, (EXCHANGE, &key), &properties, &body)
}

pub(super) fn persistent(
    turn: &Turn,
    (exchange, key): (&str, &str),
    properties: &Properties,
    body: &[u8],
) -> Batch {
    let head = turn.options.encodings.get(ENCODING).and_then(|it| it.head_of(properties));
    let mut batch = BatchBuilder::new(ENCODING);
    let address = batch.address(exchange, key);
    batch.add(address, &head.unwrap_or_default(), body, RecordOptions::from(RecordFlags::DURABLE));
    batch.finish()
}

/// The client ID is exactly one level of the MQTT topic, so that no client appears as another.
fn key(event: &str, client_id: Option<&str>) -> String {
    let without_id = format!("{ROOT}.{event}");
    let Some(client_id) = client_id else { return without_id };
    let mut key = format!("{without_id}.");
    for byte in client_id.bytes() {
        match byte {
            b'.' => key.push('/'),
            b'*' => key.push('+'),
            b' '..=b'~' if !b"/+#%".contains(&byte) => key.push(byte.into()),
            _ => key.push_str(&format!("%{byte:02X}")),
        }
    }
    if key.len() <= KEY_BYTES_MAX { key } else { without_id }
}
