//! Consumers that choose: with a filter, or to browse.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use isthmus_model::{Attach, AttachMode, Candidate, Credit, Filter, Outcome, SharedFilter, Time};

use super::rig::*;

/// Wants bodies that begin with a letter, and counts how many it was asked about.
#[derive(Debug)]
struct Beginning {
    letter: u8,
    looks: u64,
    asked: AtomicU64,
}

impl Beginning {
    fn of(letter: char) -> Arc<Beginning> {
        Beginning::slow(letter, 1)
    }

    /// One that takes the time of so many looks.
    fn slow(letter: char, looks: u64) -> Arc<Beginning> {
        Arc::new(Beginning { letter: letter as u8, looks, asked: AtomicU64::new(0) })
    }

    fn asked(&self) -> u64 {
        self.asked.swap(0, Ordering::Relaxed)
    }
}

impl Filter for Beginning {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        self.asked.fetch_add(1, Ordering::Relaxed);
        candidate.batch.body(candidate.record).first() == Some(&self.letter)
    }

    fn looks(&self, _: &Candidate<'_>) -> u64 {
        self.looks
    }
}

fn wanting(filter: &Arc<Beginning>, attach: Attach) -> Attach {
    let filter: Arc<dyn Filter> = Arc::<Beginning>::clone(filter);
    Attach { filter: Some(SharedFilter(filter)), ..attach }
}

fn browsing(consumer: u64, queue: &str) -> Attach {
    let credit = Credit::Explicit { credit: u32::MAX, drain: true, deadline: Time(0) };
    Attach { mode: AttachMode::Browse, credit, look: true, ..consuming(consumer, queue) }
}

/// What a session was told beside answers.
fn said(rig: &mut Rig, name: &str) -> Vec<String> {
    rig.heard(name).into_iter().filter(|text| !text.starts_with("done ")).collect()
}

fn named(queue: &str, names: &str) -> Vec<Message> {
    names.split(' ').map(|name| durable(queue, name)).collect()
}

fn with_queue(messages: &str) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.open("ben");
    rig.declare("anna", queue("q"));
    rig.publish("anna", named("q", messages));
    rig.run();
    rig.heard("anna");
    rig
}

#[test]
fn filters_leave_other_messages_in_order() {
    let mut rig = with_queue("x1 a1 x2 b1 a2 x3");
    rig.attach("anna", wanting(&Beginning::of('a'), consuming(1, "q")));
    rig.attach("anna", wanting(&Beginning::of('b'), consuming(2, "q")));
    rig.run();
    assert_eq!(said(&mut rig, "anna"), ["consumer 1: a1", "consumer 1: a2", "consumer 2: b1"]);
    assert_eq!(rig.counts("q"), (3, 3));
    rig.publish("ben", named("q", "b2 x4 a3"));
    rig.run();
    assert_eq!(rig.counts("q"), (4, 5));
    rig.attach("ben", consuming(1, "q"));
    rig.run();
    let rest = rig.got("ben");
    assert_eq!(bodies(&rest), ["x1", "x2", "x3", "x4"]);
    assert!(rest.iter().all(|got| !got.redelivered), "looked at is not delivered");
}

#[test]
fn message_is_filtered_once_and_again_after_a_requeue() {
    let mut rig = with_queue("x");
    rig.publish("anna", (0..3000).map(|n| durable("q", format!("x{n}"))));
    let filter = Beginning::of('a');
    rig.attach("anna", wanting(&filter, consuming(1, "q")));
    rig.run();
    while rig.timeout_ms() == Some(0) {
        rig.run();
    }
    assert_eq!(filter.asked(), 3001);
    // Whatever comes and goes now, what was looked at is left alone.
    rig.publish("anna", named("q", "a1"));
    rig.run();
    assert_eq!(filter.asked(), 1);
    rig.attach("ben", prefetching(1, "q", 2));
    rig.run();
    let got = rig.got("ben");
    assert_eq!(bodies(&got), ["x", "x0"]);
    rig.detach("ben", 1);
    rig.settle("ben", Outcome::Requeue, &got[..1]);
    rig.run();
    assert_eq!(filter.asked(), 1, "what came back is looked at anew");
    assert_eq!(rig.status("q").ready, 3000);
}

/// Wants what has these sequences.
#[derive(Debug)]
struct Between(std::ops::Range<u64>);

impl Filter for Between {
    fn wants(&self, _: &Candidate<'_>) -> bool {
        true
    }

    fn next(&self, _: u8, first: u64) -> std::ops::Range<u64> {
        if first < self.0.end { first.max(self.0.start)..self.0.end } else { u64::MAX..u64::MAX }
    }
}

#[test]
fn what_a_filter_passes_over_is_not_read() {
    let mut rig = with_queue("1");
    rig.publish("anna", (2..=300).map(|n| durable("q", format!("{n:0>100}"))));
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    assert!(rig.pages() > 20);
    rig.reads_pages = false;
    let filter = Some(SharedFilter(Arc::new(Between(200..202))));
    rig.attach("anna", Attach { filter, ..browsing(1, "q") });
    let mut pages = 0;
    let mut heard = Vec::new();
    while !heard.iter().any(|text: &String| text.contains("drained")) {
        rig.run();
        let wanted = rig.dispatcher.take_wanted_pages();
        pages += wanted.len();
        wanted.into_iter().for_each(|key| rig.read_page(key));
        heard.extend(said(&mut rig, "anna"));
    }
    let deliveries = heard.iter().filter(|text| !text.contains("credit"));
    let words = deliveries.flat_map(|text| text.split(' ').skip(2));
    assert_eq!(words.map(|word| word.parse().unwrap()).collect::<Vec<u64>>(), [200, 201]);
    assert!(pages < 10, "{pages} of {} pages were read", rig.pages());
    rig.reads_pages = true;
    assert_eq!(rig.drain("q").len(), 300, "the others are still there, in order");
}

#[test]
fn filtering_a_deep_queue_lets_others_pass() {
    let mut rig = with_queue("x");
    rig.declare("anna", queue("other"));
    rig.publish("anna", (0..2000).map(|n| durable("q", format!("x{n}"))));
    rig.publish("anna", named("q", "a"));
    rig.run();
    let filter = Beginning::of('a');
    rig.attach("anna", wanting(&filter, consuming(1, "q")));
    rig.attach("ben", consuming(1, "other"));
    rig.dispatch();
    assert!(rig.propose() && rig.commit(), "the watermark is removed first");
    rig.dispatch();
    assert_eq!(filter.asked(), 500);
    assert_eq!(rig.timeout_ms(), Some(0), "it goes on at once");
    rig.publish("ben", [transient("other", "quick")]);
    rig.dispatch();
    assert_eq!(said(&mut rig, "ben"), ["consumer 1: quick"]);
    assert_eq!(filter.asked(), 500);
    rig.dispatch();
    rig.dispatch();
    assert_eq!(said(&mut rig, "anna"), Vec::<String>::new());
    rig.dispatch();
    assert_eq!(said(&mut rig, "anna"), ["consumer 1: a"]);
}

#[test]
fn expensive_filters_see_fewer_messages_a_turn() {
    let mut rig = with_queue("x1 x2 x3 x4 a");
    for (looks, turns) in [(200, vec![3, 2]), (1_000_000, vec![1; 5])] {
        let filter = Beginning::slow('a', looks);
        rig.attach("anna", wanting(&filter, browsing(1, "q")));
        for asked in turns {
            rig.dispatch();
            assert_eq!(filter.asked(), asked, "{looks}");
        }
        rig.detach("anna", 1);
        assert_eq!(said(&mut rig, "anna")[0], "consumer 1: a");
    }
}

#[test]
fn unwanted_messages_are_read_page_by_page() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.publish("anna", (0..4000).map(|n| durable("q", format!("x{n:0100}"))));
    rig.publish("anna", named("q", "a"));
    rig.run();
    rig.page_out(4 << 10, 0, |_, _| false);
    rig.limit_pages(64 << 10);
    rig.open("anna");
    let filter = Beginning::of('a');
    rig.attach("anna", wanting(&filter, consuming(1, "q")));
    let mut most = 0;
    while rig.status("q").unacked == 0 {
        rig.run();
        most = most.max(rig.dispatcher.page_bytes());
    }
    assert_eq!((said(&mut rig, "anna"), filter.asked()), (vec!["consumer 1: a".into()], 4001));
    assert!(most <= 64 << 10, "{most} bytes of pages");
}

#[test]
fn expired_message_is_not_delivered_to_a_filter() {
    let mut rig = with_queue("x1");
    let expiring = |body: &str, ms| durable("q", body).ttl_ms(ms);
    rig.publish("anna", [expiring("a1", 10), expiring("a2", 100), expiring("x2", 10)]);
    rig.run();
    rig.advance_ms(50);
    rig.attach("anna", wanting(&Beginning::of('a'), consuming(1, "q")));
    rig.run();
    assert_eq!(said(&mut rig, "anna"), ["consumer 1: a2"]);
    assert_eq!(rig.counts("q"), (1, 1));
    assert_eq!(rig.dispatcher.counters().expired, 2);
}

#[test]
fn draining_credit_ends_once_all_was_filtered() {
    let mut rig = with_queue("x1 a1 x2");
    let credit = Credit::Explicit { credit: 5, drain: true, deadline: Time(0) };
    let drains = Attach { credit, ..consuming(1, "q") };
    rig.attach("anna", wanting(&Beginning::of('a'), drains));
    rig.run();
    assert_eq!(
        said(&mut rig, "anna"),
        ["consumer 1: a1", "consumer 1: credit 0, drained, 2 ready"]
    );
}

#[test]
fn expired_lease_offers_the_message_to_other_filters() {
    let mut rig = with_queue("x1 a1");
    let leased = Attach { lease_ms: Some(10), ..prefetching(1, "q", 1) };
    rig.attach("anna", wanting(&Beginning::of('a'), leased));
    rig.run();
    rig.attach("ben", wanting(&Beginning::of('a'), consuming(1, "q")));
    rig.run();
    assert_eq!(said(&mut rig, "anna"), ["consumer 1: a1"]);
    rig.detach("anna", 1);
    rig.advance_ms(20);
    rig.run();
    let got = rig.got("ben");
    assert_eq!((bodies(&got), got[0].redelivered), (vec!["a1".to_owned()], true));
}

#[test]
fn only_the_active_consumers_filter_applies() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.open("ben");
    rig.declare("anna", queue_with("q", |o| o.single_active_consumer = true));
    rig.attach("anna", wanting(&Beginning::of('a'), consuming(1, "q")));
    rig.run();
    rig.attach("ben", consuming(1, "q"));
    rig.publish("anna", named("q", "x1 a1 x2"));
    rig.run();
    assert_eq!((rig.got("anna").len(), rig.got("ben").len()), (1, 0));
    rig.close("anna");
    rig.run();
    assert_eq!(bodies(&rig.got("ben")), ["x1", "a1", "x2"]);
}

#[test]
fn filtering_and_plain_consumers_take_turns() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.open("ben");
    rig.declare("anna", queue("q"));
    rig.attach("anna", wanting(&Beginning::of('a'), consuming(1, "q")));
    rig.run();
    rig.attach("ben", consuming(1, "q"));
    rig.publish("anna", named("q", "a1 a2 a3 a4 x1 a5"));
    rig.run();
    let (anna, ben) = (bodies(&rig.got("anna")), bodies(&rig.got("ben")));
    assert_eq!((anna, ben.len()), (vec!["a1".into(), "a3".into(), "a5".to_owned()], 3), "{ben:?}");
}

#[test]
fn browsing_changes_nothing() {
    let mut rig = with_queue("a1 x1 a2");
    rig.attach("ben", prefetching(1, "q", 1));
    rig.run();
    assert_eq!(bodies(&rig.got("ben")), ["a1"]);
    rig.attach("anna", browsing(1, "q"));
    rig.attach("anna", wanting(&Beginning::of('a'), browsing(2, "q")));
    rig.run();
    rig.publish("anna", named("q", "a3"));
    rig.run();
    assert_eq!(
        said(&mut rig, "anna"),
        [
            "consumer 1: x1 a2",
            "consumer 2: a2",
            "consumer 1: credit 0, drained, 2 ready",
            "consumer 2: credit 0, drained, 2 ready"
        ]
    );
    assert_eq!(rig.counts("q"), (3, 1));
    let counted = rig.dispatcher.counters();
    assert_eq!((counted.delivered, counted.redelivered, counted.acknowledged), (1, 0, 0));
    rig.close("ben");
    rig.run();
    rig.open("carl");
    rig.attach("carl", consuming(1, "q"));
    rig.run();
    let seen: Vec<_> = rig.got("carl").iter().map(|g| (g.body.clone(), g.redelivered)).collect();
    let expected = [("a1", true), ("x1", false), ("a2", false), ("a3", false)];
    assert_eq!(seen, expected.map(|(body, redelivered)| (body.to_owned(), redelivered)));
}

#[test]
fn browser_does_not_count_as_a_consumer() {
    let mut rig = with_queue("a1");
    rig.attach("ben", Attach { exclusive: true, ..prefetching(1, "q", 0) });
    rig.attach("anna", browsing(1, "q"));
    rig.run();
    assert_eq!(
        said(&mut rig, "anna"),
        ["consumer 1: a1", "consumer 1: credit 0, drained, 1 ready"]
    );
    assert_eq!(rig.status("q").consumers, 1);
}

#[test]
fn browser_is_limited_by_its_outbox() {
    let mut rig = Rig::with_outbox(1000);
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.publish("anna", (0..100).map(|n| durable("q", format!("x{n:0100}"))));
    rig.run();
    rig.heard("anna");
    rig.attach("anna", browsing(1, "q"));
    rig.run();
    let first = rig.got("anna").len();
    assert!((1..10).contains(&first), "{first} at once");
    let mut seen = first;
    let id = rig.session("anna");
    while seen < 100 {
        rig.dispatcher.written(id, u64::MAX);
        rig.run();
        let next = rig.got("anna").len();
        assert!((1..10).contains(&next), "{next} at once");
        seen += next;
    }
    assert_eq!(seen, 100);
}
