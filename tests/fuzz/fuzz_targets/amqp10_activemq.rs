//! ActiveMQ's form of AMQP 1.0 messages, which any OpenWire client can send: converting it never
//! panics, and receivers get a valid message without a claimed `user-id`.

#![no_main]

use isthmus_amqp10::codec::Sections;
use isthmus_amqp10::convert::Foreign;
use isthmus_amqp10::convert::activemq::{restore_properties, to_openwire};
use isthmus_model::{Properties, Value};
use libfuzzer_sys::fuzz_target;

const ID_TYPES: [&str; 4] = ["AMQP_STRING:", "AMQP_UUID:", "AMQP_ULONG:", "AMQP_BINARY:"];

fuzz_target!(|data: &[u8]| {
    let [mode, id_len, data @ ..] = data else { return };
    let (id, body) = data.split_at(data.len().min(usize::from(*id_len % 40)));
    let id = ID_TYPES[usize::from(mode >> 6)].to_owned() + &String::from_utf8_lossy(id);
    let mut properties = Properties {
        message_id: Some(Value::String(id)),
        body_is_text: Some(mode & 0x20 != 0),
        ..Properties::default()
    };
    properties.headers.0.push(match mode & 0x1f {
        encoding @ 0..10 => ("JMS_AMQP_ORIGINAL_ENCODING".to_owned(), Value::Int(encoding.into())),
        _ => ("JMS_AMQP_NATIVE".to_owned(), Value::Bool(true)),
    });
    let recorded = restore_properties(&mut properties);
    let head = recorded.restore_body(Foreign::new(&properties, body).head(), body);
    let sections = Sections::read(&head).expect("a valid message");
    let user = sections.properties().expect("valid properties").user_id;
    assert!(user.is_none_or(|user| user.0.is_empty()));
    to_openwire(&head, &mut Properties::default(), body);
});
