//! Transactions: all or nothing.

use isthmus_model::{CommandError, Outcome, Overflow, TransactionId};

use super::rig::*;

/// A session with an open transaction 1 and one delivery of "in" to settle.
fn begun() -> (Rig, Vec<Got>) {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("in"));
    rig.declare("anna", queue("out"));
    rig.declare("anna", queue("out, too"));
    rig.attach("anna", consuming(1, "in"));
    rig.publish("anna", [durable("in", "job")]);
    rig.begin("anna", 1);
    rig.run();
    let got = rig.got("anna");
    (rig, got)
}

#[test]
fn commit_is_one_log_entry() {
    let (mut rig, got) = begun();
    rig.publish_in("anna", 1, [durable("out", "a")]);
    rig.publish_in("anna", 1, [durable("out, too", "b"), durable("nowhere", "c").mandatory()]);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.run();
    rig.heard("anna");
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 1), (0, 0)), "nothing happened yet");

    let entries = rig.entries();
    let committed = rig.commit_tx("anna", 1);
    rig.dispatch();
    assert!(rig.heard("anna").is_empty());
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {committed} save 1 Unroutable")]);
    assert_eq!(rig.entries(), entries + 1);
    rig.crash();
    assert_eq!(rig.counts("in"), (0, 0));
    assert_eq!((rig.drain("out"), rig.drain("out, too")), (vec!["a".into()], vec!["b".into()]));
}

#[test]
fn missing_exchange_fails_the_whole_transaction() {
    let (mut rig, got) = begun();
    rig.publish_in("anna", 1, [durable("out", "a")]);
    rig.publish_in("anna", 1, [durable("key", "b").through("missing")]);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.run();
    rig.heard("anna");
    let refused = rig.commit_tx("anna", 1);
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {refused} save 0 NoExchange")]);
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 1), (0, 0)));
    rig.close("anna");
    rig.run();
    assert_eq!(rig.drain("in"), ["job"]);
}

#[test]
fn uncommitted_entry_undoes_the_transaction() {
    let (mut rig, got) = begun();
    rig.publish_in("anna", 1, [durable("out", "a")]);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.commit_tx("anna", 1);
    rig.propose();
    rig.crash();
    assert_eq!((rig.drain("in"), rig.drain("out").len()), (vec!["job".into()], 0));
}

#[test]
fn rollback_leaves_deliveries_unsettled() {
    let (mut rig, got) = begun();
    rig.publish_in("anna", 1, [durable("out", "a")]);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.rollback("anna", 1);
    rig.commit_tx("anna", 1); // of nothing
    rig.run();
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 1), (0, 0)));
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.commit_tx("anna", 1);
    rig.run();
    assert_eq!(rig.counts("in"), (0, 0));
}

#[test]
fn closing_a_session_rolls_back() {
    let (mut rig, got) = begun();
    rig.publish_in("anna", 1, [durable("out", "a")]);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.close("anna");
    rig.run();
    assert_eq!((rig.counts("in"), rig.counts("out")), ((1, 0), (0, 0)));
}

#[test]
fn transactions_of_one_session_are_independent() {
    let (mut rig, _) = begun();
    rig.begin("anna", 2);
    rig.publish_in("anna", 1, [durable("out", "one")]);
    rig.publish_in("anna", 2, [durable("out", "two")]);
    rig.rollback("anna", 1);
    rig.commit_tx("anna", 2);
    rig.run();
    assert_eq!(rig.drain("out"), ["two"]);
}

#[test]
fn unknown_transaction_is_refused() {
    let (mut rig, got) = begun();
    let refused = [
        rig.publish_in("anna", 9, [durable("out", "a")]),
        rig.settle_in("anna", Some(9), Outcome::Accept, &got),
        rig.commit_tx("anna", 9),
        rig.rollback("anna", 9),
    ];
    rig.run();
    assert_eq!(rig.heard("anna"), refused.map(|token| format!("refused {token}: precondition")));
    assert_eq!(rig.counts("in"), (0, 1));
}

#[test]
fn settlement_behind_a_waiting_commit_joins_the_next_transaction() {
    let (mut rig, got) = begun();
    rig.publish("anna", [durable("out", "a")]);
    rig.look_up("anna", "out"); // waits for "a", and all that follows waits for it
    rig.commit_tx("anna", 1);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.rollback("anna", 1);
    rig.run();
    assert_eq!(rig.counts("in"), (0, 1));
}

#[test]
fn messages_of_a_commit_appear_together() {
    let (mut rig, _) = begun();
    rig.open("bert");
    rig.attach("bert", consuming(1, "out"));
    rig.run();
    rig.heard("bert");
    rig.publish_in("anna", 1, [durable("out", "a")]);
    rig.publish_in("anna", 1, [transient("out", "b")]);
    rig.publish_in("anna", 1, [durable("out", "c")]);
    rig.commit_tx("anna", 1);
    rig.dispatch();
    assert!(rig.heard("bert").is_empty());
    rig.run();
    assert_eq!(bodies(&rig.got("bert")), ["a", "b", "c"]);
}

#[test]
fn oversized_transaction_is_refused() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.begin("anna", 1);
    rig.run();
    rig.heard("anna");
    let large = durable("q", "x".repeat(256 << 20));
    let fits = rig.publish_in("anna", 1, [large.clone()]);
    let too_much = rig.publish_in("anna", 1, [large]);
    rig.run();
    let heard = rig.heard("anna");
    assert_eq!(heard[0], done(fits));
    assert!(heard[1].starts_with(&format!("refused {too_much}")), "{heard:?}");
}

#[test]
fn refused_command_fails_the_whole_transaction() {
    let (mut rig, got) = begun();
    rig.publish_in("anna", 1, [durable("out", "a")]);
    let (anna, token) = (rig.session("anna"), rig.token());
    let error = CommandError::Refused("no".to_owned());
    rig.dispatcher.refuse(&rig.ledger, anna, token, error, Some(TransactionId(1)));
    rig.publish_in("anna", 1, [durable("out", "b")]);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.run();
    rig.heard("anna");
    let refused = rig.commit_tx("anna", 1);
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("refused {refused}: precondition")]);
    assert_eq!((rig.counts("in"), rig.counts("out")), ((0, 1), (0, 0)));
    // It begins anew.
    rig.publish_in("anna", 1, [durable("out", "c")]);
    rig.commit_tx("anna", 1);
    rig.run();
    assert_eq!(rig.drain("out"), ["c"]);
}

#[test]
fn full_queue_fails_the_whole_transaction() {
    let (mut rig, got) = begun();
    let narrow = |overflow| {
        move |options: &mut isthmus_model::QueueOptions| {
            (options.length_max, options.overflow) = (Some(2), overflow);
        }
    };
    rig.declare("anna", queue_with("narrow", narrow(Overflow::RejectPublish)));
    rig.declare("anna", queue_with("drops", narrow(Overflow::DropHead)));
    rig.publish_in("anna", 1, [durable("out", "a"), durable("narrow", "b")]);
    rig.publish_in("anna", 1, [durable("narrow", "c"), durable("narrow", "d")]);
    rig.settle_in("anna", Some(1), Outcome::Accept, &got);
    rig.run();
    rig.heard("anna");
    let refused = rig.commit_tx("anna", 1);
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {refused} save 1 Full")]);
    assert_eq!(
        (rig.counts("in"), rig.counts("out"), rig.counts("narrow")),
        ((0, 1), (0, 0), (0, 0))
    );
    // What was looked at takes no room, and who drops has room for everything.
    rig.publish_in("anna", 1, numbered("drops", 3));
    rig.publish_in("anna", 1, [durable("narrow", "b"), durable("narrow", "c")]);
    let committed = rig.commit_tx("anna", 1);
    rig.run();
    assert!(rig.heard("anna").contains(&done(committed)));
    assert_eq!((rig.drain("narrow"), rig.counts("drops")), (vec!["b".into(), "c".into()], (2, 0)));
}

/// A queue of large messages in pages, of which `len` are rejected in transaction 1.
fn rejecting_paged(len: usize) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    rig.declare("anna", queue_with("q", |options| dead_letters_to(options, "dead")));
    let body = "x".repeat(1 << 20);
    rig.publish("anna", (0..len).map(|_| durable("q", body.clone())));
    rig.run();
    rig.page_out(1 << 20, 0, |_, _| false);
    rig.limit_pages(4 << 20);
    rig.open("anna");
    rig.attach("anna", consuming(1, "q"));
    rig.run();
    let got = rig.got("anna");
    assert_eq!(got.len(), len);
    rig.begin("anna", 1);
    rig.settle_in("anna", Some(1), Outcome::Reject, &got);
    rig.run();
    rig.heard("anna");
    rig
}

#[test]
fn commit_with_many_paged_rejections_is_one_entry() {
    let mut rig = rejecting_paged(16);
    let entries = rig.entries();
    let committed = rig.commit_tx("anna", 1);
    rig.reads_pages = false;
    rig.dispatch();
    assert_eq!(rig.timeout_ms(), None, "each page that is read brings a turn");
    rig.reads_pages = true;
    for _ in 0..8 {
        rig.run();
    }
    assert!(rig.heard("anna").contains(&done(committed)));
    assert_eq!((rig.entries(), rig.counts("dead")), (entries + 1, (16, 0)));
    rig.dispatch();
    assert!(rig.dispatcher.page_bytes() <= 4 << 20);
}

#[test]
fn commit_with_too_many_paged_rejections_is_refused() {
    let mut rig = rejecting_paged(40);
    let refused = rig.commit_tx("anna", 1);
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("refused {refused}: limit")]);
    assert_eq!((rig.counts("q"), rig.counts("dead")), ((0, 40), (0, 0)));
}

#[test]
fn transactions_share_a_memory_limit_that_leaves_room_for_small_ones() {
    let (mut rig, _) = begun();
    rig.limit_transactions(100_000);
    let fits = |rig: &mut Rig, name, tx, bytes| {
        rig.begin(name, tx);
        rig.publish_in(name, tx, [durable("out", "x".repeat(bytes))]);
        rig.last_answer(name) == "done"
    };
    rig.open("anna");
    rig.open("bert");
    assert!(fits(&mut rig, "anna", 1, 75_000));
    assert!(!fits(&mut rig, "anna", 2, 10_000), "her transactions count together");
    assert!(fits(&mut rig, "bert", 1, 10_000));
    assert!(!fits(&mut rig, "bert", 1, 20_000));
    rig.commit_tx("bert", 1);
    rig.commit_tx("anna", 1);
    rig.run();
    assert_eq!(rig.counts("out"), (1, 0), "nothing of the refused transaction");

    assert!(fits(&mut rig, "anna", 1, 75_000), "a commit and a refusal release memory");
    rig.rollback("anna", 1);
    assert!(fits(&mut rig, "bert", 1, 75_000), "so does a rollback");
    rig.close("bert");
    assert!(fits(&mut rig, "anna", 1, 75_000), "and a disconnect");
}
