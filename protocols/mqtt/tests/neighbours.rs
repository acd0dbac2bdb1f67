//! Messages that are like the one before are written with a template, which must not change
//! anything.

use crate::common::rig::{Rig, delivery_of};
use crate::common::{connect4, connect5, p, s};
use isthmus_contract::Event;
use isthmus_model::Delivery;
use isthmus_mqtt::codec::Qos;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

/// A PUBLISH of 5.0 of QoS 0 or 1, whose packet identifier is not its own yet. There are few topics
/// and properties, so that neighbours often have the same.
fn publish() -> impl Strategy<Value = (u8, &'static str, &'static [u8], Vec<u8>)> {
    let properties = select(vec![
        &[0][..],
        &[0],
        &[3, 3, 0, 0],
        &[5, 2, 0, 0, 0, 9],
        &[7, 0x26, 0, 1, b'k', 0, 1, b'a'],
        &[7, 0x26, 0, 1, b'k', 0, 1, b'b'],
    ]);
    (
        select(vec![0x30, 0x32, 0x32, 0x33]),
        select(vec!["a", "a", "b/c.d"]),
        properties,
        prop_oneof![vec(0..9_u8, 0..4), Just(vec![7; 50])],
    )
}

/// PUBLISHes of one topic and QoS with properties of one length, and mostly of one form.
fn similar() -> impl Strategy<Value = Vec<(u8, &'static str, &'static [u8], Vec<u8>)>> {
    let properties = prop_oneof![
        9 => select(vec![&b"\x07\x26\0\x01k\0\x01a"[..], b"\x07\x26\0\x01k\0\x01b"]),
        1 => select(vec![&b"\x07\x02\0\0\0\x09\x01\x01"[..], b"\x07\x26\0\0\0\x02ab"]),
    ];
    (select(vec![0x30, 0x32]), vec((properties, vec(0..9_u8, 0..4)), 8..40)).prop_map(
        |(first, all)| {
            all.into_iter().map(|(properties, body)| (first, "a", properties, body)).collect()
        },
    )
}

/// Whether a message is taken does not depend on those before it.
#[test]
fn changed_properties_are_checked_after_many_of_one_form() {
    let properties = *b"\x12\x26\0\x01k\0\x02ab\x09\0\x02cd\x03\0\x02ef";
    let publish = |properties: &[u8]| p(0x30, &[&s("a"), properties, b"body"]);
    let outcome = |before: usize, changed: &[u8]| {
        let mut rig = Rig::accepted();
        let said = rig.send(&[publish(&properties).repeat(before), publish(changed)].concat());
        (said, rig.batch.as_ref().map(|batch| batch.records.len() - before))
    };
    assert_eq!(outcome(12, &properties), (Vec::new(), Some(1)));
    for at in 0..properties.len() {
        for byte in [0, 1, 2, 9, 0x23, 0x26, b'z', 0x7f, 0x80, 0xff] {
            let mut changed = properties;
            changed[at] = byte;
            assert_eq!(outcome(12, &changed), outcome(1, &changed), "{byte} at {at}");
        }
    }
}

#[test]
fn a_resent_message_does_not_pass_on_its_topic() {
    let publish = |first, topic, id| p(first, &[&s(topic), &[0, id, 0], b"body"]);
    let mut rig = Rig::accepted();
    rig.send(&[publish(0x34, "a", 1), publish(0x3c, "b/c", 1), publish(0x34, "b/c", 2)].concat());
    let batch = rig.batch.clone().unwrap();
    let keys: Vec<_> = batch.records.iter().map(|record| batch.routing_key(record)).collect();
    assert_eq!(keys, ["a", "b.c"]);
}

/// What a client is sent that gets `deliveries` of one message, all at once or one by one, and what
/// it is sent when it has acknowledged the first.
fn sent(client: &[u8], qos: u8, deliveries: &[Delivery], at_once: bool) -> [Vec<u8>; 2] {
    let mut rig = Rig::new().connected(client);
    let is_v5 = client[8] == 5;
    let properties: &[u8] = if is_v5 { &[0] } else { &[] };
    rig.send(&p(0x82, &[&[0, 1], properties, &s("#"), &[qos]]));
    let mut written = Vec::new();
    if at_once {
        let all = Delivery { len: deliveries.len() as u32, ..deliveries[0].clone() };
        written = rig.event(Event::Deliveries(vec![all]));
    } else {
        for delivery in deliveries {
            written.extend(rig.event(Event::Deliveries(vec![delivery.clone()])));
        }
    }
    let id = deliveries[0].first as u16 + 1;
    let behind = if qos == 0 { Vec::new() } else { rig.send(&p(0x40, &[&id.to_be_bytes()])) };
    [written, behind]
}

proptest! {
    #[test]
    fn batch_encoding_matches_single_messages(
        publishes in prop_oneof![vec(publish(), 1..12), similar()],
        qos in 0..2_u8,
        first in select(vec![1, 32_760]),
        client in 0..4_usize,
    ) {
        // As they are stored.
        let mut rig = Rig::accepted();
        let bytes: Vec<u8> = publishes.iter().zip(1..).flat_map(|((first, topic, properties, body), id)| {
            let id: &[u8] = if *first < 0x32 { &[] } else { &[0, id] };
            p(*first, &[&s(topic), id, properties, body])
        }).collect();
        rig.send(&bytes);
        let batch = rig.batch.clone().unwrap();
        prop_assert_eq!(batch.records.len(), publishes.len());
        for (record, (_, topic, ..)) in batch.records.iter().zip(&publishes) {
            prop_assert_eq!(batch.routing_key(record), if *topic == "a" { "a" } else { "b.c/d" });
        }
        let login = [s("u"), s("p")];
        let client = match client {
            0 => connect4(0xC2, &[&login[0], &login[1]]),
            1 => connect5(0xC2, &[], &[&login[0], &login[1]]),
            // Five at once, and packets of 50 bytes.
            2 => connect5(0xC2, &[&[0x21, 0, 5], &[0x27, 0, 0, 0, 50]], &[&login[0], &login[1]]),
            _ => connect5(0xC2, &[&[0x22, 0, 1]], &[&login[0], &login[1]]),
        };
        let deliveries: Vec<Delivery> = (0..batch.records.len() as u32)
            .map(|record| Delivery {
                batch: batch.clone(),
                record,
                ..delivery_of(u64::from(qos), Qos::AtLeastOnce, "", first + u64::from(record))
            })
            .collect();
        let [all, behind] = sent(&client, qos, &deliveries, true);
        prop_assert_eq!([all, behind], sent(&client, qos, &deliveries, false));
    }
}
