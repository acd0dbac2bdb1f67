//! Two-phase transactions: by example, and against a model.

use std::collections::BTreeMap;

use isthmus_model::{
    Batch, BranchKey, Command, EncodingId, ManageOp, Outcome, Overflow, Publish, Resolution,
    TransactionId, TwoPhaseOp, Xid,
};
use proptest::prelude::*;

use super::rig::*;

fn xid(n: u8) -> Xid {
    Xid { format: 1, global: [n].into(), branch: [].into() }
}

fn prepare(n: u8) -> TwoPhaseOp {
    TwoPhaseOp::Prepare(xid(n))
}

fn commit(n: u8) -> TwoPhaseOp {
    TwoPhaseOp::Commit { xid: xid(n), one_phase: false }
}

fn rollback(n: u8) -> TwoPhaseOp {
    TwoPhaseOp::Rollback(xid(n))
}

impl Rig {
    /// Takes a step, and returns the answer without its token.
    fn step(&mut self, name: &str, op: TwoPhaseOp) -> String {
        self.ask(name, |token| Command::TwoPhase { token, op });
        self.last_answer(name)
    }

    fn resolve(&mut self, n: u8, resolution: Resolution) -> String {
        self.open_in("operator", "");
        let branch = BranchKey { vhost: VHOST.into(), user: "guest".into(), xid: xid(n) };
        self.manage("operator", ManageOp::Resolve { branch, resolution });
        self.last_answer("operator")
    }

    /// Adds to branch `n`: the messages in `got` are consumed, and copies go to "out".
    fn forward(&mut self, name: &str, n: u8, got: &[Got]) {
        self.begin(name, 1);
        self.settle_in(name, Some(1), Outcome::Accept, got);
        self.publish_in(name, 1, got.iter().map(|got| durable("out", &got.body)));
        let end = TwoPhaseOp::End { transaction: TransactionId(1), xid: xid(n) };
        assert_eq!(self.step(name, end), "done");
    }

    fn restart(&mut self) {
        self.crash();
        self.open("anna");
        self.run();
    }
}

/// A rig with so many messages in "in". The queue "out" takes 100.
fn with_jobs(count: usize) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("in"));
    let out =
        queue_with("out", |o| (o.length_max, o.overflow) = (Some(100), Overflow::RejectPublish));
    rig.declare("anna", out);
    rig.publish("anna", numbered("in", count));
    rig.run();
    rig
}

/// Branch 1 forwards the only message, and is not prepared yet.
fn ended() -> (Rig, Vec<Got>) {
    let mut rig = with_jobs(1);
    rig.attach("anna", prefetching(1, "in", 1));
    rig.run();
    let got = rig.got("anna");
    rig.forward("anna", 1, &got);
    (rig, got)
}

fn prepared() -> (Rig, Vec<Got>) {
    let (mut rig, got) = ended();
    assert_eq!(rig.step("anna", prepare(1)), "Prepared");
    (rig, got)
}

#[test]
fn prepared_branch_counts_against_the_memory_limit_until_it_is_completed() {
    let mut rig = with_jobs(1);
    rig.limit_transactions(100_000);
    rig.open("anna");
    let fits = |rig: &mut Rig, tx| {
        rig.begin("anna", tx);
        rig.publish_in("anna", tx, [durable("out", "x".repeat(60_000))]);
        rig.last_answer("anna") == "done"
    };
    assert!(fits(&mut rig, 1));
    rig.step("anna", TwoPhaseOp::End { transaction: TransactionId(1), xid: xid(1) });
    assert!(!fits(&mut rig, 2));
    assert_eq!(rig.step("anna", prepare(1)), "Prepared");
    assert!(!fits(&mut rig, 3));
    rig.restart();
    assert!(!fits(&mut rig, 4));
    rig.step("anna", commit(1));
    assert!(fits(&mut rig, 5));
}

#[test]
fn a_prepare_is_answered_once_it_is_committed_and_frees_the_window() {
    let (mut rig, _) = ended();
    rig.ask("anna", |token| Command::TwoPhase { token, op: prepare(1) });
    rig.dispatch();
    assert!(rig.heard("anna").is_empty());
    assert_eq!(rig.last_answer("anna"), "Prepared");
    assert_eq!(rig.step("anna", prepare(1)), "Prepared", "it may be repeated");
    rig.publish("anna", [durable("in", "next")]);
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["next"]);
}

#[test]
fn other_users_and_virtual_hosts_neither_see_nor_complete_a_branch() {
    let (mut rig, _) = prepared();
    rig.dispatcher.declare_vhost("other");
    rig.open_as("ben", VHOST, "ben");
    rig.open_in("elsewhere", "other");
    for name in ["ben", "elsewhere"] {
        assert_eq!(rig.step(name, TwoPhaseOp::Recover), "[]");
        for op in [prepare(1), commit(1), rollback(1), TwoPhaseOp::Forget(xid(1))] {
            assert_eq!(rig.step(name, op), "not found");
        }
    }
    assert_eq!(rig.step("anna", TwoPhaseOp::Recover), "[1:01:]");
}

#[test]
fn a_rollback_leaves_deliveries_with_the_consumer_that_asks_for_it() {
    let (mut rig, got) = prepared();
    assert_eq!(rig.step("anna", rollback(1)), "RolledBack");
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 1), (0, 0)));
    rig.forward("anna", 2, &got);
    assert_eq!(rig.step("anna", TwoPhaseOp::Commit { xid: xid(2), one_phase: true }), "Committed");
    rig.restart();
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 0), (1, 0)));
}

#[test]
fn a_rollback_from_elsewhere_redelivers_and_the_old_delivery_cannot_commit() {
    let (mut rig, got) = prepared();
    rig.open("coordinator");
    rig.step("coordinator", rollback(1));
    let again = rig.got("anna");
    assert_eq!((again[0].redelivered, again[0].delivery_count), (true, 1));
    rig.forward("anna", 2, &got);
    assert_eq!(rig.step("anna", prepare(2)), "precondition");
}

#[test]
fn a_full_queue_fails_the_prepare_but_never_the_commit() {
    let (mut rig, _) = ended();
    rig.publish("anna", numbered("out", 100));
    assert_eq!(rig.step("anna", prepare(1)), "precondition");
    let (mut rig, _) = prepared();
    rig.publish("anna", numbered("out", 100));
    assert_eq!(rig.step("anna", commit(1)), "Committed");
    assert_eq!(rig.counts("out"), (101, 0));
}

#[test]
fn connections_share_a_branch_which_fails_if_one_closes() {
    for (closes, answer, out) in [(false, "Prepared", 2), (true, "precondition", 0)] {
        let (mut rig, _) = ended();
        rig.open("ben");
        rig.begin("ben", 1);
        rig.publish_in("ben", 1, [durable("out", "more")]);
        rig.forward("ben", 1, &[]);
        if closes {
            rig.close("ben");
        }
        assert_eq!(rig.step("anna", prepare(1)), answer);
        rig.step("anna", commit(1));
        assert_eq!(rig.counts("out").0, out);
    }
}

#[test]
fn the_coordinator_learns_what_an_operator_decided() {
    let (mut rig, _) = prepared();
    assert_eq!(rig.resolve(1, Resolution::Forget), "invalid");
    assert_eq!(rig.resolve(1, Resolution::Commit), "CommittedByOperator");
    assert_eq!(rig.resolve(1, Resolution::Rollback), "invalid");
    rig.restart();
    assert_eq!(rig.step("anna", rollback(1)), "CommittedByOperator");
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 0), (1, 0)));
    assert_eq!(rig.step("anna", TwoPhaseOp::Forget(xid(1))), "done");
    assert!(rig.ledger.branches().is_empty());
}

#[test]
fn steps_out_of_order_are_refused_and_an_empty_branch_is_read_only() {
    let (mut rig, _) = ended();
    assert_eq!(rig.step("anna", commit(1)), "invalid");
    rig.step("anna", prepare(1));
    assert_eq!(rig.step("anna", TwoPhaseOp::Commit { xid: xid(1), one_phase: true }), "invalid");
    rig.begin("anna", 1);
    rig.step("anna", TwoPhaseOp::End { transaction: TransactionId(1), xid: xid(2) });
    assert_eq!(rig.step("anna", prepare(2)), "ReadOnly");
    assert_eq!(rig.step("anna", commit(2)), "not found");
}

#[test]
fn a_branch_outlives_purges_and_queues_but_not_its_virtual_host() {
    for (op, unsettled) in [(commit(1), 0), (rollback(1), 1)] {
        let (mut rig, _) = prepared();
        rig.manage("anna", ManageOp::PurgeAll { queue: "in".into() });
        rig.delete("anna", "out");
        rig.step("anna", op);
        assert!(rig.ledger.branches().is_empty() && rig.counts("in") == (0, unsettled));
    }
    let (mut rig, _) = prepared();
    rig.delete_vhost("anna", VHOST);
    rig.run();
    rig.dispatcher.declare_vhost(VHOST);
    rig.open("ben");
    assert_eq!(rig.step("ben", TwoPhaseOp::Recover), "[]");
    assert!(rig.ledger.branches().is_empty());
}

#[test]
fn a_part_does_not_commit_alone_after_an_earlier_part_was_lost() {
    let (mut rig, _) = ended();
    rig.close("anna");
    rig.open("ben");
    rig.forward("ben", 1, &[]);
    assert_eq!(rig.step("ben", prepare(1)), "precondition");
}

#[test]
fn an_unprepared_branch_that_is_rolled_back_from_elsewhere_is_redelivered() {
    let (mut rig, _) = ended();
    rig.open("coordinator");
    assert_eq!(rig.step("coordinator", rollback(1)), "RolledBack");
    assert_eq!(bodies(&rig.got("anna")), ["1"]);
}

#[test]
fn a_jms_message_for_a_missing_queue_fails_local_and_two_phase_transactions() {
    let (mut rig, got) = ended();
    let lost = batch([durable("missing", "m").mandatory()]);
    for tx in [1, 2] {
        let batch = Batch { encoding: EncodingId::OPENWIRE, ..(*lost).clone() }.into();
        let transaction = Some(TransactionId(tx));
        rig.begin("anna", tx);
        rig.ask("anna", |token| {
            Command::Publish(Publish { token, batch, transaction, independent: false })
        });
    }
    rig.forward("anna", 1, &[]);
    assert_eq!(rig.step("anna", prepare(1)), "precondition");
    rig.settle_in("anna", Some(2), Outcome::Accept, &got);
    rig.commit_tx("anna", 2);
    rig.run();
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 1), (0, 0)));
}

/// Where each message must be.
#[derive(Default)]
struct Model {
    prepared: BTreeMap<u8, Vec<String>>,
    forwarded: Vec<String>,
}

const JOBS: usize = 12;

impl Model {
    /// Prepares branch `n`, or completes it if it is prepared. With `is_lost`, the leader fails before
    /// that is committed.
    fn advance(&mut self, rig: &mut Rig, n: u8, commits: bool, is_lost: bool) {
        let mut got = Vec::new();
        let op = if self.prepared.contains_key(&n) {
            if commits { commit(n) } else { rollback(n) }
        } else {
            rig.attach("anna", prefetching(1, "in", u32::from(n) + 1));
            rig.run();
            rig.detach("anna", 1);
            got = rig.got("anna");
            rig.forward("anna", n, &got);
            prepare(n)
        };
        rig.ask("anna", |token| Command::TwoPhase { token, op });
        if is_lost {
            rig.propose();
            return rig.restart();
        }
        // One entry must hold all of it.
        assert!(rig.propose() && rig.commit());
        match self.prepared.remove(&n) {
            Some(bodies) if commits => self.forwarded.extend(bodies),
            Some(_) => {}
            None => drop(self.prepared.insert(n, bodies(&got))),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn every_message_is_in_exactly_one_place(
        steps in prop::collection::vec((0..3u8, any::<bool>(), 0..8u8), 1..16),
    ) {
        let (mut rig, mut model) = (with_jobs(JOBS), Model::default());
        for (n, commits, trouble) in steps {
            model.advance(&mut rig, n, commits, trouble == 0);
            match trouble {
                1 | 2 => rig.restart(),
                3 => rig.page_out(16, 0, |_, _| false),
                4 => {
                    rig.close("anna");
                    rig.advance_ms(1 << 32);
                    rig.open("anna");
                }
                _ => {}
            }
            let xids: Vec<String> = model.prepared.keys().map(|n| xid(*n).to_string()).collect();
            prop_assert_eq!(rig.step("anna", TwoPhaseOp::Recover), format!("[{}]", xids.join(" ")));
            let held = model.prepared.values().map(Vec::len).sum::<usize>();
            let ready = JOBS - held - model.forwarded.len();
            prop_assert_eq!(rig.counts("in"), (ready as u64, held as u64));
        }
        prop_assert_eq!(&rig.drain("out"), &model.forwarded);
        let elsewhere = model.prepared.into_values().flatten().chain(model.forwarded);
        let mut all: Vec<usize> = elsewhere.chain(rig.drain("in")).map(|b| b.parse().unwrap()).collect();
        all.sort_unstable();
        prop_assert_eq!(all, (1..=JOBS).collect::<Vec<_>>());
    }
}
