//! Streams: offsets, readers, names, retention and segments.

use isthmus_model::stream::{self, Publisher, Start, StreamCommand, StreamOp};
use isthmus_model::{
    Attach, AttachMode, Command, ConsumerId, Credit, Event, Note, OpenSession, Outcome, Overflow,
    QueueDef, Reply, SettingKind, Time, Value,
};
use proptest::prelude::*;

use super::clients::{HOUR_MS, persistent};
use super::rig::*;
use crate::dispatcher::{Output, StreamStatus};
use crate::testing::cases;

fn text(text: &str) -> Value {
    Value::String(text.into())
}

fn stream_def(arguments: &[(&str, Value)]) -> QueueDef {
    let mut arguments = table(arguments);
    arguments.0.push(("x-queue-type".into(), text("stream")));
    QueueDef { arguments, ..queue("s") }
}

/// A rig with the stream `s`, and the sessions `p` and `c`.
fn with_stream(arguments: &[(&str, Value)]) -> Rig {
    let mut rig = Rig::new();
    rig.open("p");
    rig.open("c");
    rig.declare("p", stream_def(arguments));
    rig.run();
    rig
}

fn reading(consumer: u64, start: Start, more: &[(&str, Value)]) -> Attach {
    let mut arguments = table(more);
    arguments.0.push(start.to_argument());
    Attach { arguments, ..consuming(consumer, "s") }
}

fn named(consumer: u64) -> Attach {
    reading(consumer, Start::First, &[(stream::CONSUMER_NAME, text("n"))])
}

fn offsets(got: &[Got]) -> Vec<u64> {
    got.iter().map(|got| stream::offset_of(got.sequence)).collect()
}

impl Rig {
    /// Publishes messages whose bodies are these numbers, ten bytes each with their heads.
    fn append(&mut self, numbers: std::ops::Range<u64>) {
        self.publish("p", numbers.map(|n| transient("s", format!("{n:08}"))));
        self.run();
    }

    fn stream_op(&mut self, op: StreamOp) -> Reply {
        self.ask("p", |token| Command::Stream(StreamCommand { token, stream: "s".into(), op }));
        self.run();
        match self.outputs("p").pop() {
            Some(Output::Event(Event::Done { result: Ok(reply), .. })) => reply,
            other => panic!("unexpected {other:?}"),
        }
    }

    fn number(&mut self, op: StreamOp) -> Option<u64> {
        match self.stream_op(op) {
            Reply::Number(number) => number,
            other => panic!("unexpected {other:?}"),
        }
    }

    fn stream(&self) -> StreamStatus {
        self.dispatcher.stream_status(&self.ledger, self.status("s").id).unwrap()
    }

    /// What a passing consumer gets.
    fn replay(&mut self, attach: Attach) -> Vec<Got> {
        self.open("replay");
        self.attach("replay", attach);
        self.run();
        let got = self.got("replay");
        self.close("replay");
        self.run();
        got
    }

    fn store(&mut self, page_bytes: u64) {
        self.page_out(page_bytes, 0, |_, _| false);
    }

    fn fail_over(&mut self) {
        self.crash();
        self.open("p");
        self.open("c");
        self.run();
    }
}

#[test]
fn every_start_finds_its_offset_in_memory_and_in_segments() {
    let mut rig = with_stream(&[]);
    let begun = rig.clock.log.as_millis() as i64;
    for round in 0..4 {
        rig.append(round * 10..round * 10 + 10);
        rig.advance_ms(1000);
    }
    for is_stored in [false, true] {
        for (start, first) in [
            (Start::First, 0),
            (Start::Last, 30),
            (Start::Next, 40),
            (Start::Offset(17), 17),
            (Start::Offset(u64::MAX), 40),
            (Start::Time(-5), 0),
            (Start::Time(begun + 1000), 10),
            (Start::Time(begun + 1001), 20),
            (Start::Time(begun + 9000), 40),
            (Start::Ago(2000), 20),
        ] {
            let got = rig.replay(reading(1, start, &[]));
            assert_eq!(offsets(&got), (first..40).collect::<Vec<_>>(), "{start:?} {is_stored}");
            assert!(got.iter().all(|got| got.body.parse() == Ok(got.sequence - 1)));
        }
        rig.store(200);
        rig.fail_over();
    }
    assert_eq!(rig.counts("s"), (40, 0), "transient messages survive, and reading removes none");
}

#[test]
fn any_settlement_only_returns_credit() {
    let mut rig = with_stream(&[]);
    rig.attach("c", prefetching(1, "s", 2));
    rig.append(0..8);
    let entries = rig.entries();
    for (round, outcome) in [Outcome::Accept, Outcome::Requeue, Outcome::Reject].iter().enumerate()
    {
        let got = rig.got("c");
        assert_eq!(offsets(&got), [2 * round as u64, 2 * round as u64 + 1]);
        rig.settle("c", *outcome, &got);
        rig.settle("c", *outcome, &got);
        rig.run();
    }
    assert_eq!(offsets(&rig.got("c")), [6, 7]);
    assert_eq!((rig.entries(), rig.counts("s")), (entries, (8, 0)));
}

#[test]
fn what_would_remove_messages_is_refused() {
    let mut rig = with_stream(&[]);
    rig.append(0..1);
    rig.purge("c", "s");
    assert_eq!(rig.last_answer("c"), "not implemented");
    rig.attach("c", getting(1, "s"));
    assert_eq!(rig.last_answer("c"), "not implemented");
    rig.take("c", ten("s"));
    assert_eq!(rig.last_answer("c"), "not implemented");
    rig.attach("c", reading(1, Start::First, &[(stream::NEEDS_PREFETCH, Value::Bool(true))]));
    assert_eq!(rig.last_answer("c"), "precondition");
    assert_eq!(rig.counts("s"), (1, 0));
}

#[test]
fn a_browser_ends_where_the_stream_did() {
    let mut rig = with_stream(&[]);
    rig.append(0..3);
    rig.store(1000);
    rig.reads_pages = false;
    let credit = Credit::Explicit { credit: 10, drain: true, deadline: Time(0) };
    rig.attach("c", Attach { mode: AttachMode::Browse, credit, ..getting(1, "s") });
    rig.append(3..4);
    assert_eq!(rig.heard("c").len(), 1, "it is not drained while its read is in progress");
    rig.reads_pages = true;
    rig.run();
    let all = "consumer 1: 00000000 00000001 00000002";
    assert_eq!(rig.heard("c"), [all, "consumer 1: credit 0, drained, 0 ready"]);
}

#[test]
fn a_browser_reads_only_the_chunks_that_its_credit_covers() {
    let mut rig = with_stream(&[]);
    rig.append(0..2000);
    rig.store(1000);
    rig.reads_pages = false;
    let credit = Credit::Explicit { credit: 2, drain: true, deadline: Time(0) };
    rig.attach("c", Attach { mode: AttachMode::Browse, credit, ..reading(1, Start::First, &[]) });
    rig.dispatch();
    assert_eq!(rig.read_streams(), Some(2), "the index and one chunk");
    rig.dispatch();
    assert_eq!(rig.read_streams(), None, "it does not read ahead");
    assert_eq!(offsets(&rig.got("c")), [0, 1]);
}

#[test]
fn filters_are_exact_and_skip_chunks_unread() {
    let mut rig = with_stream(&[]);
    let message = |n: u64| match n {
        7 | 150 => durable("s", n.to_string()).head("x-stream-filter-value=eu"),
        199 => durable("s", "199"),
        _ => durable("s", n.to_string()).head("x-stream-filter-value=us"),
    };
    rig.publish("p", (0..200).map(message));
    rig.run();
    let eu = [(stream::FILTER, text("eu")), (stream::MATCH_UNFILTERED, Value::Bool(true))];
    for _ in 0..2 {
        assert_eq!(offsets(&rig.replay(reading(1, Start::First, &eu[..1]))), [7, 150]);
        assert_eq!(offsets(&rig.replay(reading(1, Start::First, &eu))), [7, 150, 199]);
        rig.store(400);
    }
    rig.reads_pages = false;
    rig.attach("c", reading(1, Start::First, &eu[..1]));
    rig.dispatch();
    assert_eq!(rig.read_streams(), Some(3), "the index, and 2 of 40 chunks");
}

#[test]
fn a_named_consumer_resumes_at_what_it_has_not_settled() {
    let mut rig = with_stream(&[]);
    rig.append(0..6);
    rig.attach("c", named(1));
    rig.run();
    let got = rig.got("c");
    assert_eq!(rig.number(StreamOp::QueryOffset("n".into())), None);
    rig.settle("c", Outcome::Accept, [&got[0], &got[1], &got[3], &got[5]]);
    rig.store(50);
    rig.settle("c", Outcome::Requeue, [&got[2]]);
    assert_eq!(rig.number(StreamOp::QueryOffset("n".into())), Some(1));
    let again = rig.got("c");
    assert_eq!((offsets(&again), again[0].redelivered), (vec![2], true));
    rig.settle("c", Outcome::Accept, &again);
    rig.run();
    rig.fail_over();
    assert_eq!(offsets(&rig.replay(named(1))), [4, 5]);
}

#[test]
fn a_second_consumer_of_a_name_stands_by_and_a_reset_moves_the_active_one() {
    let mut rig = with_stream(&[]);
    rig.append(0..4);
    rig.open("standby");
    rig.attach("c", named(1));
    rig.attach("standby", named(1));
    rig.run();
    let got = rig.got("c");
    rig.settle("c", Outcome::Accept, &got[..3]);
    rig.run();
    assert!(rig.got("standby").is_empty());
    rig.close("c");
    rig.run();
    let before = rig.got("standby");
    assert_eq!(offsets(&before), [3]);
    rig.stream_op(StreamOp::ResetOffset("n".into(), Some(1)));
    assert_eq!(offsets(&rig.got("standby")), [1, 2, 3]);
    rig.settle("standby", Outcome::Accept, &before);
    assert_eq!(rig.number(StreamOp::QueryOffset("n".into())), Some(0));
}

#[test]
fn an_offset_that_a_session_has_noted_ends_with_it() {
    let mut rig = with_stream(&[]);
    rig.stream_op(StreamOp::StoreOffset("n".into(), 5));
    rig.ask("c", |token| Command::OpenSession(OpenSession { token, ..persistent("device") }));
    let key = [stream::OFFSET_NOTE, b"n"].concat().into();
    let notes = vec![Note { key, value: Some(b"s"[..].into()) }];
    rig.ask("c", |token| Command::Note { token, notes, of: None, transaction: None });
    rig.close("c");
    assert_eq!(rig.number(StreamOp::QueryOffset("n".into())), Some(5));
    rig.advance_ms(HOUR_MS);
    rig.run();
    assert_eq!(rig.number(StreamOp::QueryOffset("n".into())), None);
}

#[test]
fn an_ordinary_queue_refuses_an_offset() {
    let mut rig = with_stream(&[]);
    rig.declare("c", queue("q"));
    rig.attach("c", Attach { queue: "q".into(), ..reading(1, Start::First, &[]) });
    assert_eq!(rig.last_answer("c"), "precondition");
}

#[test]
fn duplicates_are_dropped_also_after_a_restart_and_a_trim() {
    let mut rig = with_stream(&[(stream::MAX_AGE, text("1s"))]);
    let append = |ids: &[(u64, u32)]| {
        let bodies = ids.iter().flat_map(|(id, len)| (0..*len).map(move |_| id.to_string()));
        let batch = batch(bodies.map(|body| durable("", body)));
        StreamOp::Append { batch, publisher: Some(Publisher { name: "w".into(), ids: ids.into() }) }
    };
    assert_eq!(rig.number(append(&[(0, 1), (5, 2), (5, 1), (3, 1), (9, 1)])), Some(0));
    assert_eq!(bodies(&rig.replay(reading(1, Start::First, &[]))), ["0", "5", "5", "9"]);
    rig.advance_ms(2000);
    rig.run();
    rig.store(100);
    rig.fail_over();
    assert_eq!(rig.counts("s"), (0, 0));
    assert_eq!(rig.number(StreamOp::QueryPublisher("w".into())), Some(9));
    assert_eq!(rig.number(append(&[(9, 1)])), None);
    assert_eq!(rig.number(append(&[(9, 1), (10, 1)])), Some(4));
    rig.stream_op(StreamOp::ForgetPublisher("w".into()));
    assert_eq!(rig.number(append(&[(1, 1)])), Some(5));
}

#[test]
fn a_duplicate_is_confirmed_only_with_its_original() {
    let mut rig = with_stream(&[]);
    rig.heard("p");
    for session in ["p", "c"] {
        let publisher = Some(Publisher { name: "w".into(), ids: vec![(1, 1)] });
        let op = StreamOp::Append { batch: batch([durable("", "once")]), publisher };
        rig.ask(session, |token| Command::Stream(StreamCommand { token, stream: "s".into(), op }));
        rig.propose();
    }
    rig.dispatch();
    assert!(rig.heard("c").is_empty());
    rig.run();
    assert_eq!((rig.heard("c").len(), rig.counts("s")), (1, (1, 0)));
}

#[test]
fn old_messages_go_on_a_timer_also_after_a_fail_over() {
    let mut rig = with_stream(&[(stream::MAX_AGE, text("10s"))]);
    rig.append(0..5);
    rig.advance_ms(6000);
    rig.append(5..8);
    rig.store(1000);
    rig.fail_over();
    assert_eq!(rig.timeout_ms(), Some(5000));
    rig.advance_ms(5000);
    rig.run();
    assert_eq!(offsets(&rig.replay(reading(1, Start::Offset(0), &[]))), [5, 6, 7]);
    rig.advance_ms(6000);
    rig.run();
    assert_eq!((rig.counts("s"), rig.timeout_ms()), ((0, 0), None));
    assert!(rig.ledger.page_files().is_empty() && rig.ledger.paged_len() == 0);
}

#[test]
fn a_size_policy_trims_and_a_slow_consumer_continues_at_the_oldest() {
    let mut rig = with_stream(&[]);
    rig.attach("c", prefetching(1, "s", 1));
    rig.append(0..100);
    rig.store(100);
    let mut keys = vec![("max-length-bytes", Value::Int(200)), ("overflow", text("drop-head"))];
    for kept in [100, 20] {
        let policy = table(&[("pattern", text("s")), ("definition", Value::Map(table(&keys)))]);
        rig.set("p", SettingKind::Policy, "small", Some(policy));
        rig.run();
        assert_eq!(rig.counts("s").0, 100, "a message stays for a second");
        rig.advance_ms(1000);
        rig.run();
        assert_eq!(rig.counts("s").0, kept, "with {} keys", keys.len());
        keys.pop();
    }
    let got = rig.got("c");
    rig.settle("c", Outcome::Accept, &got);
    rig.run();
    assert_eq!(offsets(&rig.got("c")), [80]);
    let status = rig.stream();
    assert_eq!((status.missed, status.trimmed, status.description.bytes), (79, 80, 200));
}

#[test]
fn dead_letters_join_a_stream_from_pages_and_amid_a_batch() {
    let mut rig = with_stream(&[]);
    let full = queue_with("q", |options| {
        dead_letters_to(options, "s");
        (options.length_max, options.overflow) = (Some(1), Overflow::RejectPublishDlx);
    });
    rig.declare("p", full);
    rig.publish(
        "p",
        [durable("s", "a"), durable("q", "paged"), durable("q", "b"), durable("s", "c")],
    );
    rig.run();
    rig.store(100);
    rig.attach("c", consuming(1, "q"));
    rig.run();
    let got = rig.got("c");
    rig.settle("c", Outcome::Reject, &got);
    rig.run();
    rig.store(100);
    rig.fail_over();
    let got = rig.replay(reading(1, Start::First, &[]));
    assert_eq!(bodies(&got), ["a", "b", "c", "paged"]);
    assert_eq!(&*got[3].annotations.as_ref().unwrap().deaths[0].queue, "q");
    assert_eq!(rig.counts("q"), (0, 0));
}

#[test]
fn ids_stay_the_same_in_later_terms() {
    let mut rig = with_stream(&[]);
    let mut salts = Vec::new();
    for term in 0..3 {
        rig.append(term..term + 1);
        salts.push(rig.replay(reading(1, Start::Last, &[]))[0].salt);
        rig.store(1000);
        rig.fail_over();
    }
    let replayed: Vec<_> =
        rig.replay(reading(1, Start::First, &[])).iter().map(|g| g.salt).collect();
    assert!(replayed == salts && salts[0] != salts[1]);
}

#[test]
fn a_deletion_tells_consumers_and_publishers_and_frees_their_buffers() {
    let mut rig = with_stream(&[]);
    rig.append(0..10);
    rig.store(1000);
    rig.stream_op(StreamOp::OpenPublisher(ConsumerId(7)));
    let credit = Credit::Window { limit: Some(1), shared: None };
    rig.attach("c", Attach { credit, ..named(1) });
    rig.run();
    assert!(rig.stream().publishers == 1 && rig.dispatcher.consumers.reads.bytes() > 0);
    rig.delete("p", "s");
    rig.run();
    assert_eq!(rig.heard("p")[0], "consumer 7: QueueDeleted");
    assert_eq!(rig.heard("c").pop().unwrap(), "consumer 1: QueueDeleted");
    assert!(rig.dispatcher.consumers.reads.bytes() == 0 && rig.ledger.page_files().is_empty());
}

#[test]
fn a_quiet_stream_has_few_segments_and_is_rewritten_few_times() {
    let mut rig = with_stream(&[]);
    let mut most = 0;
    for _ in 0..400 {
        rig.publish("p", [durable("s", "x".repeat(1000))]);
        rig.run();
        rig.store(50_000);
        most = most.max(rig.stream().description.segments);
    }
    assert!(most <= 20, "{most} segments");
    assert!(rig.written_bytes() <= 4 * 400_000, "{} bytes", rig.written_bytes());
}

#[derive(Clone, Debug)]
enum Step {
    Append(u64),
    Store {
        page_bytes: u64,
        young: usize,
    },
    Compact,
    Wait(u64),
    Settle(Outcome),
    /// Reads stay in progress until the next settlement.
    DelayReads,
    Restart,
    /// Shares of the log, in percent: where the standby wrote segments, and what it has applied.
    CatchUp(Vec<usize>, usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (1..30u64).prop_map(Step::Append),
        4 => (20..400u64, 0..3usize).prop_map(|(page_bytes, young)| Step::Store { page_bytes, young }),
        1 => Just(Step::Compact),
        2 => (0..1500u64).prop_map(Step::Wait),
        4 => Just(Step::Settle(Outcome::Accept)),
        1 => Just(Step::Settle(Outcome::Requeue)),
        1 => Just(Step::DelayReads),
        1 => Just(Step::Restart),
        1 => (proptest::collection::vec(0..=100usize, 0..4), 0..=100usize)
            .prop_map(|(rounds, applied)| Step::CatchUp(rounds, applied)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(30)))]

    #[test]
    fn a_named_consumer_misses_only_what_is_trimmed(
        steps in proptest::collection::vec(step(), 1..50),
        bytes_max in prop_oneof![Just(i64::MAX), 0..1500i64],
        buffer_bytes in prop_oneof![Just(u64::MAX), Just(0)],
    ) {
        let limits = [("x-max-length-bytes", Value::Int(bytes_max)), (stream::MAX_AGE, text("3s"))];
        let mut rig = with_stream(&limits);
        rig.limit_pages(buffer_bytes);
        let connect = |rig: &mut Rig| {
            rig.fail_over();
            let credit = Credit::Window { limit: Some(7), shared: None };
            rig.attach("c", Attach { credit, ..named(1) });
        };
        connect(&mut rig);
        let (mut next, mut accepted) = (0, std::collections::BTreeSet::new());
        let ending = std::iter::repeat_n(Step::Settle(Outcome::Accept), 220);
        for step in steps.into_iter().chain(ending) {
            match step {
                Step::Append(count) => {
                    rig.append(next..next + count);
                    next += count;
                }
                Step::Store { page_bytes, young } => rig.page_out(page_bytes, young, |_, _| false),
                Step::Compact => {
                    rig.compact(100);
                    rig.remove_unused_files();
                }
                Step::Wait(ms) => rig.advance_ms(ms),
                Step::Settle(outcome) => {
                    rig.reads_pages = true;
                    let got = rig.got("c");
                    prop_assert!(got.len() <= 7);
                    prop_assert!(got.iter().all(|got| got.body.parse() == Ok(got.sequence - 1)));
                    rig.settle("c", outcome, &got);
                    accepted.extend(offsets(&got).into_iter().filter(|_| outcome == Outcome::Accept));
                }
                Step::DelayReads => rig.reads_pages = false,
                Step::Restart => connect(&mut rig),
                Step::CatchUp(rounds, applied) => {
                    let index = |percent: &usize| rig.entries() * percent / 100;
                    let (rounds, applied): (Vec<_>, _) = (rounds.iter().map(index).collect(), index(&applied));
                    rig.catch_up(&rounds, applied, 60);
                    rig.store(60);
                    connect(&mut rig);
                }
            }
            rig.run();
            prop_assert_eq!(rig.ledger.check_streams(), Ok(()));
            let StreamStatus { description: held, offsets, .. } = rig.stream();
            prop_assert_eq!((held.next, held.bytes), (next, 10 * (next - held.first)));
            let stored = offsets.get("n").copied().unwrap_or(0);
            prop_assert!((held.first..stored).all(|offset| accepted.contains(&offset)));
        }
        prop_assert_eq!(rig.stream().offsets.get("n").copied(), Some(next));
        rig.advance_ms(4001);
        rig.run();
        rig.advance_ms(1000);
        rig.run();
        prop_assert_eq!(rig.counts("s"), (0, 0));
    }
}

#[test]
fn a_standby_is_sent_only_the_segments_that_it_lacks() {
    let mut rig = with_stream(&[]);
    let mut away_from = 0;
    for round in 0..10 {
        rig.append(round * 50..round * 50 + 50);
        rig.store(100);
        away_from = if round == 7 { rig.entries() } else { away_from };
    }
    assert_eq!(rig.catch_up(&[away_from], away_from, 300), 2);
}
