//! Details of queues on which RabbitMQ's applications rely.

use isthmus_model::{Attach, Behaviour, Outcome, QueueDef, QueueOptions, SettingKind, Time, Value};

use super::flags::on_and_off;
use super::rig::*;
use crate::dispatcher::turn::{check_permission, check_policy};
use crate::policy::Policy;
use crate::{FORMAT_5, FORMAT_6, Fact, Ledger, LogEntry};

/// The order of a, b, c and d after a and b were returned. Redeliveries are in upper case.
fn order_after(rig: &mut Rig, def: QueueDef, outcome: Outcome) -> String {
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
    let order = |def: QueueDef, outcome| {
        on_and_off(Behaviour::RabbitmqSemantics, |rig| order_after(rig, def.clone(), outcome))
    };
    assert_eq!(order(quorum_queue("q"), Outcome::Nack), ["cABd", "ABcd"]);
    assert_eq!(order(quorum_queue("q"), Outcome::Requeue), ["ABcd"; 2]);
    assert_eq!(order(queue("q"), Outcome::Nack), ["ABcd"; 2]);
    let limited = queue_with("q", |options| options.delivery_limit = Some(5));
    let limited = QueueDef { arguments: quorum_queue("q").arguments, ..limited };
    assert_eq!(order(limited, Outcome::Nack), ["ABcd"; 2]);
}

#[test]
fn quorum_queues_ignore_the_exclusive_flag_of_amqp091_only() {
    let shares = |def: QueueDef, client| {
        on_and_off(Behaviour::RabbitmqSemantics, |rig| {
            rig.open_amqp091("amqp");
            rig.declare("anna", def.clone());
            for consumer in [1, 2] {
                rig.attach(client, Attach { exclusive: true, ..consuming(consumer, "q") });
            }
            rig.run();
            !rig.heard(client).iter().any(|answer| answer.starts_with("refused"))
        })
    };
    assert_eq!(shares(quorum_queue("q"), "amqp"), [true, false]);
    assert_eq!(shares(quorum_queue("q"), "anna"), [false; 2]);
    assert_eq!(shares(queue("q"), "amqp"), [false; 2]);
}

#[test]
fn a_passive_declaration_renews_the_expiry() {
    let mut rig = Rig::new();
    rig.open("anna");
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
            let mut rig = Rig::new();
            rig.open("anna");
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
    let mut rig = Rig::new();
    rig.open("anna");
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

#[test]
fn deduplication_keys_and_translated_patterns_need_format_6() {
    let text = |text: &str| Value::String(text.into());
    for format in [FORMAT_5, FORMAT_6] {
        let mut ledger = Ledger::new();
        ledger.apply(&LogEntry {
            time: Time(0),
            facts: vec![Fact::Format { format, members_since: None }],
        });
        for (pattern, key, value, needed) in [
            (r"[\w.-]", "max-length", Value::Int(1), FORMAT_5),
            (r"[\w-.]", "max-length", Value::Int(1), FORMAT_6),
            ("q", "federation-upstream-pattern", text(r"[\w-.]"), FORMAT_6),
            ("q", "x-message-deduplication", Value::Bool(false), FORMAT_6),
            ("q", "x-cache-persistence", text("disk"), FORMAT_6),
        ] {
            let definition = Value::Map(table(&[(key, value)]));
            let fields = table(&[("pattern", text(pattern)), ("definition", definition)]);
            let policy = Policy::parse(SettingKind::Policy, &fields).unwrap();
            let checked = check_policy(&ledger, SettingKind::Policy, &policy);
            assert_eq!(checked.is_ok(), format >= needed, "{pattern} {key}");
        }
        let permission = table(&[("read", text(r"[\w-.]"))]);
        let checked = check_permission(&ledger, SettingKind::Permission, &permission);
        assert_eq!(checked.is_ok(), format == FORMAT_6);
    }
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
        let left = on_and_off(Behaviour::ClientDefaults, |rig| {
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
            rig.counts("q")
        });
        assert_eq!(left, [(1, 0), (2, 0)]);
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
        let mut rig = Rig::new();
        rig.open("anna");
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
        let mut rig = Rig::new();
        rig.open("anna");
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
