//! Details of queues on which RabbitMQ's applications rely.

use isthmus_model::{
    Attach, ExchangeDef, ExchangeKind, Outcome, QueueDef, QueueOptions, SettingKind, Value,
};

use super::rig::*;

fn opened() -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig
}

/// The order of a, b, c and d after a and b were returned. Redeliveries are in upper case.
fn order_after(def: QueueDef, outcome: Outcome) -> String {
    let mut rig = opened();
    rig.declare("anna", def);
    let urgent = durable("q", "a").priority(9);
    rig.publish("anna", [urgent, durable("q", "b"), durable("q", "c")]);
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    rig.attach("anna", prefetching(1, "q", 2));
    rig.run();
    let got = rig.got("anna");
    rig.detach("anna", 1);
    rig.settle("anna", outcome, &got);
    rig.publish("anna", [durable("q", "d")]);
    rig.attach("anna", consuming(2, "q"));
    rig.run();
    let shown = |got: Got| if got.redelivered { got.body.to_uppercase() } else { got.body };
    rig.got("anna").into_iter().map(shown).collect()
}

#[test]
fn only_a_nack_in_a_quorum_queue_without_a_limit_goes_to_the_back() {
    assert_eq!(order_after(quorum_queue("q"), Outcome::Nack), "cABd");
    assert_eq!(order_after(quorum_queue("q"), Outcome::Fail), "cABd");
    assert_eq!(order_after(quorum_queue("q"), Outcome::Requeue), "ABcd");
    assert_eq!(order_after(queue("q"), Outcome::Nack), "ABcd");
    let limited = queue_with("q", |options| options.delivery_limit = Some(5));
    let limited = QueueDef { arguments: quorum_queue("q").arguments, ..limited };
    assert_eq!(order_after(limited, Outcome::Nack), "ABcd");
}

#[test]
fn in_rabbitmq_4_3_a_failed_message_keeps_its_position() {
    let mut def = quorum_queue("q");
    def.arguments.0.push(("x-delayed-retry-type".into(), Value::String("disabled".into())));
    assert_eq!(order_after(def.clone(), Outcome::Nack), "cABd");
    assert_eq!(order_after(def, Outcome::Fail), "ABcd");
}

#[test]
fn quorum_queues_ignore_the_exclusive_flag_of_amqp091_only() {
    let shares = |def: QueueDef, client| {
        let mut rig = opened();
        rig.open_amqp091("amqp");
        rig.declare("anna", def);
        for consumer in [1, 2] {
            rig.attach(client, Attach { exclusive: true, ..consuming(consumer, "q") });
        }
        rig.run();
        !rig.heard(client).iter().any(|answer| answer.starts_with("refused"))
    };
    assert!(shares(quorum_queue("q"), "amqp"));
    assert!(!shares(quorum_queue("q"), "anna"));
    assert!(!shares(queue("q"), "amqp"));
}

#[test]
fn a_passive_declaration_renews_the_expiry() {
    let mut rig = opened();
    rig.declare("anna", queue_with("q", |options| options.expires_ms = Some(100)));
    rig.run();
    rig.advance_ms(99);
    rig.look_up("anna", "q");
    for (ms, exists) in [(99, true), (1, false)] {
        rig.advance_ms(ms);
        rig.run();
        assert_eq!(rig.find_status("q").is_some(), exists);
    }
}

#[test]
fn a_request_behind_publishes_sees_the_queue_within_its_limits() {
    type Limit = fn(&mut QueueOptions);
    let limits: [(Limit, &str); 3] = [
        (|options| options.length_max = Some(1), "c"),
        (|options| options.bytes_max = Some(2), "b"),
        (|options| options.message_ttl_ms = Some(0), ""),
    ];
    for (limit, first) in limits {
        for is_durable in [true, false] {
            let mut rig = opened();
            rig.declare("anna", queue_with("q", limit));
            rig.run();
            let message = |body| if is_durable { durable("q", body) } else { transient("q", body) };
            rig.publish("anna", ["a", "b", "c"].map(message));
            rig.attach("anna", getting(1, "q"));
            rig.run();
            assert_eq!(bodies(&rig.got("anna")).concat(), first);
        }
    }
}

#[test]
fn a_purge_behind_publishes_does_not_swallow_dead_letters() {
    let mut rig = opened();
    rig.declare("anna", queue("dead"));
    let limit = |options: &mut QueueOptions| {
        options.length_max = Some(1);
        dead_letters_to(options, "dead");
    };
    rig.declare("anna", queue_with("q", limit));
    rig.run();
    rig.publish("anna", [transient("q", "a"), transient("q", "b")]);
    rig.purge("anna", "q");
    rig.run();
    assert_eq!(rig.drain("dead"), ["a"]);
}

fn set_policy(rig: &mut Rig, key: &str, ms: Option<i64>) {
    let policy = ms.map(|ms| {
        let definition = Value::Map(table(&[(key, Value::Int(ms))]));
        table(&[("pattern", Value::String("^q$".into())), ("definition", definition)])
    });
    rig.set("anna", SettingKind::Policy, "p", policy);
    rig.run();
}

fn pass_ms(rig: &mut Rig, ms: u64) {
    rig.advance_ms(ms);
    rig.run();
}

#[test]
fn a_longer_ttl_outlasts_its_policy_only_for_messages_that_arrived_with_it() {
    for longer in [None, Some(60_000)] {
        let rig = &mut opened();
        rig.declare("anna", queue("q"));
        for ms in [Some(100), longer] {
            set_policy(rig, "message-ttl", ms);
            rig.publish("anna", numbered("q", 1));
            rig.run();
            pass_ms(rig, 50);
        }
        pass_ms(rig, 1000);
        assert_eq!(rig.counts("q"), (2, 0));
        rig.crash();
        rig.open("anna");
        set_policy(rig, "message-ttl", Some(100));
        pass_ms(rig, 1000);
        assert_eq!(rig.counts("q"), (1, 0));
    }
}

#[test]
fn a_changed_consumer_timeout_applies_to_delivered_messages() {
    for (before, after, ends_at) in [
        (Some(100), Some(500), Some(500)),
        (Some(500), Some(100), Some(100)),
        (None, Some(100), Some(100)),
        (Some(100), None, None),
    ] {
        let mut rig = opened();
        rig.declare("anna", queue("q"));
        set_policy(&mut rig, "consumer-timeout", before);
        rig.publish("anna", numbered("q", 1));
        rig.attach("anna", consuming(1, "q"));
        rig.run();
        pass_ms(&mut rig, 50);
        set_policy(&mut rig, "consumer-timeout", after);
        let ended_at = (100..1000).step_by(50).find(|_| {
            pass_ms(&mut rig, 50);
            rig.counts("q") == (1, 0)
        });
        assert_eq!(ended_at, ends_at);
    }
}

#[test]
fn a_quorum_queue_expires_only_after_its_last_delivery_has_ended() {
    for disconnects in [false, true] {
        let mut rig = opened();
        let mut def = quorum_queue("q");
        def.options.expires_ms = Some(100);
        rig.declare("anna", def);
        rig.publish("anna", numbered("q", 2));
        rig.attach("anna", prefetching(1, "q", 1));
        rig.run();
        let got = rig.got("anna");
        rig.detach("anna", 1);
        rig.run();
        pass_ms(&mut rig, 500);
        pass_ms(&mut rig, 90);
        if disconnects {
            rig.close("anna");
        } else {
            rig.settle("anna", Outcome::Accept, &got);
        }
        rig.run();
        pass_ms(&mut rig, 99);
        assert!(rig.find_status("q").is_some());
        pass_ms(&mut rig, 1);
        assert!(rig.find_status("q").is_none());
    }
}

#[test]
fn non_durable_exchanges_survive_a_restart() {
    let mut rig = opened();
    let def = ExchangeDef { durable: false, ..exchange("e", ExchangeKind::Fanout) };
    rig.declare_exchange("anna", def);
    rig.run();
    rig.crash();
    assert!(rig.dispatcher.topology().exchange(VHOST, "e").is_ok());
}

#[test]
fn quorum_queues_treat_low_priorities_alike() {
    let mut rig = opened();
    rig.declare("anna", quorum_queue("q"));
    rig.publish("anna", [durable("q", "1").priority(1), durable("q", "4").priority(4)]);
    rig.run();
    assert_eq!(rig.drain("q"), ["1", "4"]);
}
