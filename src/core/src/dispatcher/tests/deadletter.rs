//! Dead-lettering.

use isthmus_model::{
    Command, ConsumerId, Death, DeathReason, ExchangeKind, Outcome, QueueDef, Token,
};

use super::rig::*;
use crate::Fact;

/// A queue whose dead messages go to the queue `to`.
fn queue_to(name: &str, to: &str) -> QueueDef {
    queue_with(name, |o| dead_letters_to(o, to))
}

/// (queue, reason, count) of a message's deaths, latest first.
fn deaths(got: &Got) -> Vec<(String, DeathReason, u64)> {
    let annotations = got.annotations.as_ref().expect("it died before");
    let told = |d: &Death| (d.queue.to_string(), d.reason, d.count);
    annotations.deaths.iter().map(told).collect()
}

#[test]
fn rejected_message_is_dead_lettered_with_its_history() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare_exchange("anna", exchange("dlx", ExchangeKind::Topic));
    rig.declare("anna", queue("dead"));
    rig.bind("anna", "dlx", "#", "dead");
    rig.declare("anna", queue_with("q", |o| o.dead_letter_exchange = Some("dlx".into())));
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", [durable("q", "a").ttl_ms(5000), durable("q", "b")]);
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Reject, [&got[0]]);
    rig.run();
    rig.crash();

    rig.open("anna");
    rig.attach("anna", consuming(1, "dead"));
    rig.run();
    let dead = rig.got("anna");
    let annotations = dead[0].annotations.as_ref().unwrap();
    assert_eq!(annotations.exchange.as_deref(), Some("dlx"));
    assert_eq!(annotations.routing_key.as_deref(), Some("q"), "the one it came with");
    let [death] = &annotations.deaths[..] else { panic!("one death") };
    assert_eq!((&*death.queue, death.reason, death.count), ("q", DeathReason::Rejected, 1));
    assert_eq!((&*death.exchange, &*death.routing_keys[0]), ("", "q"));
    assert_eq!(death.original_ttl_ms, Some(5000));
    assert_eq!(bodies(&dead), ["a"]);
    assert_eq!(rig.dispatcher.counters().dead_lettered, 0, "counted in its own term");
    assert_eq!(rig.drain("q"), ["b"]);
}

#[test]
fn rejected_message_without_dead_letter_exchange_is_dropped() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.declare("anna", queue_to("r", "nowhere"));
    rig.attach("anna", consuming(1, "q"));
    rig.attach("anna", consuming(2, "r"));
    rig.publish("anna", [durable("q", "a"), durable("r", "b"), transient("r", "c")]);
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Reject, &got);
    rig.run();
    assert_eq!(rig.dispatcher.counters().dropped, 1);
    rig.crash();
    assert_eq!((rig.counts("q"), rig.counts("r")), ((0, 0), (0, 0)));
    assert_eq!(rig.drain("amq.parked.r"), ["b", "c"], "their queue asked to keep them");
}

#[test]
fn expired_message_does_not_expire_again() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    rig.declare("anna", queue_to("q", "dead"));
    rig.publish("anna", [durable("q", "a").ttl_ms(10), transient("q", "b").ttl_ms(10)]);
    rig.run();
    rig.advance_ms(10);
    rig.run();
    assert_eq!((rig.counts("q"), rig.counts("dead")), ((0, 0), (2, 0)));
    rig.advance_ms(1000);
    rig.run();
    rig.open("bert");
    rig.attach("bert", consuming(1, "dead"));
    rig.run();
    let dead = rig.got("bert");
    assert_eq!(dead.len(), 2);
    assert_eq!(deaths(&dead[0]), [("q".into(), DeathReason::Expired, 1)]);
    assert!(dead.iter().all(|d| !d.redelivered && d.delivery_count == 0));
    let original = dead[0].annotations.as_ref().unwrap().deaths[0].original_ttl_ms;
    assert_eq!(original, Some(10));
}

#[test]
fn overflow_is_dead_lettered() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    let mut def = queue_to("q", "dead");
    def.options.length_max = Some(1);
    rig.declare("anna", def);
    rig.publish("anna", numbered("q", 3));
    rig.run();
    rig.open("bert");
    rig.attach("bert", consuming(1, "dead"));
    rig.run();
    let dead = rig.got("bert");
    assert_eq!(bodies(&dead), ["1", "2"]);
    assert_eq!(deaths(&dead[0]), [("q".into(), DeathReason::MaxLength, 1)]);
    assert_eq!(rig.drain("q"), ["3"]);
}

#[test]
fn dead_letters_keep_their_durability() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    let mut def = queue_to("v", "dead");
    def.lifetime = isthmus_model::Lifetime::Volatile;
    rig.declare("anna", def);
    rig.attach("anna", consuming(1, "v"));
    rig.publish("anna", [transient("v", "a"), durable("v", "b")]);
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Reject, &got);
    rig.run();
    assert_eq!((rig.counts("v"), rig.counts("dead")), ((0, 0), (2, 0)));
    rig.crash();
    assert_eq!(rig.drain("dead"), ["b"]);
}

#[test]
fn dead_letter_to_a_volatile_queue_leaves_the_log_first() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", volatile_queue("dead"));
    rig.declare("anna", queue_to("q", "dead"));
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", [durable("q", "a")]);
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Reject, &got);
    rig.dispatch();
    assert_eq!(rig.counts("dead"), (0, 0));
    rig.run();
    assert_eq!(rig.counts("dead"), (1, 0));
}

#[test]
fn move_into_several_queues_is_one_fact() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare_exchange("anna", exchange("dlx", ExchangeKind::Fanout));
    for name in ["one", "two"] {
        rig.declare("anna", queue(name));
        rig.bind("anna", "dlx", "", name);
    }
    rig.declare("anna", queue_with("q", |o| o.dead_letter_exchange = Some("dlx".into())));
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", [durable("q", "a")]);
    rig.run();
    let got = rig.got("anna");
    let before = rig.facts().len();
    rig.settle("anna", Outcome::Reject, &got);
    rig.run();
    assert!(matches!(&rig.facts()[before..], [Fact::Move { to, .. }] if to.len() == 2));
    rig.crash();
    assert_eq!((rig.drain("one"), rig.drain("two")), (vec!["a".into()], vec!["a".into()]));
}

#[test]
fn deaths_are_counted_by_queue_and_reason() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue_to("q", "retry"));
    let mut retry = queue_to("retry", "q");
    retry.options.message_ttl_ms = Some(10);
    rig.declare("anna", retry);
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", [durable("q", "a")]);
    rig.run();
    for round in 1..=3 {
        let got = rig.got("anna");
        rig.settle("anna", Outcome::Reject, &got);
        rig.run();
        rig.advance_ms(10);
        rig.run();
        let again = rig.got("anna");
        assert_eq!(
            deaths(&again[0]),
            [
                ("retry".into(), DeathReason::Expired, round),
                ("q".into(), DeathReason::Rejected, round)
            ]
        );
        rig.settle("anna", Outcome::Requeue, &again);
        rig.run();
    }
}

#[test]
fn counts_go_on_from_what_the_publisher_was_told() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue_to("q", "dead"));
    rig.declare("anna", queue("dead"));
    let sent = "CC=q2,q3;BCC=q4;x-death=other:expired:7,q:expired:4,q:rejected:2";
    rig.publish(
        "anna",
        [durable("q", "a").head(sent), durable("q", "b").head("x-death=q:rejected:-1")],
    );
    rig.attach("anna", consuming(1, "q"));
    rig.attach("anna", consuming(2, "dead"));
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Reject, &got);
    rig.run();
    let dead = rig.got("anna");
    assert_eq!(deaths(&dead[0]), [("q".into(), DeathReason::Rejected, 3)]);
    assert_eq!(deaths(&dead[1]), [("q".into(), DeathReason::Rejected, 1)]);
    let keys = &dead[0].annotations.as_ref().unwrap().deaths[0].routing_keys;
    assert_eq!(keys.iter().map(|key| &**key).collect::<Vec<_>>(), ["q", "q2", "q3"]);
}

#[test]
fn publisher_cannot_make_a_message_seem_to_go_in_a_circle() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    rig.declare(
        "anna",
        queue_with("q", |o| {
            o.message_ttl_ms = Some(10);
            dead_letters_to(o, "dead");
        }),
    );
    rig.publish("anna", [durable("q", "a").head("x-death=dead:expired:1")]);
    rig.run();
    rig.advance_ms(10);
    rig.run();
    assert_eq!(rig.drain("dead"), ["a"]);
}

#[test]
fn first_death_stays_the_first() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue_to("q", "retry"));
    let mut retry = queue_to("retry", "q");
    retry.options.message_ttl_ms = Some(10);
    rig.declare("anna", retry);
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", [durable("q", "a")]);
    rig.run();
    for _ in 0..3 {
        let got = rig.got("anna");
        rig.settle("anna", Outcome::Reject, &got);
        rig.run();
        rig.advance_ms(10);
        rig.run();
        let status = rig.outputs("anna");
        let again: Vec<Got> = status.iter().flat_map(Got::of).collect();
        let first = again[0].annotations.as_ref().and_then(|a| a.first_death()).unwrap();
        assert_eq!((&*first.queue, first.reason), ("q", DeathReason::Rejected));
        rig.settle("anna", Outcome::Requeue, &again);
        rig.run();
    }
}

#[test]
fn dead_letters_wait_while_memory_is_short() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    let mut def = queue_to("q", "dead");
    def.options.message_ttl_ms = Some(10);
    rig.declare("anna", def);
    rig.declare("anna", queue_to("r", "dead"));
    rig.attach("anna", consuming(1, "r"));
    rig.publish("anna", [durable("q", "expired"), durable("r", "rejected")]);
    rig.run();
    let got = rig.got("anna");
    rig.heard("anna");
    rig.dispatcher.hold_moves(true);
    rig.advance_ms(10);
    rig.settle("anna", Outcome::Reject, &got);
    let behind = rig.publish("anna", [transient("dead", "behind")]);
    rig.open("bert");
    rig.attach("bert", getting(1, "q"));
    rig.run();
    assert_eq!((rig.counts("q"), rig.counts("r"), rig.counts("dead")), ((1, 0), (0, 1), (0, 0)));
    assert!(rig.heard("anna").is_empty(), "its publish waits behind the rejection");
    assert!(rig.got("bert").is_empty(), "an expired message is not delivered");
    rig.dispatcher.hold_moves(false);
    rig.run();
    assert_eq!((rig.counts("q"), rig.counts("r")), ((0, 0), (0, 0)));
    assert_eq!(rig.drain("dead").len(), 3);
    assert!(rig.heard("anna").contains(&done(behind)));
}

#[test]
fn settling_and_detaching_pass_a_rejection_that_waits_for_memory() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    rig.declare("anna", queue_to("q", "dead"));
    rig.declare("anna", queue("r"));
    rig.attach("anna", consuming(1, "q"));
    rig.attach("anna", consuming(2, "r"));
    rig.publish("anna", numbered("q", 5));
    rig.publish("anna", numbered("r", 2));
    rig.run();
    let (q, r): (Vec<Got>, Vec<Got>) =
        rig.got("anna").into_iter().partition(|got| got.consumer == ConsumerId(1));
    rig.dispatcher.hold_moves(true);
    // Of one command, too, only what is rejected waits.
    for (rejected, accepted) in [(0, 1), (2, 3)] {
        let settlements =
            vec![q[rejected].settlement(Outcome::Reject), q[accepted].settlement(Outcome::Accept)];
        let token = Token::SILENT;
        rig.ask("anna", |_| Command::Settle { token, settlements, transaction: None });
    }
    let published = rig.publish("anna", [durable("r", "behind")]);
    let accepted = rig.settle("anna", Outcome::Accept, &q[4..]);
    let detached = rig.detach("anna", 2);
    rig.settle("anna", Outcome::Requeue, &r);
    rig.run();
    assert_eq!((rig.counts("q"), rig.counts("r"), rig.counts("dead")), ((0, 2), (2, 0), (0, 0)));
    let heard = rig.heard("anna");
    assert!(heard.contains(&done(accepted)) && heard.contains(&done(detached)), "{heard:?}");
    assert!(!heard.contains(&done(published)), "{heard:?}");
    rig.dispatcher.hold_moves(false);
    rig.run();
    assert!(rig.heard("anna").contains(&done(published)));
    assert_eq!((rig.counts("q"), rig.counts("r")), ((0, 0), (3, 0)));
    assert_eq!(rig.drain("dead"), ["1", "3"]);
}

#[test]
fn queue_that_goes_with_its_consumer_waits_for_its_dead_letters() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    rig.declare("anna", QueueDef { auto_delete: true, ..queue_to("q", "dead") });
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", numbered("q", 1));
    rig.run();
    let got = rig.got("anna");
    rig.dispatcher.hold_moves(true);
    rig.settle("anna", Outcome::Reject, &got);
    rig.detach("anna", 1);
    rig.run();
    assert_eq!((rig.counts("q"), rig.counts("dead")), ((0, 1), (0, 0)));
    rig.dispatcher.hold_moves(false);
    rig.run();
    assert!(rig.find_status("q").is_none());
    assert_eq!(rig.drain("dead"), ["1"]);
}

#[test]
fn lost_connection_is_cleared_away_while_memory_is_short() {
    let mut rig = Rig::new();
    for name in ["anna", "bert"] {
        rig.open(name);
    }
    rig.declare("anna", queue("dead"));
    rig.declare("anna", queue_to("q", "dead"));
    rig.attach("anna", isthmus_model::Attach { exclusive: true, ..consuming(1, "q") });
    rig.publish("anna", numbered("q", 3));
    rig.run();
    let got = rig.got("anna");
    rig.dispatcher.hold_moves(true);
    rig.settle("anna", Outcome::Reject, &got[..1]);
    rig.run();
    assert_eq!((rig.counts("q"), rig.counts("dead")), ((0, 3), (0, 0)));
    rig.close("anna");
    rig.run();
    assert_eq!((rig.counts("q"), rig.counts("dead")), ((2, 0), (1, 0)));
    rig.attach("bert", consuming(1, "q"));
    rig.run();
    assert_eq!(bodies(&rig.got("bert")), ["2", "3"]);
}

#[test]
fn dead_letter_cycle_parks_the_message() {
    let mut rig = Rig::new();
    rig.open("anna");
    for (name, to) in [("one", "two"), ("two", "one")] {
        let mut def = queue_to(name, to);
        def.options.message_ttl_ms = Some(10);
        rig.declare("anna", def);
    }
    rig.publish("anna", [durable("one", "a"), transient("one", "b")]);
    rig.run();
    for _ in 0..5 {
        rig.advance_ms(10);
        rig.run();
    }
    assert_eq!((rig.counts("one"), rig.counts("two")), ((0, 0), (0, 0)));
    let counters = rig.dispatcher.counters();
    assert_eq!((counters.dead_lettered, counters.dropped), (4, 0));
    assert_eq!(rig.drain("amq.parked.two"), ["a", "b"]);
}

#[test]
fn rejected_message_may_return_to_its_own_queue() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue_to("q", "q"));
    rig.attach("anna", prefetching(1, "q", 1));
    rig.publish("anna", [durable("q", "a"), durable("q", "b")]);
    rig.run();
    for body in ["a", "b", "a", "b"] {
        let got = rig.got("anna");
        assert_eq!(bodies(&got), [body], "what died goes to the end");
        rig.settle("anna", Outcome::Reject, &got);
        rig.run();
    }
}
