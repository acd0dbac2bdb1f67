//! Clients within the process that take messages by leases.

use std::future::Future;
use std::time::Duration;

use crate::clients::{connect, connect_as, declare, publish, start};
use crate::common::client::batch;
use crate::common::{in_jumping_time, with_timeout};
use isthmus_broker::{Access, Denied};
use isthmus_contract::{Command, CommandError, TopologyChange};
use isthmus_model::{
    Action, EnqueueOptions, LeaseAnswer, LeaseChange, LeaseEnd, Resource, Table, Take, Taken,
    Token, Value, attributes,
};
use isthmus_test_users::AcceptAll;

/// Ten messages at the most, for a minute.
fn ten(wait_ms: u32) -> impl FnOnce(Token) -> Take {
    move |token| {
        let (queue, max, lease_ms, attempt) = ("q".into(), 10, 60_000, 0);
        Take { token, queue, max, wait_ms, lease_ms, attempt }
    }
}

fn numbers(taken: &Taken) -> Vec<u8> {
    let runs = taken.deliveries.iter();
    let records = runs.flat_map(|run| {
        let first = run.record as usize;
        run.batch.records[first..first + run.len as usize].iter().map(|r| run.batch.body(r)[0])
    });
    records.collect()
}

fn deleted(taken: &Taken) -> Vec<LeaseChange> {
    let run = &taken.deliveries[0];
    let (queue, epoch, to) = (run.queue, run.epoch, LeaseEnd::Delete);
    let sequences = run.first..run.first + u64::from(run.len);
    sequences.map(|sequence| LeaseChange { queue, sequence, salt: run.salt, epoch, to }).collect()
}

#[tokio::test]
async fn anybody_ends_the_leases_of_a_client_that_has_gone() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    publish(&client, "q", 0..3).await;
    let taken = with_timeout(client.take(ten(0))).await.unwrap();
    assert_eq!(numbers(&taken), [0, 1, 2]);
    drop(client);
    let other = connect(&node.broker).await;
    assert!(with_timeout(other.take(ten(0))).await.unwrap().deliveries.is_empty());
    let answers = other.change_leases("q", deleted(&taken)).await.unwrap();
    assert_eq!(answers, [LeaseAnswer::Done; 3]);
    let described = other.describe_queue("q").await.unwrap();
    assert_eq!((described.ready, described.taken, described.is_durable), (0, 0, true));
}

#[test]
fn nothing_is_taken_for_a_request_that_was_given_up() {
    in_jumping_time(async {
        let node = start();
        let client = connect(&node.broker).await;
        declare(&client, "q").await;
        let given_up = tokio::time::timeout(Duration::from_secs(1), client.take(ten(20_000)));
        assert!(given_up.await.is_err());
        publish(&client, "q", 0..1).await;
        // Here it is dropped when its messages are on their way.
        let mut late = Box::pin(client.take(ten(20_000)));
        let soon = std::future::poll_fn(|cx| {
            let is_ready = late.as_mut().poll(cx).is_ready();
            std::task::Poll::Ready(is_ready)
        });
        let was_ready = soon.await;
        drop(late);
        if !was_ready {
            let taken = client.take(ten(5000)).await.unwrap();
            assert_eq!(numbers(&taken), [0]);
            assert_eq!(taken.deliveries[0].delivery_count, 0, "nobody had seen it");
        }
    });
}

#[tokio::test]
async fn messages_come_in_with_options_of_their_own() {
    let node = start();
    let client = connect(&node.broker).await;
    declare(&client, "q").await;
    let late = EnqueueOptions { delay_ms: 60_000, ..EnqueueOptions::default() };
    let each = vec![EnqueueOptions::default(), late];
    let enqueued =
        client.try_enqueue("q", batch("", "q", &[vec![1], vec![2]]), each).await.unwrap();
    let sequences: Vec<_> = enqueued.into_iter().map(|each| each.unwrap().sequence).collect();
    assert_eq!(sequences, [1, 2]);
    let described = client.describe_queue("q").await.unwrap();
    assert_eq!((described.ready, described.delayed), (1, 1));
    let refused = client.enqueue("q", batch("", "q", &[vec![1]]), Vec::new()).await;
    assert!(matches!(refused, Err(CommandError::Invalid(_))), "{refused:?}");
}

/// May do one thing to queues, and nothing else.
struct Only(Action);

impl Access for Only {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        match resource {
            Resource::Queue("q") if action == self.0 => Ok(()),
            _ => Err(CommandError::Refused(resource.name().to_owned()).into()),
        }
    }

    fn check_topic(&mut self, _: Action, _: &str, _: &str) -> Result<(), Denied> {
        Err(CommandError::Refused("a topic".to_owned()).into())
    }

    fn writes_everything(&mut self) -> bool {
        false
    }
}

#[tokio::test]
async fn each_request_needs_its_own_permission() {
    let node = start();
    let all = connect(&node.broker).await;
    declare(&all, "q").await;
    publish(&all, "q", 0..1).await;
    let access: [fn() -> Box<dyn Access>; 3] = [
        || Box::new(Only(Action::Read)),
        || Box::new(Only(Action::Write)),
        || Box::new(Only(Action::Configure)),
    ];
    let mut allowed = Vec::new();
    for access in access {
        let user = AcceptAll { access, ..AcceptAll::default() }.user("anna");
        let client = connect_as(&node.broker, user).await.unwrap();
        let each = vec![EnqueueOptions::default()];
        let enqueued = client.enqueue("q", batch("", "q", &[vec![1]]), each).await.is_ok();
        let taken = client.take(ten(0)).await.is_ok();
        let changed = client.change_leases("q", Vec::new()).await.is_ok();
        let set = |name: &str, value: &str| {
            let attributes = Table(vec![(name.to_owned(), Value::String(value.to_owned()))]);
            TopologyChange::SetQueueAttributes { name: "q".into(), attributes }
        };
        let (plain, dead) = (set("Note", "x"), set(attributes::DEAD_LETTER_QUEUE, "dead"));
        let set = client.ask(|token| Command::Topology { token, change: plain }).await.is_ok();
        let sets_target = client.ask(|token| Command::Topology { token, change: dead }).await;
        assert!(sets_target.is_err(), "its messages would come into a queue he may not write to");
        assert!(client.describe_queue("q").await.is_ok());
        allowed.push([enqueued, taken, changed, set]);
    }
    let (read, write) = ([false, true, true, false], [true, false, false, false]);
    assert_eq!(allowed, [read, write, [false, false, false, true]]);
}
