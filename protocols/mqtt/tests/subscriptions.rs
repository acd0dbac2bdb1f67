//! What clients subscribe to, and what comes for it.

use std::sync::Arc;

use crate::common;
use crate::common::rig::{Rig, delivery, delivery_of, recalled, redelivery};
use crate::common::{connect5, p, props, s};
use isthmus_contract::{CommandError, Event, Session};
use isthmus_model::{Delivery, RecordFlags};
use isthmus_mqtt::codec::Qos;

/// A SUBSCRIBE of 5.0 with a filter and its options.
fn subscribe(id: u8, filter: &str, options: u8) -> Vec<u8> {
    p(0x82, &[&[0, id, 0], &s(filter), &[options]])
}

/// One with a Subscription Identifier.
fn subscribe_as(id: u8, filter: &str, options: u8, identifier: u8) -> Vec<u8> {
    p(0x82, &[&[0, id, 2, 0x0B, identifier], &s(filter), &[options]])
}

fn unsubscribe(id: u8, filter: &str) -> Vec<u8> {
    p(0xA2, &[&[0, id, 0], &s(filter)])
}

/// What a client of 5.0 gets on `a/b`.
fn publish(first: u8, packet_id: &[u8], properties: &[&[u8]]) -> Vec<u8> {
    p(first, &[&s("a/b"), packet_id, &props(properties), b"m"])
}

const REFUSED: fn() -> CommandError = || CommandError::Refused("no".to_owned());

#[test]
fn mqtt5_3_8_4_5_subscriptions_become_bindings() {
    let mut rig = Rig::accepted();
    rig.refused.push(("bind amq.topic secret", REFUSED()));
    let bytes = p(
        0x82,
        &[
            &[0, 9, 0],
            &s("a/+"),
            &[1],
            &s("b.c/#"),
            &[2],
            &s("z"),
            &[0],
            &s("secret"),
            &[1],
            &s("n"),
            &[4],
            &s("m"),
            &[6],
        ],
    );
    // [MQTT-3.8.4-6]: a reason code for each, in order.
    assert_eq!(rig.send(&bytes), [0x90, 9, 0, 9, 0, 1, 2, 0, 0x87, 0, 2]);
    let expected = [
        "window 20",
        "declare mqtt-subscription-idqos1 exclusive",
        "attach 1 mqtt-subscription-idqos1 exclusive",
        "declare mqtt-subscription-idqos0 exclusive",
        "attach 0 mqtt-subscription-idqos0 settled exclusive",
        "declare mqtt-subscription-idqos0.nolocal exclusive",
        "attach 2 mqtt-subscription-idqos0.nolocal settled exclusive no-local",
        "declare mqtt-subscription-idqos1.nolocal exclusive",
        "attach 3 mqtt-subscription-idqos1.nolocal exclusive no-local",
        "bind amq.topic a.* to mqtt-subscription-idqos1",
        "bind amq.topic b/c.# to mqtt-subscription-idqos1",
        "bind amq.topic z to mqtt-subscription-idqos0",
        "bind amq.topic secret to mqtt-subscription-idqos1",
        "bind amq.topic n to mqtt-subscription-idqos0.nolocal",
        "bind amq.topic m to mqtt-subscription-idqos1.nolocal",
    ];
    let asked = rig.asked();
    assert_eq!(asked[..15], expected);
    // Without waiting for the bindings. The broker checks the permission of each.
    let recalls: Vec<&str> = asked[15..].iter().map(String::as_str).collect();
    let expected = [
        "recall amq.topic a.* to mqtt-subscription-idqos1",
        "recall amq.topic b/c.# to mqtt-subscription-idqos1",
        "recall amq.topic z to mqtt-subscription-idqos0",
        "recall amq.topic secret to mqtt-subscription-idqos1",
        "recall amq.topic n to mqtt-subscription-idqos0.nolocal",
        "recall amq.topic m to mqtt-subscription-idqos1.nolocal",
    ];
    assert_eq!(recalls, expected);
    assert_eq!(rig.send(&unsubscribe(10, "secret")), [0xB0, 4, 0, 10, 0, 0x11]);
}

#[test]
fn mqtt5_3_8_4_3_subscribing_again_replaces_the_subscription() {
    let mut rig = Rig::persistent();
    rig.send(&subscribe(1, "a/+", 0x21));
    assert_eq!(rig.asked().last().unwrap(), "note q1 s:a/+:21");
    assert_eq!(rig.send(&subscribe(2, "a/+", 0x20)), [0x90, 4, 0, 2, 0, 0]);
    let expected = [
        "declare mqtt-subscription-idqos0 exclusive",
        "attach 0 mqtt-subscription-idqos0 settled exclusive",
        "bind amq.topic a.* to mqtt-subscription-idqos0",
        "unbind amq.topic a.* to mqtt-subscription-idqos1",
        "note s:a/+:20",
    ];
    // The new binding first [MQTT-3.8.4-4].
    assert_eq!(rig.asked(), expected);
    // Nothing new is not noted.
    rig.send(&subscribe(3, "a/+", 0x20));
    assert_eq!(rig.asked(), ["bind amq.topic a.* to mqtt-subscription-idqos0"]);
    assert_eq!(rig.send(&unsubscribe(4, "a/+")), [0xB0, 4, 0, 4, 0, 0]);
    let expected = ["unbind amq.topic a.* to mqtt-subscription-idqos0", "note -s:a/+:"];
    assert_eq!(rig.asked(), expected);
    assert_eq!(rig.send(&unsubscribe(5, "a/+")), [0xB0, 4, 0, 5, 0, 0x11]);
    assert!(rig.asked().is_empty());
}

#[test]
fn refused_subscriptions_leave_the_earlier_one() {
    let mut rig = Rig::persistent();
    rig.send(&subscribe(1, "a/+", 0x21));
    let bind = "bind amq.topic a.* to mqtt-subscription-idqos1.nolocal";
    rig.refused.push((bind, REFUSED()));
    rig.refused.push(("bind amq.topic b", REFUSED()));
    assert_eq!(rig.send(&subscribe(2, "b", 0x21)), [0x90, 4, 0, 2, 0, 0x87]);
    assert!(!rig.world.notes.contains_key(&b"sb"[..]));
    // The binding that was to be replaced is gone: the client is not subscribed.
    assert_eq!(rig.send(&subscribe(3, "a/+", 0x25)), [0x90, 4, 0, 3, 0, 0x87]);
    assert!(!rig.world.notes.contains_key(&b"sa/+"[..]));
    assert_eq!(rig.send(&unsubscribe(4, "a/+")), [0xB0, 4, 0, 4, 0, 0x11]);
}

#[test]
fn reached_limits_are_reported_as_quota_exceeded() {
    let mut rig = Rig::accepted();
    rig.refused.push(("bind amq.topic b", CommandError::Limit("too many queues".to_owned())));
    assert_eq!(rig.send(&subscribe(2, "b", 0x01)), [0x90, 4, 0, 2, 0, 0x97]);
}

#[test]
fn sessions_whose_notes_are_refused_are_closed() {
    let mut rig = Rig::persistent();
    rig.refused.push(("note", CommandError::Limit("too many".to_owned())));
    let written = rig.send(&subscribe(1, "a", 1));
    // Without a SUBACK, and with nothing behind it [MQTT-3.14.4-1].
    assert_eq!((written[0], written[2]), (0xE0, 0x97), "{written:02X?}");
    assert_eq!(written.len(), 2 + usize::from(written[1]));
    assert!(rig.session.is_closed());
}

#[test]
fn mqtt5_3_3_1_9_retain_handling_decides_on_retained_messages() {
    let mut rig = Rig::accepted();
    let mut recalls = |options: u8| {
        rig.send(&subscribe(1, "a", options));
        rig.asked().iter().any(|asked| asked.starts_with("recall"))
    };
    // 1: [MQTT-3.3.1-10], 2: [MQTT-3.3.1-11].
    assert!(recalls(0x11), "it is new");
    assert!(!recalls(0x11), "it is not");
    assert!(recalls(0x01));
    assert!(!recalls(0x21));
}

#[test]
fn mqtt5_3_3_1_12_retain_as_published_keeps_the_flag() {
    let retained = |topic: &str, sequence: u64| {
        let mut delivery = delivery_of(1, Qos::AtLeastOnce, topic, sequence);
        let mut batch = (*delivery.batch).clone();
        batch.records[0].flags = batch.records[0].flags.with(RecordFlags::RETAIN);
        delivery.batch = Arc::new(batch);
        Event::Deliveries(vec![delivery])
    };
    let mut rig = Rig::accepted();
    rig.send(&subscribe(1, "a/b", 0x01));
    assert_eq!(rig.event(retained("a/b", 1)), publish(0x32, &[0, 2], &[]));
    // What was kept has it either way (section 3.3.1.3).
    assert_eq!(rig.event(recalled(1, Qos::AtLeastOnce, "a/b", 2)), publish(0x33, &[0, 3], &[]));
    // [MQTT-3.3.1-13].
    rig.send(&subscribe(2, "a/b", 0x09));
    assert_eq!(rig.event(retained("a/b", 3)), publish(0x33, &[0, 4], &[]));
    assert_eq!(rig.event(delivery(1, Qos::AtLeastOnce, "a/b", 4)), publish(0x32, &[0, 5], &[]));
}

#[test]
fn mqtt5_3_3_4_2_overlapping_filters_get_one_copy_with_the_highest_qos() {
    let mut rig = Rig::accepted();
    rig.send(&subscribe(1, "a/+", 0x21));
    rig.send(&subscribe(2, "a/#", 0x22));
    rig.send(&subscribe(3, "#", 0x20));
    assert_eq!(rig.event(delivery(1, Qos::ExactlyOnce, "a/b", 1)), publish(0x34, &[0, 2], &[]));
    // The same message by the other lane.
    assert_eq!(rig.event(delivery(0, Qos::ExactlyOnce, "a/b", 1)), b"");
    // Not more than it was published with [MQTT-3.8.4-8].
    assert_eq!(rig.event(delivery(1, Qos::AtMostOnce, "a/b", 2)), publish(0x30, &[], &[]));
}

/// The packet identifier of the second copy of message 1.
const SECOND: [u8; 2] = 31_744_u16.to_be_bytes();

#[test]
fn mqtt5_3_3_4_5_each_identifier_gets_its_own_copy() {
    let mut rig = Rig::accepted();
    rig.send(&subscribe_as(1, "a/+", 0x21, 7));
    rig.send(&subscribe_as(2, "a/#", 0x22, 9));
    rig.send(&subscribe_as(3, "#", 0x20, 5));
    rig.asked();
    let copies = [publish(0x32, &[0, 2], &[&[0x0B, 7]]), publish(0x34, &SECOND, &[&[0x0B, 9]])];
    assert_eq!(rig.event(delivery(1, Qos::ExactlyOnce, "a/b", 1)), copies.concat());
    assert_eq!(
        rig.event(delivery(0, Qos::ExactlyOnce, "a/b", 1)),
        publish(0x30, &[], &[&[0x0B, 5]])
    );
    assert_eq!(rig.send(&p(0x50, &[&SECOND])), p(0x62, &[&SECOND]));
    assert!(rig.asked().is_empty(), "the other copy is not acknowledged");
    rig.send(&[0x40, 2, 0, 2]);
    assert_eq!(rig.asked(), ["settle 1+1 Accept"]);
}

#[test]
fn the_note_about_a_taken_copy_lasts_as_long_as_its_message() {
    let mut first = Rig::persistent();
    first.send(&subscribe_as(1, "a/+", 0x22, 7));
    first.send(&subscribe_as(2, "a/#", 0x22, 9));
    first.event(delivery(1, Qos::ExactlyOnce, "a/b", 1));
    first.send(&[0x50, 2, 0, 2]);
    first.send(&[0x70, 2, 0, 2]);
    let noted = |rig: &Rig| rig.world.notes.keys().filter(|key| key[0] == b'd').count();
    assert_eq!((noted(&first), first.world.settled.len()), (1, 0));

    let mut rig = first.again().connected(&Rig::persistent_connect());
    let again = rig.event(redelivery(1, Qos::ExactlyOnce, "a/b", 1));
    assert_eq!(again, publish(0x3C, &SECOND, &[&[0x0B, 9]]));
    rig.send(&p(0x50, &[&SECOND]));
    assert_eq!((noted(&rig), &rig.world.settled[..]), (0, &[1][..]));

    // The message was purged meanwhile.
    let mut rig = first.again().connected(&Rig::persistent_connect());
    rig.event(delivery(1, Qos::ExactlyOnce, "a", 2));
    assert_eq!(noted(&rig), 0);
}

#[test]
fn mqtt5_4_7_2_1_leading_wildcards_do_not_match_dollar_topics() {
    let mut rig = Rig::accepted();
    rig.send(&subscribe(1, "#", 0x21));
    rig.send(&subscribe(2, "$share/g/#", 0x21));
    rig.asked();
    assert_eq!(rig.event(delivery(1, Qos::AtLeastOnce, "$SYS/a", 1)), b"");
    assert_eq!(rig.event(delivery(4, Qos::AtLeastOnce, "$SYS/a", 1)), b"");
    assert_eq!(rig.asked(), ["settle 1+1 Accept", "settle 1+1 Accept"]);
    rig.send(&subscribe(3, "$SYS/#", 0x01));
    let expected = [
        "bind amq.mqtt.system $SYS.# to mqtt-subscription-idqos1",
        "recall amq.mqtt.system $SYS.# to mqtt-subscription-idqos1",
    ];
    assert_eq!(rig.asked(), expected);
    assert_ne!(rig.event(delivery(1, Qos::AtLeastOnce, "$SYS/a", 2)), b"");
}

#[test]
fn dollar_topics_need_the_system_exchange() {
    let mut rig = Rig::accepted();
    let missing = CommandError::NotFound("no exchange".to_owned());
    rig.refused.push(("recall amq.mqtt.system", missing.clone()));
    rig.refused.push(("bind amq.mqtt.system", missing));
    assert_eq!(rig.send(&subscribe(1, "$SYS/#", 1)), [0x90, 4, 0, 1, 0, 1]);
    assert_eq!(rig.send(&subscribe(2, "$share/g/$SYS/#", 1)), [0x90, 4, 0, 2, 0, 1]);
    assert_eq!(rig.send(&unsubscribe(3, "$SYS/#")), [0xB0, 4, 0, 3, 0, 0]);
}

#[test]
fn mqtt5_4_8_2_3_group_members_share_a_queue() {
    let mut rig = Rig::persistent();
    assert_eq!(rig.send(&subscribe(1, "$share/g/a/+", 1)), [0x90, 4, 0, 1, 0, 1]);
    let expected = [
        "window 20",
        "declare mqtt-shared-g/a/+ shared",
        "hold mqtt-shared-g/a/+",
        "bind amq.topic a.* to mqtt-shared-g/a/+",
        "attach 4 mqtt-shared-g/a/+",
        "note s:$share/g/a/+:01",
    ];
    // Retained messages are not sent for it.
    assert_eq!(rig.asked(), expected);
    let delivered = rig.event(delivery(4, Qos::ExactlyOnce, "a/b", 70_000));
    assert_eq!(delivered, publish(0x32, &[0xC0, 0], &[]));
    // Another subscription of the same client is its own.
    rig.send(&subscribe(2, "a/+", 0x21));
    let delivered = rig.event(delivery(1, Qos::AtLeastOnce, "a/b", 1));
    assert_eq!(delivered, publish(0x32, &[0, 2], &[]));
    rig.asked();
    rig.send(&[0x40, 2, 0xC0, 0]);
    assert_eq!(rig.asked(), ["settle 70000+1 Accept"]);
    // Other options, no other queue.
    assert_eq!(rig.send(&subscribe_as(3, "$share/g/a/+", 0, 3)), [0x90, 4, 0, 3, 0, 0]);
    assert_eq!(rig.asked(), ["note s:$share/g/a/+:0000000003"]);
    let delivered = rig.event(delivery(4, Qos::AtLeastOnce, "a/b", 70_001));
    assert_eq!(delivered, publish(0x30, &[], &[&[0x0B, 3]]));
    assert_eq!(rig.asked(), ["settle 70001+1 Accept"]);
    // One that has left gives back what still comes.
    assert_eq!(rig.send(&unsubscribe(4, "$share/g/a/+")), [0xB0, 4, 0, 4, 0, 0]);
    let expected = ["detach 4", "release mqtt-shared-g/a/+", "note -s:$share/g/a/+:"];
    assert_eq!(rig.asked(), expected);
    assert_eq!(rig.event(delivery(4, Qos::AtLeastOnce, "a/b", 70_002)), b"");
    assert_eq!(rig.asked(), ["settle 70002+1 Requeue"]);
}

#[test]
fn short_lived_sessions_do_not_keep_group_queues() {
    let mut rig = Rig::accepted();
    rig.send(&subscribe(1, "$share/g/a", 1));
    rig.send(&subscribe(2, "$share/h/a", 1));
    let asked = rig.asked();
    assert!(!asked.iter().any(|asked| asked.starts_with("hold") || asked.starts_with("note")));
    assert!(asked.contains(&"attach 5 mqtt-shared-h/a".to_owned()), "{asked:?}");
    rig.send(&unsubscribe(3, "$share/g/a"));
    assert_eq!(rig.asked(), ["detach 4"]);
}

#[test]
fn groups_that_refuse_a_member_are_left() {
    let mut rig = Rig::persistent();
    rig.refused.push(("attach 4", REFUSED()));
    assert_eq!(rig.send(&subscribe(1, "$share/g/a", 1)), [0x90, 4, 0, 1, 0, 0x87]);
    assert!(rig.asked().contains(&"release mqtt-shared-g/a".to_owned()));
    assert!(rig.world.notes.is_empty());
    assert_eq!(rig.send(&unsubscribe(2, "$share/g/a")), [0xB0, 4, 0, 2, 0, 0x11]);
}

#[test]
fn filters_are_limited_to_16_mib_in_total() {
    let mut rig = Rig::persistent();
    let filter = |number: usize| format!("{number:03}{}", "x".repeat(65_530));
    let granted = |rig: &mut Rig, number| rig.send(&subscribe(1, &filter(number), 1))[5];
    for number in 0..256 {
        assert_eq!(granted(&mut rig, number), 1, "{number}");
    }
    rig.asked();
    assert_eq!(granted(&mut rig, 256), 0x97);
    assert_eq!(rig.asked(), ["report SubscriptionLimit"], "nothing is bound for it");
    rig.send(&unsubscribe(2, &filter(7)));
    assert_eq!(granted(&mut rig, 256), 1);
}

#[test]
fn the_number_of_subscriptions_is_limited() {
    let config = isthmus_mqtt::SessionConfig {
        subscriptions_max: 2,
        ..isthmus_mqtt::SessionConfig::new(isthmus_model::SessionId(7))
    };
    let mut rig = Rig::with(config).connected(&connect5(0xC2, &[], &[&s("u"), &s("p")]));
    rig.send(&subscribe(1, "a", 1));
    rig.send(&subscribe(2, "$share/g/a", 1));
    assert_eq!(rig.send(&subscribe(3, "b", 1)), [0x90, 4, 0, 3, 0, 0x97]);
    assert_eq!(rig.send(&subscribe(4, "a", 0)), [0x90, 4, 0, 4, 0, 0], "it is one of them");
    rig.send(&unsubscribe(5, "$share/g/a"));
    assert_eq!(rig.send(&subscribe(6, "b", 1)), [0x90, 4, 0, 6, 0, 1]);
}

#[test]
fn before_5_0_failures_are_0x80_and_shared_subscriptions_work() {
    let mut rig = Rig::accepted4();
    rig.refused.push(("bind amq.topic secret", REFUSED()));
    let bytes = p(0x82, &[&[0, 1], &s("secret"), &[1], &s("$share/g/a"), &[2], &s("b"), &[2]]);
    assert_eq!(rig.send(&bytes), [0x90, 5, 0, 1, 0x80, 2, 2]);
    assert_eq!(rig.send(&p(0xA2, &[&[0, 2], &s("b"), &s("none")])), [0xB0, 2, 0, 2]);
}

#[test]
fn mqtt5_3_10_4_3_queued_messages_may_arrive_after_unsubscribe() {
    let mut rig = Rig::accepted();
    rig.send(&subscribe(1, "a/b", 0x22));
    rig.send(&subscribe(2, "c", 0x21));
    rig.send(&unsubscribe(3, "a/b"));
    let delivered = rig.event(delivery(1, Qos::ExactlyOnce, "a/b", 1));
    assert_eq!(delivered, publish(0x32, &[0, 2], &[]));
}

#[test]
fn messages_of_foreign_bindings_are_delivered() {
    let mut rig = Rig::accepted();
    rig.send(&subscribe(1, "x", 0x22));
    rig.send(&subscribe(2, "y", 0x21));
    let deliveries =
        [delivery_of(1, Qos::ExactlyOnce, "a/b", 1), delivery_of(1, Qos::AtMostOnce, "a/b", 2)];
    let [exactly, most] = deliveries.map(|d: Delivery| rig.event(Event::Deliveries(vec![d])));
    assert_eq!((exactly[0], most[0]), (0x34, 0x30));
}

#[test]
fn seeded_faults_are_noticed() {
    common::faults::are_noticed(module_path!(), include_str!("subscriptions.rs"));
}

#[test]
fn bridges_get_none_of_their_own_messages_and_the_retain_flag() {
    let login = [s("u"), s("p")].concat();
    let subscribe = p(0x82, &[&[0, 1], &s("a"), &[1], &s("$share/g/a"), &[1]]);
    for (name, level) in [("MQTT", 0x84), ("MQIsdp", 0x83)] {
        let connect = p(0x10, &[&s(name), &[level, 0xC0, 0, 60], &s("id"), &login]);
        let mut rig = Rig::new().connected(&connect);
        assert_eq!(rig.send(&subscribe), [0x90, 4, 0, 1, 1, 1]);
        // QoS 1, No Local and Retain As Published; a group cannot have the second.
        assert!(rig.asked().iter().any(|asked| asked == "note q3 s:a:0d s:$share/g/a:09"));
    }
    // There is no such thing in 5.0, whose clients ask for each.
    let connect = p(0x10, &[&s("MQTT"), &[0x85, 0xC2, 0, 60, 0], &s("id"), &login]);
    assert_eq!(Rig::new().send(&connect), [0x20, 2, 0, 1]);
}
