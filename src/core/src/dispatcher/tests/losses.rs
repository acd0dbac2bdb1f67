//! How losses get into the log.

use isthmus_model::loss::{Loss, LossReason, Subject, SubjectKind};
use isthmus_model::{Command, DiscardReason, ManageOp};

use super::rig::*;
use crate::Fact;
use crate::losses::Row;

fn recorded(rig: &Rig) -> Vec<(String, &'static str, u64)> {
    let rows = Row::all(rig.ledger.settings()).map(|row| row.loss);
    rows.map(|loss| (loss.subject.name.to_string(), loss.reason.label(), loss.count)).collect()
}

fn gap(count: u64) -> Loss {
    Loss::new(Subject::new(SubjectKind::Bridge, VHOST, "b"), LossReason::Overtaken, count)
}

fn rig() -> Rig {
    let mut rig = Rig::new();
    rig.open("app");
    rig.declare("app", queue("q"));
    rig.run();
    rig
}

#[test]
fn a_loss_is_in_the_entry_that_follows_it() {
    let mut rig = rig();
    let entries = rig.entries();
    rig.dispatcher.record_loss(gap(2));
    rig.dispatcher.record_loss(gap(3));
    rig.publish("app", [durable("q", "a")]);
    assert!(rig.propose() && rig.commit());
    assert!(rig.last_entry().facts.iter().any(|fact| matches!(fact, Fact::Enqueue { .. })));
    assert_eq!(rig.entries(), entries + 1);
    rig.crash();
    assert_eq!(recorded(&rig), [("b".into(), "overtaken", 5)]);
}

#[test]
fn a_stop_records_the_transient_messages_that_the_disks_cannot_take() {
    for (space, expected) in [(None, vec![]), (Some(0), vec![("q".into(), "disk_full", 2)])] {
        let mut rig = rig();
        rig.publish("app", [transient("q", "a"), durable("q", "b"), transient("q", "c")]);
        rig.run();
        rig.dispatcher.set_move_space(space);
        rig.hand_over();
        assert_eq!(recorded(&rig), expected);
        assert_eq!(rig.counts("q").0, if space.is_some() { 1 } else { 3 });
    }
}

#[test]
fn losses_without_other_facts_are_batched() {
    let mut rig = rig();
    let entries = rig.entries();
    for _ in 0..10 {
        rig.ask("app", |_| Command::Discarded { reason: DiscardReason::SessionEvicted, count: 1 });
        rig.ask("app", |_| Command::Discarded { reason: DiscardReason::Expired, count: 1 });
        rig.run();
        rig.advance_ms(10);
    }
    assert_eq!(rig.timeout_ms(), Some(0));
    rig.run();
    assert_eq!(rig.entries(), entries + 1);
    assert_eq!(recorded(&rig), [(String::new(), "session_evicted", 10)]);
}

#[test]
fn an_acknowledgement_leaves_a_loss_that_is_not_committed_yet() {
    let mut rig = rig();
    rig.dispatcher.record_loss(gap(2));
    rig.dispatcher.flush_losses();
    rig.run();
    let seen = Row::all(rig.ledger.settings()).map(|row| row.id).collect();
    rig.dispatcher.record_loss(gap(1));
    rig.manage("app", ManageOp::AcknowledgeLosses(seen));
    rig.run();
    rig.crash();
    assert_eq!(recorded(&rig), [("b".into(), "overtaken", 1)]);
}

#[test]
fn a_new_virtual_host_does_not_inherit_losses() {
    let mut rig = rig();
    let declare = |rig: &mut Rig| {
        rig.manage("app", ManageOp::DeclareVhost { name: "shop".into() });
        rig.run();
        Vec::from_iter(Row::all(rig.ledger.settings()).map(|row| row.loss))
    };
    let loss =
        |vhost, name| Loss { subject: Subject::new(SubjectKind::Bridge, vhost, name), ..gap(2) };
    declare(&mut rig);
    rig.dispatcher.record_loss(loss("shop", "b"));
    rig.dispatcher.flush_losses();
    assert_eq!(declare(&mut rig), [loss("shop", "b")], "it exists");
    rig.delete_vhost("app", "shop");
    rig.run();
    assert_eq!(declare(&mut rig), [loss("", "shop/b")]);
}
