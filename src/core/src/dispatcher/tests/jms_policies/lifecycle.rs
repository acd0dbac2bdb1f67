//! Queues that are deleted when they are empty, and queues of virtual topics.

use isthmus_model::jms::TOPIC_REFUSED;
use isthmus_model::{Attach, Command, Outcome, TransactionId, TwoPhaseOp, Xid};

use super::*;

const IDLE: [(&str, Value); 1] = [("expires-when-empty", Value::Int(1000))];

fn is_there_later(rig: &mut Rig, queue: &str) -> bool {
    (0..3).for_each(|_| wait(rig, 2000));
    rig.find_status(queue).is_some()
}

#[test]
fn a_queue_stays_while_it_has_a_message_or_a_consumer() {
    let mut rig = with_policy(".*", &IDLE, &["q", "jms-subscription-a:b"]);
    rig.publish("anna", numbered("q", 1));
    rig.run();
    assert!(is_there_later(&mut rig, "q"), "ready");
    rig.attach("anna", consuming(1, "q"));
    rig.run();
    let got = rig.got("anna");
    rig.detach("anna", 1);
    assert!(is_there_later(&mut rig, "q"), "unacknowledged");
    rig.attach("anna", consuming(2, "q"));
    rig.settle("anna", Outcome::Accept, &got);
    assert!(is_there_later(&mut rig, "q"), "with a consumer");
    rig.detach("anna", 2);
    wait(&mut rig, 900);
    assert!(rig.find_status("q").is_some());
    assert!(!is_there_later(&mut rig, "q"));
    assert!(rig.find_status("jms-subscription-a:b").is_some());
}

#[test]
fn a_queue_stays_for_open_and_prepared_transactions() {
    let mut rig = with_policy(".*", &IDLE, &["q", "other"]);
    rig.begin("anna", 1);
    rig.publish_in("anna", 1, numbered("q", 1));
    assert!(is_there_later(&mut rig, "q") && rig.find_status("other").is_none());
    let xid = || Xid { format: 1, global: [1].into(), branch: [].into() };
    let step = |rig: &mut Rig, op| {
        rig.ask("anna", |token| Command::TwoPhase { token, op });
        rig.last_answer("anna")
    };
    let end = TwoPhaseOp::End { transaction: TransactionId(1), xid: xid() };
    assert_eq!(step(&mut rig, end), "done");
    assert!(is_there_later(&mut rig, "q"));
    assert_eq!(step(&mut rig, TwoPhaseOp::Prepare(xid())), "Prepared");
    fail_over(&mut rig);
    assert!(is_there_later(&mut rig, "q"));
    assert_eq!(step(&mut rig, TwoPhaseOp::Commit { xid: xid(), one_phase: false }), "Committed");
    assert_eq!(rig.drain("q"), ["1"]);
}

#[test]
fn a_delayed_message_finds_its_queue() {
    let mut rig = with_policy(".*", &IDLE, &["named", "bound"]);
    rig.bind("anna", "amq.topic", "key", "bound");
    let messages = [
        durable("named", "1").mandatory(),
        durable("key", "2").through("amq.topic"),
        durable("never declared", "3"),
    ];
    rig.publish("anna", messages.map(|message| message.head("x-delay=60000").delayed()));
    rig.run();
    fail_over(&mut rig);
    assert!(!is_there_later(&mut rig, "named"));
    wait(&mut rig, 60_000);
    assert_eq!([rig.drain("named"), rig.drain("bound")], [["1"], ["2"]]);
    assert!(rig.find_status("never declared").is_none());
}

fn publish_to(rig: &mut Rig, topic: &str) {
    rig.publish("anna", [durable(topic, topic).through("amq.topic")]);
    rig.run();
}

fn with_virtual_topic_queues() -> Rig {
    with_policy("^other", &IDLE, &[])
}

#[test]
fn a_binding_by_name_guards_its_queue_until_a_user_binds_it() {
    let name = "Consumer.A.VirtualTopic.T";
    let mut rig = with_virtual_topic_queues();
    rig.declare("anna", queue(name));
    rig.run();
    fail_over(&mut rig);
    publish_to(&mut rig, "VirtualTopic.T");
    let arguments = table(&[(TOPIC_REFUSED, Value::Bool(true))]);
    let without_access = Attach { arguments, ..consuming(1, name) };
    rig.attach("anna", without_access.clone());
    assert_eq!(rig.last_answer("anna"), "not allowed");
    rig.take("anna", ten(name));
    assert_eq!(rig.last_answer("anna"), "not allowed");
    rig.bind("anna", "amq.topic", "VirtualTopic.T", name);
    rig.run();
    fail_over(&mut rig);
    assert_eq!(rig.dispatcher.topology().binding_count(VHOST, "amq.topic"), 1);
    rig.attach("anna", without_access);
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["VirtualTopic.T"]);
}

#[test]
fn a_queue_that_could_pass_messages_on_is_not_bound_by_name() {
    let mut rig = with_virtual_topic_queues();
    rig.declare("anna", queue_with("Consumer.A.VirtualTopic.T", |o| dead_letters_to(o, "mine")));
    rig.run();
    assert_eq!(rig.dispatcher.topology().binding_count(VHOST, "amq.topic"), 0);
}

#[test]
fn a_policy_binds_old_and_new_queues_while_it_applies() {
    let mut rig = with_policy("^other", &IDLE, &["G.old.t", "G.wild.#"]);
    set(&mut rig, "virtual", policy("^G\\.", &[("virtual-topic-prefix", text("G.*."))]));
    rig.declare("anna", queue("G.new.t"));
    publish_to(&mut rig, "t");
    fail_over(&mut rig);
    publish_to(&mut rig, "t");
    rig.set("anna", SettingKind::Policy, "virtual", None);
    rig.run();
    publish_to(&mut rig, "t");
    assert_eq!(["G.old.t", "G.new.t", "G.wild.#"].map(|name| rig.counts(name).0), [2, 2, 2]);
}
