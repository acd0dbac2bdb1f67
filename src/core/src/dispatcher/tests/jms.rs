//! What JMS and AMQP 1.0 ask of consumers, client ids and look-ups.

use isthmus_model::{
    Attach, AttachMode, Command, Credit, IfOpen, OpenSession, Outcome, TopologyChange, Value,
};

use super::clients::passing;
use super::rig::*;
use crate::PagingScope;
use crate::paging::PageKey;

const RELEASED: Outcome = Outcome::Modify { delivery_failed: false, undeliverable_here: false };

/// Three sessions, and a queue "q" that was declared by use.
fn with_queue() -> Rig {
    let mut rig = Rig::new();
    for name in ["anna", "ben", "cleo"] {
        rig.open(name);
    }
    rig.declare("anna", queue("dead"));
    let def = queue_with("q", |o| dead_letters_to(o, "dead"));
    rig.topology("anna", TopologyChange::DeclareQueueFor { def, uses: Vec::new() });
    rig.run();
    rig
}

fn with(argument: &str) -> Attach {
    Attach { arguments: table(&[(argument, Value::Bool(true))]), ..consuming(1, "q") }
}

/// Publishes, and returns how many messages each session gets.
fn shares(rig: &mut Rig, messages: Vec<Message>) -> [usize; 3] {
    rig.publish("anna", messages);
    rig.run();
    ["anna", "ben", "cleo"].map(|name| rig.got(name).len())
}

#[test]
fn a_client_id_in_use_is_taken_over_only_as_asked() {
    let same = |id: &str| IfOpen::TakeOverSame(id.into());
    let mut rig = Rig::new();
    rig.connect("first", OpenSession { if_open: same("ID:1"), ..passing("c") });
    for (user, if_open, answer) in [
        ("guest", IfOpen::Refuse, "locked"),
        ("guest", same("ID:2"), "locked"),
        ("other", same("ID:1"), "not allowed"),
    ] {
        rig.open_as("second", VHOST, user);
        rig.open_client("second", OpenSession { if_open, ..passing("c") });
        assert_eq!(rig.last_answer("second"), answer);
    }
    assert!(rig.heard("first").is_empty());
    rig.connect("second", OpenSession { if_open: same("ID:1"), ..passing("c") });
    assert_eq!(rig.heard("first"), ["closed: TakenOver"]);
}

#[test]
fn sole_consumers_follow_each_other_and_then_all_are_served() {
    let mut rig = with_queue();
    rig.attach("anna", consuming(1, "q"));
    rig.attach("ben", with(Attach::SOLE));
    rig.attach("cleo", with(Attach::SOLE));
    assert_eq!(shares(&mut rig, numbered("q", 4)), [0, 4, 0]);
    rig.close("ben");
    assert_eq!(shares(&mut rig, numbered("q", 1)), [0, 0, 5]);
    rig.detach("cleo", 1);
    assert_eq!(shares(&mut rig, numbered("q", 2)), [2, 0, 0]);
}

#[test]
fn a_consumer_that_stands_by_is_drained() {
    let mut rig = with_queue();
    let credit = |total, drain| Credit::UpTo { total, drain };
    rig.attach("anna", Attach { credit: credit(2, false), ..with(Attach::SOLE) });
    assert_eq!(shares(&mut rig, numbered("q", 5)), [2, 0, 0]);
    rig.credit("anna", 1, credit(3, false));
    rig.attach("ben", Attach { credit: credit(9, true), ..consuming(1, "q") });
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["3"], "credit counts from the attach");
    assert_eq!(rig.heard("ben")[1..], ["consumer 1: credit 0, drained, 2 ready"]);
}

#[test]
fn a_closed_group_may_go_to_another_consumer() {
    let mut rig = with_queue();
    let member = |n: i32| vec![durable("q", "m").head(format!(".group_id=g;JMSXGroupSeq={n}"))];
    rig.attach("anna", prefetching(1, "q", 2));
    assert_eq!(shares(&mut rig, member(1)), [1, 0, 0]);
    rig.attach(
        "ben",
        Attach { arguments: table(&[("x-priority", Value::Int(1))]), ..consuming(1, "q") },
    );
    assert_eq!(shares(&mut rig, [member(-1), member(1), member(2)].concat()), [1, 2, 0]);
}

#[test]
fn a_browser_that_keeps_browsing_sees_later_messages() {
    let mut rig = with_queue();
    let browsing = |attach| Attach { mode: AttachMode::Browse, look: true, ..attach };
    rig.attach("ben", browsing(with(Attach::KEEPS_BROWSING)));
    rig.attach("cleo", browsing(consuming(1, "q")));
    assert_eq!(shares(&mut rig, numbered("q", 2)), [0, 2, 0]);
    assert_eq!(rig.counts("q"), (2, 0));
}

#[test]
fn a_message_that_is_undeliverable_here_waits_for_another_consumer() {
    let mut rig = with_queue();
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", [durable("q", "declined")]);
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Modify { delivery_failed: true, undeliverable_here: true }, &got);
    assert_eq!(shares(&mut rig, numbered("q", 1)), [1, 0, 0]);
    assert_eq!(rig.drain("q"), ["declined"]);
}

#[test]
fn prefetched_messages_are_flagged_only_after_a_failure_or_a_new_leader() {
    let mut rig = with_queue();
    rig.attach("anna", with(Attach::FLAGS_FAILED_ONLY));
    rig.publish("anna", numbered("q", 2));
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Requeue, &got[..1]);
    rig.settle("anna", RELEASED, &got[1..]);
    let flags = |rig: &mut Rig| {
        rig.run();
        rig.got("anna").iter().map(|got| got.redelivered).collect::<Vec<_>>()
    };
    assert_eq!(flags(&mut rig), [true, false]);
    rig.crash();
    rig.open("anna");
    rig.attach("anna", with(Attach::FLAGS_FAILED_ONLY));
    assert_eq!(flags(&mut rig), [true, true]);
}

fn annotate(rig: &mut Rig, got: &[Got], name: &str) {
    let deliveries = got.iter().map(|got| got.settlement(RELEASED)).collect();
    let headers = table(&[(name, Value::Int(1))]);
    rig.ask("anna", |_| Command::Annotate { deliveries, headers });
}

#[test]
fn added_headers_stay_with_requeued_and_dead_lettered_messages() {
    let mut rig = with_queue();
    rig.attach("anna", consuming(1, "q"));
    rig.attach("ben", consuming(1, "dead"));
    rig.publish("anna", [durable("q", "paged")]);
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    rig.publish("anna", [durable("q", "logged"), transient("q", "transient")]);
    rig.run();
    for (name, outcome) in [("x-a", RELEASED), ("x-b", Outcome::Reject)] {
        let got = rig.got("anna");
        annotate(&mut rig, &got, name);
        rig.settle("anna", outcome, &got);
        // This reads the page, and commits nothing.
        rig.dispatch();
        let is_waiting = rig.dispatcher.sessions.get(rig.session("anna")).unwrap().has_waiting();
        assert!(!is_waiting, "the settlement does not wait for the log");
        rig.run();
    }
    let added = rig.got("ben").into_iter().map(|got| got.annotations.unwrap().headers.0.len());
    assert_eq!(added.collect::<Vec<_>>(), [2; 3]);
    rig.crash();
    assert_eq!(rig.counts("dead"), (2, 0));
}

#[test]
fn headers_that_are_added_while_a_page_is_written_are_kept() {
    let mut rig = with_queue();
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", numbered("q", 1));
    rig.run();
    let got = rig.got("anna");
    let all = PagingScope { logged_upto: u64::MAX, page_bytes: 1000, ..PagingScope::default() };
    let (gathered, _) = rig.ledger.gather(got[0].queue, 0, &all).unwrap();
    let unwritten = gathered.write(rig.options().encodings, |_| None).unwrap().unwrap();
    let content = crate::paging::read(&unwritten.content.clone().into()).unwrap();
    annotate(&mut rig, &got, "x-a");
    rig.run();
    let (page, written) = unwritten.stored_at(PageKey::default());
    rig.ledger.page_out(&page, &written);
    rig.dispatcher.page_read(page.key, content);
    rig.settle("anna", RELEASED, &got);
    rig.run();
    assert!(rig.got("anna")[0].annotations.as_ref().unwrap().headers.get("x-a").is_some());
}

#[test]
fn queues_are_found_by_pattern_over_several_turns() {
    let mut rig = with_queue();
    for n in 0..2500 {
        rig.declare("anna", volatile_queue(&format!("{n}.{}", n % 1000)));
    }
    rig.topology("anna", TopologyChange::DeclareOwnQueue(queue("amq.7")));
    rig.run();
    rig.topology("ben", TopologyChange::FindQueues { pattern: "*.7".into() });
    rig.dispatch();
    assert!(rig.heard("ben").is_empty());
    assert_eq!(rig.last_answer("ben"), "1007.7 2007.7 7.7");
    let find = |rig: &mut Rig, pattern: &str| {
        rig.topology("ben", TopologyChange::FindQueues { pattern: pattern.into() })
    };
    find(&mut rig, "*.7");
    rig.dispatch();
    assert_eq!(rig.heard("ben").len(), 1, "the result was kept");
    rig.delete("anna", "7.7");
    find(&mut rig, "*.7");
    assert_eq!(rig.last_answer("ben"), "1007.7 2007.7");
    find(&mut rig, "#");
    assert_eq!(rig.last_answer("ben"), "limit");
}
