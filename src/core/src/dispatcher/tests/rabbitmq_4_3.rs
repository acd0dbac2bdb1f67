//! Queues that follow RabbitMQ 4.3. The expected values come from its `rabbit_fifo.erl`.

use isthmus_model::presence::Disconnect;
use isthmus_model::{
    ACQUIRED_COUNT, Command, Outcome, QueueDef, RabbitMqRules, SettingKind, Value,
};

use super::rig::*;

const RULES: RabbitMqRules = RabbitMqRules { follows_4_3: true, consumer_timeout_ms: None };
const RELEASED: Outcome = Outcome::Modify { delivery_failed: false, undeliverable_here: false };
const FAILED: Outcome = Outcome::Modify { delivery_failed: true, undeliverable_here: false };

/// A queue `q` with one message, which anna has got.
fn delivered(rules: RabbitMqRules, def: QueueDef) -> (Rig, Vec<Got>) {
    let mut rig = Rig::new();
    rig.follow_rabbitmq(rules);
    rig.open_amqp091("anna");
    rig.declare("anna", def);
    rig.publish("anna", [durable("q", "job")]);
    rig.attach("anna", prefetching(1, "q", 1));
    rig.run();
    let got = rig.got("anna");
    (rig, got)
}

fn limited(limit: u64) -> QueueDef {
    let mut def = quorum_queue("q");
    def.options.delivery_limit = Some(limit);
    def.arguments.0.push(("x-delivery-limit".into(), Value::Uint(limit)));
    def
}

fn acquired(got: &Got) -> Option<i64> {
    got.annotations.as_ref()?.headers.get(ACQUIRED_COUNT)?.as_i64()
}

/// Milliseconds, in steps of 100, until anna gets the message again.
fn wait(rig: &mut Rig) -> (u64, Vec<Got>) {
    for ms in (0..2000).step_by(100) {
        rig.run();
        let got = rig.got("anna");
        if !got.is_empty() {
            return (ms, got);
        }
        rig.advance_ms(100);
    }
    panic!("the message has not come back");
}

#[test]
fn only_failures_count_towards_the_limit_but_all_returns_are_counted() {
    let mut def = limited(1);
    dead_letters_to(&mut def.options, "dead");
    let (mut rig, mut got) = delivered(RULES, def);
    rig.declare("anna", quorum_queue("dead"));
    assert_eq!(acquired(&got[0]), None);
    for (outcome, counts) in [
        (Outcome::Nack, (0, 1)),
        (RELEASED, (0, 2)),
        (Outcome::Fail, (1, 3)),
        (Outcome::Nack, (1, 4)),
    ] {
        rig.page_out(1000, 0, |_, _| false);
        rig.settle("anna", outcome, &got);
        got = wait(&mut rig).1;
        assert!(got[0].redelivered);
        assert_eq!((got[0].delivery_count, acquired(&got[0]).unwrap()), counts, "{outcome:?}");
    }
    rig.crash();
    rig.open("anna");
    rig.attach("anna", prefetching(1, "q", 1));
    rig.attach("anna", consuming(2, "dead"));
    got = wait(&mut rig).1;
    assert_eq!(acquired(&got[0]), Some(4));
    rig.settle("anna", Outcome::Fail, &got);
    got = wait(&mut rig).1;
    assert_eq!((rig.counts("q"), acquired(&got[0])), ((0, 0), None), "a dead letter starts at 0");
}

#[test]
fn a_purge_deletes_messages_that_wait_for_a_retry() {
    let mut def = limited(3);
    def.arguments.0.push(("x-delayed-retry-type".into(), Value::String("all".into())));
    def.arguments.0.push(("x-delayed-retry-min".into(), Value::Int(100)));
    let (mut rig, got) = delivered(RULES, def);
    rig.settle("anna", Outcome::Nack, &got);
    rig.run();
    rig.purge("anna", "q");
    rig.run();
    rig.advance_ms(200);
    rig.run();
    assert!(rig.got("anna").is_empty());
    assert_eq!(rig.counts("q"), (0, 0));
}

#[test]
fn a_nack_fails_in_rabbitmq_4_2_and_in_classic_queues() {
    let classic = queue_with("q", |options| options.delivery_limit = Some(0));
    for (rules, def) in [(RabbitMqRules::default(), limited(0)), (RULES, classic)] {
        let (mut rig, got) = delivered(rules, def);
        rig.settle("anna", Outcome::Nack, &got);
        rig.run();
        assert_eq!(rig.counts("q"), (0, 0));
    }
}

#[test]
fn retry_arguments_select_the_rules_and_delays_grow_only_with_failures_and_a_maximum() {
    let outcomes = [Outcome::Nack, Outcome::Fail, Outcome::Fail, Outcome::Nack, Outcome::Fail];
    for (kind, max, delays) in [
        ("all", Some(250), [100, 100, 200, 200, 300]),
        ("all", None, [100; 5]),
        ("failed", Some(1000), [0, 100, 200, 0, 300]),
        ("returned", Some(1000), [100, 0, 0, 200, 0]),
    ] {
        let mut def = limited(3);
        def.arguments.0.push(("x-delayed-retry-type".into(), Value::String(kind.into())));
        def.arguments.0.push(("x-delayed-retry-min".into(), Value::Int(100)));
        def.arguments.0.extend(max.map(|ms| ("x-delayed-retry-max".into(), Value::Int(ms))));
        let (mut rig, mut got) = delivered(RabbitMqRules::default(), def);
        let waited = outcomes.map(|outcome| {
            rig.settle("anna", outcome, &got);
            let (ms, again) = wait(&mut rig);
            got = again;
            ms
        });
        assert_eq!(waited, delays, "{kind} up to {max:?}");
    }
}

#[test]
fn a_retry_time_applies_once_and_survives_a_restart() {
    for outcome in [RELEASED, FAILED] {
        let (mut rig, got) = delivered(RabbitMqRules::default(), queue("q"));
        let due = Value::Timestamp(rig.clock.log.as_millis().cast_signed() + 700);
        let headers = table(&[("x-opt-delivery-time", due)]);
        let deliveries = vec![got[0].settlement(outcome)];
        rig.ask("anna", |_| Command::Annotate { deliveries, headers });
        rig.settle("anna", outcome, &got);
        rig.run();
        rig.crash();
        rig.open("anna");
        rig.attach("anna", prefetching(1, "q", 1));
        let (ms, got) = wait(&mut rig);
        assert_eq!((ms, got[0].delivery_count), (700, u32::from(outcome == FAILED)));
        rig.settle("anna", outcome, &got);
        assert_eq!(wait(&mut rig).0, 0);
    }
}

#[test]
fn all_priorities_are_ordered_and_none_is_4_also_in_pages() {
    for is_paged in [false, true] {
        let mut rig = Rig::new();
        rig.follow_rabbitmq(RULES);
        rig.open("anna");
        rig.declare("anna", quorum_queue("q"));
        let stated = [1, 3, 4, 5].map(|n| durable("q", n.to_string().as_str()).priority(n));
        rig.publish("anna", [durable("q", "0").head(".priority=0"), durable("q", "none")]);
        rig.publish("anna", stated);
        rig.run();
        if is_paged {
            rig.page_out(1000, 0, |_, _| false);
            rig.crash();
        }
        assert_eq!(rig.drain("q"), ["5", "none", "4", "3", "1", "0"]);
    }
}

#[test]
fn a_timeout_is_no_failure_even_if_the_message_is_paged() {
    let rules = RabbitMqRules { consumer_timeout_ms: Some(300), ..RULES };
    let (mut rig, _) = delivered(rules, limited(0));
    rig.page_out(1000, 0, |_, _| false);
    rig.attach("anna", prefetching(2, "q", 1));
    let (ms, got) = wait(&mut rig);
    assert!((300..=400).contains(&ms), "{ms}");
    assert_eq!((got[0].consumer.0, got[0].delivery_count, acquired(&got[0])), (2, 0, Some(1)));
}

#[test]
fn a_policy_replaces_the_default_timeout_and_4_3_has_none_for_classic_queues() {
    for (follows_4_3, by_policy, ends_at) in [
        (false, None, Some(300)),
        (false, Some(500), Some(500)),
        (true, None, None),
        (true, Some(500), None),
    ] {
        let rules = RabbitMqRules { follows_4_3, consumer_timeout_ms: Some(300) };
        let (mut rig, _) = delivered(rules, queue("q"));
        let policy = by_policy.map(|ms| {
            let definition = Value::Map(table(&[("consumer-timeout", Value::Int(ms))]));
            table(&[("pattern", Value::String("q".into())), ("definition", definition)])
        });
        rig.set("anna", SettingKind::Policy, "p", policy);
        rig.run();
        let ended_at = (100..1000).step_by(100).find(|_| {
            rig.advance_ms(100);
            rig.run();
            rig.counts("q") == (1, 0)
        });
        assert_eq!(ended_at, ends_at);
    }
}

#[test]
fn the_brokers_own_clients_have_no_default_timeout() {
    let mut rig = Rig::new();
    rig.follow_rabbitmq(RabbitMqRules { consumer_timeout_ms: Some(300), ..RULES });
    rig.open("bridge");
    rig.declare("bridge", quorum_queue("q"));
    rig.publish("bridge", [durable("q", "job")]);
    rig.attach("bridge", consuming(1, "q"));
    rig.run();
    rig.advance_ms(1000);
    rig.run();
    assert_eq!(rig.counts("q"), (0, 1));
}

#[test]
fn the_version_applies_to_a_queue_that_is_in_use() {
    let (mut rig, got) = delivered(RabbitMqRules::default(), limited(0));
    rig.publish("anna", [durable("q", "1").priority(1), durable("q", "3").priority(3)]);
    rig.set_rabbitmq_version("anna", "4.3");
    rig.detach("anna", 1);
    rig.settle("anna", Outcome::Nack, &got);
    rig.run();
    assert_eq!(rig.drain("q"), ["job", "3", "1"]);
}

#[test]
fn the_deliveries_of_a_silent_node_wait_for_the_disconnected_timeout() {
    // The lower of argument and policy applies.
    for (reason, is_single, by_policy, waits_ms) in [
        (Disconnect::NodeSilent, false, 900, 500),
        (Disconnect::NodeSilent, true, 300, 300),
        (Disconnect::NodeSilent, false, 0, 0),
        (Disconnect::Interrupted, false, 900, 0),
    ] {
        let mut def = limited(0);
        def.options.single_active_consumer = is_single;
        def.arguments.0.push(("x-consumer-disconnected-timeout".into(), Value::Int(500)));
        let (mut rig, _) = delivered(RabbitMqRules::default(), def);
        let keys = Value::Map(table(&[("consumer-disconnected-timeout", Value::Int(by_policy))]));
        let policy = table(&[("pattern", Value::String("q".into())), ("definition", keys)]);
        rig.set("anna", SettingKind::Policy, "p", Some(policy));
        rig.publish("anna", [durable("q", "next")]);
        rig.run();
        rig.report_disconnect("anna", reason);
        rig.close("anna");
        rig.open("ben");
        rig.attach("ben", consuming(1, "q"));
        let mut arrivals = Vec::new();
        for ms in (0..1000).step_by(100) {
            rig.run();
            arrivals.extend(bodies(&rig.got("ben")).into_iter().map(|body| (ms, body)));
            rig.advance_ms(100);
        }
        let (job, next) = ((waits_ms, "job".to_owned()), |ms| (ms, "next".to_owned()));
        let keeps_order = is_single || waits_ms == 0;
        assert_eq!(arrivals, if keeps_order { [job, next(waits_ms)] } else { [next(0), job] });
    }
}

#[test]
fn an_invalid_timeout_or_retry_is_refused() {
    for name in [
        "x-consumer-timeout",
        "x-consumer-disconnected-timeout",
        "x-delayed-retry-min",
        "x-delayed-retry-type",
    ] {
        let mut rig = Rig::new();
        rig.open("anna");
        let def =
            QueueDef { arguments: table(&[(name, Value::String("1m".into()))]), ..queue("q") };
        rig.declare("anna", def);
        assert_eq!(rig.last_answer("anna"), "precondition");
    }
}
