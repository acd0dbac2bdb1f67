//! Queues that deliver by priority.

use isthmus_model::{Outcome, QueueDef};

use super::rig::*;

fn by_priority(name: &str, priority_max: u8) -> QueueDef {
    queue_with(name, |o| o.priority_max = Some(priority_max))
}

/// Messages whose bodies say their priority and number.
fn of_priorities(queue: &str, priorities: &[u8]) -> Vec<Message> {
    let numbered = priorities.iter().enumerate();
    numbered.map(|(n, p)| durable(queue, format!("{p}.{n}")).priority(*p)).collect()
}

#[test]
fn higher_priorities_go_first() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", by_priority("q", 10));
    rig.publish("anna", of_priorities("q", &[0, 5, 5, 9, 0, 9]));
    rig.publish("anna", [transient("q", "7 in memory").priority(7)]);
    rig.run();
    assert_eq!(rig.drain("q"), ["9.3", "9.5", "7 in memory", "5.1", "5.2", "0.0", "0.4"]);
}

#[test]
fn priorities_are_capped_at_the_maximum() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", by_priority("q", 3));
    rig.publish("anna", of_priorities("q", &[2, 3, 200, 3]));
    rig.run();
    assert_eq!(rig.drain("q"), ["3.1", "200.2", "3.3", "2.0"]);
}

#[test]
fn plain_queue_ignores_priorities() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.publish("anna", of_priorities("q", &[0, 5, 9]));
    rig.run();
    assert_eq!(rig.drain("q"), ["0.0", "5.1", "9.2"]);
}

#[test]
fn quorum_queue_needs_no_maximum() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", quorum_queue("q"));
    rig.publish("anna", of_priorities("q", &[0, 31, 5, 200, 5]));
    rig.publish("anna", [transient("q", "6 before").priority(6)]);
    rig.run();
    rig.crash();
    rig.open("anna");
    rig.publish("anna", [transient("q", "6 after").priority(6)]);
    rig.run();
    let in_order = ["31.1", "200.3", "6 before", "6 after", "5.2", "5.4", "0.0"];
    assert_eq!(rig.drain("q"), in_order, "there are 32 priorities");
}

#[test]
fn requeued_message_keeps_its_position_within_its_priority() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", by_priority("q", 10));
    rig.publish("anna", of_priorities("q", &[1, 1, 1, 4]));
    rig.attach("anna", prefetching(1, "q", 3));
    rig.run();
    let got = rig.got("anna");
    assert_eq!(bodies(&got), ["4.3", "1.0", "1.1"]);
    rig.detach("anna", 1);
    rig.settle("anna", Outcome::Requeue, &got);
    rig.publish("anna", of_priorities("q", &[4]));
    rig.run();
    assert_eq!(rig.drain("q"), ["4.3", "4.0", "1.0", "1.1", "1.2"]);
}

#[test]
fn priorities_survive_a_restart() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", by_priority("q", 255));
    rig.publish("anna", of_priorities("q", &[0, 255, 128]));
    rig.run();
    rig.crash();
    assert_eq!(rig.drain("q"), ["255.1", "128.2", "0.0"]);
}

#[test]
fn each_priority_expires_from_its_own_head() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", by_priority("q", 9));
    rig.publish(
        "anna",
        [
            durable("q", "high and lasting").priority(9),
            durable("q", "low and short").ttl_ms(10),
            durable("q", "middling and short").priority(4).ttl_ms(20),
        ],
    );
    rig.run();
    assert_eq!(rig.timeout_ms(), Some(10));
    rig.advance_ms(10);
    rig.run();
    assert_eq!(rig.counts("q"), (2, 0));
    rig.advance_ms(10);
    rig.run();
    assert_eq!(rig.drain("q"), ["high and lasting"]);
    assert_eq!(rig.dispatcher.counters().expired, 2);
}

#[test]
fn full_queue_drops_the_highest_priority_first() {
    let mut rig = Rig::new();
    rig.open("anna");
    let mut def = by_priority("q", 9);
    def.options.length_max = Some(2);
    rig.declare("anna", def);
    rig.publish("anna", of_priorities("q", &[1, 9, 1]));
    rig.run();
    assert_eq!(rig.drain("q"), ["1.0", "1.2"]);
}

#[test]
fn purge_empties_every_priority() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", by_priority("q", 9));
    rig.publish("anna", of_priorities("q", &[1, 9, 0]));
    rig.run();
    rig.heard("anna");
    let token = rig.purge("anna", "q");
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {token}: 3 messages")]);
    assert_eq!((rig.counts("q"), rig.status("q").ready_bytes), ((0, 0), 0));
}

#[test]
fn long_purge_lets_others_pass() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.open("bert");
    rig.declare("anna", by_priority("q", 2));
    let priorities: Vec<u8> = [0, 1].repeat(12_500);
    rig.publish("anna", of_priorities("q", &priorities));
    rig.run();
    rig.heard("anna");
    let purged = rig.purge("anna", "q");
    assert_eq!(rig.counts("q"), (24_000, 0));
    // What its own session asks for since is behind it; what others send meanwhile stays.
    let looked = rig.look_up("anna", "q");
    rig.publish("bert", [durable("q", "later").priority(2), transient("q", "and later")]);
    rig.run();
    let done = [
        format!("done {purged}: 25000 messages"),
        format!("done {looked}: q has 2 ready, 0 consumers"),
    ];
    assert_eq!(rig.heard("anna"), done);
    assert_eq!(rig.status("q").ready_bytes, 14);
    assert_eq!(rig.drain("q"), ["later", "and later"]);
    // Whoever leaves has it done.
    rig.publish("anna", of_priorities("q", &priorities));
    rig.run();
    rig.purge("anna", "q");
    rig.close("anna");
    rig.run();
    assert_eq!(rig.counts("q"), (0, 0));
}
