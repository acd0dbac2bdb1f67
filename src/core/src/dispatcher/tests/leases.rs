//! Messages that are taken by leases, and those that are not visible yet.

use isthmus_model::{
    Command, EnqueueOptions, Identity, LeaseEnd, ManageOp, Outcome, Reply, SettingKind, Table,
    Take, TopologyChange, Value, attributes,
};

use super::rig::*;
use crate::Fact;
use crate::dispatcher::Output;

/// A queue with so many messages, and the sessions "anna" and "ben".
fn with_messages(count: usize) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.open("ben");
    rig.declare("anna", queue("q"));
    if count > 0 {
        rig.publish("anna", numbered("q", count));
    }
    rig.run();
    rig.outputs("anna");
    rig
}

fn set(rig: &mut Rig, queue: &str, set: &[(&str, Value)]) {
    let attributes = table(set);
    rig.topology("anna", TopologyChange::SetQueueAttributes { name: queue.into(), attributes });
    rig.run();
    rig.outputs("anna");
}

/// The ready, taken and delayed messages of a queue.
fn described(rig: &mut Rig, queue: &str) -> (u64, u64, u64) {
    rig.topology("anna", TopologyChange::DescribeQueue { name: queue.into() });
    rig.run();
    let outputs = rig.outputs("anna");
    let found = outputs.iter().find_map(|output| match output {
        Output::Event(isthmus_model::Event::Done {
            result: Ok(Reply::QueueDescription(queue)),
            ..
        }) => Some((queue.ready, queue.taken, queue.delayed)),
        _ => None,
    });
    found.expect("a description")
}

#[test]
fn taken_messages_belong_to_nobodys_connection() {
    let mut rig = with_messages(3);
    let two = rig.taken_now("anna", Take { max: 2, ..ten("q") });
    assert_eq!((bodies(&two), two[0].delivery_count), (vec!["1".to_owned(), "2".into()], 0));
    rig.close("anna");
    rig.open("anna");
    assert_eq!(bodies(&rig.taken_now("ben", ten("q"))), ["3"], "it does not wait for ten");
    assert_eq!(described(&mut rig, "q"), (0, 3, 0));
    rig.publish("anna", [durable("q", "4")]);
    rig.advance_ms(10_000);
    rig.run();
    let again = rig.taken_now("anna", ten("q"));
    assert_eq!(bodies(&again), ["1", "2", "3", "4"], "in their old order");
    let counts: Vec<u32> = again.iter().map(|got| got.delivery_count).collect();
    assert_eq!(counts, [1, 1, 1, 0]);
}

#[test]
fn neighbours_are_leased_by_one_fact() {
    let mut rig = with_messages(5);
    let before = rig.facts().len();
    rig.taken_now("anna", ten("q"));
    assert!(matches!(
        rig.facts()[before..],
        [Fact::FirstTaken { len: 5, .. }, Fact::Lease { first: 1, len: 5, .. }]
    ));
}

/// Sends messages of a group. Their bodies are its name and their numbers.
fn send_group(rig: &mut Rig, group: u8, numbers: std::ops::Range<usize>, delay_ms: u32) {
    let message = |n| durable("", format!("{group}-{n}")).head(format!(".group_id={group}"));
    rig.enqueue("ben", "q", &EnqueueOptions { delay_ms, identity: None }, numbers.map(message));
}

#[test]
fn a_group_with_a_backlog_does_not_keep_others_waiting() {
    let mut rig = with_messages(0);
    for (group, numbers) in [(1, 0..100), (1, 100..200), (2, 0..2), (1, 200..300), (3, 0..1)] {
        send_group(&mut rig, group, numbers, 0);
        rig.run();
    }
    let mut three = || bodies(&rig.taken_now("anna", Take { max: 3, ..ten("q") }));
    assert_eq!(three(), ["1-100", "2-0", "3-0"]);
    assert_eq!(three(), ["1-0", "1-1", "1-2"], "the oldest do not starve");
    assert_eq!(three(), ["1-101", "2-1", "1-102"]);
}

proptest::proptest! {
    #[test]
    fn fair_queues_give_each_message_once(
        steps in proptest::collection::vec((0..4_u8, 1..30_usize, 0..20_u32), 1..16),
    ) {
        let mut rig = with_messages(0);
        let (mut sent, mut taken) = (Vec::new(), Vec::new());
        for (group, count, max) in steps {
            let numbers = sent.len()..sent.len() + count;
            sent.extend(numbers.clone().map(|n| format!("{group}-{n}")));
            // Delayed messages become ready out of order. The take comes before the commit.
            send_group(&mut rig, group, numbers, if count % 5 == 0 { 15 } else { 0 });
            taken.extend(bodies(&rig.taken_now("anna", Take { max, ..ten("q") })));
            rig.advance_ms(10);
        }
        rig.advance_ms(100);
        rig.run();
        taken.extend(bodies(&rig.taken_now("anna", Take { max: 1000, ..ten("q") })));
        sent.sort();
        taken.sort();
        proptest::prop_assert_eq!(sent, taken);
    }
}

#[test]
fn requests_wait_for_messages_and_come_before_consumers() {
    let mut rig = with_messages(0);
    rig.attach("ben", consuming(1, "q"));
    let waits = Take { wait_ms: 5000, max: 1, ..ten("q") };
    let (first, second) = (rig.take("anna", waits.clone()), rig.take("anna", waits.clone()));
    rig.run();
    assert_eq!(rig.heard("anna"), Vec::<String>::new());
    rig.publish("ben", numbered("q", 3));
    rig.run();
    let expected = [format!("taken {first}: 1"), format!("taken {second}: 2")];
    assert_eq!(rig.heard("anna"), expected);
    assert_eq!(bodies(&rig.got("ben")), ["3"]);
    let third = rig.take("anna", waits);
    rig.run();
    rig.advance_ms(4999);
    rig.run();
    assert_eq!((rig.heard("anna"), rig.timeout_ms()), (Vec::new(), Some(1)));
    rig.advance_ms(1);
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("taken {third}: ")]);
}

#[test]
fn what_becomes_visible_wakes_those_who_wait() {
    let mut rig = with_messages(2);
    let got = rig.taken_now("anna", ten("q"));
    let waits = Take { wait_ms: 60_000, max: 1, ..ten("q") };
    rig.take("ben", waits.clone());
    rig.run();
    rig.change("anna", "q", &got[..1], LeaseEnd::VisibleAfter(0));
    rig.run();
    assert_eq!(bodies(&rig.taken("ben")), ["1"]);
    rig.take("ben", waits);
    rig.run();
    rig.advance_ms(10_000);
    rig.run();
    assert_eq!(bodies(&rig.taken("ben")), ["1"], "its lease has ended, too, and it came first");
}

#[test]
fn waiting_ends_with_the_session_the_queue_or_at_will() {
    let mut rig = with_messages(0);
    let waits = Take { wait_ms: 60_000, ..ten("q") };
    let given_up = rig.take("anna", waits.clone());
    rig.take("ben", waits.clone());
    rig.run();
    rig.ask("anna", |_| Command::GiveUp { take: given_up });
    rig.close("ben");
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("taken {given_up}: ")]);
    rig.publish("anna", [durable("q", "1")]);
    rig.run();
    assert_eq!(rig.counts("q"), (1, 0), "nobody waits any more");
    rig.purge("anna", "q");
    let refused = rig.take("anna", waits.clone());
    rig.run();
    rig.outputs("anna");
    rig.delete("anna", "q");
    rig.run();
    assert_eq!(rig.heard("anna")[0], format!("refused {refused}: not found"));
    rig.take("anna", waits);
    rig.run();
    assert!(rig.heard("anna")[0].ends_with("not found"));
    assert_eq!(rig.timeout_ms(), None);
}

#[test]
fn leases_survive_a_change_of_leader() {
    let mut rig = with_messages(4);
    let got = rig.taken_now("anna", Take { max: 3, ..ten("q") });
    rig.crash();
    rig.open("anna");
    assert_eq!(described(&mut rig, "q"), (1, 3, 0));
    let done = rig.change("anna", "q", &got[..1], LeaseEnd::Delete);
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {done}: [Done]")]);
    rig.advance_ms(10_000);
    rig.run();
    let again = rig.taken_now("anna", ten("q"));
    assert_eq!(bodies(&again), ["2", "3", "4"]);
    assert_eq!((again[0].delivery_count, again[2].delivery_count), (1, 0));
}

#[test]
fn counts_do_not_go_back() {
    let mut rig = with_messages(1);
    let got = rig.taken_now("anna", ten("q"));
    rig.change("anna", "q", &got, LeaseEnd::VisibleAfter(0));
    rig.dispatch();
    assert_eq!(rig.counts("q"), (0, 1), "it is not visible before that is committed");
    rig.crash();
    rig.open("anna");
    rig.run();
    assert_eq!(rig.counts("q"), (0, 1), "the lease goes on");
}

#[test]
fn changes_say_what_came_of_them() {
    let mut rig = with_messages(1);
    let first = rig.taken_now("anna", ten("q"));
    let answer = |rig: &mut Rig, got: &[Got], to| {
        rig.change("anna", "q", got, to);
        rig.run();
        rig.heard("anna").join(" ").rsplit(": ").next().unwrap_or_default().to_owned()
    };
    assert_eq!(answer(&mut rig, &first, LeaseEnd::VisibleAfter(30_000)), "[Done]");
    rig.advance_ms(29_000);
    rig.run();
    assert_eq!(rig.counts("q"), (0, 1));
    rig.advance_ms(1000);
    rig.run();
    assert_eq!(rig.counts("q"), (1, 0));
    // It ran out, and nobody has taken it since: it is hidden again.
    assert_eq!(answer(&mut rig, &first, LeaseEnd::VisibleAfter(5000)), "[Done]");
    assert_eq!(described(&mut rig, "q"), (0, 0, 1));
    assert_eq!(answer(&mut rig, &first, LeaseEnd::VisibleAfter(0)), "[Done]");
    let second = rig.taken_now("ben", ten("q"));
    assert_eq!(second[0].delivery_count, 1);
    // Somebody else has it: its time changes for him, and the delivery stays his.
    assert_eq!(answer(&mut rig, &first, LeaseEnd::VisibleAfter(5000)), "[Done]");
    assert_eq!(described(&mut rig, "q"), (0, 1, 0));
    assert_eq!(answer(&mut rig, &first, LeaseEnd::NotDelivered), "[TakenSince]");
    assert_eq!(answer(&mut rig, &second, LeaseEnd::NotDelivered), "[Done]");
    let third = rig.taken_now("ben", ten("q"));
    assert_eq!(third[0].delivery_count, 1, "that delivery does not count");
    assert_eq!(answer(&mut rig, &first, LeaseEnd::Delete), "[Done]", "whoever has it");
    assert_eq!(answer(&mut rig, &third, LeaseEnd::Delete), "[Gone]");
    assert_eq!(answer(&mut rig, &third, LeaseEnd::VisibleAfter(1)), "[Gone]");
    rig.crash();
    assert_eq!(rig.drain("q"), Vec::<String>::new());
}

#[test]
fn messages_are_deleted_wherever_they_are() {
    let mut rig = with_messages(4);
    let got = rig.taken_now("anna", ten("q"));
    // One is ready, one returns, one is with a consumer, one is still taken.
    rig.change("anna", "q", &got[..3], LeaseEnd::NotDelivered);
    rig.run();
    rig.attach("ben", prefetching(1, "q", 1));
    rig.run();
    let held = rig.got("ben");
    rig.detach("ben", 1);
    let returning = rig.taken_now("anna", Take { max: 1, ..ten("q") });
    rig.change("anna", "q", &returning, LeaseEnd::VisibleAfter(0));
    rig.change("anna", "q", &got, LeaseEnd::Delete);
    rig.run();
    assert!(rig.heard("anna")[1].ends_with("[Done, Done, Done, Done]"));
    assert_eq!(described(&mut rig, "q"), (0, 0, 0));
    rig.settle("ben", Outcome::Requeue, &held);
    rig.run();
    assert_eq!(rig.counts("q"), (0, 0));
    rig.crash();
    assert_eq!(rig.drain("q"), Vec::<String>::new());
}

#[test]
fn without_a_lease_messages_are_given_once_each_and_counted() {
    let mut rig = with_messages(2);
    let none = Take { lease_ms: 0, ..ten("q") };
    assert_eq!(bodies(&rig.taken_now("anna", none.clone())), ["1", "2"]);
    let again = rig.taken_now("anna", none);
    assert_eq!(again.iter().map(|got| got.delivery_count).collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn delayed_messages_wait_in_their_own_queue() {
    let mut rig = with_messages(0);
    let delay = EnqueueOptions { delay_ms: 5000, ..EnqueueOptions::default() };
    let token = rig.enqueue("anna", "q", &delay, [durable("", "1"), durable("", "2")]);
    rig.enqueue("anna", "q", &EnqueueOptions::default(), [durable("", "3"), transient("", "4")]);
    rig.run();
    assert_eq!(rig.heard("anna")[0], format!("done {token}: 1, 2"));
    assert_eq!(described(&mut rig, "q"), (2, 0, 2));
    // What is not in the log waits for nothing.
    assert_eq!(bodies(&rig.taken_now("anna", ten("q"))), ["4", "3"]);
    rig.crash();
    rig.open("anna");
    assert_eq!(described(&mut rig, "q"), (0, 1, 2));
    rig.advance_ms(5100);
    rig.run();
    let got = rig.taken_now("anna", ten("q"));
    assert_eq!((bodies(&got), got[0].delivery_count), (vec!["1".to_owned(), "2".into()], 0));
}

#[test]
fn equal_messages_get_the_answer_of_the_first() {
    let mut rig = with_messages(0);
    let identity = |id: u8| EnqueueOptions {
        identity: Some(Identity {
            key: b"same".into(),
            remembered_ms: 300_000,
            message_id: [id; 16],
        }),
        ..EnqueueOptions::default()
    };
    let last = |rig: &mut Rig| rig.heard("anna").pop().unwrap_or_default();
    rig.enqueue("anna", "q", &identity(7), [durable("", "1")]);
    rig.enqueue("anna", "q", &identity(8), [durable("", "2")]);
    rig.run();
    assert!(last(&mut rig).ends_with(": 1 as 7"), "though the first was not committed");
    let got = rig.taken_now("anna", ten("q"));
    rig.change("anna", "q", &got, LeaseEnd::Delete);
    rig.run();
    rig.crash();
    rig.open("anna");
    rig.enqueue("anna", "q", &identity(9), [durable("", "3")]);
    rig.run();
    assert!(last(&mut rig).ends_with(": 1 as 7"), "though it is deleted");
    rig.manage("anna", ManageOp::PurgeAll { queue: "q".into() });
    rig.enqueue("anna", "q", &identity(9), [durable("", "4")]);
    rig.run();
    assert!(last(&mut rig).ends_with(": 2"));
    rig.advance_ms(301_000);
    rig.run();
    assert!(rig.ledger.answers().is_empty(), "their time is over");
    rig.enqueue("anna", "q", &identity(9), [durable("", "5")]);
    rig.run();
    assert!(last(&mut rig).ends_with(": 3"));
}

#[test]
fn identities_are_forgotten_though_nothing_else_happens() {
    let mut rig = with_messages(1);
    let identity = Identity { key: b"a".into(), remembered_ms: 300_000, message_id: [7; 16] };
    let once = EnqueueOptions { identity: Some(identity), ..EnqueueOptions::default() };
    // The lease ends before, and is waited for first.
    rig.taken_now("anna", ten("q"));
    rig.enqueue("anna", "q", &once, [durable("", "2")]);
    rig.run();
    rig.advance_ms(10_000);
    rig.run();
    assert!(rig.timeout_ms().is_some());
    rig.crash();
    rig.run();
    assert!(rig.timeout_ms().is_some(), "the next leader forgets them, too");
    rig.advance_ms(300_000);
    rig.run();
    assert!(rig.ledger.answers().is_empty());
}

#[test]
fn a_repeated_request_gets_the_same_messages() {
    let mut rig = with_messages(3);
    let request = |attempt| Take { max: 2, attempt, ..ten("q") };
    let first = rig.taken_now("anna", request(5));
    rig.advance_ms(9000);
    let again = rig.taken_now("anna", request(5));
    assert_eq!((bodies(&again), again[0].epoch), (bodies(&first), first[0].epoch));
    rig.advance_ms(9000);
    rig.run();
    assert_eq!(rig.counts("q"), (1, 2), "their time has begun anew");
    assert_eq!(bodies(&rig.taken_now("anna", request(6))), ["3"]);
    rig.change("anna", "q", &first[..1], LeaseEnd::Delete);
    assert_eq!(bodies(&rig.taken_now("anna", request(5))), Vec::<String>::new());
    let counters = rig.dispatcher.counters();
    assert_eq!((counters.delivered, counters.fetched), (5, 5));
}

#[test]
fn messages_taken_too_often_go_to_the_queue_that_is_set() {
    let mut rig = with_messages(1);
    let to = Value::String("dead".into());
    set(
        &mut rig,
        "q",
        &[(attributes::DEAD_LETTER_QUEUE, to), (attributes::DELIVERY_LIMIT, Value::Int(0))],
    );
    let came_at = rig.clock.log;
    let got = rig.taken_now("anna", ten("q"));
    rig.change("anna", "q", &got, LeaseEnd::VisibleAfter(0));
    rig.run();
    assert_eq!(rig.counts("q"), (1, 0), "it stays while there is no such queue");
    rig.declare("anna", queue("dead"));
    rig.run();
    let got = rig.taken_now("anna", ten("q"));
    rig.advance_ms(3000);
    rig.change("anna", "q", &got, LeaseEnd::VisibleAfter(0));
    rig.run();
    let dead = rig.taken_now("anna", ten("dead"));
    assert_eq!((dead[0].delivery_count, dead[0].waited_ms), (2, 3000), "since {came_at:?}");
    assert_eq!(described(&mut rig, "q"), (0, 0, 0));
    rig.crash();
}

#[test]
fn a_last_receive_that_timed_out_is_dead_lettered_by_the_next_receive() {
    let mut rig = with_messages(3);
    rig.declare("anna", queue("dead"));
    let to = (attributes::DEAD_LETTER_QUEUE, Value::String("dead".into()));
    set(&mut rig, "q", &[to, (attributes::DELIVERY_LIMIT, Value::Int(1))]);
    let mut got = Vec::new();
    for max in [2, 3] {
        got = rig.taken_now("anna", Take { max, ..ten("q") });
        rig.advance_ms(10_000);
        rig.run();
    }
    rig.page_out(1000, 0, |_, _| false);
    rig.crash();
    rig.open("anna");
    rig.run();
    assert_eq!((described(&mut rig, "q"), rig.counts("dead")), ((3, 0, 0), (0, 0)));
    rig.change("anna", "q", &got[..1], LeaseEnd::Delete);
    rig.run();
    assert_eq!(described(&mut rig, "q"), (2, 0, 0));
    assert_eq!(bodies(&rig.taken_now("anna", ten("q"))), ["3"]);
    assert_eq!(rig.drain("dead"), ["2"]);
    rig.advance_ms(10_000);
    rig.run();
    assert_eq!(rig.drain("q"), Vec::<String>::new(), "a consumer counts as a receive");
    assert_eq!(rig.drain("dead"), ["3"]);
}

#[test]
fn queues_may_be_each_others_for_dead_letters() {
    let mut rig = with_messages(1);
    rig.declare("anna", queue("dead"));
    for (from, to) in [("q", "dead"), ("dead", "q")] {
        let to = (attributes::DEAD_LETTER_QUEUE, Value::String(to.into()));
        set(&mut rig, from, &[to, (attributes::DELIVERY_LIMIT, Value::Int(0))]);
    }
    for (from, to) in [("q", "dead"), ("dead", "q"), ("q", "dead")] {
        let got = rig.taken_now("anna", ten(from));
        rig.change("anna", from, &got, LeaseEnd::VisibleAfter(0));
        rig.run();
        assert_eq!((rig.counts(from), rig.counts(to)), ((0, 0), (1, 0)));
    }
}

#[test]
fn old_messages_are_deleted_taken_or_not() {
    let mut rig = with_messages(0);
    rig.declare("anna", queue("dead"));
    let to = Value::String("dead".into());
    let retention = (attributes::RETENTION_MS, Value::Int(60_000));
    set(&mut rig, "q", &[(attributes::DEAD_LETTER_QUEUE, to), retention]);
    for (body, pause) in [("1", 1000), ("2", 1000), ("3", 50_000), ("4", 0)] {
        rig.publish("anna", [durable("q", body)]);
        rig.run();
        rig.advance_ms(pause);
    }
    let got = rig.taken_now("anna", Take { max: 1, lease_ms: 60_000, ..ten("q") });
    rig.page_out(1000, 1, |_, _| false);
    rig.advance_ms(9500);
    rig.run();
    assert_eq!(described(&mut rig, "q"), (2, 0, 0));
    rig.change("anna", "q", &got, LeaseEnd::Delete);
    rig.run();
    assert!(rig.heard("anna")[0].ends_with("[Gone]"));
    assert_eq!(bodies(&rig.taken_now("anna", ten("q"))), ["3", "4"]);
    assert_eq!(rig.counts("dead"), (0, 0));
    rig.advance_ms(60_000);
    rig.run();
    rig.crash();
    assert_eq!(rig.drain("q"), Vec::<String>::new());
}

#[test]
fn dead_letters_keep_their_own_age_and_not_that_of_others() {
    let mut rig = with_messages(0);
    rig.declare("anna", queue("dead"));
    let to = Value::String("dead".into());
    let limit = (attributes::DELIVERY_LIMIT, Value::Int(0));
    set(&mut rig, "q", &[(attributes::DEAD_LETTER_QUEUE, to), limit]);
    set(&mut rig, "dead", &[(attributes::RETENTION_MS, Value::Int(60_000))]);
    rig.publish("anna", [durable("q", "old"), durable("q", "as old")]);
    rig.run();
    rig.advance_ms(50_000);
    rig.publish("anna", [durable("q", "young")]);
    rig.run();
    let got = rig.taken_now("anna", ten("q"));
    for dies in [&got[..1], &got[2..]] {
        rig.change("anna", "q", dies, LeaseEnd::VisibleAfter(0));
        rig.run();
    }
    rig.page_out(10_000, 0, |_, _| false);
    rig.change("anna", "q", &got[1..2], LeaseEnd::VisibleAfter(0));
    rig.run();
    assert_eq!(rig.counts("dead"), (3, 0));
    rig.advance_ms(11_000);
    rig.run();
    assert_eq!(bodies(&rig.taken_now("anna", ten("dead"))), ["young", "as old"]);
    rig.advance_ms(50_000);
    rig.run();
    assert_eq!(described(&mut rig, "dead"), (0, 0, 0));
}

#[test]
fn everything_is_purged_wherever_it_is() {
    let mut rig = with_messages(3);
    rig.attach("ben", prefetching(1, "q", 1));
    rig.run();
    let held = rig.got("ben");
    rig.taken_now("anna", Take { max: 1, ..ten("q") });
    let delay = EnqueueOptions { delay_ms: 5000, ..EnqueueOptions::default() };
    rig.enqueue("anna", "q", &delay, [durable("", "4")]);
    rig.run();
    rig.outputs("anna");
    // One more comes back while the queue is purged.
    rig.detach("ben", 1);
    rig.settle("ben", Outcome::Requeue, &held);
    let purged = rig.manage("anna", ManageOp::PurgeAll { queue: "q".into() });
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {purged}: 4 messages")]);
    assert_eq!(described(&mut rig, "q"), (0, 0, 0));
    rig.advance_ms(20_000);
    rig.run();
    rig.crash();
    assert_eq!(rig.drain("q"), Vec::<String>::new());
}

#[test]
fn many_leases_end_in_several_turns() {
    let mut rig = with_messages(3000);
    for _ in 0..3000 {
        rig.take("anna", Take { max: 1, ..ten("q") });
    }
    rig.run();
    assert_eq!(rig.taken("anna").len(), 3000);
    rig.advance_ms(10_000);
    rig.turn();
    while rig.propose() || rig.commit() {}
    let (ready, taken) = rig.counts("q");
    assert!(ready > 0 && taken > 0, "{ready} ready, {taken} taken");
    rig.run();
    assert_eq!(rig.counts("q"), (3000, 0));
}

#[test]
fn messages_that_come_back_are_tried_again_later() {
    let mut rig = with_messages(1);
    let definition = table(&[
        ("delayed-retry-type", Value::String("failed".into())),
        ("delayed-retry-min", Value::Int(1000)),
        ("delayed-retry-max", Value::Int(1500)),
    ]);
    let policy: Table =
        table(&[("pattern", Value::String("^q$".into())), ("definition", Value::Map(definition))]);
    rig.set("anna", SettingKind::Policy, "later", Some(policy));
    rig.run();
    rig.attach("anna", prefetching(1, "q", 1));
    rig.run();
    for ms in [1000, 1500, 1500] {
        let got = rig.got("anna");
        assert_eq!(got.len(), 1);
        rig.settle("anna", Outcome::Requeue, &got);
        rig.run();
        rig.advance_ms(ms - 1);
        rig.run();
        assert_eq!(bodies(&rig.got("anna")), Vec::<String>::new(), "before {ms} ms");
        rig.advance_ms(1);
        rig.run();
    }
    let got = rig.got("anna");
    assert!(got[0].redelivered && got[0].delivery_count == 3);
}

#[test]
fn a_consumer_that_holds_a_message_too_long_is_ended() {
    let mut rig = with_messages(2);
    let timeout = table(&[("consumer-timeout", Value::Int(60_000))]);
    let policy =
        table(&[("pattern", Value::String("^q$".into())), ("definition", Value::Map(timeout))]);
    rig.set("anna", SettingKind::Policy, "in-time", Some(policy));
    rig.run();
    rig.attach("ben", prefetching(1, "q", 1));
    rig.run();
    rig.outputs("ben");
    rig.advance_ms(60_000);
    rig.run();
    assert_eq!(rig.heard("ben"), ["consumer 1: TimedOut { keeps_channel: false }"]);
    assert_eq!(rig.counts("q"), (2, 0));
    assert_eq!(rig.timeout_ms(), None);
}

#[test]
fn no_more_than_120_000_messages_are_taken_at_a_time() {
    let mut rig = with_messages(120_002);
    let thousand = |_| rig.taken_now("anna", Take { max: 1000, ..ten("q") });
    let taken: Vec<Got> = (0..120).flat_map(thousand).collect();
    rig.take("ben", ten("q"));
    rig.run();
    assert!(rig.heard("ben")[0].starts_with("refused"));
    rig.change("anna", "q", &taken[..1], LeaseEnd::Delete);
    rig.run();
    assert_eq!(bodies(&rig.taken_now("ben", ten("q"))), ["120001"]);
}
