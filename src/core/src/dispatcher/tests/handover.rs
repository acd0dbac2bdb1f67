//! What a planned change of leader keeps, and what a crash marks as redelivered.

use isthmus_model::{ExchangeKind, Outcome, SettingKind, Value};

use super::rig::*;
use crate::paging::PageKey;
use crate::{Fact, HandoverOptions, PagingScope};

fn rig_with(policy: &[(&str, Value)]) -> Rig {
    let mut rig = Rig::new();
    rig.set_handover(HandoverOptions::for_memory(320_000));
    rig.open("app");
    if !policy.is_empty() {
        let fields = [("pattern", text(".")), ("definition", Value::Map(table(policy)))];
        rig.set("app", SettingKind::Policy, "all", Some(table(&fields)));
    }
    rig.declare("app", queue("q"));
    rig.run();
    rig
}

fn text(value: &str) -> Value {
    Value::String(value.into())
}

fn receive(rig: &mut Rig, count: u32) -> Vec<Got> {
    rig.open("worker");
    rig.attach("worker", prefetching(1, "q", count));
    rig.run();
    rig.got("worker")
}

/// How many messages the queue has, and how many of them are marked.
fn marked(rig: &mut Rig) -> (usize, usize) {
    let got = receive(rig, 100_000);
    (got.len(), got.iter().filter(|got| got.redelivered).count())
}

#[test]
fn transient_messages_keep_their_place_between_paged_ones() {
    let mut rig = rig_with(&[]);
    let kinds = [durable("q", "1"), transient("q", "2"), durable("q", "3"), transient("q", "4")];
    rig.publish("app", kinds);
    rig.run();
    rig.page_out(1 << 20, 0, |_, _| false);
    assert_eq!(receive(&mut rig, 2).len(), 2);
    rig.hand_over();
    rig.hand_over();
    let got = receive(&mut rig, 10);
    assert_eq!(bodies(&got), ["1", "2", "3", "4"]);
    assert_eq!(Vec::from_iter(got.iter().map(|it| it.redelivered)), [true, true, false, false]);
}

#[test]
fn a_page_that_is_being_written_leaves_room_for_promoted_messages() {
    let mut rig = rig_with(&[]);
    rig.publish("app", [durable("q", "1"), transient("q", "2"), durable("q", "3")]);
    rig.run();
    let scope = PagingScope { logged_upto: u64::MAX, page_bytes: 1000, ..PagingScope::default() };
    let (gathered, _) = rig.ledger.gather(rig.status("q").id, 0, &scope).unwrap();
    rig.hand_over();
    let page = gathered.write_after(None, rig.options().encodings, |_| None).unwrap().unwrap();
    let key = PageKey { file: 1, offset: 0, len: page.content.len() as u32 };
    rig.pages.insert(key, page.content.clone().into());
    let (page, written) = page.stored_at(key);
    rig.ledger.page_out(&page, &written);
    assert_eq!(rig.ledger.paged_len(), 2);
    assert_eq!(rig.drain("q"), ["1", "2", "3"]);
}

#[test]
fn policies_decide_what_survives() {
    let survivors = |policy: &[(&str, Value)]| {
        [Rig::crash, Rig::hand_over].map(|end| {
            let mut rig = rig_with(policy);
            rig.publish("app", [transient("q", "m")]);
            rig.run();
            end(&mut rig);
            rig.drain("q").len()
        })
    };
    let mirrored = [("ha-mode", text("all"))];
    assert_eq!(survivors(&[]), [0, 1]);
    assert_eq!(survivors(&mirrored), [1, 1]);
    for (mode, expected) in [("memory", [0, 0]), ("auto", [0, 1]), ("store", [1, 1])] {
        let policy = [("transient-messages", text(mode)), ("ha-mode", text("all"))];
        assert_eq!(survivors(&policy), expected);
    }
}

#[test]
fn a_confirmed_message_without_a_mode_is_stored_unless_the_policy_forbids_it() {
    let memory = [("transient-messages", text("memory"))];
    for (policy, expected) in [(&[][..], &["kept"][..]), (&memory, &[])] {
        let mut rig = rig_with(policy);
        rig.publish("app", [transient("q", "lost"), confirmed("q", "kept")]);
        rig.run();
        rig.crash();
        assert_eq!(rig.drain("q"), expected);
    }
}

/// A non-durable queue that is bound to `amq.direct`, with three messages.
fn with_non_durable_queue(mut rig: Rig) -> Rig {
    rig.declare("app", volatile_queue("plain"));
    rig.bind("app", "amq.direct", "key", "plain");
    rig.run();
    rig.publish("app", [durable("plain", "1"), transient("plain", "2"), confirmed("plain", "3")]);
    assert!(!rig.propose(), "nothing is logged before a handover");
    rig
}

#[test]
fn a_non_durable_queue_survives_handovers_with_its_bindings_and_messages() {
    let mut rig = with_non_durable_queue(rig_with(&[]));
    rig.open("worker");
    rig.attach("worker", prefetching(1, "plain", 1));
    rig.run();
    assert_eq!(bodies(&rig.got("worker")), ["1"]);
    rig.hand_over();
    rig.open("app");
    rig.bind("app", "amq.fanout", "", "plain");
    rig.publish("app", [durable("key", "4").through("amq.direct")]);
    rig.hand_over();
    rig.open("app");
    rig.publish("app", [durable("", "5").through("amq.fanout")]);
    rig.open("worker");
    rig.attach("worker", prefetching(1, "plain", 10));
    rig.run();
    let got = rig.got("worker");
    assert_eq!(bodies(&got), ["1", "2", "3", "4", "5"]);
    assert_eq!(got.iter().filter(|it| it.redelivered).count(), 1);
    assert!(!rig.status("plain").durable);

    rig.settle("worker", Outcome::Accept, &got[..4]);
    rig.hand_over();
    assert_eq!(rig.drain("plain"), ["5"]);
    rig.open("app");
    rig.delete("app", "plain");
    rig.hand_over();
    assert!(rig.find_status("plain").is_none());
}

#[test]
fn a_crash_loses_a_non_durable_queue_and_the_memory_policy_its_messages() {
    let mut rig = with_non_durable_queue(rig_with(&[]));
    rig.crash();
    assert!(rig.find_status("plain").is_none());
    let mut rig = with_non_durable_queue(rig_with(&[("transient-messages", text("memory"))]));
    rig.hand_over();
    assert_eq!(rig.counts("plain"), (0, 0));
}

#[test]
fn a_promoted_message_keeps_its_retry_delay_and_age() {
    let retry = [("delayed-retry-type", text("all")), ("delayed-retry-min", Value::Int(500))];
    let mut rig = rig_with(&retry);
    rig.publish("app", [transient("q", "retried"), transient("q", "expires").ttl_ms(600)]);
    let got = receive(&mut rig, 2);
    rig.settle("worker", Outcome::Requeue, &got);
    rig.advance_ms(400);
    rig.hand_over();
    assert!(rig.drain("q").is_empty());
    rig.advance_ms(300);
    assert_eq!(rig.drain("q"), ["retried"]);
}

#[test]
fn copies_of_a_promoted_message_share_its_body() {
    let mut rig = rig_with(&[]);
    rig.declare("app", queue("r"));
    rig.declare_exchange("app", exchange("all", ExchangeKind::Fanout));
    rig.bind("app", "all", "", "q");
    rig.bind("app", "all", "", "r");
    rig.publish("app", [transient("", "m").through("all")]);
    rig.hand_over();
    assert_eq!(rig.facts().iter().filter(|it| matches!(it, Fact::Promote { .. })).count(), 1);
    assert_eq!([rig.drain("q"), rig.drain("r")], [["m"], ["m"]]);
}

#[test]
fn a_backlog_spills_until_it_is_consumed_and_only_in_a_durable_queue() {
    let mut rig = rig_with(&[]);
    rig.declare("app", volatile_queue("memory"));
    let (id, sent) = (rig.status("q").id, Vec::from_iter((0..500).map(|n| n.to_string())));
    for body in &sent {
        rig.publish("app", [transient("q", body), transient("memory", body)]);
        rig.run();
    }
    assert!((450..500).contains(&rig.ledger.queue(id).unwrap().runs.len()));
    let large = rig.dispatcher.largest_in_memory();
    assert_eq!(Vec::from_iter(large.iter().map(|it| &*it.name.1)), ["memory"]);
    assert_eq!([rig.drain("q"), rig.drain("memory")], [sent.clone(), sent]);
    rig.publish("app", [transient("q", "m")]);
    assert!(!rig.propose() && rig.dispatcher.largest_in_memory().is_empty());
}

#[test]
fn a_handover_marks_what_was_delivered_and_a_crash_a_window_more() {
    let [planned, crashed] = [Rig::hand_over, Rig::crash].map(|end| {
        let mut rig = rig_with(&[]);
        rig.publish("app", numbered("q", 20_000));
        rig.run();
        assert_eq!(receive(&mut rig, 300).len(), 300);
        end(&mut rig);
        marked(&mut rig)
    });
    assert_eq!(planned, (20_000, 300));
    assert!(crashed.0 == 20_000 && (300..1500).contains(&crashed.1), "{crashed:?}");
}

#[test]
fn a_shrinking_window_still_covers_every_delivery() {
    let mut rig = rig_with(&[]);
    rig.publish("app", numbered("q", 3000));
    rig.run();
    let mut got = receive(&mut rig, 900);
    rig.advance_ms(2000);
    rig.settle("worker", Outcome::Accept, &got[..350]);
    rig.run();
    got.extend(rig.got("worker"));
    let watermarks = rig.facts().into_iter().filter_map(|fact| match fact {
        Fact::Watermark { below, .. } => Some(below),
        _ => None,
    });
    assert!(watermarks.is_sorted());
    rig.crash();
    assert!(marked(&mut rig).1 >= got.len() - 350);
}
