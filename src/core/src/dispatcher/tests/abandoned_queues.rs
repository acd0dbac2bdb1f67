//! Auto-delete queues whose consumers the cluster has disconnected.

use isthmus_model::presence::Disconnect;
use isthmus_model::{Outcome, QueueDef};

use super::rig::*;

const WAIT_MS: u64 = 600_000;

/// A queue `q` with two messages, one of which its consumer `anna` holds.
fn consumed(def: QueueDef) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", QueueDef { auto_delete: true, ..def });
    rig.publish("anna", [transient("q", "a"), durable("q", "b")]);
    rig.attach("anna", prefetching(1, "q", 1));
    rig.run();
    rig
}

fn interrupt(rig: &mut Rig, name: &str) {
    rig.report_disconnect(name, Disconnect::Interrupted);
    rig.disconnect(name);
}

/// Asserts that `q` goes into the trash with its messages after exactly the whole wait.
fn assert_trashed_in_time(rig: &mut Rig) {
    rig.after_ms(WAIT_MS - 1);
    assert_eq!(rig.counts("q"), (2, 0));
    rig.after_ms(1);
    assert!(!rig.exists("q"));
    let trash = rig.dispatcher.trash(&rig.ledger);
    assert_eq!(Vec::from_iter(trash.iter().map(|it| (&*it.queue, it.messages))), [("q", 2)]);
}

#[test]
fn a_non_durable_queue_goes_into_the_trash_after_ten_minutes() {
    let mut rig = consumed(volatile_queue("q"));
    interrupt(&mut rig, "anna");
    assert_trashed_in_time(&mut rig);
}

#[test]
fn a_new_leader_waits_ten_minutes_again() {
    let mut rig = consumed(volatile_queue("q"));
    rig.after_ms(WAIT_MS / 2);
    rig.hand_over();
    assert_trashed_in_time(&mut rig);
}

#[test]
fn an_outage_restarts_the_wait() {
    let mut rig = consumed(volatile_queue("q"));
    interrupt(&mut rig, "anna");
    rig.advance_ms(2 * WAIT_MS);
    rig.dispatcher.restart_reconnect_grace();
    rig.run();
    assert_trashed_in_time(&mut rig);
}

#[test]
fn a_client_that_polls_restarts_the_wait() {
    let mut rig = consumed(volatile_queue("q"));
    interrupt(&mut rig, "anna");
    rig.after_ms(WAIT_MS - 1);
    rig.open("poller");
    rig.attach("poller", getting(1, "q"));
    rig.run();
    let got = rig.got("poller");
    rig.detach("poller", 1);
    rig.settle("poller", Outcome::Requeue, &got);
    rig.run();
    assert_trashed_in_time(&mut rig);
}

#[test]
fn a_consumer_that_returns_keeps_its_queue_until_it_leaves() {
    for def in [queue("q"), volatile_queue("q")] {
        let mut rig = consumed(def);
        interrupt(&mut rig, "anna");
        rig.after_ms(WAIT_MS - 1);
        rig.open("anna");
        rig.attach("anna", prefetching(1, "q", 1));
        rig.run();
        rig.after_ms(2 * WAIT_MS);
        assert_eq!(rig.counts("q"), (1, 1));
        rig.disconnect("anna");
        assert!(!rig.exists("q") && rig.dispatcher.trash(&rig.ledger).is_empty());
    }
}

#[test]
fn a_durable_queue_waits_without_a_limit() {
    let mut rig = consumed(queue("q"));
    interrupt(&mut rig, "anna");
    rig.after_ms(1000 * WAIT_MS);
    rig.hand_over();
    rig.after_ms(1000 * WAIT_MS);
    assert_eq!(rig.counts("q"), (2, 0));
}
