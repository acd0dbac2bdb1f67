//! Conversations, whole, in pieces and damaged.

use isthmus_contract::jms::Kind;
use isthmus_contract::{Command, Event, Session, Shortage};
use isthmus_model::Time;
use isthmus_openwire::codec::{EndpointId, Message, MessageId, Put, Text, WireDestination, types};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use crate::rig::{Rig, login};

const ENDPOINT: EndpointId<'_> = EndpointId { connection: Text(b"ID:1"), session: 1, value: 1 };
const QUEUE: Option<WireDestination<'_>> =
    Some(WireDestination { kind: Kind::Queue, name: Text(b"queue") });
const MAP: &[u8] = b"\0\0\0\x01\0\x01a\x0c\0\0\0\x02\x05\0\0\0\x07\x09\0\x01b";

/// The id of the `sequence`-th message, as the first consumer of a session gets it.
fn id(sequence: i64) -> MessageId<'static> {
    MessageId { text: None, producer: ENDPOINT, sequence, tag: sequence + 1 }
}

fn subscribed(version: u8) -> Vec<u8> {
    let mut out = login(version);
    out.put_command(types::CONSUMER_INFO, |out| {
        ENDPOINT.write(out, types::CONSUMER_ID);
        out.push(0);
        WireDestination::write(QUEUE, out);
        out.put_i32(10);
        out.put_unset(18);
    });
    out
}

fn send(out: &mut Vec<u8>, version: u8, sequence: i64, kind: u8, content: &[u8]) {
    let mut message = Message::default();
    (message.destination, message.id) = (QUEUE, id(sequence));
    (message.content, message.properties) = (Some(content), Some(MAP));
    message.fields.reply_to =
        Some(WireDestination { kind: Kind::TemporaryQueue, name: Text(b"t") });
    out.put_command(kind, |out| message.write(out, version));
}

/// Four messages of different types.
fn messages(version: u8) -> Vec<u8> {
    let mut out = Vec::new();
    send(&mut out, version, 1, types::TEXT_MESSAGE, b"\0\0\0\x03a\xc0\x80");
    send(&mut out, version, 2, types::MAP_MESSAGE, MAP);
    send(&mut out, version, 3, types::STREAM_MESSAGE, b"\x01\x01\0");
    send(&mut out, version, 4, types::BYTES_MESSAGE, b"bytes");
    out
}

fn ack(version: u8, first: MessageId<'_>, last: MessageId<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_command(types::MESSAGE_ACK, |out| {
        out.put_unset(2);
        ENDPOINT.write(out, types::CONSUMER_ID);
        out.push(2);
        first.write(out, version);
        last.write(out, version);
        out.put_i32((last.sequence - first.sequence + 1) as i32);
        out.push(0);
    });
    out
}

/// The bodies of each published batch.
fn batches(rig: &Rig) -> Vec<Vec<&[u8]>> {
    let batches = rig.asked.iter().filter_map(|command| match command {
        Command::Publish(publish) => Some(&publish.batch),
        _ => None,
    });
    batches.map(|batch| batch.records.iter().map(|record| batch.body(record)).collect()).collect()
}

#[test]
fn adjacent_messages_are_one_batch_and_their_acknowledgements_one_run() {
    let mut rig = Rig::new();
    rig.feed(&[subscribed(12), messages(12)].concat());
    assert_eq!(batches(&rig), [[&b"a\0"[..], br#"{"a":[7,"b"]}"#, b"[true,null]", b"bytes"]]);
    rig.asked.clear();
    // The last one names another message, as after a reconnect.
    let stale = MessageId { sequence: 9, ..id(4) };
    rig.feed(&[ack(12, id(1), id(1)), ack(12, id(2), id(3)), ack(12, stale, stale)].concat());
    let [Command::Settle { settlements, .. }] = &rig.asked[..] else { panic!("{:?}", rig.asked) };
    assert_eq!(settlements.iter().map(|s| (s.first, s.len)).collect::<Vec<_>>(), [(1, 3)]);
}

#[test]
fn messages_wait_for_the_end_of_a_shortage_even_after_the_client_has_gone() {
    for body in [vec![1; 10], vec![1; 3 << 19]] {
        let (mut rig, mut bytes) = (Rig::new(), login(12));
        send(&mut bytes, 12, 1, types::BYTES_MESSAGE, &body);
        rig.session
            .handle_event(Time(0), Event::Pressure(Shortage { disk: true, ..Shortage::NONE }));
        rig.feed(&bytes);
        rig.session.handle_eof(Time(0));
        rig.session.handle_timeout(Time::from_millis(100_000));
        assert!(rig.session.is_holding() && batches(&rig).is_empty());
        rig.session.handle_event(Time(0), Event::Pressure(Shortage::NONE));
        rig.feed(&[]);
        assert!(batches(&rig) == [[body]] && rig.session.is_closed());
    }
}

#[test]
fn a_silent_client_gets_keep_alives_and_is_then_closed() {
    let mut rig = Rig::new();
    rig.feed(&login(12));
    for ms in [10_000, 20_000, 30_000, 40_000] {
        assert_eq!(rig.session.poll_timeout(), Time::from_millis(ms));
        rig.session.handle_timeout(Time::from_millis(ms));
        assert_eq!(rig.feed(&[]), [0, 0, 0, 6, types::KEEP_ALIVE_INFO, 0, 0, 0, 0, 0]);
    }
    assert!(rig.session.close_reason().is_some_and(|why| why.contains("maxInactivityDuration")));
}

#[test]
fn a_login_has_a_deadline() {
    let mut rig = Rig::new();
    rig.feed(&login(12)[..70]);
    rig.session.handle_timeout(rig.session.poll_timeout());
    assert_eq!(rig.session.close_reason(), Some("handshake not completed within 10 s"));
}

proptest! {
    #[test]
    fn splitting_the_input_changes_nothing(version in 1..=12u8, step in 1..200usize, converts: bool) {
        let bytes = [subscribed(version), messages(version)].concat();
        let (mut whole, mut split) = (Rig::new(), Rig::new());
        (whole.converts, split.converts) = (converts, converts);
        let written: Vec<u8> = bytes.chunks(step).flat_map(|piece| split.feed(piece)).collect();
        prop_assert_eq!(written, whole.feed(&bytes));
        prop_assert_eq!(batches(&split).concat().len(), 4);
    }

    #[test]
    fn damaged_input_is_taken_or_refused_with_a_reason(
        version in 1..=12u8,
        damage in vec((any::<Index>(), prop_oneof![0..11u8, 12..=255u8]), 1..5),
        converts: bool,
    ) {
        let mut bytes = [subscribed(version), messages(version), ack(version, id(1), id(4))].concat();
        for (at, byte) in damage {
            *at.get_mut(&mut bytes) = byte;
        }
        let mut rig = Rig::new();
        rig.converts = converts;
        for piece in bytes.chunks(50) {
            rig.feed(piece);
        }
        // Only a ShutdownInfo, type 11, closes without a reason.
        prop_assert!(rig.session.is_closed() == rig.session.close_reason().is_some() || bytes.contains(&11));
    }

    #[test]
    fn text_survives_modified_utf8(characters in vec(any::<char>(), 0..20)) {
        let text: String = characters.into_iter().collect();
        let encoded = Text::encode(&text);
        prop_assert!(encoded.iter().all(|byte| (1..0xf0).contains(byte)));
        prop_assert_eq!(Text(&encoded).decode(), &*text);
    }
}
