//! Headers that equal those of the previous message are not read again, which must not change
//! anything.

use crate::common::{Rig, delivery};
use isthmus_contract::Event;
use isthmus_model::Delivery;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

/// A SEND. There are few heads, so that neighbours often have the same.
fn send() -> impl Strategy<Value = String> {
    let to = select(vec!["/topic/a.b", "/exchange/x/k", "/queue/a%2Fb", "/topic/a,/topic/b"]);
    let headers =
        select(vec!["", "", "", "priority:4\n", "JMSXGroupID:g\n", "k:\\n\npersistent:true\n"]);
    let receipt = prop_oneof![Just(String::new()), "receipt:[0-9]{1,2}\n", "receipt:\\\\c\n"];
    let reply_to = select(vec!["", "", "", "reply-to:/temp-queue/t\n"]);
    (to, headers, receipt, reply_to, "[a-c]{0,3}", any::<bool>()).prop_map(
        |(to, headers, receipt, reply_to, body, is_told)| {
            let len = body.len();
            let length = if is_told { format!("content-length:{len}\n") } else { String::new() };
            format!("SEND\n{receipt}destination:{to}\n{headers}{reply_to}{length}\n{body}\0")
        },
    )
}

/// SENDs with the same names of headers, and values that differ.
fn similar_sends() -> impl Strategy<Value = Vec<String>> {
    let names = select(vec!["id", "trace", "ack", "receipt", "content-length", "priority"]);
    let value = prop_oneof![4 => "[a-b]{0,2}", 4 => "[a-z: ]{0,20}", 1 => "a{0,9}(é|\\\\c|\t)b?"];
    let frames = vec((vec(value, 5), "[a-c]{0,12}"), 2..8);
    (vec(names, 5), select(vec!["\n", "\r\n"]), frames).prop_map(|(names, end, frames)| {
        let frame = |(values, body): (Vec<String>, String)| {
            let line = |(name, value): (&&str, String)| match *name {
                "content-length" => format!("{name}:{}{end}", body.len()),
                "priority" => format!("{name}:{}{end}", value.len() / 8),
                _ => format!("{name}:{value}{end}"),
            };
            let lines: String = names.iter().zip(values).map(line).collect();
            format!("SEND{end}{lines}destination:/topic/a.b{end}{end}{body}\0")
        };
        frames.into_iter().map(frame).collect()
    })
}

/// Many SENDs whose heads have one length, and mostly one form.
fn sends_of_one_length() -> impl Strategy<Value = Vec<String>> {
    let lines = prop_oneof![
        6 => "id:[a-c:]{8}\n",
        1 => select(vec!["id:a\nack:bc\n", "ack:abcdefg\n", "id:abcdefg\r\n", "id:abcdefé\n"]).prop_map(String::from),
    ];
    let length = select(vec!["content-length", "content-length", "another-header"]);
    let frame = |(lines, length, body): (String, &str, String)| {
        format!("SEND\ndestination:/topic/a.b\n{lines}{length}:{}\nk:v\n\n{body}\0", body.len())
    };
    vec((lines, length, "a{1,2}").prop_map(frame), 8..120)
}

/// Each message that waits for the broker's answer.
fn published(rig: &Rig) -> Vec<String> {
    let mut messages = Vec::new();
    for (_, batch) in &rig.published {
        for record in &batch.records {
            let head = batch.head(record).escape_ascii();
            let (exchange, key) = (batch.exchange(record), batch.routing_key(record));
            let body = batch.body(record).escape_ascii();
            let (ttl_ms, priority, flags) = (record.ttl_ms, record.priority, record.flags);
            messages.push(format!(
                "{exchange} {key} '{head}' '{body}' {ttl_ms:?} {priority} {flags:?}"
            ));
        }
    }
    messages
}

/// Each message that was published, the receipts, and how the messages are delivered: each batch at
/// once, or one by one.
fn outcome(frames: &[String], at_once: bool) -> (Vec<String>, String, String) {
    let mut rig = Rig::accepted("1.2");
    if at_once {
        rig.send(&frames.concat());
    } else {
        frames.iter().for_each(|frame| drop(rig.send(frame)));
    }
    let messages = published(&rig);
    let batches: Vec<_> = rig.published.iter().map(|(_, batch)| batch.clone()).collect();
    let mut receipts = String::new();
    while !rig.published.is_empty() {
        receipts += &rig.confirm(&[]);
    }
    rig.send("SUBSCRIBE\nid:s\ndestination:/amq/queue/q\nack:client\n\n\0");
    let mut delivered = String::new();
    let mut first = 1;
    // The temporary queue of `reply-to` has the first consumer.
    let consumer = 1 + u64::from(frames.iter().any(|frame| frame.contains("/temp-queue/")));
    for batch in &batches {
        let Event::Deliveries(run) = delivery(consumer, batch, first, false) else { panic!() };
        let len = batch.records.len() as u32;
        let runs = if at_once { 1 } else { len };
        for record in 0..runs {
            let (first, len) = (first + u64::from(record), len / runs);
            let run = Delivery { first, len, record, ..run[0].clone() };
            delivered += &rig.event(Event::Deliveries(vec![run]));
        }
        first += u64::from(len);
    }
    (messages, receipts, delivered)
}

proptest! {
    #[test]
    fn batch_decoding_matches_single_frames(frames in prop_oneof![vec(send(), 1..12), similar_sends(), sends_of_one_length()]) {
        let (messages, receipts, delivered) = outcome(&frames, true);
        prop_assert!(messages.len() >= frames.len() && delivered.contains("MESSAGE\n"));
        prop_assert_eq!((messages, receipts, delivered), outcome(&frames, false));
    }
}

#[test]
fn incomplete_frames_wait_and_malformed_ones_fail() {
    let frame = "SEND\ndestination:/topic/a\ncontent-length:2\n\nab\0";
    let mut rig = Rig::accepted("1.2");
    assert_eq!(rig.send(&format!("{frame}{frame}{}", &frame[..frame.len() - 1])), "");
    assert_eq!(rig.asked, ["publish amq.topic a ab", "publish amq.topic a ab"]);
    assert_eq!(rig.send("\0"), "");
    assert_eq!(rig.asked.len(), 3);
    let said = rig.send(&format!("{frame}{}!", &frame[..frame.len() - 1]));
    assert_eq!(rig.asked.len(), 4, "what came before");
    rig.confirm(&[]);
    rig.confirm(&[]);
    let said = said + &rig.confirm(&[]);
    assert!(said.contains("stands the byte 0x21 and not NUL"), "{said}");
}

#[test]
fn a_changed_value_is_checked() {
    let frame = |id: &str| format!("SEND\ndestination:/topic/a\nid:{id}\n\nab\0");
    for (id, problem) in [("\\x", "escape"), ("a\rb", "carriage"), (&"a".repeat(20_000), "longer")]
    {
        let mut rig = Rig::accepted("1.2");
        let said = rig.send(&["1", "22", id].map(frame).concat()) + &rig.confirm(&[]);
        assert_eq!(rig.asked.len(), 2);
        assert!(said.contains(problem), "{said}");
    }
}

/// Whether and as what a SEND is taken does not depend on those before it.
#[test]
fn every_changed_byte_is_checked_after_many_of_one_form() {
    for (version, end) in [("1.2", "\n"), ("1.2", "\r\n"), ("1.1", "\n"), ("1.0", "\n")] {
        let frame = |number: usize| {
            let head = format!(
                "SEND\ndestination:/topic/a\nid:{number}:n\nreceipt:r{number}\npriority:4\n\
                 content-length:2\nreceipt:no\ncontent-length:3\n\n"
            );
            head.replace('\n', end) + "a\0\0"
        };
        let outcome = |last: &[u8], at_once: bool| {
            let mut rig = Rig::accepted(version);
            rig.input.extend((10..30).map(frame).collect::<String>().as_bytes());
            let mut said = if at_once { String::new() } else { rig.pump() };
            rig.input.extend(last);
            said += &rig.pump();
            let messages = published(&rig);
            while !rig.published.is_empty() {
                said += &rig.confirm(&[]);
            }
            (messages, said)
        };
        let last = frame(30).into_bytes();
        assert_eq!(outcome(&last, true).0.len(), 21);
        for at in 0..last.len() {
            for byte in *b"\0\n\r 1:\\z\x7f\xc3" {
                let mut changed = last.clone();
                changed[at] = byte;
                let at_once = outcome(&changed, true);
                assert_eq!(at_once, outcome(&changed, false), "{version}: {byte} at {at}");
            }
        }
    }
}
