//! The session in memory, under virtual time.

use std::io::Write;

use isthmus_contract::{CloseReason, Event, Reply, Session, Shortage};
use isthmus_model::{Encoding, Time};
use isthmus_stream::{EntryEncoding, SessionConfig};

use crate::rig::{Rig, frame, opening, request, sized};

const PUBLISH_CONFIRM: u16 = 3;
const PUBLISH_ERROR: u16 = 4;
const DELIVER: u16 = 8;
const CLOSE: u16 = 22;
const HEARTBEAT: u16 = 23;
const CONSUMER_UPDATE: u16 = 26;

type Frames = Vec<(u16, Vec<u8>)>;

fn opened_with(config: SessionConfig) -> Rig {
    let mut rig = Rig::new(config);
    rig.feed(&opening());
    rig
}

fn opened() -> Rig {
    opened_with(SessionConfig::default())
}

/// A Publish frame of publisher 0, with ids from 0.
fn publish(entries: &[Vec<u8>]) -> Vec<u8> {
    let with_id = |(id, entry): (u64, &Vec<u8>)| [&id.to_be_bytes()[..], entry].concat();
    let encoded: Vec<u8> = (0..).zip(entries).flat_map(with_id).collect();
    frame(2, &[&[0], &(entries.len() as u32).to_be_bytes(), &encoded])
}

fn credit(chunks: u16) -> Vec<u8> {
    frame(9, &[&[0], &chunks.to_be_bytes()])
}

fn compress(compression: u8, plain: &[u8]) -> Vec<u8> {
    match compression {
        0 => plain.to_vec(),
        1 => [
            &b"\x1f\x8b\x08\x08\0\0\0\0\0\x03name\0"[..],
            &miniz_oxide::deflate::compress_to_vec(plain, 1),
            &crc32fast::hash(plain).to_le_bytes(),
            &(plain.len() as u32).to_le_bytes(),
        ]
        .concat(),
        2 => {
            let mut encoder = snap::write::FrameEncoder::new(Vec::new());
            encoder.write_all(plain).expect("written");
            encoder.into_inner().expect("finished")
        }
        3 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(plain).expect("written");
            encoder.finish().expect("finished")
        }
        _ => ruzstd::encoding::compress_to_vec(plain, ruzstd::encoding::CompressionLevel::Fastest),
    }
}

fn sub_entry_of(compression: u8, count: u16, declared: usize, data: &[u8]) -> Vec<u8> {
    let head =
        [&[0x80 | compression << 4][..], &count.to_be_bytes(), &(declared as u32).to_be_bytes()];
    [head.concat(), sized(data)].concat()
}

fn sub_entry(compression: u8, messages: &[&[u8]]) -> Vec<u8> {
    let plain: Vec<u8> = messages.iter().flat_map(|message| sized(message)).collect();
    sub_entry_of(compression, messages.len() as u16, plain.len(), &compress(compression, &plain))
}

fn of_key(frames: &Frames, key: u16) -> impl Iterator<Item = &[u8]> {
    frames.iter().filter(move |frame| frame.0 == key).map(|frame| &frame.1[..])
}

/// The messages of all chunks.
fn delivered(frames: &Frames) -> Vec<&[u8]> {
    let mut messages = Vec::new();
    for mut rest in of_key(frames, DELIVER).map(|fields| &fields[49..]) {
        while let Some((len, after)) = rest.split_first_chunk() {
            let (message, after) = after.split_at(u32::from_be_bytes(*len) as usize);
            messages.push(message);
            rest = after;
        }
    }
    messages
}

fn confirmed(frames: &Frames) -> usize {
    of_key(frames, PUBLISH_CONFIRM).map(|fields| fields[5..].len() / 8).sum()
}

fn closing_code(frames: &Frames) -> Option<u8> {
    frames.last().filter(|frame| frame.0 == CLOSE).map(|frame| frame.1[5])
}

#[test]
fn a_conversation_is_the_same_at_every_split() {
    let messages: [&[u8]; 4] =
        [b"", b"\0\x53\x75\xa0\x01a", b"\x01opaque", b"\0\x53\x77\xc0\x02\x01\x41"];
    let bytes =
        [opening(), credit(9), publish(&messages.map(sized)), publish(&[sub_entry(1, &messages)])]
            .concat();
    for at in 0..bytes.len() {
        let mut rig = Rig::new(SessionConfig::default());
        let frames = [rig.feed(&bytes[..at]), rig.feed(&bytes[at..])].concat();
        assert_eq!(delivered(&frames), [messages, messages].concat(), "split at {at}");
        assert_eq!(confirmed(&frames), 5, "split at {at}");
    }
}

#[test]
fn other_protocols_get_the_plain_body_and_the_filter_value() {
    let message = b"\0\x53\x74\xc1\x06\x02\xa1\x01k\x54\x07\0\x53\x75\xa0\x02hi";
    let mut bytes = publish(&[[&b"\0\x03red"[..], &sized(message)].concat()]);
    // Version 2.
    bytes[7] = 2;
    let mut rig = opened();
    assert_eq!(delivered(&rig.feed(&bytes)), [message]);
    let batch = &rig.batches[0];
    let (head, record) = (batch.head(&batch.records[0]), &batch.records[0]);
    assert_eq!((batch.body(record), batch.routing_key(record)), (&b"hi"[..], "s"));
    assert_eq!(EntryEncoding.stream_filter_value(head).as_deref(), Some("red"));
    assert_eq!(EntryEncoding.headers(head).get("k").and_then(|k| k.as_i64()), Some(7));
}

#[test]
fn sub_entry_batches_are_decompressed_up_to_their_declared_size() {
    let messages: [&[u8]; 2] = [&[7; 900], b"b"];
    for compression in 0..=4 {
        assert_eq!(
            delivered(&opened().feed(&publish(&[sub_entry(compression, &messages)]))),
            messages
        );
    }
    for compression in 1..=5 {
        let lying = sub_entry_of(compression, 1, 903, &compress(compression, &sized(messages[0])));
        let mut rig = opened();
        let frames = rig.feed(&publish(&[sized(b"before"), lying]));
        assert_eq!((confirmed(&frames), closing_code(&frames)), (1, Some(13)), "{compression}");
        assert!(rig.session.is_closed());
    }
}

#[test]
fn decompression_waits_for_confirms() {
    let mut rig = opened();
    rig.feed(&request(12, &[&[0]]));
    rig.unanswered = Some(Vec::new());
    let entry = sub_entry(3, &[&vec![0; 1 << 20][..]]);
    assert_eq!(confirmed(&rig.feed(&publish(&vec![entry; 20]))), 0);
    assert_eq!(rig.batches.iter().map(|batch| batch.records.len()).sum::<usize>(), 8);
    for token in rig.unanswered.take().expect("set") {
        rig.session.handle_event(rig.now, Event::Done { token, result: Ok(Reply::Ok) });
    }
    assert_eq!(confirmed(&rig.feed(&[])), 20);
}

#[test]
fn oversized_entries_are_refused_and_their_neighbours_stored() {
    let mut rig = opened_with(SessionConfig { message_bytes_max: 10, ..SessionConfig::default() });
    let huge = sub_entry_of(1, 1, 1 << 30, b"not looked at");
    let entries = [sized(&[0; 11]), sub_entry(2, &[b"a", &[0; 11]]), huge, sized(b"fits")];
    let frames = rig.feed(&publish(&entries));
    let error = |id: u64| [&id.to_be_bytes()[..], &[0, 14]].concat();
    let errors = [&[0, 0, 0, 0, 3][..], &error(0), &error(1), &error(2)].concat();
    assert_eq!(of_key(&frames, PUBLISH_ERROR).collect::<Vec<_>>(), [&errors[..]]);
    assert_eq!((confirmed(&frames), delivered(&frames)), (1, vec![&b"fits"[..]]));
}

#[test]
fn malformed_frames_close_the_connection_with_their_code() {
    for (bytes, code) in [
        (vec![0; 4], 13),
        (vec![1, 0, 0, 1, 0, 2, 0, 1], 14),
        (vec![0, 0x10, 0, 1, 0, 15, 0, 1], 14),
        (request(15, &[&[0xff; 4]]), 14),
        (request(14, &[b"\0\x09short"]), 13),
        (request(14, &[b"\0\x01\xff"]), 13),
        (request(21, &[b"\0\x01/"]), 13),
        (publish(&[vec![0, 0, 0, 9, 1]]), 13),
        (publish(&[sub_entry_of(0, 2, 5, &sized(b"a"))]), 13),
    ] {
        assert_eq!(closing_code(&opened().feed(&bytes)), Some(code), "{bytes:?}");
    }
    let mut stranger = Rig::new(SessionConfig::default());
    assert_eq!(closing_code(&stranger.feed(&publish(&[sized(b"a")]))), Some(13));
    assert!(stranger.batches.is_empty());
}

#[test]
fn chunks_keep_within_the_frame_size_and_the_credit() {
    let mut rig = opened();
    let entries = [vec![sized(&[1; 996]); 9], vec![sized(&[2; 5000])]].concat();
    let sizes = |frames: Frames| of_key(&frames, DELIVER).map(|f| f.len() - 49).collect::<Vec<_>>();
    assert_eq!(sizes(rig.feed(&publish(&entries))), [4000, 4000]);
    assert!(rig.consumers.values().all(|(has_credit, _)| !has_credit));
    assert_eq!(sizes(rig.feed(&credit(3))), [1000, 5004]);
    assert!(rig.consumers.values().all(|(has_credit, _)| *has_credit));
}

#[test]
fn publishes_wait_for_an_alarm_and_the_rate_limit() {
    let mut rig = opened();
    rig.session.handle_event(rig.now, Event::Pressure(Shortage { disk: true, ..Shortage::NONE }));
    assert_eq!(confirmed(&rig.feed(&publish(&vec![sized(b"a"); 5]))), 0);
    assert!(rig.session.is_holding());
    rig.session.handle_event(rig.now, Event::Pressure(Shortage::NONE));
    for allowed in [2, 3] {
        rig.session.limit_publishes(allowed as u64);
        assert_eq!(confirmed(&rig.feed(&[])), allowed);
    }
    assert!(!rig.session.is_holding());
}

#[test]
fn a_silent_client_gets_heartbeats_and_is_disconnected() {
    let (mut rig, mut heartbeats) = (opened(), 0);
    while !rig.session.is_closed() {
        rig.now = rig.session.poll_timeout();
        rig.session.handle_timeout(rig.now);
        heartbeats += of_key(&rig.feed(&[]), HEARTBEAT).count();
    }
    assert_eq!((rig.now, heartbeats), (Time::from_millis(25_000), 5));
}

#[test]
fn a_second_close_is_answered() {
    let (mut rig, close) = (opened(), request(22, &[&[0, 1, 0, 0]]));
    for _ in 0..2 {
        let frames = rig.feed(&[close.clone(), publish(&[sized(b"late")])].concat());
        assert_eq!(frames.iter().map(|(key, _)| *key).collect::<Vec<_>>(), [0x8016]);
    }
    rig.session.handle_timeout(Time::from_millis(1000));
    assert!(rig.session.is_closed());
}

#[test]
fn a_change_of_leader_sends_no_close_frame() {
    let mut rig = opened();
    rig.session.handle_event(rig.now, Event::Closed(CloseReason::NotLeader));
    assert!(rig.session.is_closed() && rig.feed(&[]).is_empty());
}

#[test]
fn a_single_active_consumer_that_does_not_respond_is_replaced() {
    let config = SessionConfig::default();
    let properties = b"\0\0\0\x02\0\x16single-active-consumer\0\x04true\0\x04name\0\x01g";
    let subscribe = request(7, &[&[1], b"\0\x01s", &[0, 1], &[0, 2], properties]);
    let (mut first, mut second) = (opened_with(config.clone()), opened_with(config));
    let updates = |frames: Frames| of_key(&frames, CONSUMER_UPDATE).count();
    assert_eq!((updates(first.feed(&subscribe)), updates(second.feed(&subscribe))), (1, 0));
    while !first.session.is_closed() {
        assert_eq!(updates(second.feed(&[])), 0);
        first.now = first.session.poll_timeout();
        first.session.handle_timeout(first.now);
        first.feed(&frame(HEARTBEAT, &[]));
    }
    assert_eq!((first.now, updates(second.feed(&[]))), (Time::from_millis(60_000), 1));
}
