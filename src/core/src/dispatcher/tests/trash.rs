//! Purges and deletions that keep their messages in the trash.

use isthmus_model::trash::{Captured, TrashOp};
use isthmus_model::{ExchangeKind, ManageOp, Outcome, Table, Transfer};

use super::rig::*;

fn filled(messages: Vec<Message>) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue_with("q", |options| options.priority_max = Some(9)));
    rig.publish("anna", messages);
    rig.run();
    rig
}

fn kept(rig: &Rig) -> Vec<u64> {
    rig.dispatcher.trash(&rig.ledger).iter().map(|item| item.messages).collect()
}

/// Moves the first item into a new queue, and consumes that.
fn restored(rig: &mut Rig) -> Vec<String> {
    let from = rig.dispatcher.trash(&rig.ledger).remove(0).name;
    rig.open("admin");
    rig.declare("admin", queue("restored"));
    rig.attach("admin", consuming(1, &from));
    rig.run();
    let messages = rig.got("admin").iter().map(|got| got.settlement(Outcome::Accept)).collect();
    let transfer =
        Transfer { from, to: "restored".into(), messages, copies: false, redrives: false };
    rig.manage("admin", ManageOp::Transfer(transfer));
    rig.run();
    rig.drain("restored")
}

#[test]
fn a_purge_keeps_the_ready_messages() {
    let stored = |body: &str, priority| durable("q", body).priority(priority).ttl_ms(100);
    let mut rig = filled(vec![
        stored("a", 1),
        transient("q", "b"),
        stored("c", 9),
        stored("d", 5),
        stored("e", 1),
    ]);
    rig.attach("anna", prefetching(1, "q", 1));
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    rig.use_trash("anna");
    rig.purge("anna", "q");
    rig.run();
    assert_eq!((kept(&rig), rig.counts("q")), (vec![4], (0, 1)));
    let totals = rig.dispatcher.queue_totals();
    assert_eq!((totals.queues, totals.ready), (1, 0));
    rig.advance_ms(1000);
    assert_eq!(restored(&mut rig), ["a", "b", "d", "e"]);
}

#[test]
fn only_the_next_purge_uses_the_trash() {
    let mut rig = filled(vec![durable("other", "a")]);
    rig.use_trash("anna");
    rig.purge("anna", "q");
    rig.publish("anna", [durable("q", "b")]);
    rig.purge("anna", "q");
    rig.run();
    assert_eq!((kept(&rig), rig.counts("q")), (vec![], (0, 0)));
}

#[test]
fn a_deletion_keeps_unacknowledged_and_paged_messages_across_a_restart() {
    for pages_again in [false, true] {
        let mut rig = filled(vec![durable("q", "a"), durable("q", "b")]);
        rig.page_out(1000, 0, |_, _| false);
        rig.attach("anna", prefetching(1, "q", 1));
        rig.publish("anna", [durable("q", "c")]);
        rig.use_trash("anna");
        rig.delete("anna", "q");
        rig.run();
        if pages_again {
            rig.page_out(1000, 0, |_, _| false);
        }
        rig.crash();
        assert!(rig.find_status("q").is_none());
        assert_eq!(restored(&mut rig), ["a", "b", "c"]);
    }
}

#[test]
fn a_deletion_keeps_transient_messages_between_paged_ones() {
    let mut rig = filled(vec![durable("q", "a"), transient("q", "b"), durable("q", "c")]);
    rig.page_out(1000, 0, |_, _| false);
    rig.use_trash("anna");
    rig.delete("anna", "q");
    rig.run();
    rig.crash();
    assert_eq!(restored(&mut rig), ["a", "b", "c"]);
}

#[test]
fn a_large_non_durable_queue_enters_the_trash_in_several_entries() {
    let mut rig = filled(vec![durable("q", "a")]);
    rig.declare("anna", volatile_queue("memory"));
    let sent = Vec::from_iter((0..2500).map(|number| number.to_string()));
    for body in &sent {
        rig.publish("anna", [transient("memory", body)]);
        rig.run();
    }
    rig.use_trash("anna");
    rig.delete("anna", "memory");
    assert!(rig.propose() && rig.commit());
    assert!(kept(&rig)[0] < 2500 && rig.dispatcher.has_suspended_requests());
    rig.run();
    assert_eq!(restored(&mut rig), sent);
}

#[test]
fn the_next_leader_keeps_the_messages_of_an_unfinished_deletion() {
    let mut rig = filled(vec![durable("q", "a")]);
    rig.declare_exchange("anna", exchange("e", ExchangeKind::Direct));
    for key in 0..5000 {
        rig.bind("anna", "e", &key.to_string(), "q");
    }
    rig.run();
    rig.use_trash("anna");
    rig.delete("anna", "q");
    assert!(rig.propose() && rig.commit());
    assert!(kept(&rig).is_empty(), "the deletion takes several entries");
    rig.crash();
    rig.run();
    assert_eq!(restored(&mut rig), ["a"]);
}

#[test]
fn the_trash_is_deleted_with_its_virtual_host() {
    let mut rig = filled(vec![durable("q", "a")]);
    rig.use_trash("anna");
    rig.delete("anna", "q");
    rig.run();
    assert_eq!(kept(&rig), [1]);
    rig.delete_vhost("anna", VHOST);
    rig.run();
    assert!(kept(&rig).is_empty() && rig.ledger.unpaged_bytes() == 0);
}

fn capture(rig: &mut Rig, captured: Captured) {
    let op = TrashOp::Capture { vhost: VHOST.into(), captured, record: Table::default() };
    rig.manage("anna", ManageOp::Trash(op));
    rig.run();
}

#[test]
fn the_next_leader_continues_a_capture() {
    let mut rig = filled(vec![durable("q", "a"), durable("q", "b")]);
    let deleted = vec![rig.find_status("q").expect("declared").id];
    capture(&mut rig, Captured::Queues { deleted, drained: Vec::new() });
    rig.page_out(1000, 0, |_, _| false);
    rig.crash();
    rig.open("service");
    rig.delete("service", "q");
    rig.run();
    assert_eq!(kept(&rig), [0, 2], "the capture, and what it has kept");
    let item = rig.dispatcher.trash(&rig.ledger)[1].id;
    rig.manage("service", ManageOp::Trash(TrashOp::Restore { item, to: None }));
    rig.run();
    assert_eq!(kept(&rig), [0]);
    assert_eq!(rig.drain("q"), ["a", "b"]);
}
