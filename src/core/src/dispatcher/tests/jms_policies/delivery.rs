//! Prefetch, exclusive consumers, priorities, slow subscribers and selector-aware virtual topics.

use std::sync::Arc;

use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{
    Attach, Candidate, Credit, Filter, Lifetime, Outcome, QueueDef, SharedFilter, TopologyChange,
};

use super::*;
use crate::policy::Need;

const TRUE: Value = Value::Bool(true);
const SUBSCRIPTION: &str = "jms-subscription-1";

fn got(rig: &mut Rig, name: &str) -> Vec<String> {
    rig.run();
    bodies(&rig.got(name))
}

fn subscribe(rig: &mut Rig, topic: &str, prefetch: u32) {
    let def = QueueDef { lifetime: Lifetime::Exclusive(rig.open("ben")), ..queue(SUBSCRIPTION) };
    rig.topology("ben", TopologyChange::DeclareOwnQueue(def));
    rig.bind("ben", "amq.topic", topic, SUBSCRIPTION);
    rig.attach("ben", prefetching(1, SUBSCRIPTION, prefetch));
    rig.run();
}

fn pending_limit() -> Table {
    let mut limit = policy("^news", &[("pending-message-limit", Value::Int(2))]);
    limit.0.push(("apply-to".into(), text("topics")));
    limit
}

fn limit_pending(rig: &mut Rig) {
    rig.open("anna");
    set(rig, "slow", pending_limit());
}

#[test]
fn the_prefetch_of_a_policy_applies_only_to_consumers_that_ask_for_it() {
    let mut rig = with_policy("q", &[("consumer-prefetch", Value::Int(1))], &["q"]);
    rig.publish("anna", numbered("q", 3));
    rig.run();
    let credit = Credit::Window { limit: None, shared: None };
    let arguments = table(&[(Attach::DEFAULT_PREFETCH, TRUE)]);
    rig.attach("anna", Attach { credit, arguments, ..consuming(1, "q") });
    assert_eq!(got(&mut rig, "anna"), ["1"]);
    rig.attach("anna", Attach { credit, ..consuming(2, "q") });
    assert_eq!(got(&mut rig, "anna"), ["2", "3"]);
}

#[test]
fn exclusive_consumers_take_over_by_priority_and_then_by_age() {
    let mut rig = with_policy("q", &[("exclusive-consumers", TRUE)], &["q"]);
    for (name, priority) in [("old", 0), ("high", 5), ("young", 0)] {
        rig.open(name);
        let arguments = table(&[("x-priority", Value::Int(priority))]);
        rig.attach(name, Attach { arguments, ..taking(1, "q") });
    }
    for name in ["high", "old", "young"] {
        rig.publish("anna", numbered("q", 3));
        assert_eq!(got(&mut rig, name), ["1", "2", "3"]);
        rig.detach(name, 1);
    }
}

#[test]
fn a_backlog_follows_the_priority_policy() {
    let keys = [("prioritized-messages", TRUE)];
    let mut rig = with_policy("^new", &keys, &["new", "old", "recovered", "undone"]);
    for name in ["new", "old", "recovered", "undone"] {
        rig.publish("anna", [1, 9, 4].map(|n: u8| durable(name, n.to_string()).priority(n)));
    }
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    assert_eq!(rig.drain("new"), ["9", "4", "1"]);
    set(&mut rig, "p", policy("", &keys));
    assert_eq!(rig.drain("old"), ["9", "4", "1"]);
    fail_over(&mut rig);
    assert_eq!(rig.drain("recovered"), ["9", "4", "1"]);
    set(&mut rig, "p", policy("^new", &keys));
    assert_eq!(rig.drain("undone"), ["1", "9", "4"]);
}

#[test]
fn a_full_mqtt_queue_drops_qos_0_first_despite_the_priority_policy() {
    let name = "mqtt-subscription-aqos1";
    let keys = [("prioritized-messages", TRUE), ("max-length", Value::Int(2))];
    let mut rig = with_policy("", &keys, &[name]);
    for message in [transient(name, "0"), durable(name, "1"), durable(name, "2").priority(4)] {
        rig.publish("anna", [message]);
        rig.run();
    }
    assert_eq!(rig.drain(name), ["1", "2"]);
}

#[test]
fn a_slow_subscriber_loses_its_oldest_messages_and_the_persistent_ones_are_kept() {
    let mut rig = Rig::new();
    limit_pending(&mut rig);
    subscribe(&mut rig, "news.#", 1);
    let mut messages = numbered("news.eu", 5);
    messages[2] = transient("news.eu", "3");
    rig.publish("anna", messages.into_iter().map(|message| message.through("amq.topic")));
    for expected in ["1", "4", "5"] {
        rig.run();
        let got = rig.got("ben");
        assert_eq!(bodies(&got), [expected]);
        rig.settle("ben", Outcome::Accept, &got);
    }
    fail_over(&mut rig);
    assert_eq!(rig.counts(DEAD_LETTER_QUEUE), (1, 0));
}

#[test]
fn a_burst_within_the_prefetch_is_not_pending() {
    let mut rig = Rig::with_outbox(1);
    limit_pending(&mut rig);
    subscribe(&mut rig, "news", 20);
    rig.publish("anna", numbered("news", 30).into_iter().map(|one| one.through("amq.topic")));
    rig.run();
    let (ready, unacked) = rig.counts(SUBSCRIPTION);
    assert_eq!(ready + unacked, 22);
}

#[derive(Debug)]
struct Body(&'static str);

impl Filter for Body {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        candidate.batch.body(candidate.record) == self.0.as_bytes()
    }
}

#[test]
fn a_selector_aware_queue_gets_what_its_consumers_select() {
    let keys = [("virtual-topic-prefix", text("G.*.")), ("virtual-topic-selector-aware", TRUE)];
    let mut rig = with_policy("", &keys, &["G.a.t", "plain"]);
    rig.bind("anna", "amq.topic", "t", "plain");
    let publish = |rig: &mut Rig| {
        rig.publish("anna", numbered("t", 3).into_iter().map(|one| one.through("amq.topic")));
        got(rig, "anna")
    };
    assert!(publish(&mut rig).is_empty());
    let filter = Some(SharedFilter(Arc::new(Body("2"))));
    rig.attach("anna", Attach { filter, ..taking(1, "G.a.t") });
    assert_eq!(publish(&mut rig), ["2"]);
    rig.detach("anna", 1);
    assert!(publish(&mut rig).is_empty());
    rig.publish("anna", [durable("G.a.t", "direct")]);
    rig.attach("anna", taking(2, "G.a.t"));
    assert_eq!(publish(&mut rig), ["direct", "1", "2", "3"]);
    assert_eq!(rig.counts("plain"), (12, 0));
}

#[test]
fn making_queues_selector_aware_needs_read_access() {
    let key = "virtual-topic-selector-aware";
    let policy = Policy::parse(SettingKind::Policy, &policy("^Consumer", &[(key, TRUE)])).unwrap();
    assert!(policy.policymaker_needs().contains(&Need::read_everything(key)));
}

#[test]
fn a_subscription_to_an_unsupported_advisory_is_listed_while_it_exists() {
    let mut rig = Rig::new();
    for (topic, count) in [("SlowConsumer.Topic.a", 1), ("Consumer.Topic.a", 0)] {
        subscribe(&mut rig, &format!("ActiveMQ.Advisory.{topic}"), 1);
        assert_eq!(rig.dispatcher.silent_subscriptions().count(), count);
        rig.close("ben");
        rig.run();
    }
}

#[test]
fn a_limit_for_subscribers_needs_access_to_all_their_topics() {
    let policy = Policy::parse(SettingKind::Policy, &pending_limit()).unwrap();
    assert!(policy.policymaker_needs().contains(&Need::read_everything("pending-message-limit")));
}
