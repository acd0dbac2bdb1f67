//! Timeouts, shortages, notifications, and closing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::*;
use amq_protocol::frame::AMQPFrame;
use amq_protocol::protocol::{AMQPClass, basic, connection, queue, tx};
use amq_protocol::types::{AMQPValue, FieldTable};
use isthmus_contract::{
    ChannelQuota, CloseReason, Command, Delivery, DetachReason, Event, Reply, Session, Shortage,
};
use isthmus_model::{Annotations, ConsumerId, Death, DeathReason, LeaseEpoch, QueueId, Time};

fn at(rig: &mut Rig, ms: u64) {
    rig.now = Time::from_millis(ms);
    rig.session.handle_timeout(rig.now);
    rig.pump();
}

#[test]
fn handshake_times_out() {
    for steps in 0..=2 {
        let mut rig = Rig::new();
        for step in &handshake()[..steps] {
            rig.send(step);
        }
        assert_eq!(rig.session.poll_timeout(), Time::from_millis(11_000), "{steps}");
        at(&mut rig, 10_999);
        assert!(!rig.session.is_closed());
        at(&mut rig, 11_000);
        assert!(rig.session.is_closed());
    }
}

#[test]
fn heartbeats_go_out_after_half_an_interval_and_are_missed_after_two() {
    let mut rig = Rig::running();
    assert_eq!(rig.session.poll_timeout(), Time::from_millis(31_000));
    at(&mut rig, 31_000);
    assert_eq!(rig.take(), [AMQPFrame::Heartbeat]);
    assert_eq!(rig.session.poll_timeout(), Time::from_millis(61_000));
    rig.now = Time::from_millis(50_000);
    rig.send(&[8, 0, 0, 0, 0, 0, 0, 0xCE]);
    at(&mut rig, 121_000);
    assert!(!rig.session.is_closed(), "heard of at 50 s");
    at(&mut rig, 170_000);
    assert!(rig.session.is_closed());
}

#[test]
fn heartbeats_can_be_turned_off() {
    let mut rig = Rig::new();
    for step in [b"AMQP\0\0\x09\x01".to_vec(), start_ok("guest", "guest"), tune_ok(0, 0), open("/")]
    {
        rig.send(&step);
    }
    assert_eq!(rig.session.poll_timeout(), Time::NEVER);
}

#[test]
fn unanswered_close_times_out() {
    let mut rig = Rig::running();
    rig.event(Event::Closed(CloseReason::Shutdown));
    let AMQPClass::Connection(connection::AMQPMethod::Close(close)) = rig.method() else {
        panic!("no close");
    };
    assert_eq!(close.reply_code, 320);
    let text = "CONNECTION_FORCED - broker forced connection closure with reason 'shutdown'";
    assert_eq!(close.reply_text.as_str(), text);
    assert_eq!(rig.session.poll_timeout(), Time::from_millis(11_000));
    at(&mut rig, 11_000);
    assert!(rig.session.is_closed());
}

const LOW_MEMORY: Shortage = Shortage { memory: true, ..Shortage::NONE };
const LOW_DISK: Shortage = Shortage { disk: true, ..Shortage::NONE };

fn blocked(method: AMQPClass) -> String {
    let AMQPClass::Connection(connection::AMQPMethod::Blocked(blocked)) = method else {
        panic!("not blocked: {method:?}");
    };
    blocked.reason.to_string()
}

#[test]
fn publishers_are_told_once_that_they_are_blocked() {
    for (shortage, reason) in [
        (LOW_MEMORY, "low on memory"),
        (LOW_DISK, "low on disk"),
        (Shortage { memory: true, disk: true, ..Shortage::NONE }, "low on memory & disk"),
    ] {
        let mut rig = Rig::running();
        rig.send(&declare_queue(1, "q", FieldTable::default()));
        rig.send(&publish(1, "", "q", b"m"));
        rig.take();
        rig.event(Event::Pressure(shortage));
        rig.event(Event::Pressure(shortage));
        assert_eq!(blocked(rig.method()), reason);
        rig.event(Event::Pressure(Shortage::NONE));
        rig.event(Event::Pressure(Shortage::NONE));
        let unblocked = rig.method();
        assert!(matches!(unblocked, AMQPClass::Connection(connection::AMQPMethod::Unblocked(_))));
        assert_eq!(rig.take(), []);
    }
}

#[test]
fn publishes_wait_until_a_shortage_is_over() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.take();
    rig.event(Event::Pressure(LOW_DISK));
    assert_eq!(rig.take(), [], "who has not published is told nothing");
    let mut both = get(1, "q");
    both.extend(publish(1, "", "q", b"first"));
    both.extend(get(1, "q"));
    rig.send(&both);
    // What stands before the publish is done.
    let said = rig.take();
    let [AMQPFrame::Method(0, first), AMQPFrame::Method(1, second)] = &said[..] else {
        panic!("{said:?}");
    };
    assert_eq!(blocked(first.clone()), "low on disk");
    assert!(matches!(second, AMQPClass::Basic(basic::AMQPMethod::GetEmpty(_))));
    assert!(rig.session.is_holding());
    // The publish still waits when another shortage begins, and when one of two ends.
    rig.event(Event::Pressure(Shortage { memory: true, disk: true, ..Shortage::NONE }));
    rig.event(Event::Pressure(LOW_MEMORY));
    assert!(rig.session.is_holding());
    rig.event(Event::Pressure(Shortage::NONE));
    rig.send(&[]);
    assert!(!rig.session.is_holding());
    let said = rig.take();
    let unblocked =
        AMQPClass::Connection(connection::AMQPMethod::Unblocked(connection::Unblocked {}));
    assert_eq!(said.first(), Some(&AMQPFrame::Method(0, unblocked)));
    assert_eq!(said.last(), Some(&AMQPFrame::Body(1, b"first".to_vec())));
}

#[test]
fn partly_received_messages_wait_during_a_shortage() {
    let message = publish(1, "", "q", &[7; 3000]);
    for cut in [1, 20, 30, 60, message.len() - 1] {
        let mut rig = Rig::running();
        rig.send(&declare_queue(1, "q", FieldTable::default()));
        rig.take();
        rig.send(&message[..cut]);
        rig.event(Event::Pressure(LOW_MEMORY));
        rig.send(&message[cut..]);
        assert!(rig.session.is_holding(), "{cut}");
        rig.take();
        rig.event(Event::Pressure(Shortage::NONE));
        rig.send(&get(1, "q"));
        let last = rig.take().into_iter().next_back();
        assert!(matches!(last, Some(AMQPFrame::Body(1, body)) if body == [7; 3000]), "{cut}");
    }
}

#[test]
fn blocked_clients_do_not_time_out() {
    let mut rig = Rig::running();
    rig.event(Event::Pressure(LOW_MEMORY));
    rig.send(&publish(1, "", "q", b"m"));
    rig.take();
    for minute in 1..10 {
        at(&mut rig, minute * 60_000);
        assert_eq!(rig.take(), [AMQPFrame::Heartbeat]);
        assert!(!rig.session.is_closed());
    }
    // A client that does not publish is still read, and so it can time out.
    let mut rig = Rig::running();
    rig.event(Event::Pressure(LOW_MEMORY));
    at(&mut rig, 121_000);
    assert!(rig.session.is_closed());
}

#[test]
fn publishes_beyond_the_allowance_wait() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.take();
    rig.session.limit_publishes(3);
    // Whole messages, one in pieces, and something that waits behind them.
    let large = publish(1, "", "q", &[7; 3000]);
    let messages = publish(1, "", "q", b"m").repeat(2);
    rig.send(&[messages.clone(), large[..40].to_vec()].concat());
    assert!(!rig.session.is_holding(), "a message that was begun is taken to its end");
    rig.send(&[large[40..].to_vec(), messages, get(1, "q")].concat());
    assert!(rig.session.is_holding());
    assert_eq!(rig.take(), [], "a client is not told");
    for minute in 1..5 {
        at(&mut rig, minute * 60_000);
        assert_eq!(rig.take(), [AMQPFrame::Heartbeat]);
    }
    rig.session.limit_publishes(1);
    assert!(!rig.session.is_holding());
    rig.send(b"");
    assert!(rig.session.is_holding(), "one of two was taken");
    rig.session.limit_publishes(u64::MAX);
    rig.send(b"");
    let last = rig.take().into_iter().next_back();
    assert!(matches!(last, Some(AMQPFrame::Body(1, body)) if body == b"m"));
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    let AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok)) = rig.method() else {
        panic!("no declare-ok");
    };
    assert_eq!(ok.message_count, 4, "five were published, and one was got");
}

#[test]
fn exceeding_the_channel_quota_closes_the_connection() {
    let quota = Arc::new(ChannelQuota::default());
    quota.set_max(Some(2));
    let mut rig = Rig::running();
    rig.session.set_channel_quota(Arc::clone(&quota));
    rig.send(&[channel_open(2), channel_open(3)].concat());
    rig.take();
    assert!(quota.acquire().is_err());
    rig.send(&channel_open(4));
    let AMQPClass::Connection(connection::AMQPMethod::Close(close)) = rig.method() else {
        panic!("no close");
    };
    assert_eq!(close.reply_code, 530);
    assert!(close.reply_text.as_str().contains("maximum allowed user limit of (2)"));
    let both = (quota.acquire(), quota.acquire());
    assert!(both.0.is_ok() && both.1.is_ok());
}

#[test]
fn closing_works_during_a_shortage() {
    let mut rig = Rig::running();
    rig.event(Event::Pressure(LOW_MEMORY));
    rig.send(&publish(1, "", "q", b"m"));
    assert!(rig.session.is_holding());
    rig.event(Event::Closed(CloseReason::Shutdown));
    assert!(!rig.session.is_holding(), "the answer must be read");
}

#[test]
fn consumers_are_cancelled_when_their_queue_is_deleted() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.send(&consume(1, "q", "t", false));
    rig.take();
    let consumer = ConsumerId(1);
    rig.event(Event::Detached { consumer, reason: DetachReason::QueueDeleted });
    let AMQPClass::Basic(basic::AMQPMethod::Cancel(cancel)) = rig.method() else {
        panic!("no cancel");
    };
    assert_eq!((cancel.consumer_tag.as_str(), cancel.nowait), ("t", true));
    // Its tag is free again.
    rig.send(&consume(1, "q", "t", false));
    assert!(matches!(rig.method(), AMQPClass::Basic(basic::AMQPMethod::ConsumeOk(_))));
}

#[test]
fn delete_ok_comes_before_the_cancellation_of_ones_own_consumer() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.send(&consume(1, "q", "t", false));
    rig.take();
    let delete =
        queue::Delete { queue: "q".into(), if_unused: false, if_empty: false, nowait: false };
    rig.input.extend(&queue_method(1, queue::AMQPMethod::Delete(delete)));
    let Rig { session, input, now, .. } = &mut rig;
    session.handle_bytes(*now, input);
    let Some(Command::Topology { token, .. }) = session.poll_command() else { panic!("no delete") };
    // The broker detaches the consumers of a queue before it answers.
    rig.event(Event::Detached { consumer: ConsumerId(1), reason: DetachReason::QueueDeleted });
    assert_eq!(rig.take(), []);
    rig.event(Event::Done { token, result: Ok(Reply::Messages(3)) });
    let said = rig.take();
    let [AMQPFrame::Method(1, first), AMQPFrame::Method(1, second)] = &said[..] else {
        panic!("{said:?}");
    };
    assert!(matches!(first, AMQPClass::Queue(queue::AMQPMethod::DeleteOk(_))), "{first:?}");
    assert!(matches!(second, AMQPClass::Basic(basic::AMQPMethod::Cancel(_))), "{second:?}");
}

#[test]
fn every_close_of_a_client_is_answered() {
    let close =
        connection::Close { reply_code: 200, reply_text: "bye".into(), class_id: 0, method_id: 0 };
    let close = connection_method(0, connection::AMQPMethod::Close(close));
    let close_ok = connection::AMQPMethod::CloseOk(connection::CloseOk {});
    let close_ok = AMQPFrame::Method(0, AMQPClass::Connection(close_ok));
    let mut rig = Rig::running();
    rig.send(&[&close[..], &publish(1, "", "q", b"m"), &close, &close[..9]].concat());
    assert_eq!(rig.take(), [close_ok.clone(), close_ok.clone()]);
    assert!(rig.session.is_closed() && rig.session.lets_client_hang_up());
    assert_eq!(rig.session.close_reason(), None);
    rig.send(&close[9..]);
    assert_eq!(rig.take(), [close_ok]);
    assert!(rig.broker.log.iter().all(|asked| !asked.starts_with("Publish")));
    rig.send(b"no frame");
    assert!(!rig.session.lets_client_hang_up());
}

#[test]
fn clients_are_told_to_treat_the_broker_as_rabbitmq() {
    let mut rig = Rig::new();
    rig.send(b"AMQP\0\0\x09\x01");
    let AMQPClass::Connection(connection::AMQPMethod::Start(start)) = rig.method() else {
        panic!("no start");
    };
    let text = |name: &str| match start.server_properties.inner().get(name) {
        Some(AMQPValue::LongString(text)) => String::from_utf8_lossy(text.as_bytes()).into_owned(),
        other => panic!("{name}: {other:?}"),
    };
    assert_eq!((&*text("product"), &*text("version")), ("RabbitMQ", "3.13.7"));
    assert_eq!(text("product_name"), "Isthmus");
    assert_eq!(text("product_version"), env!("CARGO_PKG_VERSION"));
    for name in ["cluster_name", "copyright", "information", "platform"] {
        assert_ne!(text(name), "", "{name}");
    }
}

#[test]
fn deliveries_for_a_closed_channel_are_requeued() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.send(&consume(1, "q", "t", false));
    rig.send(&publish(1, "", "q", b"m"));
    // An unknown tag closes the channel; the broker has not heard yet when it delivers.
    rig.input.extend(&ack(1, 99, false));
    let Rig { session, input, now, .. } = &mut rig;
    session.handle_bytes(*now, input);
    let mut commands: Vec<Command> = std::iter::from_fn(|| session.poll_command()).collect();
    let delivery = sample_delivery(&[0x10, 0, 2], None);
    session.handle_event(*now, Event::Deliveries(vec![delivery]));
    commands.extend(std::iter::from_fn(|| session.poll_command()));
    let names: Vec<String> = commands.iter().map(|c| format!("{c:?}")[..6].to_owned()).collect();
    assert_eq!(names, ["Detach", "Settle", "Settle"]);
    for command in commands {
        for event in rig.broker.run(command) {
            rig.session.handle_event(rig.now, event);
        }
    }
}

fn sample_delivery(head: &[u8], annotations: Option<Annotations>) -> Delivery {
    let mut chunk = b"exkey".to_vec();
    chunk.extend(head);
    chunk.extend(b"body");
    let span = isthmus_model::Span::new;
    let record = isthmus_model::Record {
        exchange: span(0, 2),
        routing_key: span(2, 3),
        head: span(5, head.len()),
        body: span(5 + head.len(), 4),
        ttl_ms: isthmus_model::NO_TTL,
        priority: 0,
        flags: isthmus_model::RecordFlags::default(),
    };
    Delivery {
        consumer: ConsumerId(1),
        queue: QueueId(1),
        first: 1,
        len: 1,
        epoch: LeaseEpoch(1),
        deadline: Time::NEVER,
        batch: Arc::new(isthmus_model::Batch::new(
            isthmus_model::EncodingId::AMQP_0_9_1,
            chunk.into(),
            vec![record],
        )),
        record: 0,
        redelivered: true,
        delivery_count: 0,
        waited_ms: 0,
        appended_at: None,
        salt: isthmus_model::IdSalt::NONE,
        annotations: annotations.map(Arc::new),
    }
}

#[test]
fn dead_letters_have_x_death() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.send(&consume(1, "q", "t", false));
    rig.take();
    let sent = publish_with(
        1,
        to("ex", "key"),
        basic::AMQPProperties::default()
            .with_content_type("a/b".into())
            .with_headers(table(&[
                ("own", AMQPValue::ShortInt(5)),
                ("x-first-death-queue", AMQPValue::LongString("forged".into())),
            ]))
            .with_expiration("10".into())
            .with_message_id("id".into()),
        b"",
        1,
    );
    // The head is what follows the body size in the second frame.
    let header = sent.windows(4).position(|w| w == [0, 60, 0, 0]).unwrap();
    let head = &sent[header + 12..sent.len() - 1];
    let death = |queue: &str, reason, original_ttl_ms| Death {
        queue: queue.into(),
        reason,
        count: 2,
        first_at: Time::from_millis(1_700_000_000_500),
        exchange: "ex".into(),
        routing_keys: vec!["key".into()],
        original_ttl_ms,
    };
    let annotations = Annotations {
        exchange: Some("dlx".into()),
        routing_key: Some("dead".into()),
        deaths: vec![
            death("second", DeathReason::Rejected, None),
            death("first", DeathReason::Expired, Some(10)),
        ],
        delay_spent: false,
        ..Annotations::default()
    };
    let mut delivery = sample_delivery(head, Some(annotations));
    delivery.delivery_count = 3;
    rig.event(Event::Deliveries(vec![delivery]));
    let frames = rig.take();
    let AMQPFrame::Method(1, AMQPClass::Basic(basic::AMQPMethod::Deliver(deliver))) = &frames[0]
    else {
        panic!("{frames:?}");
    };
    assert_eq!((deliver.exchange.as_str(), deliver.routing_key.as_str()), ("dlx", "dead"));
    assert!(deliver.redelivered);
    let AMQPFrame::Header(1, header) = &frames[1] else { panic!("{frames:?}") };
    let properties = &header.properties;
    assert_eq!(properties.expiration(), &None, "it would expire again");
    assert_eq!(properties.message_id().as_ref().unwrap().as_str(), "id");
    assert_eq!(properties.content_type().as_ref().unwrap().as_str(), "a/b");
    let headers = properties.headers().as_ref().unwrap().inner();
    let text = |s: &str| AMQPValue::LongString(s.into());
    assert_eq!(headers["own"], AMQPValue::ShortInt(5), "own headers keep their types");
    assert_eq!(headers["x-first-death-queue"], text("first"));
    assert_eq!(headers["x-first-death-reason"], text("expired"));
    assert_eq!(headers["x-last-death-queue"], text("second"));
    assert_eq!(headers["x-delivery-count"], AMQPValue::LongLongInt(3));
    let AMQPValue::FieldArray(deaths) = &headers["x-death"] else { panic!("{headers:?}") };
    let AMQPValue::FieldTable(first) = &deaths.as_slice()[1] else { panic!("{deaths:?}") };
    let first = first.inner();
    assert_eq!(first["count"], AMQPValue::LongLongInt(2));
    assert_eq!(first["time"], AMQPValue::Timestamp(1_700_000_000));
    assert_eq!(first["original-expiration"], text("10"));
}

#[test]
fn input_waits_while_the_outbox_is_full() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    let flow = [0, 20, 0, 20, 1];
    let mut asked = Vec::new();
    for _ in 0..400_000 {
        asked.extend([1, 0, 1, 0, 0, 0, 5]);
        asked.extend(flow);
        asked.push(0xCE);
    }
    rig.take();
    rig.input.extend(&asked);
    rig.session.handle_bytes(rig.now, &mut rig.input);
    assert!(rig.session.outbox().len() < isthmus_contract::OUTBOX_BYTES_MAX + 100);
    assert!(!rig.input.is_empty());
    // It stays connected however long that takes.
    rig.now = rig.now + Duration::from_secs(1000);
    rig.session.handle_timeout(rig.now);
    assert!(!rig.session.is_closed());
    while !rig.input.is_empty() {
        rig.write();
        rig.session.handle_bytes(rig.now, &mut rig.input);
    }
    rig.write();
    assert_eq!(rig.take().len(), 400_000);
}

#[test]
fn deliveries_for_a_cancelled_consumer_are_requeued() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.send(&consume(1, "q", "t", false));
    let cancel = basic::Cancel { consumer_tag: "t".into(), nowait: false };
    rig.input.extend(&basic_method(1, basic::AMQPMethod::Cancel(cancel)));
    rig.input.extend(&ack(1, 99, false));
    let Rig { session, input, now, .. } = &mut rig;
    session.handle_bytes(*now, input);
    let commands: Vec<Command> = std::iter::from_fn(|| session.poll_command()).collect();
    assert_eq!(commands.len(), 1, "{commands:?}");
    session.handle_event(*now, Event::Deliveries(vec![sample_delivery(&[0, 0], None)]));
    assert!(matches!(session.poll_command(), Some(Command::Settle { .. })));
}

#[test]
fn input_waits_while_many_requests_are_unanswered() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.take();
    let asked = get(1, "q").repeat(5000);
    rig.input.extend(&asked);
    rig.session.handle_bytes(rig.now, &mut rig.input);
    assert!(!rig.input.is_empty());
    let mut commands = std::collections::VecDeque::new();
    commands.extend(std::iter::from_fn(|| rig.session.poll_command()));
    assert_eq!(commands.len(), 1024);
    while let Some(command) = commands.pop_front() {
        for event in rig.broker.run(command) {
            rig.session.handle_event(rig.now, event);
            rig.session.handle_bytes(rig.now, &mut rig.input);
            commands.extend(std::iter::from_fn(|| rig.session.poll_command()));
        }
    }
    rig.write();
    assert_eq!(rig.take().len(), 5000);
}

/// How long it takes to acknowledge many messages one by one.
fn time_of_acks(in_transaction: bool) -> Duration {
    const MESSAGES: u32 = 50_000;
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.send(&consume(1, "q", "t", false));
    if in_transaction {
        rig.send(&tx_method(1, tx::AMQPMethod::Select(tx::Select {})));
    }
    rig.event(Event::Deliveries(vec![Delivery {
        len: MESSAGES,
        ..sample_delivery(&[0, 0], None)
    }]));
    let acks: Vec<u8> = (1..=u64::from(MESSAGES)).flat_map(|tag| ack(1, tag, false)).collect();
    rig.take();
    rig.input.extend(&acks);
    let begun = Instant::now();
    rig.session.handle_bytes(rig.now, &mut rig.input);
    let time = begun.elapsed();
    assert!(rig.input.is_empty());
    rig.write();
    assert_eq!(rig.take(), []);
    time
}

#[test]
fn acknowledging_in_a_transaction_takes_constant_time() {
    let (alone, together) = (time_of_acks(false), time_of_acks(true));
    // If each acknowledgement looked at all before it, this would take far more than ten times as
    // long.
    assert!(together < alone * 10, "{together:?} in a transaction, {alone:?} without");
}

fn qos(count: u16, global: bool) -> Vec<u8> {
    let qos = basic::Qos { prefetch_count: count, global };
    basic_method(1, basic::AMQPMethod::Qos(qos))
}

#[test]
fn prefetch_applies_to_consumers_or_to_the_channel() {
    let mut rig = Rig::running();
    rig.send(&declare_queue(1, "q", FieldTable::default()));
    rig.send(&[qos(3, false), consume(1, "q", "first", false)].concat());
    rig.send(&[qos(0, false), consume(1, "q", "second", true)].concat());
    rig.broker.log.clear();
    rig.send(&[qos(9, true), consume(1, "q", "third", false)].concat());
    rig.send(&qos(0, true));
    let log = rig.broker.log.join("\n");
    let expected = [
        "Window { window: WindowId(1), limit: Some(9) }",
        "Credit { consumer: ConsumerId(1), credit: Window { limit: Some(3), shared: Some(WindowId(1)) } }",
        "credit: Window { limit: None, shared: Some(WindowId(1)) }",
        "Window { window: WindowId(1), limit: None }",
    ];
    assert_eq!(rig.broker.log.len(), expected.len(), "{log}");
    for (line, expected) in rig.broker.log.iter().zip(expected) {
        assert!(line.contains(expected), "{line}");
    }
}

#[test]
fn every_new_secret_is_answered() {
    let mut rig = Rig::running();
    let update = connection::UpdateSecret { new_secret: "s".into(), reason: "r".into() };
    let update = AMQPClass::Connection(connection::AMQPMethod::UpdateSecret(update));
    let update = method(0, update);
    rig.input.extend(&[&update[..], &update].concat());
    rig.session.handle_bytes(rig.now, &mut rig.input);
    let mut tokens = Vec::new();
    while let Some(command) = rig.session.poll_command() {
        let Command::Authenticate { token, .. } = command else { panic!("{command:?}") };
        tokens.push(token);
    }
    // The broker says only what came of the last.
    let last = tokens.pop().unwrap();
    rig.event(Event::Done { token: last, result: Ok(Reply::Ok) });
    let oks = rig.take().into_iter().filter(|frame| {
        let ok = |c: &AMQPClass| {
            matches!(c, AMQPClass::Connection(connection::AMQPMethod::UpdateSecretOk(_)))
        };
        matches!(frame, AMQPFrame::Method(0, class) if ok(class))
    });
    assert_eq!(oks.count(), 2);
}

#[test]
fn close_reason_is_what_the_client_was_told() {
    let mut rig = Rig::running();
    rig.send(&get(1, "missing"));
    assert_eq!(rig.session.close_reason(), None, "only the channel is closed");
    rig.send(&get(9, "missing"));
    assert_eq!(rig.session.close_reason(), Some("CHANNEL_ERROR - expected 'channel.open'"));

    let mut rig = Rig::running();
    at(&mut rig, 121_000);
    let missed = "missed heartbeats from client, timeout: 60s";
    assert_eq!(rig.session.close_reason(), Some(missed));

    let mut rig = Rig::new();
    rig.send(b"GET / HTTP/1.1\r\n\r\n");
    let header = "the client did not send the protocol header of AMQP 0-9-1";
    assert_eq!(rig.session.close_reason(), Some(header));

    let mut rig = Rig::new();
    at(&mut rig, 11_000);
    assert_eq!(rig.session.close_reason(), Some("handshake not completed within 10 s"));
}

#[test]
fn close_reason_has_the_details_of_a_refused_login() {
    let mut rig = Rig::new();
    rig.send(b"AMQP\0\0\x09\x01");
    rig.send(&start_ok("guest", "wrong"));
    let reason =
        "ACCESS_REFUSED - Login was refused using authentication mechanism PLAIN. Reason: no";
    assert_eq!(rig.session.close_reason(), Some(reason));
}

#[test]
fn close_reason_is_empty_after_a_goodbye() {
    let mut rig = Rig::running();
    rig.event(Event::Closed(CloseReason::Forced));
    assert_eq!(rig.session.close_reason(), None, "the broker knows why");
    let mut rig = Rig::running();
    rig.session.handle_eof(rig.now);
    assert_eq!(rig.session.close_reason(), None);
}
