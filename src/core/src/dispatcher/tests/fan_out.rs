//! Publishes whose copies are placed in slices.

use isthmus_model::binding::MARK;
use isthmus_model::{
    BindingDef, EnqueueOptions, OpenSession, Overflow, QueueDef, SettingKind, TopologyChange,
    Value, Will,
};
use proptest::collection::vec;
use proptest::prelude::*;

use super::clients::{note, persistent};
use super::rig::*;
use crate::Fact;
use crate::testing::cases;

pub(super) const QUEUES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
pub(super) const UNSLICED: u32 = u32::MAX;

/// The keys `all`, `even` and `odd` route to those of the queues, and a queue's name to it alone.
fn with_queues(slice: u32, defs: [QueueDef; 6]) -> Rig {
    let mut rig = Rig::new();
    rig.slice_fan_outs(slice);
    rig.open("anna");
    rig.open("ben");
    for (at, def) in defs.into_iter().enumerate() {
        rig.declare("anna", def);
        for key in ["all", ["even", "odd"][at % 2], QUEUES[at]] {
            rig.bind("anna", "amq.direct", key, QUEUES[at]);
        }
    }
    rig.run();
    rig.heard("anna");
    rig
}

pub(super) fn sliced(slice: u32) -> Rig {
    with_queues(slice, QUEUES.map(queue))
}

pub(super) fn to(key: &str, body: &str) -> Message {
    durable(key, body).through("amq.direct")
}

fn rejecting(name: &str, length_max: u64) -> QueueDef {
    queue_with(name, |o| (o.length_max, o.overflow) = (Some(length_max), Overflow::RejectPublish))
}

fn deduplicating(name: &str) -> QueueDef {
    let arguments =
        [("x-message-deduplication", Value::Bool(true)), ("x-cache-size", Value::Int(100))];
    QueueDef { arguments: table(&arguments), ..queue(name) }
}

/// One turn, and the commit of its entry.
pub(super) fn step(rig: &mut Rig) {
    rig.dispatch();
    rig.propose();
    rig.commit();
}

fn ready(rig: &Rig) -> u64 {
    QUEUES.iter().map(|name| rig.counts(name).0).sum()
}

/// Finishes all fan-outs and drains the queues.
pub(super) fn contents(rig: &mut Rig) -> [String; 6] {
    rig.run();
    assert!(!rig.dispatcher.has_fan_outs() && rig.ledger.fan_outs().next().is_none());
    QUEUES.map(|name| rig.drain(name).join(" "))
}

fn set_policy(rig: &mut Rig, pattern: &str, key: &str, value: Value) {
    let definition = Value::Map(table(&[(key, value)]));
    let policy = table(&[("pattern", Value::String(pattern.into())), ("definition", definition)]);
    rig.set("anna", SettingKind::Policy, "p", Some(policy));
    assert_eq!(rig.last_answer("anna"), "done");
}

#[test]
fn each_commit_places_one_slice_and_the_last_confirms() {
    let mut rig = sliced(2);
    let token = rig.publish("anna", [to("all", "1")]);
    for placed in [2, 4, 6] {
        (0..3).for_each(|_| rig.dispatch());
        assert_ne!(rig.timeout_ms(), Some(0), "it must not spin while the log syncs");
        assert!(rig.heard("anna").is_empty());
        step(&mut rig);
        assert_eq!(ready(&rig), placed);
    }
    rig.dispatch();
    assert_eq!(rig.heard("anna"), [done(token)]);
}

#[test]
fn transient_fan_out_is_sliced_without_the_log() {
    let mut rig = sliced(1);
    let token = rig.publish("anna", [transient("all", "1").through("amq.direct")]);
    for (placed, heard) in [(4, vec![]), (6, vec![done(token)])] {
        assert_eq!(rig.timeout_ms(), Some(0));
        rig.dispatch();
        assert_eq!((ready(&rig), rig.heard("anna"), rig.propose()), (placed, heard, false));
    }
}

#[test]
fn transaction_is_atomic_wherever_the_leader_fails() {
    for (steps, checkpoints) in (0..10).flat_map(|steps| [(steps, false), (steps, true)]) {
        let mut rig = sliced(1);
        rig.connect("client", persistent("c"));
        rig.begin("client", 1);
        rig.publish_in("client", 1, [to("all", "1"), to("e", "2"), to("odd", "3")]);
        rig.note("client", Some(1), &[note("sent", "3")]);
        rig.commit_tx("client", 1);
        (0..steps).for_each(|_| step(&mut rig));
        if checkpoints {
            rig.page_out(1000, 0, |_, _| false);
        }
        for _ in 0..2 {
            rig.dispatch();
            rig.propose();
            rig.crash();
            step(&mut rig);
        }
        let expected = if steps == 0 { [""; 6] } else { ["1", "1 3", "1", "1 3", "1 2", "1 3"] };
        assert_eq!(contents(&mut rig), expected, "after {steps} steps");
        assert_eq!(rig.connect("client", persistent("c")).ends_with("sent=3"), steps > 0);
    }
}

#[test]
fn commit_waits_for_all_of_its_fan_outs() {
    let mut rig = sliced(1);
    rig.begin("anna", 1);
    rig.publish_in("anna", 1, [to("even", "1"), to("odd", "2")]);
    let token = rig.commit_tx("anna", 1);
    // This finishes the second one first.
    rig.publish("ben", ["b", "d", "f"].map(|name| to(name, "3")));
    step(&mut rig);
    rig.dispatch();
    assert!(!rig.heard("anna").contains(&done(token)));
    rig.run();
    assert_eq!(rig.heard("anna"), [done(token)]);
}

#[test]
fn newer_messages_follow_a_held_fan_out_without_waiting_for_it() {
    let mut rig = sliced(1);
    let target = Value::Map(table(&[("queue", Value::String("c".into()))]));
    rig.declare("anna", queue("source"));
    set_policy(&mut rig, "^source$", "forward-to", Value::List(vec![target]));
    rig.dispatcher.hold_fan_outs(true);
    rig.publish("anna", [to("all", "1")]);
    rig.publish("ben", [transient("f", "transient")]);
    rig.publish("ben", [durable("e", "durable")]);
    rig.enqueue("ben", "d", &EnqueueOptions::default(), [durable("d", "direct")]);
    rig.enqueue("ben", "source", &EnqueueOptions::default(), [durable("source", "forwarded")]);
    rig.run();
    assert_eq!((rig.heard("anna").len(), rig.heard("ben").len(), ready(&rig)), (0, 4, 8));
    rig.dispatcher.hold_fan_outs(false);
    let expected = ["1", "1", "1 forwarded", "1 direct", "1 durable", "1 transient"];
    assert_eq!(contents(&mut rig), expected);
    assert_eq!(rig.heard("anna").len(), 1);
}

#[test]
fn refusals_of_all_parts_of_a_batch_are_reported() {
    let mut defs = QUEUES.map(queue);
    defs[5] = rejecting("f", 1);
    let mut rig = with_queues(1, defs);
    let messages = [to("all", "0"), to("all", "1"), to("none", "2").mandatory(), to("odd", "3")];
    let token = rig.publish("anna", messages);
    assert_eq!(contents(&mut rig), ["0 1", "0 1 3", "0 1", "0 1 3", "0 1", "0"]);
    assert_eq!(rig.heard("anna"), [format!("done {token} save 1 Full, 2 Unroutable, 3 Full")]);
}

#[test]
fn marks_survive_a_failover() {
    let (mut rig, marks) = (sliced(1), ["x", "x", "y", "x", "z", "z"]);
    for (name, mark) in QUEUES.into_iter().zip(marks) {
        let arguments = table(&[(MARK, Value::String(mark.into()))]);
        let def = BindingDef { arguments, ..binding("amq.topic", "news", name) };
        rig.topology("anna", TopologyChange::Bind(def));
    }
    rig.run();
    rig.publish("anna", [durable("news", "1").through("amq.topic")]);
    step(&mut rig);
    rig.crash();
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    rig.open("anna");
    for (name, mark) in QUEUES.into_iter().zip(marks) {
        let got = rig.taken_now("anna", ten(name));
        assert_eq!(got[0].annotations.as_ref().unwrap().mark.as_deref(), Some(mark));
    }
}

#[test]
fn will_follows_the_publishes_of_a_closed_or_replaced_connection() {
    for is_taken_over in [false, true] {
        let mut rig = sliced(1);
        let will = Some(Will { batch: batch([to("all", "will")]), delay_ms: 0, keep_alive_s: 0 });
        rig.connect("old", OpenSession { will, ..persistent("c") });
        rig.publish("old", [to("all", "1"), to("odd", "2")]);
        rig.publish("old", [to("even", "2")]);
        step(&mut rig);
        if is_taken_over {
            rig.connect("new", persistent("c"));
        } else {
            rig.close("old");
        }
        assert_eq!(contents(&mut rig), ["1 2 will"; 6], "taken over: {is_taken_over}");
    }
}

#[test]
fn new_queues_get_no_copies_of_deleted_or_lost_ones() {
    let mut defs = QUEUES.map(queue);
    defs[5] = volatile_queue("f");
    let mut rig = with_queues(1, defs);
    rig.publish("anna", [to("all", "1")]);
    rig.delete("ben", "e");
    step(&mut rig);
    rig.crash();
    rig.open("anna");
    rig.declare("anna", queue("e"));
    rig.declare("anna", queue("f"));
    assert_eq!(contents(&mut rig), ["1", "1", "1", "1", "", ""]);
}

#[test]
fn deleting_the_virtual_host_ends_a_fan_out() {
    let mut rig = sliced(1);
    rig.dispatcher.declare_vhost("other");
    rig.open_in("operator", "other");
    rig.publish("anna", [to("all", "1"), to("odd", "2")]);
    step(&mut rig);
    rig.delete_vhost("operator", VHOST);
    assert_eq!(rig.last_answer("operator"), "done");
    assert!(
        !rig.dispatcher.has_fan_outs() && !rig.dispatcher.waits_for_fan_out(rig.session("anna"))
    );
    assert_eq!((rig.ledger.fan_outs().count(), rig.ledger.unpaged_bytes()), (0, 0));
}

#[test]
fn target_does_not_expire_as_empty() {
    let mut rig = sliced(1);
    set_policy(&mut rig, ".*", "expires-when-empty", Value::Int(1000));
    rig.dispatcher.hold_fan_outs(true);
    rig.publish("anna", [to("all", "1")]);
    for _ in 0..3 {
        rig.advance_ms(2000);
        rig.run();
    }
    rig.dispatcher.hold_fan_outs(false);
    assert_eq!(contents(&mut rig), ["1"; 6]);
}

#[test]
fn the_checkpoint_of_an_old_format_reads_back_whole() {
    let mut rig = sliced(UNSLICED);
    let arguments = table(&[("x-queue-type", Value::String("stream".into()))]);
    rig.declare("anna", QueueDef { arguments, ..queue("stream") });
    rig.bind("anna", "amq.direct", "all", "stream");
    rig.publish("anna", [to("all", &"x".repeat(20_000))]);
    rig.run();
    let checkpoint = |ledger: &crate::Ledger| Vec::from_iter(ledger.entries_without_log(u64::MAX));
    for old in 2..=5 {
        let mut entries = checkpoint(&rig.ledger);
        for fact in entries.iter_mut().flat_map(|entry| &mut entry.facts) {
            if let Fact::Format { format, .. } = fact {
                *format = old;
            }
        }
        entries[0].facts.retain(|fact| !matches!(fact, Fact::Format { format: 2, .. }));
        assert!(entries[0].facts.iter().any(|fact| matches!(fact, Fact::Copy(_))));
        let written = Vec::from_iter(entries.iter().map(encoded));
        let mut ledger = crate::Ledger::new();
        written.iter().for_each(|payload| ledger.apply(&crate::codec::decode(payload).unwrap()));
        assert_eq!((ledger.restored(), ledger.format()), (Ok(()), old));
        assert_eq!(Vec::from_iter(checkpoint(&ledger).iter().map(encoded)), written);
    }
}

pub(super) fn key() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["all", "all", "even", "odd", "a", "d", "e", "f"])
}

/// The bits of `schedule` say which steps of the engine run.
fn interleave(rig: &mut Rig, schedule: u8) {
    for bit in (0..8).filter(|bit| schedule >> bit & 1 == 1) {
        match bit % 3 {
            0 => rig.dispatch(),
            1 => _ = rig.propose(),
            _ => _ = rig.commit(),
        }
    }
}

type Batches = [(Vec<(&'static str, bool, u8)>, bool, u8)];

/// The contents of the queues and the answers after one session's batches.
fn one_publisher(slice: u32, batches: &Batches) -> ([String; 6], Vec<String>) {
    let defs = [
        queue("a"),
        rejecting("b", 9),
        volatile_queue("c"),
        deduplicating("d"),
        quorum_queue("e"),
        queue("f"),
    ];
    let mut rig = with_queues(slice, defs);
    rig.begin("anna", 1);
    for (number, (messages, is_transaction, schedule)) in batches.iter().enumerate() {
        let messages = messages.iter().enumerate().map(|(at, (key, is_durable, id))| {
            let body = format!("{number}.{at}");
            let message = if *is_durable { durable(key, body) } else { transient(key, body) };
            message.through("amq.direct").head(format!("x-deduplication-header={id}"))
        });
        if *is_transaction {
            rig.publish_in("anna", 1, messages);
            rig.commit_tx("anna", 1);
        } else {
            rig.publish("anna", messages);
        }
        interleave(&mut rig, *schedule);
    }
    (contents(&mut rig), rig.heard("anna"))
}

/// The contents of the queues after one message each from concurrent sessions.
fn many_publishers(slice: u32, messages: &[(&str, u8, u8)]) -> [String; 6] {
    let mut defs = QUEUES.map(queue);
    (defs[1], defs[3]) = (rejecting("b", 9), deduplicating("d"));
    let mut rig = with_queues(slice, defs);
    for (number, (key, schedule, event)) in messages.iter().enumerate() {
        let (name, head) = (number.to_string(), format!("x-deduplication-header={}", number % 7));
        rig.open(&name);
        rig.publish(&name, [to(key, &name).head(head)]);
        interleave(&mut rig, *schedule);
        match event {
            0 => rig.page_out(1000, 1, |_, _| false),
            1 => rig.close(&name),
            2 => {
                while rig.propose() || rig.commit() {}
                rig.crash();
            }
            _ => {}
        }
    }
    contents(&mut rig)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(48)))]

    #[test]
    fn slicing_changes_neither_order_nor_answers(
        slice in 1..4u32,
        batches in vec((vec((key(), any::<bool>(), 0..12u8), 1..6), any::<bool>(), any::<u8>()), 1..8),
    ) {
        prop_assert_eq!(one_publisher(slice, &batches), one_publisher(UNSLICED, &batches));
    }

    #[test]
    fn slicing_keeps_the_order_of_publishers_across_failovers(
        slice in 1..4u32,
        messages in vec((key(), any::<u8>(), 0..8u8), 1..20),
    ) {
        prop_assert_eq!(many_publishers(slice, &messages), many_publishers(UNSLICED, &messages));
    }
}
