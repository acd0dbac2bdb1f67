//! Deduplication against the messages in a queue, as with RabbitMQ's plugin.

use isthmus_model::{
    ExchangeDef, ExchangeKind, Outcome, Overflow, QueueDef, QueueOptions, SettingKind, Value,
};

use super::dedup::keyed_to;
use super::rig::*;

const ENABLED: &str = "x-message-deduplication";

fn unique(def: QueueDef) -> QueueDef {
    QueueDef { arguments: table(&[(ENABLED, Value::Bool(true))]), ..def }
}

fn rig_with(def: QueueDef) -> Rig {
    let mut rig = Rig::new();
    rig.open_amqp091("anna");
    rig.declare("anna", def);
    rig.run();
    rig
}

fn job(key: &str) -> Message {
    keyed_to("q", key, key)
}

/// Whether a message is confirmed. If it is not, it must be refused as a duplicate.
fn accepts(rig: &mut Rig, message: Message) -> bool {
    rig.open_amqp091("bert");
    let token = rig.publish("bert", [message]);
    rig.run();
    let heard = rig.heard("bert");
    rig.close("bert");
    assert!(heard == [done(token)] || heard[0].contains("Duplicate"), "{heard:?}");
    heard == [done(token)]
}

fn set_policy(rig: &mut Rig, keys: &[(&str, Value)]) {
    let definition = Value::Map(table(keys));
    let policy = table(&[("pattern", Value::String(".*".into())), ("definition", definition)]);
    rig.set("anna", SettingKind::Policy, "all", (!keys.is_empty()).then_some(policy));
    rig.run();
}

fn settle_first(rig: &mut Rig, outcome: Outcome) {
    rig.attach("anna", getting(7, "q"));
    rig.run();
    let got = rig.got("anna");
    assert!(!accepts(rig, job(&got[0].body)), "an unacknowledged message holds its key");
    rig.detach("anna", 7);
    rig.settle("anna", outcome, &got);
    rig.run();
}

#[test]
fn every_way_out_of_the_queue_frees_the_key() {
    type Exit = (fn(&mut QueueOptions), fn(&mut Rig));
    let to_dead = |options: &mut QueueOptions| dead_letters_to(options, "dead");
    let exits: [Exit; 9] = [
        (|_| {}, |rig| settle_first(rig, Outcome::Accept)),
        (|_| {}, |rig| settle_first(rig, Outcome::Reject)),
        (|_| {}, |rig| settle_first(rig, Outcome::Delete)),
        (to_dead, |rig| settle_first(rig, Outcome::Reject)),
        (|options| options.delivery_limit = Some(0), |rig| settle_first(rig, Outcome::Nack)),
        (|_| {}, |rig| assert_eq!(rig.drain("q"), ["a"])),
        (|_| {}, |rig| _ = rig.purge("anna", "q")),
        (|options| options.message_ttl_ms = Some(10), |rig| rig.advance_ms(10)),
        (|options| options.length_max = Some(1), |rig| assert!(accepts(rig, job("b")))),
    ];
    for (number, (options, leave)) in exits.into_iter().enumerate() {
        for first in [job("a"), transient("q", "a").head("x-deduplication-header=a")] {
            let mut rig = rig_with(unique(queue_with("q", options)));
            rig.declare("anna", queue("dead"));
            assert!(accepts(&mut rig, first) && !accepts(&mut rig, job("a")), "exit {number}");
            leave(&mut rig);
            rig.run();
            assert!(accepts(&mut rig, job("a")), "exit {number}");
            assert_eq!(rig.drain("q"), ["a"], "exit {number}");
        }
    }
}

#[test]
fn a_requeued_message_keeps_its_key() {
    let mut rig = rig_with(unique(volatile_queue("q")));
    assert!(accepts(&mut rig, job("a")));
    settle_first(&mut rig, Outcome::Nack);
    assert!(!accepts(&mut rig, job("a")));
    assert_eq!(rig.drain("q"), ["a"]);
    assert!(accepts(&mut rig, job("a")));
}

#[test]
fn an_expired_message_behind_the_head_holds_no_key() {
    let mut rig = rig_with(unique(queue("q")));
    rig.publish("anna", [job("head"), job("a").ttl_ms(10)]);
    rig.run();
    rig.advance_ms(10);
    assert!(accepts(&mut rig, job("a")));
    settle_first(&mut rig, Outcome::Accept);
    assert_eq!(rig.counts("q"), (1, 0));
    assert!(!accepts(&mut rig, job("a")), "the expired message did not free its successor's key");
}

#[test]
fn only_amqp091_publishers_outside_a_transaction_are_told() {
    let mut rig = rig_with(unique(queue("q")));
    rig.open("other");
    rig.publish("other", [job("a"), job("a"), durable("q", "no key"), durable("q", "no key")]);
    assert_eq!(rig.last_answer("other"), "done");
    rig.begin("anna", 1);
    rig.publish_in("anna", 1, [job("a"), job("b"), job("b")]);
    rig.commit_tx("anna", 1);
    assert_eq!(rig.last_answer("anna"), "done");
    assert!(!accepts(&mut rig, job("b")));
    assert_eq!(rig.discarded(), [("duplicate", 4)]);
    assert_eq!(rig.drain("q"), ["a", "no key", "no key", "b"]);
}

#[test]
fn a_new_leader_reads_a_paged_backlog_before_it_accepts_messages() {
    for by_policy in [false, true] {
        let mut rig = rig_with(if by_policy { queue("q") } else { unique(queue("q")) });
        if by_policy {
            set_policy(&mut rig, &[(ENABLED, Value::Bool(true))]);
        }
        let all = || (0..1000).map(|number| job(&number.to_string()));
        rig.publish("anna", all());
        settle_first(&mut rig, Outcome::Accept);
        rig.page_out(1000, 0, |_, _| false);
        rig.reads_pages = false;
        rig.crash();
        rig.open("anna");
        rig.publish("anna", all().rev());
        rig.reads_pages = true;
        rig.run();
        let expected = Vec::from_iter((1..1000).chain([0]).map(|number| number.to_string()));
        assert_eq!(rig.drain("q"), expected);
        assert!(accepts(&mut rig, job("500")));
    }
}

#[test]
fn a_lost_transient_message_holds_no_key() {
    let mut rig = rig_with(unique(queue("q")));
    assert!(accepts(&mut rig, transient("q", "a").head("x-deduplication-header=a")));
    rig.hand_over();
    assert!(!accepts(&mut rig, job("a")), "a planned handover keeps it");
    assert!(accepts(&mut rig, transient("q", "b").head("x-deduplication-header=b")));
    rig.crash();
    assert!(accepts(&mut rig, job("b")));
}

#[test]
fn a_new_policy_ignores_messages_whose_removal_is_not_committed() {
    let mut rig = rig_with(queue("q"));
    rig.publish("anna", [job("a"), job("b")]);
    rig.attach("anna", prefetching(1, "q", 1));
    rig.run();
    let got = rig.got("anna");
    let definition = Value::Map(table(&[(ENABLED, Value::Bool(true))]));
    let policy = table(&[("pattern", Value::String("q".into())), ("definition", definition)]);
    rig.set("anna", SettingKind::Policy, "all", Some(policy));
    rig.propose();
    rig.settle("anna", Outcome::Accept, &got);
    rig.propose();
    rig.commit();
    rig.dispatch();
    rig.run();
    assert!(accepts(&mut rig, job("a")) && !accepts(&mut rig, job("b")));
    set_policy(&mut rig, &[]);
    assert!(accepts(&mut rig, job("b")));
}

#[test]
fn a_policy_overrides_the_cache_of_a_queue() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", unique(queue("q")));
    let mut arrivals = |keys: &[(&str, Value)], key| {
        set_policy(&mut rig, keys);
        [0, 1].map(|_| {
            rig.publish("anna", [job(key), job(key)]);
            rig.advance_ms(5);
            rig.drain("q").len()
        })
    };
    assert_eq!(arrivals(&[], "a"), [1, 1], "without cache arguments, it compares with the queue");
    assert_eq!(arrivals(&[(ENABLED, Value::Bool(true))], "b"), [1, 1]);
    assert_eq!(arrivals(&[(ENABLED, Value::Bool(false))], "c"), [2, 2]);
    assert_eq!(arrivals(&[("x-cache-ttl", Value::Int(5))], "d"), [1, 1]);
}

#[test]
fn a_policy_resizes_the_cache_of_an_exchange() {
    let mut rig = rig_with(queue("q"));
    let arguments = table(&[("x-cache-size", Value::Int(1))]);
    let def = ExchangeDef { arguments, ..exchange("e", ExchangeKind::Deduplication) };
    rig.declare_exchange("anna", def);
    rig.bind("anna", "e", "", "q");
    for (keys, expected) in [(&[("x-cache-size", Value::Int(2))][..], "ab"), (&[], "cdc")] {
        set_policy(&mut rig, keys);
        let (one, two) = (&expected[..1], &expected[1..2]);
        rig.publish("anna", [one, two, one].map(|key| job(key).through("e")));
        rig.run();
        assert_eq!(rig.drain("q").concat(), expected);
    }
}

#[test]
fn a_dead_letter_that_waits_for_its_target_holds_no_key() {
    let mut def = unique(queue_with("q", |options| {
        options.overflow = Overflow::RejectPublish;
        dead_letters_to(options, "missing");
    }));
    def.arguments.0.push(("x-dead-letter-strategy".into(), Value::String("at-least-once".into())));
    let mut rig = rig_with(def);

    assert!(accepts(&mut rig, job("a")));
    settle_first(&mut rig, Outcome::Reject);
    assert!(accepts(&mut rig, job("a")));
    rig.declare("anna", queue("missing"));
    rig.advance_ms(2000);
    rig.run();
    assert_eq!(rig.drain("missing"), ["a"]);
    assert!(!accepts(&mut rig, job("a")), "its departure did not free its successor's key");
}

#[test]
fn a_dead_letter_is_never_dropped_and_holds_its_key() {
    let mut rig = rig_with(unique(queue_with("q", |options| dead_letters_to(options, "q"))));
    assert!(accepts(&mut rig, job("a")));
    settle_first(&mut rig, Outcome::Reject);
    assert!(!accepts(&mut rig, job("a")));
    assert_eq!(rig.drain("q"), ["a"]);
    assert!(accepts(&mut rig, job("a")));
}

#[test]
fn cache_arguments_select_a_cache_unless_the_setting_ignores_them() {
    for key in ["x-cache-size", "x-cache-ttl"] {
        for (by_policy, is_ignored) in [(false, false), (true, false), (false, true)] {
            let (mut def, cache) = (unique(queue("q")), [(key, Value::Int(1000))]);
            def.arguments.merge(&table(if by_policy { &[] } else { &cache }));
            let mut rig = rig_with(def);
            set_policy(&mut rig, if by_policy { &cache } else { &[] });
            if is_ignored {
                rig.deduplicate_while_queued();
            }
            assert!(accepts(&mut rig, job("a")));
            assert_eq!(rig.drain("q"), ["a"]);
            rig.open("carl");
            rig.publish("carl", [job("a")]);
            rig.run();
            assert_eq!(rig.counts("q").0, u64::from(is_ignored), "{key} {by_policy}");
        }
    }
}
