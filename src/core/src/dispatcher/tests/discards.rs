//! What keeps a message that no dead-letter exchange takes, and how discards are counted.

use isthmus_model::jms::{DEAD_LETTER_QUEUE as DLQ, Failure};
use isthmus_model::{
    ExchangeKind, ManageOp, Outcome, Overflow, QueueDef, TopologyChange, Value, attributes,
};

use super::rig::*;

const POISON: Outcome = Outcome::DeadLetter(Failure::Poison);

fn rig_with(def: QueueDef) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", def);
    rig.run();
    rig
}

fn pass_ms(rig: &mut Rig, ms: u64) {
    rig.run();
    rig.advance_ms(ms);
    rig.run();
}

fn settle_all(rig: &mut Rig, queue: &str, outcome: Outcome) {
    rig.attach("anna", consuming(1, queue));
    rig.run();
    let got = rig.got("anna");
    rig.page_out(1 << 20, 0, |_, _| false);
    rig.settle("anna", outcome, &got);
    rig.detach("anna", 1);
    rig.run();
}

#[test]
fn paged_poison_is_kept_even_if_it_fails_again() {
    let mut rig = rig_with(queue("q"));
    rig.publish("anna", [durable("q", "a").ttl_ms(10), transient("q", "b"), durable("q", "c")]);
    settle_all(&mut rig, "q", POISON);
    settle_all(&mut rig, DLQ, POISON);
    assert_eq!(rig.discarded(), [("rejected", 1)]);
    rig.crash();
    pass_ms(&mut rig, 20);
    assert_eq!(rig.drain(DLQ), ["a", "c"]);
    assert_eq!(rig.counts("q"), (0, 0));
}

#[test]
fn only_a_jms_publishers_own_expiry_is_kept() {
    let mut rig = rig_with(queue_with("q", |o| o.message_ttl_ms = Some(20)));
    let (jms, other) = (|body| durable("q", body).head("jms"), durable("q", "other").ttl_ms(5));
    rig.publish("anna", [other, jms("own").ttl_ms(10), jms("longer").ttl_ms(25), jms("none")]);
    rig.run();
    rig.page_out(1 << 20, 0, |_, _| false);
    rig.crash();
    // Dropping takes no memory, so only the move waits.
    rig.dispatcher.hold_moves(true);
    pass_ms(&mut rig, 5);
    pass_ms(&mut rig, 30);
    assert_eq!(rig.counts("q"), (3, 0));
    rig.dispatcher.hold_moves(false);
    rig.run();
    assert_eq!(rig.drain(DLQ), ["own"]);
    assert_eq!(rig.discarded(), [("expired", 3)]);
}

#[test]
fn due_messages_that_no_queue_takes_are_kept_or_counted() {
    let mut rig = rig_with(queue_with("q", |o| {
        (o.length_max, o.overflow) = (Some(0), Overflow::RejectPublish);
    }));
    let late = |queue, head: &str| durable(queue, head).head(format!("{head};x-delay=5")).delayed();
    rig.publish("anna", [late("q", "jms"), late("q", "other"), late("missing", "other")]);
    pass_ms(&mut rig, 5);
    assert_eq!(rig.discarded(), [("maxlen", 1), ("unroutable", 1)]);
    rig.crash();
    assert_eq!(rig.drain(DLQ), ["jms"]);
}

#[test]
fn a_deleted_queue_counts_messages_in_every_state() {
    let mut rig = rig_with(queue("q"));
    rig.open("ben");
    rig.publish("anna", numbered("q", 3));
    rig.attach("anna", prefetching(1, "q", 2));
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Requeue, &got[..1]);
    rig.publish(
        "anna",
        [durable("q", "pending"), durable("q", "late").head("x-delay=5").delayed()],
    );
    rig.delete("ben", "q");
    rig.run();
    assert_eq!(rig.discarded(), [("queue_deleted", 4)]);
    rig.delete_vhost("ben", VHOST);
    rig.run();
    assert_eq!(rig.discarded(), [("queue_deleted", 5)]);
}

#[test]
fn retention_is_counted() {
    let mut rig = rig_with(queue("q"));
    let attributes = table(&[(attributes::RETENTION_MS, Value::Int(100))]);
    rig.topology("anna", TopologyChange::SetQueueAttributes { name: "q".into(), attributes });
    rig.publish("anna", numbered("q", 2));
    pass_ms(&mut rig, 200);
    assert_eq!(rig.discarded(), [("retention", 2)]);
}

#[test]
fn retained_messages_count_when_they_expire_or_are_refused() {
    let mut rig = rig_with(queue("q"));
    rig.declare_exchange("anna", exchange("news", ExchangeKind::Topic));
    rig.bind("anna", "news", "q", "q");
    let large = durable("q", "x".repeat(200_000)).head("x-delay=5").delayed();
    let brief = durable("unbound", "brief").ttl_ms(5);
    rig.publish("anna", [large, brief].map(|message| message.through("news").retained()));
    pass_ms(&mut rig, 5);
    assert_eq!(rig.discarded(), [("expired", 1), ("refused", 1)]);
}

/// A full queue whose two messages wait for the queue "dead".
fn holding_two() -> Rig {
    let mut def = queue_with("q", |o| {
        dead_letters_to(o, "dead");
        (o.length_max, o.overflow) = (Some(2), Overflow::RejectPublish);
    });
    def.arguments = table(&[("x-dead-letter-strategy", Value::String("at-least-once".into()))]);
    let mut rig = rig_with(def);
    rig.publish("anna", [durable("q", "a"), transient("q", "b")]);
    settle_all(&mut rig, "q", Outcome::Reject);
    pass_ms(&mut rig, 1000);
    assert_eq!((rig.counts("q"), rig.timeout_ms()), ((0, 0), Some(1000)));
    rig
}

#[test]
fn held_dead_letters_fill_their_queue_until_the_target_exists() {
    let mut rig = holding_two();
    rig.publish("anna", [durable("q", "refused")]);
    rig.declare("anna", queue("dead"));
    pass_ms(&mut rig, 1000);
    let mut moved = rig.drain("dead");
    moved.sort();
    assert_eq!(moved, ["a", "b"]);
    assert_eq!((rig.discarded(), rig.timeout_ms()), (vec![("refused", 1)], None));
}

#[test]
fn held_dead_letters_survive_a_crash_but_not_a_purge() {
    let mut rig = holding_two();
    rig.crash();
    assert_eq!(rig.drain("q"), ["a"]);
    for op in [ManageOp::Purge { queue: "q".into() }, ManageOp::PurgeAll { queue: "q".into() }] {
        let mut rig = holding_two();
        rig.manage("anna", op);
        pass_ms(&mut rig, 1000);
        assert_eq!(rig.discarded(), [("purged", 2)]);
        rig.crash();
        assert_eq!(rig.counts("q"), (0, 0));
    }
}

#[test]
fn moves_wait_for_disk_space_without_blocking_their_queue() {
    let mut rig = rig_with(queue_with("q", |o| dead_letters_to(o, "dead")));
    rig.declare("anna", quorum_queue("dead"));
    let large = || transient("q", "x".repeat(4000)).ttl_ms(5);
    let late = durable("dead", "y".repeat(4000)).head("x-delay=8").delayed();
    rig.publish("anna", [large(), large(), durable("q", "live"), late]);
    // One of them fits, and then the same report must not be used again.
    let mut moved = Vec::new();
    for ms in [5, 1000, 1000, 1000, 1000, 1000, 1000, 1000] {
        rig.dispatcher.set_move_space(Some(10_000));
        pass_ms(&mut rig, ms);
        moved.push(rig.counts("dead").0);
        assert_eq!(rig.counts("q"), (1, 0));
    }
    assert_eq!((moved, rig.discarded()), (vec![1, 1, 1, 2, 2, 2, 3, 3], vec![]));
}
