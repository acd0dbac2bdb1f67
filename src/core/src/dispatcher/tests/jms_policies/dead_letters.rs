//! Dead-letter queues, expiry queues, and retries of poison messages.

use isthmus_model::jms::{DEAD_LETTER_QUEUE, Failure, REDELIVERY_DELAY};
use isthmus_model::{Outcome, Overflow, TopologyChange};

use super::*;

const POISON: Outcome = Outcome::DeadLetter(Failure::Poison);

/// Publishes a message to `queue`, and settles it.
fn refuse(rig: &mut Rig, queue: &str, outcome: Outcome) {
    rig.publish("anna", [durable(queue, "m")]);
    rig.attach("anna", consuming(1, queue));
    rig.run();
    let got = rig.got("anna");
    rig.detach("anna", 1);
    rig.settle("anna", outcome, &got);
    rig.run();
}

#[test]
fn a_policy_does_not_limit_its_own_dead_letter_queues() {
    let definition = [
        ("dead-letter-queue", text("DLQ.{queue}")),
        ("expiry-queue", text("{queue}.expired")),
        ("max-length", Value::Int(1)),
        ("message-ttl", Value::Int(100)),
    ];
    let mut rig = with_policy(".*", &definition, &["q"]);
    rig.publish("anna", numbered("q", 4));
    rig.run();
    wait(&mut rig, 200);
    fail_over(&mut rig);
    wait(&mut rig, 200);
    assert_eq!(rig.drain("DLQ.q"), ["1", "2", "3"]);
    assert_eq!(rig.drain("q.expired"), ["4"]);
}

#[test]
fn a_target_that_cannot_keep_dead_letters_loses_none() {
    let long = "q".repeat(253);
    let definition = [("dead-letter-queue", text("DLQ.{queue}"))];
    let mut rig = with_policy("^q", &definition, &[&long, "q1", "q2"]);
    rig.declare("anna", volatile_queue("DLQ.q1"));
    let full = queue_with("DLQ.q2", |options| {
        (options.length_max, options.overflow) = (Some(0), Overflow::RejectPublish);
    });
    rig.declare("anna", full);
    for name in [&long, "q1", "q2"] {
        refuse(&mut rig, name, Outcome::Reject);
    }
    assert_eq!(rig.discarded(), []);
    fail_over(&mut rig);
    assert_eq!([DEAD_LETTER_QUEUE, "DLQ.q2"].map(|name| rig.counts(name).0), [2, 1]);
}

#[test]
fn a_cycle_of_dead_letter_queues_ends() {
    let to = |name| [("dead-letter-queue", text(name)), ("max-length", Value::Int(0))];
    let mut rig = with_policy("^a$", &to("b"), &["a"]);
    set(&mut rig, "other", policy("^b$", &to("a")));
    rig.publish("anna", numbered("a", 1));
    rig.run();
    assert_eq!(rig.drain(DEAD_LETTER_QUEUE), ["1"]);
}

#[test]
fn a_declared_exchange_comes_before_the_expiry_queue() {
    let mut rig = with_policy("^q", &[("expiry-queue", text("expired"))], &["retry"]);
    rig.declare("anna", queue_with("q", |options| dead_letters_to(options, "retry")));
    rig.publish("anna", [durable("q", "m").ttl_ms(5)]);
    rig.run();
    wait(&mut rig, 10);
    assert_eq!(rig.drain("retry"), ["m"]);
}

fn retrying() -> Rig {
    let definition = [
        ("delayed-retry-poison", Value::Bool(true)),
        ("delayed-retry-min", Value::Int(100)),
        ("delayed-retry-max", Value::Int(500)),
        ("delayed-retry-multiplier", Value::Int(3)),
        ("delivery-limit", Value::Int(3)),
    ];
    with_policy("^q", &definition, &["q"])
}

#[test]
fn retries_of_poison_keep_count_and_delay_through_failovers() {
    let mut rig = retrying();
    refuse(&mut rig, "q", POISON);
    for (count, delay_ms) in [(1, 100), (2, 300), (3, 500)] {
        rig.page_out(1000, 0, |_, _| false);
        fail_over(&mut rig);
        rig.attach("anna", consuming(1, "q"));
        wait(&mut rig, delay_ms - 1);
        assert!(rig.got("anna").is_empty());
        wait(&mut rig, 1);
        let got = rig.got("anna");
        let headers = &got[0].annotations.as_ref().unwrap().headers;
        assert_eq!(headers.get(REDELIVERY_DELAY), Some(&Value::Int(delay_ms as i64)));
        assert_eq!(got[0].delivery_count, count);
        rig.settle("anna", POISON, &got);
        rig.run();
    }
    assert_eq!(rig.drain(DEAD_LETTER_QUEUE), ["m"]);
}

#[test]
fn a_duplicate_is_not_retried() {
    let mut rig = retrying();
    refuse(&mut rig, "q", Outcome::DeadLetter(Failure::Duplicate));
    assert_eq!(rig.drain(DEAD_LETTER_QUEUE), ["m"]);
}

#[test]
fn a_slow_deletion_spares_the_queue_that_has_taken_its_name() {
    let mut rig = with_policy("^q$", &[("dead-letter-queue", text("dead"))], &["q", "dead"]);
    for n in 0..3000 {
        rig.topology("anna", TopologyChange::Bind(binding("amq.direct", &n.to_string(), "dead")));
    }
    rig.publish("anna", numbered("q", 1));
    rig.attach("anna", consuming(1, "q"));
    rig.run();
    let got = rig.got("anna");
    rig.open("ben");
    rig.delete("ben", "dead");
    rig.dispatch();
    assert!(rig.dispatcher.catalog.has_dying());
    rig.dispatcher.turn.begin_slice();
    rig.settle("anna", Outcome::Reject, &got);
    assert_eq!(rig.last_answer("ben"), "0 messages");
    assert_eq!(rig.drain("dead"), ["1"]);
}
