//! A publish that resembles earlier ones is compared with them instead of parsed. The result must be
//! that of the plain parser, which reads every message that arrives alone.

#![no_main]

#[path = "../../../protocols/amqp10/tests/echo.rs"]
mod echo;
#[expect(dead_code, reason = "shared with the crate's tests")]
#[path = "../../../protocols/stomp/tests/common/mod.rs"]
mod stomp_rig;

use std::sync::Arc;

use isthmus_contract::{Command, Event, Stencil};
use isthmus_model::{Batch, Delivery, Record};
use libfuzzer_sys::fuzz_target;

/// Enough copies of `example` to start a fast path, and then one variant for each edit: a position
/// and the byte that goes there.
fn series(example: &[u8], edits: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![example.to_vec(); Stencil::MESSAGES_MIN + 2];
    let mut variant = example.to_vec();
    for &[at, byte] in edits.as_chunks().0 {
        variant[usize::from(at) % example.len()] = byte;
        all.push(variant.clone());
    }
    all
}

/// Everything that the broker stores of each message.
fn stored(batches: &[Arc<Batch>]) -> Vec<impl PartialEq + std::fmt::Debug + use<>> {
    let of = |batch: &Batch, r: &Record| {
        let parts = [r.exchange, r.routing_key, r.head, r.body];
        (
            parts.map(|span| batch.chunk.slice_ref(span.of(&batch.chunk))),
            r.ttl_ms,
            r.priority,
            r.flags,
        )
    };
    batches.iter().flat_map(|batch| batch.records.iter().map(|record| of(batch, record))).collect()
}

fn amqp091(properties: &[u8], edits: &[u8]) {
    use isthmus_amqp091::codec::publish::{Limits, METHOD_PREFIX, Peeked, peek};
    use isthmus_amqp091::codec::{frame, similar::Shapes};

    let limits = Limits { payload_max: 4088, body_max: 40, is_confirmed: true };
    let framed = |kind, payload: &[u8]| {
        [&[kind, 0, 1][..], &(payload.len() as u32).to_be_bytes(), payload, &[frame::END]].concat()
    };
    let header = [b"\0\x3c\0\0\0\0\0\0\0\0\0\x02", properties].concat();
    let example =
        [framed(1, b"\0\x3c\0\x28\0\0\x01x\x03a.b\0"), framed(2, &header), framed(3, b"ab")];
    let parse = |bytes: &[u8]| {
        let method = frame::next(bytes, limits.payload_max).ok()??;
        let is_publish = (method.kind, method.channel) == (frame::METHOD, 1)
            && method.payload.starts_with(&METHOD_PREFIX);
        match is_publish.then(|| peek(bytes, 0, &method, limits))? {
            Peeked::Whole { record, end } => Some((record, end)),
            _ => None,
        }
    };
    let mut shapes = Shapes::new(1, limits);
    for bytes in series(&example.concat(), edits) {
        match (shapes.recognise(&bytes, 0), parse(&bytes)) {
            (None, Some((record, _))) => shapes.missed(&bytes, 0, &record),
            (fast, plain) => assert_eq!(fast, plain),
        }
    }
}

fn mqtt(properties: &[u8], edits: &[u8]) {
    use isthmus_mqtt::codec::{Publish, Sender, Shapes, Version, frame};

    let Ok(len @ 0..110) = u8::try_from(properties.len()) else { return };
    let example = [&[0x32, len + 10][..], b"\0\x03a/b\0\x01", &[len], properties, b"ab"].concat();
    let mut shapes = Shapes::default();
    for bytes in series(&example, edits).iter().filter(|bytes| bytes[0] >> 4 == 3) {
        let Ok(Some(frame)) = frame::next(bytes, frame::PACKET_BYTES_MAX) else { continue };
        let fast = Publish::read_after(&frame, Version::V5, Sender::Client, "a/b", &mut shapes);
        assert_eq!(fast.ok(), Publish::read(&frame, Version::V5, Sender::Client).ok());
    }
}

fn amqp10(handle: u32, sections: &[u8], edits: &[u8]) {
    use isthmus_amqp10::codec::{Transfer, frame};

    let transfer = |(message, id): (Vec<u8>, u32)| {
        let mut bytes = Vec::new();
        let transfer = Transfer { handle, delivery_id: Some(id), ..Transfer::default() };
        frame::write(&mut bytes, 0, &transfer, &message);
        bytes
    };
    let example = [sections, b"\0\x53\x75\xa0\x02ab"].concat();
    let frames: Vec<_> = series(&example, edits).into_iter().zip(0..).map(transfer).collect();
    let outcome = |reads: &[Vec<u8>]| {
        let mut echo = echo::Echo::new();
        echo.feed(&echo::opening());
        reads.iter().for_each(|read| drop(echo.feed(read)));
        let batches = echo.commands.into_iter().filter_map(|command| match command {
            Command::Publish(publish) => Some(publish.batch),
            _ => None,
        });
        stored(&batches.collect::<Vec<_>>())
    };
    assert_eq!(outcome(&[frames.concat()]), outcome(&frames));
}

/// Also compares the receipts, and the frames that a subscriber gets.
fn stomp(version: &str, headers: &[u8], edits: &[u8]) {
    let end = b"id:1\nreceipt:r\ndestination:/topic/a\ncontent-length:2\n\nab\0";
    let frames = series(&[b"SEND\n", headers, end].concat(), edits);
    let outcome = |reads: &[Vec<u8>]| {
        let mut rig = stomp_rig::Rig::accepted(version);
        let mut written = String::new();
        for read in reads {
            rig.input.extend(read);
            written += &rig.pump();
        }
        let mut batches = Vec::new();
        while let Some((_, batch)) = rig.published.first() {
            batches.push(Arc::clone(batch));
            written += &rig.confirm(&[]);
        }
        // The text of an error may quote as much input as has arrived.
        written.truncate(written.find("ERROR\n").map_or(written.len(), |at| at + 5));
        let mut subscriber = stomp_rig::Rig::accepted(version);
        subscriber.send("SUBSCRIBE\nid:s\ndestination:/amq/queue/q\n\n\0");
        for batch in &batches {
            let Event::Deliveries(run) = stomp_rig::delivery(1, batch, 1, false) else { continue };
            let run = Delivery { len: batch.records.len() as u32, ..run[0].clone() };
            written += &subscriber.event(Event::Deliveries(vec![run]));
        }
        (stored(&batches), written)
    };
    assert_eq!(outcome(&[frames.concat()]), outcome(&frames));
}

fuzz_target!(|data: &[u8]| {
    let &[protocol, edits, ref rest @ ..] = data else { return };
    let Some((edits, head)) = rest.split_at_checked(usize::from(edits % 16)) else { return };
    let variant = protocol / 4;
    match protocol % 4 {
        0 => amqp091(head, edits),
        1 => mqtt(head, edits),
        2 => amqp10((variant % 2).into(), head, edits),
        _ => stomp(["1.0", "1.1", "1.2"][usize::from(variant % 3)], head, edits),
    }
});
