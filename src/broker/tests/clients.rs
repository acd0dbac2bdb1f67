//! Clients within the process: what they may do, what they hold, and what becomes of that.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use crate::common::client::{batch, durable_queue};
use crate::common::log::Lines;
use crate::common::{Node, Setup, VHOST, in_jumping_time, with_timeout};
use crate::{connections, members};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{
    Access, Broker, Client, Consume, Consumer, ConsumerEnd, Denied, Entering, Limits, Message,
    Peer, Rates, Receive, Unrestricted, User,
};
use isthmus_contract::{
    AttachMode, CloseReason, Command, CommandError, PublishRefusal, Reply, Shortage, TopologyChange,
};
use isthmus_model::{Action, Outcome, QueueOptions, Resource};
use isthmus_test_users::AcceptAll;

pub(crate) fn start() -> Node {
    Setup::default().start(Arc::new(SimStorage::new(1))).unwrap()
}

fn here() -> Peer {
    Peer::plain(([127, 0, 0, 1], 0).into())
}

pub(crate) async fn connect(broker: &Broker) -> Client {
    connect_as(broker, AcceptAll::default().user("anna")).await.unwrap()
}

pub(crate) async fn connect_as(
    broker: &Broker,
    user: Arc<dyn User>,
) -> Result<Client, CommandError> {
    broker.connect(user, VHOST, here(), "test").await
}

pub(crate) async fn declare(client: &Client, queue: &str) {
    let change = durable_queue(queue, QueueOptions::default());
    client.ask(|token| Command::Topology { token, change }).await.unwrap();
}

/// Publishes a message for each of the numbers.
pub(crate) async fn publish(client: &Client, queue: &str, numbers: std::ops::Range<u8>) {
    let bodies: Vec<_> = numbers.map(|number| vec![number]).collect();
    let refused = client.publish(batch("", queue, &bodies)).await.unwrap();
    assert!(refused.is_empty(), "{refused:?}");
}

fn numbers(messages: &[Message]) -> Vec<u8> {
    messages.iter().map(|message| message.body()[0]).collect()
}

fn accept(messages: &[Message]) -> impl Iterator<Item = isthmus_model::Settlement> {
    messages.iter().map(|message| message.settled(Outcome::Accept))
}

/// Whether nothing comes to a consumer within a moment.
async fn is_idle(consumer: &mut Consumer) -> bool {
    tokio::time::timeout(Duration::from_millis(20), consumer.next()).await.is_err()
}

fn window(credit: u32) -> Consume {
    Consume { credit, ..Consume::default() }
}

#[tokio::test]
async fn consumer_gets_its_credit_and_more_once_it_settles() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    publish(&client, "q", 0..10).await;
    let mut consumer = client.consume("q", window(3)).await.unwrap();
    let mut messages = Vec::new();
    while messages.len() < 3 {
        messages.push(with_timeout(consumer.next()).await.unwrap());
    }
    assert!(is_idle(&mut consumer).await);
    client.settle(accept(&messages[..2])).await.unwrap();
    while messages.len() < 5 {
        messages.extend(with_timeout(consumer.next_up_to(100)).await.unwrap());
    }
    assert_eq!(numbers(&messages), [0, 1, 2, 3, 4]);
    assert!(is_idle(&mut consumer).await);
}

#[tokio::test]
async fn cancelled_consumer_hands_over_what_it_has_not_read() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    publish(&client, "q", 0..10).await;
    let mut consumer = client.consume("q", window(4)).await.unwrap();
    let first = with_timeout(consumer.next()).await.unwrap();
    let unread = consumer.cancel().await.unwrap();
    assert_eq!((first.body(), numbers(&unread)), (&[0][..], vec![1, 2, 3]));
    let mut next = client.consume("q", window(100)).await.unwrap();
    assert_eq!(numbers(&with_timeout(next.next_up_to(100)).await.unwrap()), [4, 5, 6, 7, 8, 9]);
}

#[tokio::test]
async fn dropped_consumer_gives_back_what_it_has_not_read() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    publish(&client, "q", 0..4).await;
    let mut consumer = client.consume("q", window(100)).await.unwrap();
    let read = with_timeout(consumer.next()).await.unwrap();
    drop(consumer);
    let mut other = client.consume("q", window(100)).await.unwrap();
    let again = with_timeout(other.next_up_to(100)).await.unwrap();
    assert_eq!(numbers(&again), [1, 2, 3]);
    assert!(again.iter().all(|message| message.delivery().delivery_count == 0));
    // What it has read is still the client's.
    client.settle([read.settled(Outcome::Requeue)]).await.unwrap();
    let again = with_timeout(other.next()).await.unwrap();
    assert_eq!((again.body(), again.delivery().delivery_count), (&[0][..], 1));
}

#[tokio::test]
async fn dropped_client_gives_back_what_it_holds() {
    let node = start();
    let (leaving, staying) = (connect(&node.broker).await, connect(&node.broker).await);
    declare(&leaving, "q").await;
    publish(&leaving, "q", 0..3).await;
    let mut consumer = leaving.consume("q", window(2)).await.unwrap();
    with_timeout(consumer.next()).await.unwrap();
    assert_eq!(node.broker.connections().len(), 2);
    drop((leaving, consumer));
    assert_eq!(node.broker.connections().len(), 1);
    let mut other = staying.consume("q", window(100)).await.unwrap();
    let mut again = Vec::new();
    while again.len() < 3 {
        again.extend(with_timeout(other.next_up_to(100)).await.unwrap());
    }
    // What was read counts as delivered, and is ready once that is logged: the others may be first.
    again.sort_by_key(|message| message.body()[0]);
    assert_eq!(numbers(&again), [0, 1, 2]);
    assert!(again[0].delivery().redelivered);
}

#[tokio::test]
async fn consumer_that_is_not_read_holds_no_more_than_an_outbox() {
    let setup = Setup { outbox_bytes_max: 16 << 10, ..connections::roomy() };
    let node = setup.start(Arc::new(SimStorage::new(1))).unwrap();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    let mut slow = client.consume("q", window(1000)).await.unwrap();
    let bodies: Vec<_> = (0..200).map(|_| vec![7; 1000]).collect();
    client.publish(batch("", "q", &bodies)).await.unwrap();
    let other = connect(&node.broker).await;
    let mut quick = other.consume("q", window(1000)).await.unwrap();
    let mut others = 0;
    let soon = Duration::from_millis(50);
    while let Ok(messages) = tokio::time::timeout(soon, quick.next_up_to(1000)).await {
        others += messages.unwrap().len();
    }
    drop(quick);
    let mut received = 0;
    while received + others < 200 {
        received += with_timeout(slow.next_up_to(1000)).await.unwrap().len();
    }
    assert!((160..200).contains(&others), "{others} of 200 went to the quick one");
}

#[tokio::test]
async fn dropped_consumer_frees_the_outbox_that_it_has_filled() {
    let setup = Setup { outbox_bytes_max: 16 << 10, ..connections::roomy() };
    let node = setup.start(Arc::new(SimStorage::new(1))).unwrap();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    client.publish(batch("", "q", &vec![vec![7; 20_000]; 3])).await.unwrap();
    drop(client.consume("q", window(10)).await.unwrap());
    let mut next = client.consume("q", window(10)).await.unwrap();
    with_timeout(next.next()).await.unwrap();
}

#[tokio::test]
async fn receive_takes_what_is_there_up_to_its_limit() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    publish(&client, "q", 0..12).await;
    let lease = Some(Duration::from_secs(30));
    let receive =
        Receive { max: 10, wait: Duration::from_secs(20), mode: AttachMode::Consume, lease };
    let messages = with_timeout(client.receive("q", receive)).await.unwrap();
    assert_eq!(numbers(&messages), Vec::from_iter(0..10));
    // Whoever has a receipt may settle.
    let other = connect(&node.broker).await;
    other.settle(accept(&messages)).await.unwrap();
    let now = Receive { wait: Duration::ZERO, ..receive };
    assert_eq!(numbers(&with_timeout(client.receive("q", now)).await.unwrap()), [10, 11]);
    assert!(with_timeout(client.receive("q", now)).await.unwrap().is_empty());
}

#[test]
fn receive_waits_for_the_first_message_and_not_for_ever() {
    in_jumping_time(async {
        let node = start();
        let client = connect(&node.broker).await;
        declare(&client, "q").await;
        let wait = Duration::from_secs(20);
        let receive = Receive { max: 10, wait, mode: AttachMode::ConsumeSettled, lease: None };
        let begun = tokio::time::Instant::now();
        assert!(client.receive("q", receive).await.unwrap().is_empty());
        assert!((wait..wait * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        let later = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            publish(&client, "q", 0..1).await;
        };
        let begun = tokio::time::Instant::now();
        let (messages, ()) = tokio::join!(client.receive("q", receive), later);
        assert_eq!(numbers(&messages.unwrap()), [0]);
        assert!(begun.elapsed() < Duration::from_secs(6));
    });
}

#[test]
fn lease_can_be_extended() {
    in_jumping_time(async {
        let node = start();
        let client = connect(&node.broker).await;
        declare(&client, "q").await;
        publish(&client, "q", 0..1).await;
        let lease = Some(Duration::from_secs(30));
        let now = Receive { max: 1, wait: Duration::ZERO, mode: AttachMode::Consume, lease };
        let messages = client.receive("q", now).await.unwrap();
        tokio::time::sleep(Duration::from_secs(20)).await;
        client.extend(accept(&messages), Duration::from_secs(30)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert!(client.receive("q", now).await.unwrap().is_empty());
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(client.receive("q", now).await.unwrap().len(), 1);
    });
}

/// May use the queue `open` and publish to nothing else.
struct Narrow;

impl Access for Narrow {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        match (action, resource) {
            (_, Resource::Queue("open")) | (Action::Write, Resource::Exchange("")) => Ok(()),
            _ => Err(CommandError::Refused(format!("no access to {}", resource.name())).into()),
        }
    }

    fn check_topic(&mut self, _: Action, _: &str, _: &str) -> Result<(), Denied> {
        Ok(())
    }

    fn writes_everything(&mut self) -> bool {
        false
    }
}

/// Nobody ever says whether the exchange "slow" may be written to.
struct Undecided;

impl Access for Undecided {
    fn check(&mut self, _: Action, resource: Resource<'_>) -> Result<(), Denied> {
        match resource {
            Resource::Exchange("slow") => {
                Err(Denied::Pending(Box::pin(std::future::pending::<()>())))
            }
            _ => Ok(()),
        }
    }

    fn check_topic(&mut self, _: Action, _: &str, _: &str) -> Result<(), Denied> {
        Ok(())
    }

    fn writes_everything(&mut self) -> bool {
        false
    }
}

#[tokio::test]
async fn publish_that_was_given_up_holds_up_no_other() {
    let node = start();
    let undecided = AcceptAll { access: || Box::new(Undecided), ..AcceptAll::default() };
    let client = connect_as(&node.broker, undecided.user("anna")).await.unwrap();
    declare(&client, "q").await;
    // As much as may be unanswered.
    let large = client.publish(batch("slow", "q", &[vec![0; 1 << 20]]));
    assert!(tokio::time::timeout(Duration::from_millis(20), large).await.is_err());
    with_timeout(publish(&client, "q", 0..1)).await;
}

#[tokio::test]
async fn client_has_the_permissions_of_its_user() {
    let log = Lines::record();
    let node = start();
    let narrow = AcceptAll { access: || Box::new(Narrow), ..AcceptAll::default() };
    let client = connect_as(&node.broker, narrow.user("anna")).await.unwrap();
    declare(&client, "open").await;
    client.consume("open", Consume::default()).await.unwrap();
    declare(&connect(&node.broker).await, "closed").await;
    let refused = client.consume("closed", Consume::default()).await.map(drop).unwrap_err();
    assert_eq!(refused, CommandError::Refused("no access to closed".to_owned()));
    assert!(log.take().concat().contains("no access to closed"));
    let refused = client.publish(batch("amq.topic", "key", &[vec![1]])).await.unwrap();
    assert_eq!(refused[0].refusal, PublishRefusal::Forbidden);
    assert!(log.take().concat().contains("no access to amq.topic"));
    // Nothing is left of the consumers, and the client goes on.
    publish(&client, "open", 0..1).await;
    let change = TopologyChange::LookUpQueue { name: "open".into() };
    let reply = client.ask(|token| Command::Topology { token, change }).await.unwrap();
    assert!(matches!(reply, Reply::Queue { ready: 1, consumers: 0, .. }), "{reply:?}");
}

/// May do everything within limits.
struct LimitedUser(Arc<str>, Limits);

impl User for LimitedUser {
    fn name(&self) -> &Arc<str> {
        &self.0
    }

    fn tags(&self) -> Vec<String> {
        Vec::new()
    }

    fn enter(&self, _: &Arc<str>) -> Entering {
        Box::pin(ready(Ok(Box::new(Unrestricted) as Box<dyn Access>)))
    }

    fn limits(&self, _: &str) -> Limits {
        self.1
    }
}

#[test]
fn client_has_the_limits_of_its_user() {
    in_jumping_time(async {
        let node = start();
        let user_rates = Rates { messages: Some(10), bytes: None };
        let limits = Limits { user_connections: Some(1), user_rates, ..Limits::default() };
        let user = || Arc::new(LimitedUser("anna".into(), limits));
        let client = connect_as(&node.broker, user()).await.unwrap();
        let refused = connect_as(&node.broker, user()).await.map(drop).unwrap_err();
        assert!(matches!(refused, CommandError::Limit(_)), "{refused:?}");
        declare(&client, "q").await;
        let begun = tokio::time::Instant::now();
        for number in 0..50 {
            publish(&client, "q", number..number + 1).await;
        }
        let seconds = begun.elapsed().as_secs_f64();
        assert!((4.0..6.0).contains(&seconds), "50 messages at 10 a second took {seconds} s");
        drop(client);
        connect_as(&node.broker, user()).await.unwrap();
    });
}

#[tokio::test]
async fn publishing_waits_while_memory_is_short() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    node.broker.set_shortage(Shortage { memory: true, ..Shortage::NONE });
    let mut publishing = pin!(publish(&client, "q", 0..1));
    let soon = Duration::from_millis(20);
    assert!(tokio::time::timeout(soon, publishing.as_mut()).await.is_err());
    node.broker.set_shortage(Shortage::NONE);
    with_timeout(publishing).await;
}

#[tokio::test]
async fn consumer_is_told_when_its_queue_or_its_session_ends() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    let mut consumer = client.consume("q", Consume::default()).await.unwrap();
    let change =
        TopologyChange::DeleteQueue { name: "q".into(), if_unused: false, if_empty: false };
    client.ask(|token| Command::Topology { token, change }).await.unwrap();
    assert_eq!(with_timeout(consumer.next()).await.unwrap_err(), ConsumerEnd::QueueDeleted);
    declare(&client, "q").await;
    let mut consumer = client.consume("q", Consume::default()).await.unwrap();
    assert!(!client.is_closed());
    assert!(node.broker.close_connection(node.broker.connections()[0].id));
    let end = with_timeout(consumer.next()).await.unwrap_err();
    assert_eq!(end, ConsumerEnd::Closed(CloseReason::Forced));
    assert!(client.is_closed());
    let refused = client.publish(batch("", "q", &[vec![1]])).await.unwrap_err();
    assert!(matches!(refused, CommandError::Refused(_)), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_goes_on_after_a_change_of_leader() {
    let disk = SimStorage::new(1);
    let (broker, _) = members::start_on(&disk).await;
    let member = broker.membership().unwrap().member().clone();
    member.initialize(&[members::only_peer()]).await.unwrap();
    with_timeout(broker.leads().wait_for(|leads| *leads)).await.unwrap();
    let client = connect(&broker).await;
    declare(&client, "q").await;
    publish(&client, "q", 0..3).await;
    let mut consumer = client.consume("q", window(100)).await.unwrap();
    let message = with_timeout(consumer.next()).await.unwrap();
    client.settle([message.settled(Outcome::Accept)]).await.unwrap();
    let message = with_timeout(consumer.next()).await.unwrap();
    // The node leads no more.
    member.shutdown().await.unwrap();
    // What has come before may still be read.
    let end = loop {
        if let Err(end) = with_timeout(consumer.next()).await {
            break end;
        }
    };
    assert_eq!(end, ConsumerEnd::NotLeader);
    let settled = client.settle([message.settled(Outcome::Accept)]).await;
    assert_eq!(settled.unwrap_err(), CommandError::NotLeader);
    drop((client, consumer));
    members::stop(broker).await;

    let (broker, _) = members::start_on(&disk).await;
    with_timeout(broker.leads().wait_for(|leads| *leads)).await.unwrap();
    let client = connect(&broker).await;
    let mut consumer = client.consume("q", window(100)).await.unwrap();
    let again = with_timeout(consumer.next_up_to(100)).await.unwrap();
    assert_eq!(numbers(&again), [1, 2]);
    assert!(again.iter().all(|message| message.delivery().redelivered));
    drop((client, consumer));
    members::stop(broker).await;
}
