//! Following messages: what is told of them, in which order, and what is left out.

use std::sync::Arc;

use crate::common::client::{batch, batch_of, durable_queue};
use crate::common::{Node, Setup, VHOST, with_timeout};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Broker, Client, Consume, Peer, Trace, TraceEvent, Traced};
use isthmus_contract::Command;
use isthmus_model::{
    EnqueueOptions, LeaseChange, LeaseEnd, Outcome, QueueOptions, RecordFlags, Take,
};
use isthmus_test_users::AcceptAll;

fn start() -> Node {
    Setup::default().start(Arc::new(SimStorage::new(1))).unwrap()
}

async fn connect(broker: &Broker, user: &str) -> Client {
    let here = Peer::plain(([127, 0, 0, 1], 7).into());
    broker.connect(AcceptAll::default().user(user), VHOST, here, "test").await.unwrap()
}

async fn declare(client: &Client, queue: &str, options: QueueOptions) {
    let change = durable_queue(queue, options);
    client.ask(|token| Command::Topology { token, change }).await.unwrap();
}

/// An event in a few words.
fn told(traced: &Traced) -> String {
    let user = traced.client.as_ref().map_or("broker", |client| &*client.user);
    let what = match &traced.event {
        TraceEvent::Published { batch, first, len, queues, .. } => {
            let key = batch.routing_key(&batch.records[*first as usize]);
            format!("publish {len} {key} → {}", queues.join(","))
        }
        TraceEvent::Answered { .. } => "answer".to_owned(),
        TraceEvent::Refused { refusal, .. } => format!("refuse {refusal:?}"),
        TraceEvent::Delivered { queue, delivery } => {
            format!("deliver {} {queue}/{}", delivery.len, delivery.first)
        }
        TraceEvent::Settled { queue, settlement, .. } => {
            format!("{:?} {} {queue}/{}", settlement.outcome, settlement.len, settlement.first)
        }
        TraceEvent::DeadLettered { queue, sequence, reason, to, message } => {
            let is_known = message.is_some();
            format!("{} {queue}/{sequence} → {} ({is_known})", reason.name(), to.join(","))
        }
    };
    format!("{user}: {what}")
}

/// What is told next, `count` events.
async fn next(trace: &mut Trace, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    while all.len() < count {
        all.extend(with_timeout(trace.next()).await.unwrap().iter().map(told));
    }
    all
}

#[tokio::test]
async fn way_of_a_message_is_told_up_to_its_dead_letter_queue() {
    let node = start();
    let (anna, bert) = (connect(&node.broker, "anna").await, connect(&node.broker, "bert").await);
    let dead_letters = QueueOptions {
        dead_letter_exchange: Some("".into()),
        dead_letter_routing_key: Some("dead".into()),
        ..QueueOptions::default()
    };
    declare(&anna, "q", dead_letters).await;
    declare(&anna, "dead", QueueOptions::default()).await;
    let mut trace = node.broker.trace();
    anna.publish(batch("", "q", &[vec![1], vec![2]])).await.unwrap();
    let mut consumer =
        bert.consume("q", Consume { credit: 2, ..Consume::default() }).await.unwrap();
    let first = with_timeout(consumer.next()).await.unwrap();
    let second = with_timeout(consumer.next()).await.unwrap();
    bert.settle([first.settled(Outcome::Accept), second.settled(Outcome::Reject)]).await.unwrap();
    assert_eq!(
        next(&mut trace, 6).await,
        [
            "anna: publish 2 q → q",
            "anna: answer",
            "bert: deliver 2 q/1",
            "bert: Accept 1 q/1",
            "bert: Reject 1 q/2",
            "broker: rejected q/2 → dead (true)",
        ]
    );
    let mandatory = RecordFlags::DURABLE.with(RecordFlags::MANDATORY);
    anna.publish(batch_of(mandatory, "", "nowhere", &[vec![3]])).await.unwrap();
    assert_eq!(
        next(&mut trace, 3).await,
        ["anna: publish 1 nowhere → ", "anna: refuse Unroutable", "anna: answer"]
    );
    assert_eq!(trace.take_skipped(), 0);
    node.stop().await.unwrap();
    assert!(with_timeout(trace.next()).await.is_none());
}

#[tokio::test]
async fn messages_that_are_taken_by_leases_are_followed_too() {
    let node = start();
    let anna = connect(&node.broker, "anna").await;
    declare(&anna, "q", QueueOptions::default()).await;
    let mut trace = node.broker.trace();
    let each = vec![EnqueueOptions::default()];
    anna.enqueue("q", batch("", "q", &[vec![1]]), each).await.unwrap();
    let (max, wait_ms, lease_ms, attempt) = (1, 0, 60_000, 0);
    let take = |token| Take { token, queue: "q".into(), max, wait_ms, lease_ms, attempt };
    let taken = anna.take(take).await.unwrap();
    let run = &taken.deliveries[0];
    let (queue, sequence, epoch, to) = (run.queue, run.first, run.epoch, LeaseEnd::Delete);
    anna.change_leases("q", vec![LeaseChange { queue, sequence, salt: run.salt, epoch, to }])
        .await
        .unwrap();
    assert_eq!(
        next(&mut trace, 4).await,
        ["anna: publish 1 q → q", "anna: answer", "anna: deliver 1 q/1", "anna: Accept 1 q/1"]
    );
}

#[tokio::test]
async fn slow_watcher_misses_messages_and_holds_up_none() {
    let setup = Setup { publish_bytes_max: 64 << 20, ..Setup::default() };
    let node = setup.start(Arc::new(SimStorage::new(1))).unwrap();
    let anna = connect(&node.broker, "anna").await;
    let mut trace = node.broker.trace();
    // Transient and for no queue: only the watcher keeps them in memory.
    for _ in 0..40 {
        let large = vec![0; 512 << 10];
        anna.publish(batch_of(RecordFlags::default(), "", "nowhere", &[large])).await.unwrap();
    }
    let mut seen = 0;
    while seen < 15 {
        let events = with_timeout(trace.next()).await.unwrap();
        let published = |traced: &&Traced| matches!(traced.event, TraceEvent::Published { .. });
        seen += events.iter().filter(published).count() as u64;
    }
    assert_eq!(seen + trace.take_skipped(), 40);
    assert_eq!(trace.take_skipped(), 0);
}

#[tokio::test]
async fn message_is_told_that_is_larger_than_what_may_wait() {
    let setup = Setup { publish_bytes_max: 64 << 20, ..Setup::default() };
    let node = setup.start(Arc::new(SimStorage::new(1))).unwrap();
    let anna = connect(&node.broker, "anna").await;
    let mut trace = node.broker.trace();
    let large = vec![0; 9 << 20];
    anna.publish(batch_of(RecordFlags::default(), "", "nowhere", &[large])).await.unwrap();
    assert_eq!(next(&mut trace, 1).await[0], "anna: publish 1 nowhere → ");
}

#[tokio::test]
async fn messages_taken_by_a_lease_are_told_as_deliveries() {
    let node = start();
    let anna = connect(&node.broker, "anna").await;
    declare(&anna, "q", QueueOptions::default()).await;
    let mut trace = node.broker.trace();
    let each = vec![EnqueueOptions::default()];
    anna.enqueue("q", batch("", "q", &[vec![1]]), each).await.unwrap();
    let take = |token| {
        let (queue, max, wait_ms, lease_ms, attempt) = ("q".into(), 10, 0, 60_000, 0);
        Take { token, queue, max, wait_ms, lease_ms, attempt }
    };
    let taken = with_timeout(anna.take(take)).await.unwrap();
    let run = &taken.deliveries[0];
    let (queue, sequence, epoch) = (run.queue, run.first, run.epoch);
    let change = |to| vec![LeaseChange { queue, sequence, salt: run.salt, epoch, to }];
    for to in [LeaseEnd::VisibleAfter(30_000), LeaseEnd::Delete] {
        anna.change_leases("q", change(to)).await.unwrap();
    }
    assert_eq!(
        next(&mut trace, 4).await,
        ["anna: publish 1 q → q", "anna: answer", "anna: deliver 1 q/1", "anna: Accept 1 q/1",]
    );
}
