//! Parking what the broker gives up on.

use isthmus_model::internal::ERROR_HEADER;
use isthmus_model::{
    ExchangeKind, ManageOp, Outcome, QueueDef, SettingKind, TopologyChange, Transfer, Value,
    attributes,
};

use super::rig::*;

const PARKED: &str = "amq.parked.q";
const DAY_MS: u64 = 24 * 3600 * 1000;

fn with(def: QueueDef) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare_exchange("anna", exchange("dlx", ExchangeKind::Direct));
    rig.declare("anna", def);
    rig
}

fn without_target() -> QueueDef {
    queue_with("q", |options| options.dead_letter_exchange = Some("dlx".into()))
}

/// A quorum queue whose default limit allows one retry.
fn with_default_limit() -> QueueDef {
    let mut def = quorum_queue("q");
    def.options.delivery_limit = Some(1);
    def
}

fn set_policy(rig: &mut Rig, pattern: &str, key: &str, value: Value) {
    let definition = Value::Map(table(&[(key, value)]));
    let policy = table(&[("pattern", Value::String(pattern.into())), ("definition", definition)]);
    rig.set("anna", SettingKind::Policy, "p", Some(policy));
    rig.run();
}

/// Publishes messages, and settles them in this way until none comes back.
fn fail(rig: &mut Rig, messages: impl IntoIterator<Item = Message>, outcome: Outcome) {
    rig.publish("anna", messages);
    rig.attach("anna", consuming(1, "q"));
    loop {
        rig.run();
        let got = rig.got("anna");
        if got.is_empty() {
            break;
        }
        rig.settle("anna", outcome, &got);
    }
    rig.detach("anna", 1);
    rig.run();
}

fn parked(rig: &Rig) -> u64 {
    rig.dispatcher.parked().map(|it| it.messages).sum()
}

fn take_parked(rig: &mut Rig) -> Vec<Got> {
    rig.open("operator");
    rig.attach("operator", consuming(1, PARKED));
    rig.run();
    rig.got("operator")
}

fn reason(got: &Got) -> Option<&str> {
    got.annotations.as_ref()?.headers.get(ERROR_HEADER)?.as_str()
}

#[test]
fn the_default_delivery_limit_parks_and_a_redrive_returns() {
    let mut rig = with(with_default_limit());
    fail(&mut rig, [durable("q", "a")], Outcome::Nack);
    assert_eq!(rig.discarded(), []);
    rig.crash();

    let got = take_parked(&mut rig);
    assert!(reason(&got[0]).is_some_and(|why| why.contains("default limit")), "{got:?}");
    let messages = vec![got[0].settlement(Outcome::Accept)];
    let (from, to) = (PARKED.into(), "q".into());
    let transfer = Transfer { from, to, messages, copies: false, redrives: true };
    rig.manage("operator", ManageOp::Transfer(transfer));
    rig.attach("operator", consuming(2, "q"));
    rig.run();
    let back = rig.got("operator");
    assert_eq!((bodies(&back), reason(&back[0]), parked(&rig)), (vec!["a".to_owned()], None, 0));
}

#[test]
fn a_limit_that_somebody_has_set_discards() {
    let mut rig = with(with_default_limit());
    set_policy(&mut rig, "^q$", "delivery-limit", Value::Int(1));
    fail(&mut rig, [durable("q", "a")], Outcome::Nack);
    assert_eq!((rig.discarded(), parked(&rig)), (vec![("delivery_limit", 1)], 0));
}

#[test]
fn dead_letters_that_reach_no_queue_are_stored_with_the_reason() {
    let mut rig = with(without_target());
    fail(&mut rig, [durable("q", "a"), transient("q", "b")], Outcome::Reject);
    rig.crash();
    let got = take_parked(&mut rig);
    assert_eq!(bodies(&got), ["a", "b"]);
    let expected =
        "it was rejected, and the dead-letter exchange 'dlx' routes the key 'q' to no queue";
    assert_eq!(reason(&got[0]), Some(expected));
}

#[test]
fn the_overflow_of_a_length_limit_is_not_parked() {
    let mut def = without_target();
    def.options.length_max = Some(1);
    let mut rig = with(def);
    rig.publish("anna", numbered("q", 3));
    rig.run();
    assert_eq!((rig.discarded(), parked(&rig)), (vec![("dead_letter_unroutable", 2)], 0));
}

#[test]
fn a_policy_of_the_source_or_of_its_parked_messages_asks_for_discarding() {
    for pattern in ["^q$", r"^amq\.parked\."] {
        let mut rig = with(without_target());
        set_policy(&mut rig, pattern, "undeliverable", Value::String("discard".into()));
        fail(&mut rig, [durable("q", "a")], Outcome::Reject);
        assert_eq!((rig.discarded(), parked(&rig)), (vec![("dead_letter_unroutable", 1)], 0));
    }
}

#[test]
fn only_a_policy_that_names_parked_messages_expires_them() {
    for (pattern, left) in [(".*", 1), (r"^amq\.", 1), ("q", 1), (r"^amq\.parked\.", 0)] {
        let mut rig = with(without_target());
        set_policy(&mut rig, pattern, "message-ttl", Value::Int(1000));
        fail(&mut rig, [durable("q", "a").ttl_ms(500)], Outcome::Reject);
        rig.advance_ms(5000);
        rig.run();
        assert_eq!(parked(&rig), left, "{pattern}");
    }
}

#[test]
fn parked_messages_outlive_an_expiry_but_not_a_deletion() {
    let mut def = without_target();
    def.options.expires_ms = Some(1000);
    let mut rig = with(def);
    fail(&mut rig, [durable("q", "a")], Outcome::Reject);
    rig.advance_ms(120_000);
    rig.run();
    assert_eq!((rig.find_status("q").is_some(), parked(&rig)), (false, 1));

    rig.declare("anna", without_target());
    let name = "q".into();
    rig.topology("anna", TopologyChange::DeleteQueue { name, if_unused: false, if_empty: true });
    rig.run();
    assert_eq!(parked(&rig), 1, "the queue is not empty");
    rig.use_trash("anna");
    rig.delete("anna", "q");
    rig.run();
    let trash = rig.dispatcher.trash(&rig.ledger);
    let items = Vec::from_iter(trash.iter().map(|item| (&*item.queue, item.messages)));
    assert_eq!((items, parked(&rig)), (vec![(PARKED, 1), ("q", 0)], 0));
}

#[test]
fn an_empty_parking_queue_is_deleted() {
    let mut rig = with(without_target());
    fail(&mut rig, [durable("q", "a")], Outcome::Reject);
    rig.purge("anna", PARKED);
    for _ in 0..3 {
        rig.run();
        rig.advance_ms(62_000);
    }
    rig.run();
    assert!(rig.find_status(PARKED).is_none());
}

#[test]
fn near_the_disk_alarm_only_the_source_refuses_publishers() {
    let mut rig = with(without_target());
    rig.declare("anna", queue("other"));
    fail(&mut rig, [durable("q", "x".repeat(2 << 20))], Outcome::Reject);
    for (headroom, accepted) in [(1 << 30, 1), (1 << 19, 0), (1 << 30, 1)] {
        rig.dispatcher.set_disk_headroom(Some(headroom));
        rig.advance_ms(1000);
        rig.run();
        rig.publish("anna", [durable("q", "a"), durable("other", "b")]);
        rig.run();
        assert_eq!((rig.drain("q").len(), rig.drain("other").len()), (accepted, 1), "{headroom}");
    }
}

#[test]
fn near_the_disk_alarm_a_queue_that_dead_letters_to_the_source_refuses_publishers_too() {
    let mut rig = with(queue_with("q", |options| {
        options.dead_letter_exchange = Some("".into());
        options.dead_letter_routing_key = Some("retry".into());
    }));
    let retry = queue_with("retry", |options| {
        options.dead_letter_exchange = Some("dlx".into());
        options.message_ttl_ms = Some(100);
    });
    rig.declare("anna", retry);
    fail(&mut rig, [durable("q", "x".repeat(2 << 20))], Outcome::Reject);
    rig.after_ms(1000);
    assert_eq!(rig.counts("amq.parked.retry"), (1, 0));
    for (headroom, accepted) in [(1 << 19, 0), (1 << 30, 1)] {
        rig.dispatcher.set_disk_headroom(Some(headroom));
        rig.after_ms(1000);
        rig.publish("anna", [durable("q", "a")]);
        rig.run();
        assert_eq!(rig.drain("q").len(), accepted, "{headroom}");
    }
}

#[test]
fn what_a_jump_of_the_clock_expires_is_parked() {
    for (downtime_ms, expected) in [(2 * DAY_MS, 0), (400 * DAY_MS, 2)] {
        let mut rig = with(queue("other"));
        let retention = table(&[(attributes::RETENTION_MS, Value::Uint(DAY_MS))]);
        let change = TopologyChange::DeclareQueueWith { def: queue("q"), attributes: retention };
        rig.topology("anna", change);
        rig.publish("anna", [durable("q", "a"), durable("other", "b").ttl_ms(DAY_MS)]);
        rig.run();
        rig.advance_ms(downtime_ms);
        // The second term begins before anything has expired.
        rig.crash();
        rig.crash();
        rig.open("anna");
        rig.run();
        assert_eq!(parked(&rig), expected);

        rig.publish("anna", [durable("q", "c"), durable("other", "d").ttl_ms(DAY_MS)]);
        rig.run();
        rig.advance_ms(2 * DAY_MS);
        rig.run();
        assert_eq!((rig.counts("q"), rig.counts("other")), ((0, 0), (0, 0)));
        assert_eq!(parked(&rig), expected, "later messages have aged as usual");
    }
}
