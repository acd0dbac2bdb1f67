//! The age of the oldest message, pollers, and the counters of SNS topics.

use isthmus_model::binding::{MARK, SELECTOR};
use isthmus_model::{
    BindingDef, EnqueueOptions, LeaseEnd, Outcome, SettingKey, SettingKind, Table, Take,
    TopologyChange, Value,
};

use super::rig::*;
use crate::dispatcher::{Backlog, TopicCounters};

fn with_queue(priority_max: Option<u8>) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue_with("q", |options| options.priority_max = priority_max));
    rig.run();
    rig
}

fn backlog(rig: &Rig) -> Backlog {
    rig.dispatcher.backlogs_of(&rig.ledger, &[rig.status("q").id])[0].1
}

fn age_ms(rig: &Rig) -> u128 {
    backlog(rig).oldest_age.as_millis()
}

/// Publishes a message and lets a second pass.
fn publish(rig: &mut Rig, message: Message) {
    rig.publish("anna", [message]);
    rig.run();
    rig.advance_ms(1_000);
    rig.run();
}

fn take_one(rig: &mut Rig) -> Vec<Got> {
    rig.outputs("anna");
    rig.taken_now("anna", Take { max: 1, ..ten("q") })
}

fn delete(rig: &mut Rig, got: &[Got]) {
    rig.change("anna", "q", got, LeaseEnd::Delete);
    rig.run();
}

#[test]
fn the_oldest_message_counts_until_it_is_deleted() {
    let mut rig = with_queue(None);
    assert_eq!(age_ms(&rig), 0);
    publish(&mut rig, transient("q", "1"));
    publish(&mut rig, durable("q", "2"));
    let first = take_one(&mut rig);
    assert_eq!(age_ms(&rig), 2_000);
    delete(&mut rig, &first);
    assert_eq!(age_ms(&rig), 1_000);
    rig.attach("anna", consuming(1, "q"));
    rig.run();
    let second = rig.got("anna");
    assert_eq!((second.len(), age_ms(&rig)), (1, 1_000));
    rig.settle("anna", Outcome::Accept, &second);
    rig.run();
    assert_eq!(age_ms(&rig), 0);
}

#[test]
fn the_oldest_message_may_have_any_priority() {
    let mut rig = with_queue(Some(9));
    for priority in [4, 9, 0] {
        publish(&mut rig, durable("q", "m").priority(priority));
    }
    assert_eq!(age_ms(&rig), 3_000);
}

#[test]
fn a_delayed_message_counts_once_it_is_visible() {
    let mut rig = with_queue(None);
    let delayed = EnqueueOptions { delay_ms: 5_000, identity: None };
    rig.enqueue("anna", "q", &delayed, [durable("", "late")]);
    rig.run();
    rig.advance_ms(1_000);
    rig.run();
    assert_eq!(age_ms(&rig), 0);
    publish(&mut rig, durable("q", "now"));
    let taken = take_one(&mut rig);
    assert_eq!(age_ms(&rig), 1_000);
    delete(&mut rig, &taken);
    rig.advance_ms(4_000);
    rig.run();
    assert_eq!(age_ms(&rig), 6_000);
}

#[test]
fn the_age_of_a_paged_message_needs_no_read() {
    let mut rig = with_queue(None);
    publish(&mut rig, durable("q", "1"));
    publish(&mut rig, durable("q", "2"));
    rig.page_out(1 << 20, 0, |_, _| false);
    rig.crash();
    rig.open("anna");
    rig.run();
    assert_eq!(age_ms(&rig), 2_000);
    assert_eq!((rig.dispatcher.pages_awaited(), rig.dispatcher.page_bytes()), (0, 0));
    let first = take_one(&mut rig);
    delete(&mut rig, &first);
    assert_eq!(age_ms(&rig), 1_000, "a page that has been read gives the exact time");
}

#[test]
fn pollers_count_while_they_are_connected_and_active() {
    let mut rig = with_queue(None);
    rig.open("ben");
    assert!(rig.taken_now("ben", ten("q")).is_empty());
    rig.publish("anna", numbered("q", 6));
    rig.run();
    take_one(&mut rig);
    let seen = |rig: &Rig| (backlog(rig).pollers, backlog(rig).per_consumer());
    assert_eq!((seen(&rig), backlog(&rig).empty_takes), ((2, 3.0), 1));
    rig.close("ben");
    rig.run();
    assert_eq!(seen(&rig), (1, 6.0));
    rig.advance_ms(60_000);
    rig.run();
    assert_eq!(seen(&rig), (0, 6.0));
}

#[test]
fn topics_count_direct_deliveries_and_filtered_copies() {
    let mut rig = with_queue(None);
    rig.topology("anna", TopologyChange::DeclareOwnQueue(queue("amq.sns.outbox")));
    rig.declare("anna", queue("filtered"));
    rig.set("anna", SettingKind::Topic, "news", Some(Table::default()));
    let text = |text: &str| Value::String(text.into());
    for (to, filter) in [("q", ""), ("amq.sns.outbox", ""), ("filtered", "yes")] {
        let arguments = table(&[(MARK, text("m")), (SELECTOR, text(filter))]);
        let binding = BindingDef { arguments, ..binding("amq.topic", "news", to) };
        rig.topology("anna", TopologyChange::Bind(binding));
    }
    rig.run();
    rig.publish("anna", ["yes", "no", "no"].map(|body| durable("news", body).through("amq.topic")));
    rig.run();
    let topic = SettingKey::of_vhost(SettingKind::Topic, VHOST, "news");
    let expected = TopicCounters { delivered: 4, filtered_out: 2 };
    assert_eq!(rig.dispatcher.topic_counters(&topic), expected);
    rig.set("anna", SettingKind::Topic, "news", None);
    rig.run();
    publish(&mut rig, durable("news", "yes").through("amq.topic"));
    assert_eq!(rig.dispatcher.topic_counters(&topic), TopicCounters::default());
}
